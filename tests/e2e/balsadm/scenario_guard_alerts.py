"""The scenarios of test_interop_guard_alerts.py, run in a sandbox: `python -m ... FAULT,FAULT... DIRECTORY`."""

import os
import sys
from contextlib import contextmanager
from pathlib import Path

from tests.kit.balsadm.guard_process import running_guard
from tests.kit.clusters import faults
from tests.kit.clusters.faults import FAULTS, Fault, FaultCluster
from tests.kit.fakes.webhook import Webhook
from tests.kit.judges import judge

ENVIRONMENT = {"open-to-all", "backup-same-disk", "disk-slow", "peer-slow", "leader-changes"}
"""Findings about the test's set-up, the load on its machine, and the elections that earlier faults caused."""


def relevant(hook):
    """A warning about the target is escalated if the fault lasts until continuous backup has stalled."""
    return [
        event
        for event, message in zip(hook.events(), hook.accepted, strict=False)
        if event[0] not in ENVIRONMENT and not (event[0].startswith("backup-target-") and message["escalated"])
    ]


def wait_until_quiet(guard):
    guard.wait_for_checks()
    guard.wait(lambda: all(alert.id in ENVIRONMENT for alert in guard.state().troubles))


def check_fault(cluster, guard, hooks, fault):
    starts = [len(relevant(hook)) for hook in hooks]

    def received():
        return [relevant(hook)[start:] for hook, start in zip(hooks, starts, strict=True)]

    with fault.inject(cluster):
        guard.wait(lambda: received()[0])
        guard.wait_for_checks(2)
    cluster.wait_healthy()
    guard.wait(lambda: all((*fault.finding, "over") in events for events in received()))
    wait_until_quiet(guard)
    expected = [(*fault.finding, "found"), (*fault.finding, "over")]
    for events in received():
        # The working channel also learns that the other one is down.
        assert [event for event in events if event[0] != "guard-channel"] == expected, (events, guard.log())


def main():
    directory = Path(sys.argv[2])
    os.environ["no_proxy"] = "*"
    cluster = FaultCluster(directory, [[judge("3.5")]] * 3)
    os.environ.update(cluster.environment)
    cluster.put("m1", b"/jobs/large", bytes(100_000))
    with Webhook() as chat, Webhook() as pager:

        @contextmanager
        def webhook_down(cluster):
            pager.response = (503, b"")
            with faults.stopped(cluster):
                yield
            guard.wait(lambda: (*faults.MEMBER_DOWN, "over") in chat.events())
            pager.response = (200, b"")

        matrix = {**FAULTS, "webhook-down": Fault(webhook_down, faults.MEMBER_DOWN, "edge")}
        with open(os.environ["BALSAD_CONFIG"], "a") as file:
            file.write(chat.toml("chat") + pager.toml("pager"))
        with running_guard(directory / "guard") as guard:
            guard.wait(lambda: "Full backup" in guard.log())
            wait_until_quiet(guard)
            for name in sys.argv[1].split(","):
                print(name, flush=True)
                check_fault(cluster, guard, (chat, pager), matrix[name])
        for message in chat.accepted:
            if (message["id"], message["state"]) == ("alarm-space", "found"):
                assert "/jobs/" in message["text"], message
            if (message["id"], message["facts"].get("state")) == ("no-leader", "unknown"):
                assert "recover quorum" not in message["remedy"], message


if __name__ == "__main__":
    main()
