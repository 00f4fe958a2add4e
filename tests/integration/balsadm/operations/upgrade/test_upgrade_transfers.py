"""An upgrade downloads a member's db once, and installs the new program on all hosts at the same time."""

import shutil
import tarfile
from contextlib import ExitStack
from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import membership_of
from balsad.balsadm.hosts.programs import install_archive
from balsad.balsadm.hosts.transport.machine import Machine, on_all
from balsad.balsadm.operations.upgrade.stored_data import StoredStates
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.testing import Member


def test_a_db_is_downloaded_again_only_after_a_change_of_the_members(tmp_path):
    scratch, stored, loop = tmp_path / "scratch", StoredStates(), SmallLoop()
    scratch.mkdir()
    with Member() as member, ExitStack() as stack:
        cluster = ClusterClient(Client([member.endpoint], loop=loop), loop, SimpleNamespace(timeout_s=60))
        stack.callback(lambda: loop.run(cluster.client.close()))
        (status,) = cluster.probe()
        (live,) = membership_of([status], "test").members
        first = stored.member_list(cluster, status, str(scratch), [live])
        shutil.rmtree(scratch)  # so that a download fails

        assert [known.id for known in first.members] == [live.id]
        assert stored.member_list(cluster, status, str(scratch), [live]) == first
        with pytest.raises(FileNotFoundError):
            stored.member_list(cluster, status, str(scratch), [replace(live, peer_urls=("http://localhost:1",))])


def test_two_members_of_one_host_install_one_copy_of_the_program(tmp_path):
    program, archive, installed = tmp_path / "etcd", tmp_path / "program.tar", tmp_path / "opt/release"
    # Each installation tests the program before it renames its directory. This one waits there for the other.
    program.write_text(
        f"#!/bin/sh\necho >> {tmp_path}/tested\nuntil [ $(wc -l < {tmp_path}/tested) = 2 ]; do sleep 0.05; done\n"
    )
    program.chmod(0o755)
    with tarfile.open(archive, "w") as tar:
        tar.add(program, "etcd")

    on_all(["a", "b"], lambda name: install_archive(Machine("", name), str(archive), str(installed)))

    assert sorted(installed.parent.rglob("*")) == [installed, installed / "etcd"]
