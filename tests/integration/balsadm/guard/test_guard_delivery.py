"""The on-disk queue: every message reaches its channel, in order."""

import os
import time
from contextlib import contextmanager

import pytest

from balsad.balsadm.guard import state
from balsad.balsadm.guard.channels import Channel
from balsad.balsadm.guard.delivery import MESSAGES_MAX, DeliveryQueue
from balsad.balsadm.guard.state import QueuedMessage, QueueState
from tests.kit.fakes.webhook import Webhook
from tests.kit.waiting import wait_until

DOWN = (503, b"")
UP = (200, b"ok")


@pytest.fixture
def path(clusters):
    return state.path_of(QueueState, "prod")


@contextmanager
def opened(path, problems=None, **hooks):
    channels = {name: Channel(webhook=hook.url) for name, hook in hooks.items()}
    queue = DeliveryQueue(path, channels, ([] if problems is None else problems).append, retry_s_max=0.02)
    try:
        yield queue
    finally:
        queue.close(60)


def messages(channel, *texts):
    """A message belongs to the incident that its first letter names."""
    return [QueuedMessage(channel=channel, message={"incident": text[0], "text": text}) for text in texts]


def texts(hook):
    return [message["text"] for message in hook.accepted]


def test_messages_survive_an_outage_and_a_restart(path, hook):
    hook.response, problems = DOWN, []
    with opened(path, problems, chat=hook) as queue:
        queue.add(messages("chat", "a found", "b found", "a resolved"))
        wait_until(lambda: len(hook.requests) >= 3)
    assert [problem.id for problem in problems] == ["guard-webhook"], "an outage is logged once"
    assert os.stat(path).st_mode & 0o077 == 0
    with Webhook() as moved, opened(path, chat=moved):
        pass
    assert texts(moved) == ["a found", "b found", "a resolved"]
    assert state.read(QueueState, path).messages == []


def test_a_failing_channel_does_not_delay_another(path, hook):
    hook.response = DOWN
    with Webhook() as pager, opened(path, chat=hook, pager=pager) as queue:
        queue.add([*messages("chat", "a"), *messages("pager", "a")])
        wait_until(lambda: pager.accepted and list(queue.outages()) == ["chat"])
        hook.response = UP
        wait_until(lambda: not queue.outages())
        assert texts(hook) == texts(pager) == ["a"]


def test_a_rejected_message_holds_back_only_its_own_incident(path, hook):
    hook.response = lambda message: (400, b"") if message["text"] == "a found" else UP
    with opened(path, chat=hook) as queue:
        queue.add(messages("chat", "a found", "a resolved", "b found"))
        wait_until(lambda: hook.accepted)
        hook.response = UP
        wait_until(lambda: len(hook.accepted) == 3)
    assert texts(hook) == ["b found", "a found", "a resolved"]


def test_retry_after_is_respected(path, hook):
    times = []

    def rate_limited(_):
        times.append(time.monotonic())
        return UP if len(times) > 1 else b"HTTP/1.0 429 Too Many Requests\r\nRetry-After: 1\r\n\r\n"

    hook.response = rate_limited
    with opened(path, chat=hook) as queue:
        queue.add(messages("chat", "a"))
        wait_until(lambda: hook.accepted)
    assert times[1] - times[0] >= 1


def test_queued_messages_follow_a_corrected_url(path, hook):
    hook.response = (404, b"")
    with Webhook() as corrected, opened(path, chat=hook) as queue:
        queue.add(messages("chat", "a"))
        wait_until(queue.outages)
        queue.set_channels({"chat": Channel(webhook=corrected.url)})
        wait_until(lambda: texts(corrected) == ["a"])


def test_dropped_messages_are_reported(path, hook):
    hook.response, problems = DOWN, []
    with opened(path, problems, chat=hook) as queue:
        queue.add(messages("chat", *["a"] * (MESSAGES_MAX + 2)))
        queue.set_channels({})
    assert [problem.facts["count"] for problem in problems if problem.id == "guard-dropped"] == [2, MESSAGES_MAX]


def test_messages_are_delivered_although_the_queue_cannot_be_written(tmp_path, hook, clusters):
    problems = []
    with opened(str(tmp_path / "missing" / "queue.json"), problems, chat=hook) as queue:
        queue.add(messages("chat", "a"))
    assert texts(hook) == ["a"]
    assert problems[0].id == "system"
