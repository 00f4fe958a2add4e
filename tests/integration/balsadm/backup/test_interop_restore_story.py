"""Three real etcd members with TLS, under load, through two restores and the loss of all disks.

Every restore must equal the log of acknowledged writes.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.client.tls import client_context
from balsad.errors import RequestError
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import follow_command, keys_of
from tests.kit.certs.authority import Authority
from tests.kit.hosts.recover_hosts import Hosts, programs_of
from tests.kit.judges import judge
from tests.kit.waiting import wait_for_success, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.soak]
LINE = "3.5"
WRITE_PAUSE_S = 0.02
BUMP = 1_000_000_000


@dataclass
class History:
    """The acknowledged writes of one timeline, including those that it inherited. Each key is written once."""

    revisions: dict[bytes, int] = field(default_factory=dict)

    def keys_at(self, revision: int) -> set[bytes]:
        return {key for key, written in self.revisions.copy().items() if written <= revision}

    def fork(self, revision: int) -> History:
        return History({key: self.revisions[key] for key in self.keys_at(revision)})


@dataclass(frozen=True)
class Moment:
    """A time, and the bounds of the revision that it means."""

    time: str
    stored: int
    upper: int


class Story:
    def __init__(self, directory: Path) -> None:
        self.directory, self.target = directory, directory / "target"
        ca = Authority(directory)
        cert, key = ca.issue("member", ["127.0.0.1"])
        self.tls = {"cacert": ca.file, "cert": cert, "key": key}
        files = {"cert-file": cert, "key-file": key, "trusted-ca-file": ca.file, "client-cert-auth": "true"}
        flags = [f"--{prefix}{name}={value}" for prefix in ("", "peer-") for name, value in files.items()]
        self.cluster = cluster = Hosts(directory, programs_of(LINE), flags)
        cluster.initial = cluster.initial.replace("http:", "https:")
        for host in cluster.hosts:
            host.client_url, host.peer_url = (
                url.replace("http:", "https:") for url in (host.client_url, host.peer_url)
            )
            host.write_script(cluster.initial)
        self.unacknowledged: set[bytes] = set()
        self._numbers = count()

    def use_new_machine(self, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
        """A machine with a cluster file and nothing else."""
        (self.directory / name).mkdir()
        config = self.cluster.config = self.directory / name / "clusters.toml"
        self.cluster.write_config(dict.fromkeys((host.name for host in self.cluster.hosts), ""))
        tls = "".join(f"{key} = {json.dumps(path)}\n" for key, path in self.tls.items())
        text = config.read_text().replace("[clusters.prod]\n", f"[clusters.prod]\n{tls}")
        config.write_text(f'{text}[clusters.prod.backup]\ntarget = "{self.target}"\n')
        monkeypatch.setenv("BALSAD_CONFIG", str(config))
        monkeypatch.setenv("BALSAD_STATE_DIR", str(self.directory / name / "state"))

    @contextmanager
    def client(self) -> Iterator[Client]:
        urls = [host.client_url for host in self.cluster.hosts]
        client = Client(urls, loop=SmallLoop(), tls=client_context(**self.tls))
        try:
            yield client
        finally:
            client.loop.run(client.close())

    def read(self) -> Any:
        with self.client() as client:
            return wait_for_success(lambda: client.loop.run(client.kv.get("/", prefix=True, timeout=10)), RequestError)

    def start(self) -> None:
        for host in self.cluster.hosts:
            host.start()
        self.read()

    def kill(self) -> None:
        for host in self.cluster.hosts:
            host.kill()

    @contextmanager
    def load(self, history: History, after_bump: History | None = None) -> Iterator[None]:
        """Write during the block. Writes that a cluster restored by balsadm acknowledges go to `after_bump`."""
        stop = threading.Event()

        def write() -> None:
            with self.client() as client:
                while not stop.wait(WRITE_PAUSE_S):
                    key = b"/load/%06d" % next(self._numbers)
                    self.unacknowledged.add(key)
                    try:
                        revision = client.loop.run(client.kv.put(key, key, timeout=5)).header.revision
                    except RequestError:
                        continue
                    (after_bump if after_bump and revision > BUMP else history).revisions[key] = revision
                    self.unacknowledged.remove(key)

        thread = threading.Thread(target=write)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def wait_until_stored(self, history: History, timeline: str) -> int:
        """Wait for more writes, and until `backup list` shows them as restorable. Returns their last revision."""
        wanted = len(history.revisions) + 20
        wait_until(lambda: len(history.revisions) >= wanted, "writes")
        revision = max(history.revisions.copy().values())

        def is_stored() -> bool:
            listed = balsadm("backup", "list", "-w", "json").json["result"].get("timelines", ())
            ranges = [span for entry in listed if entry["timeline"] == timeline for span in entry["ranges"]]
            return bool(ranges) and ranges[-1]["last"] >= revision

        wait_until(is_stored, (self.directory / "follow.log").read_text, interval_s=0.5)
        return revision

    def moment(self, history: History, timeline: str) -> Moment:
        stored = self.wait_until_stored(history, timeline)
        at = int(time.time()) + 1
        wait_until(lambda: time.time() > at + 0.2, "the stored times have a resolution of 0.1 s")
        moment = Moment(f"@{at}", stored, self.read().header.revision)
        self.wait_until_stored(history, timeline)
        return moment

    def restore(self, *args: object) -> dict[str, Any]:
        done = balsadm("-w", "json", "restore", *args)
        assert done.code == 0, done.out + done.error
        return done.json["result"]

    def restore_to_directory(self, *args: object) -> tuple[int, dict[bytes, bytes]]:
        data_dir = self.directory / f"restored-{next(self._numbers)}"
        revision = self.restore(*args, "--to-dir", data_dir)["revision"]
        return revision, keys_of(data_dir / "member/snap/db")

    def assert_equal(self, keys: dict[bytes, bytes], history: History, revision: int) -> None:
        """A write without an acknowledgment may or may not have been applied."""
        acknowledged = {key: value for key, value in keys.items() if key not in self.unacknowledged}
        assert acknowledged == {key: key for key in history.keys_at(revision)}

    def assert_cluster_equals(self, history: History) -> None:
        self.assert_equal({kv.key: kv.value for kv in self.read().kvs}, history, 1 << 62)

    def save_snapshot(self) -> tuple[Path, int]:
        path, flags = self.directory / "by-hand.db", [f"--{name}={value}" for name, value in self.tls.items()]
        command = [judge(LINE, "etcdctl"), *flags, f"--endpoints={self.cluster[0].client_url}"]
        subprocess.run([*command, "snapshot", "save", path], check=True)
        status = subprocess.check_output([judge(LINE, "etcdutl"), "snapshot", "status", "-w", "json", path])
        return path, json.loads(status)["revision"]

    def restore_by_hand(self, snapshot: Path) -> None:
        for host in self.cluster.hosts:
            shutil.rmtree(host.data_dir)
            flags = [f"--name={host.name}", f"--initial-cluster={self.cluster.initial}", f"--data-dir={host.data_dir}"]
            command = [judge(LINE, "etcdutl"), "snapshot", "restore", snapshot, *flags]
            subprocess.run([*command, f"--initial-advertise-peer-urls={host.peer_url}"], check=True)
        self.start()


@pytest.fixture
def story(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Story]:
    story = Story(tmp_path)
    story.use_new_machine("first-machine", monkeypatch)
    try:
        story.start()
        yield story
    finally:
        story.kill()


def test_every_restore_equals_the_acknowledged_writes(story: Story, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second = History(), History()
    with follow_command(story.target, story.directory / "follow.log") as archiver:
        with story.load(first, after_bump=second):
            earlier, in_first = story.moment(first, "1"), story.moment(first, "1")
            restored, _ = story.restore_to_directory("--at", earlier.time)
            assert earlier.stored <= restored <= earlier.upper
            story.restore("--at", earlier.time, "--yes")
            second.revisions |= first.fork(restored).revisions
            story.wait_until_stored(second, "2")
        story.assert_cluster_equals(second)

        with story.load(second):
            snapshot, saved = story.save_snapshot()
            in_second = story.moment(second, "2")
            story.kill()
        third = second.fork(saved)
        story.restore_by_hand(snapshot)
        story.assert_cluster_equals(third)

        with story.load(third):
            in_third = story.moment(third, "3")
            stored = story.wait_until_stored(third, "3")
            archiver.kill()
            story.kill()
    for host in story.cluster.hosts:
        shutil.rmtree(host.data_dir)
    story.use_new_machine("second-machine", monkeypatch)

    latest, _ = story.restore_to_directory("latest")
    story.restore("latest", "--yes")

    assert latest >= stored
    story.assert_cluster_equals(third.fork(latest))
    for history, moment in ((first, in_first), (second, in_second), (third, in_third)):
        revision, keys = story.restore_to_directory("--at", moment.time)
        assert moment.stored <= revision <= moment.upper
        story.assert_equal(keys, history, revision)
