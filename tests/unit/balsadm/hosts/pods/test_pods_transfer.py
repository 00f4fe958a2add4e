"""Copies from a member's volume, with a local shell in place of the helper pod."""

import os
import shutil
from contextlib import closing

import pytest

from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.machine import HostFailed
from balsad.balsadm.hosts.pods.platform import PodPlatform
from balsad.balsadm.kubectl.shells import Shells

SEGMENT = os.urandom(100_000) + bytes(3 << 20)


@pytest.fixture
def fetch_wal(tmp_path, monkeypatch):
    """Its argument is the shell condition under which tar stops halfway."""
    (tmp_path / "member/wal").mkdir(parents=True)
    (tmp_path / "member/wal/0.wal").write_bytes(SEGMENT)
    host = MemberHost(name="etcd-0", peer_urls=(), ssh="pod:apps/etcd-0", data_dir=str(tmp_path))

    def fetch(condition):
        tar = f'tar() {{ {shutil.which("tar")} "$@" | if {condition}; then head -c 50000; false; else cat; fi; }}'

        def run(_platform, _machine, script, consume):
            with closing(Shells(["sh"])) as shells:
                return shells.run(["sh", "-c", f"{tar}\n{script}"], consume).output

        monkeypatch.setattr(PodPlatform, "run", run)
        HostWork(host, "").fetch("wal", f"{tmp_path}/copy")
        return (tmp_path / "copy/0.wal").read_bytes()

    return fetch


def test_a_log_that_shrinks_during_the_copy_is_copied_again(fetch_wal):
    assert fetch_wal("mkdir ../once") == SEGMENT


def test_a_log_that_stays_incomplete_is_reported(fetch_wal):
    with pytest.raises(HostFailed):
        fetch_wal("true")
