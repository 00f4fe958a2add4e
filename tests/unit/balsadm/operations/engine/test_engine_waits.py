"""A wait says what it waits for, and so does its timeout."""

import re
from pathlib import Path

import pytest

from balsad import balsadm
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.cluster_client import BlockingClient, WaitExpired, wait_text_id
from balsad.balsadm.output.printer import RecordingOutput
from balsad.balsadm.texts import LANGUAGES, Texts
from balsad.client.loops import SmallLoop
from balsad.ctl.console import Console
from balsad.errors import NoLeaderError


def test_every_wait_has_a_text():
    sources = (path.read_text() for path in Path(balsadm.__file__).parent.rglob("*.py"))
    waits = {what for source in sources for what in re.findall(r'(?:until|announce_wait)[(,]\s*f?"([^"{]+)', source)}

    assert {"catch-up", "lock"} < waits
    assert [what for what in waits if wait_text_id(what) not in Texts("en")] == []


@pytest.fixture(params=LANGUAGES)
def client(request, monkeypatch):
    monkeypatch.setattr(TIMING, "quiet_s", 0)
    monkeypatch.setattr(TIMING, "poll_s", 0)
    client = BlockingClient(None, SmallLoop(), 1)
    client.output = RecordingOutput(Console(), Texts(request.param), command="restart", session=None)
    return client


def test_a_wait_is_announced_once(client):
    results = iter([None, None, True])

    assert client.until("catch-up", lambda: next(results), 3600, member="etcd03")

    (note,) = client.output.notes
    assert "etcd03" in note.written(client.output.text)


def test_a_timeout_names_the_member_and_only_an_error_that_occurred(client):
    def refuse():
        raise NoLeaderError

    with pytest.raises(WaitExpired) as silent:
        client.until("catch-up", lambda: None, -1, member="etcd03")
    with pytest.raises(WaitExpired) as refused:
        client.until("catch-up", refuse, -1, member="etcd03")

    assert "etcd03" in client.output.text("problem.not-in-time", **silent.value.facts)
    assert silent.value.facts["detail"] == ""
    assert NoLeaderError.message in client.output.text("problem.not-in-time", **refused.value.facts)
