"""Guards with shortened intervals for a `recover_hosts` cluster, and access to their journal."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any

from balsad.balsadm.guard import state
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.quiet import QUIET_COMMANDS, UNRELATED
from tests.kit.checkers.healthy_voters import none_is_ended
from tests.kit.hosts.recover_hosts import Hosts
from tests.kit.tiers import FULL_SOAK
from tests.kit.waiting import wait_until

WAIT_S = 400.0
"""Each of a guard's checks waits for several timeouts while a member hangs."""


class Guards:
    """`count` of them, each with a state of its own, as on several machines; the target is one for all.

    `networks`: the namespaces in which they run. `store`: settings of an object store, in place of a directory.
    """

    def __init__(
        self,
        cluster: Hosts,
        count: int,
        actions: dict[str, str],
        networks: Sequence[str] = (),
        store: Mapping[str, str] | None = None,
    ) -> None:
        self.cluster = cluster
        self._networks = networks
        target = cluster.directory / "target"
        target.mkdir()
        lines = ["", "[clusters.prod.backup]"]
        lines += [f'{name} = "{value}"' for name, value in (store or {"target": target}).items()]
        if store is None:
            lines += ["[clusters.prod.guard]", f'host = "{socket.gethostname()}"']
        lines += ["[clusters.prod.guard.actions]"]
        lines += [f'{name} = "{hours}"' for name, hours in actions.items()]
        with cluster.config.open("a") as file:
            file.write("\n".join(lines) + "\n")
        self.logs = [cluster.directory / f"guard{at}.log" for at in range(count)]
        self.processes = [self._start(at) for at in range(count)]

    def _start(self, at: int) -> subprocess.Popen[bytes]:
        environ = {**os.environ, "BALSAD_STATE_DIR": str(self.cluster.directory / f"guard{at}")}
        with self.logs[at].open("ab") as log:
            inside = ["ip", "netns", "exec", self._networks[at]] if self._networks else []
            return subprocess.Popen(
                [*inside, sys.executable, "-m", "tests.kit.programs.quick_guard"],
                stdout=log,
                stderr=log,
                env=environ,
                start_new_session=True,
            )

    def signal(self, at: int, number: signal.Signals) -> None:
        """To a guard and what it runs, as systemd does."""
        os.killpg(self.processes[at].pid, number)

    def restart(self, at: int, number: signal.Signals, *, alone: bool = False) -> None:
        """`alone`: its child processes keep running, as after an out-of-memory kill."""
        if alone:
            self.processes[at].send_signal(number)
        else:
            self.signal(at, number)
        self.processes[at].wait(60)
        self.processes[at] = self._start(at)

    def lost(self) -> set[str]:
        """The ids of members that guards take for lost."""
        paths = self.cluster.directory.glob("guard*/guard/actions/prod.json")
        return {id for path in paths for id in state.read(state.ActionState, str(path)).history.lost}

    def alerts(self):
        paths = self.cluster.directory.glob("guard*/guard/prod.json")
        return [alert for path in paths for alert in state.read(state.AlertState, str(path)).troubles]

    def assert_quiet(self) -> None:
        """After an operation, no check fails, and the guards' next whole check finds nothing to warn about."""
        for command in QUIET_COMMANDS:
            done = balsadm(*command)
            assert done.code == 0, f"{command[0]}: {done.out}{done.error}"
        since, paths = time.time(), list(self.cluster.directory.glob("guard*/guard/prod.json"))
        self.wait(lambda: all(state.read(state.AlertState, str(path)).looked > since for path in paths), "a check")
        warnings = [alert for alert in self.alerts() if alert.seen > since and alert.severity != "info"]
        assert paths and not [alert for alert in warnings if alert.id not in UNRELATED]

    def in_exchange(self) -> list[int]:
        """Those that are replacing a member: the old one is removed, or will be at once."""
        return [at for at in range(len(self.logs)) if '"exchange", "state": "begun"' in self.repairs(at)]

    def repairs(self, at: int) -> str:
        """The journals of the repairs that it began and did not end."""
        journals = self.cluster.directory.glob(f"guard{at}/repairs/*/journal.jsonl")
        return "".join(text for text in (path.read_text() for path in journals) if '"step": "end"' not in text)

    def journal(self) -> list[dict[str, Any]]:
        """The last entries, the newest first."""
        entries: list[dict[str, Any]] = balsadm("-w", "json", "guard", "status").json["result"]["journal"]
        return entries

    def did(self) -> list[str]:
        """The finished actions, oldest first: `member m2 done`."""
        ended = [entry for entry in reversed(self.journal()) if entry["event"] == "end"]
        return [" ".join(filter(None, (entry["action"], entry["about"], entry["result"]))) for entry in ended]

    def wait(self, what: Callable[[], object], about: str) -> None:
        wait_until(
            what, lambda: f"{about}: never\n{self.told()}\n{self.cluster.logs()}", timeout_s=WAIT_S, interval_s=0.5
        )

    def wait_for(self, end: str, count: int = 1) -> None:
        self.wait(lambda: self.did().count(end) >= count, end)

    def told(self) -> str:
        return "\n".join(f"--- {log.name}\n{log.read_text()}" for log in self.logs)

    def end(self) -> None:
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            process.wait(60)


@contextmanager
def guarded(
    cluster: Hosts,
    count: int = 1,
    networks: Sequence[str] = (),
    store: Mapping[str, str] | None = None,
    **actions: str,
) -> Iterator[Guards]:
    """Guards that may do these actions, until the block ends. Long tests watch that none of them ends a voter."""
    guards = Guards(cluster, count, actions, networks, store)
    with none_is_ended(cluster) if FULL_SOAK else nullcontext():
        try:
            yield guards
        finally:
            guards.end()
