"""Single-member clusters whose data dir can be replaced: a balsad member in this process, or a real etcd."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from typing import Any

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError
from balsad.server.env.real import UnsyncedDisk
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.testing.member import Member
from tests.kit.judges import judge
from tests.kit.processes.servers import clean_environment
from tests.kit.real import etcd_351
from tests.kit.waiting import TIMEOUT_S, wait_for_success


class Server:
    """Servers with the same advertised peer URL and token have the same cluster ID. A sole member dials no peer."""

    def __init__(self, directory: Path, peer_url: str = "") -> None:
        self._member = Member(data_dir=str(directory))
        self._directory = directory
        self._data_dirs = 0
        self.url = self._member.url
        self.peer_url = peer_url or self._member.peer_url
        self.token = "etcd-cluster"
        self.data_dir = ""
        self.login: dict[str, str] = {}
        self.use_empty_data_dir()

    def use_empty_data_dir(self) -> None:
        self._data_dirs += 1
        self.data_dir = str(self._directory / f"data-{self._data_dirs}")

    def _identity(self) -> list[str]:
        return [
            f"--initial-advertise-peer-urls={self.peer_url}",
            f"--initial-cluster=default={self.peer_url}",
            f"--initial-cluster-token={self.token}",
            f"--data-dir={self.data_dir}",
        ]

    def start(self, *flags: str) -> None:
        self._member.flags = (
            *self._identity(),
            "--heartbeat-interval=2000",
            "--election-timeout=10000",
            "--bcrypt-cost=4",
            *flags,
        )
        self._member.start()

    def stop(self) -> None:
        self._member.stop()

    def kill(self) -> None:
        self._member.kill()

    def close(self) -> None:
        self.kill()
        self._member.close()

    def restore(self, snapshot: Path, bump: int = 0) -> None:
        """Create a new data dir from a db file, as `etcdutl snapshot restore` does."""
        self.use_empty_data_dir()
        options = RestoreOptions(snapshot_path=str(snapshot), data_dir=self.data_dir, skip_hash_check=True)
        options = replace(options, initial_advertise_peer_urls=self.peer_url, initial_cluster_token=self.token)
        options = replace(options, initial_cluster=f"default={self.peer_url}")
        snapshot_restore(replace(options, bump_revision=bump, mark_compacted=bool(bump)), disk=UnsyncedDisk())

    def call(self, work: Callable[[Client], Coroutine[Any, Any, Any]]) -> Any:
        loop = SmallLoop()
        client = Client([self.url], loop=loop, dial_timeout_s=TIMEOUT_S, **self.login)
        try:
            return loop.run(work(client))
        finally:
            loop.run(client.close())


class RealServer(Server):
    """A real etcd on the ports that the unused in-process member holds."""

    LINE = "3.5"
    _process: subprocess.Popen[bytes] | None = None

    def program(self) -> str:
        return judge(self.LINE)

    def start(self, *flags: str) -> None:
        listening = [f"--listen-client-urls={self.url}", f"--listen-peer-urls={self._member.peer_url}"]
        timing = ["--heartbeat-interval=40", "--election-timeout=200", "--log-level=error"]
        command = [self.program(), *self._identity(), *listening, f"--advertise-client-urls={self.url}", *timing]
        self._process = subprocess.Popen([*command, *flags], env=clean_environment())
        wait_for_success(
            lambda: self.call(lambda client: client.kv.get("ready", timeout=5)), RequestError, process=self._process
        )

    def stop(self) -> None:
        if self._process is not None:
            self._process.terminate()
            self._process.wait()

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def restore(self, snapshot: Path, bump: int = 0) -> None:
        self.use_empty_data_dir()
        flags = [f"--bump-revision={bump}", "--mark-compacted"] if bump else []
        command = [judge(self.LINE, "etcdutl"), "snapshot", "restore", str(snapshot), "--skip-hash-check"]
        subprocess.run([*command, *self._identity(), *flags], check=True, capture_output=True)


class OldRealServer(RealServer):
    """etcd 3.5.1, which omits the deletes of the compaction revision from a watch."""

    def program(self) -> str:
        return etcd_351()
