"""Copies from a member's volume, with a local shell in place of the helper pod."""

import os
import shutil

import pytest

from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed, Transport
from balsad.balsadm.hosts.transport.pods.exec import PodTransport

SEGMENT = os.urandom(100_000) + bytes(3 << 20)


@pytest.fixture
def fetch_wal(tmp_path, monkeypatch):
    """Its argument is the shell condition under which tar stops halfway."""
    (tmp_path / "member/wal").mkdir(parents=True)
    (tmp_path / "member/wal/0.wal").write_bytes(SEGMENT)
    host = MemberHost(name="etcd-0", peer_urls=(), ssh="pod:apps/etcd-0", data_dir=str(tmp_path))

    def fetch(condition):
        tar = f'tar() {{ {shutil.which("tar")} "$@" | if {condition}; then head -c 50000; false; else cat; fi; }}'

        monkeypatch.setattr(PodTransport, "command", lambda _: ["sh"])
        monkeypatch.setattr(PodTransport, "call", Transport.call)
        monkeypatch.setattr(PodTransport, "prepare", lambda _, script, as_root: f"{tar}\n({script}) || :")
        HostWork(host, "").fetch("wal", f"{tmp_path}/copy")
        return (tmp_path / "copy/0.wal").read_bytes()

    return fetch


def test_a_log_that_shrinks_during_the_copy_is_copied_again(fetch_wal):
    assert fetch_wal("mkdir ../once") == SEGMENT


def test_a_log_that_stays_incomplete_is_reported(fetch_wal):
    with pytest.raises(HostFailed):
        fetch_wal("true")
