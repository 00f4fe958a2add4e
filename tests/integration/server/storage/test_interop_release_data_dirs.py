"""balsad runs on a data dir of each etcd release line, and that release then runs on it again."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.compatibility.data_dirs import Recorded, recorded, unpack
from tests.kit.judges import judge
from tests.kit.processes.servers import Member, Program, balsad, run_tool, start
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.real


def hash_of(etcdctl: str, member: Member) -> dict[str, Any]:
    """The member's HashKV response, without IDs and terms."""
    (status,) = json.loads(run_tool(etcdctl, f"--endpoints={member.client_url}", "endpoint", "hashkv", "-w", "json"))
    hashed: dict[str, Any] = status["HashKV"]
    return {name: hashed.get(name) for name in ("hash", "compact_revision", "hash_revision")} | {
        "revision": hashed["header"]["revision"]
    }


def wait_for_storage(member: Member, version: str) -> None:
    """It follows the cluster version within a few seconds."""
    wait_until(lambda: member.get("/version").get("storage") == version, interval_s=0.1)


@pytest.mark.long
@pytest.mark.parametrize("facts", recorded(), ids=lambda facts: facts.name)
def test_a_data_dir_moves_to_balsad_and_back(facts: Recorded, tmp_path: Path) -> None:
    """The original server and balsad are stopped the same way: both by a catchable signal, or both killed."""
    etcdctl, line = judge(facts.level, "etcdctl"), Program(f"etcd {facts.level}", (judge(facts.level),))
    directory = unpack(facts.name, tmp_path / "data")

    with start(balsad(), directory, "--snapshot-count=10") as ours:
        for number in range(15):
            run_tool(etcdctl, f"--endpoints={ours.client_url}", "put", f"ours{number}", "1")
        before = hash_of(etcdctl, ours)
        if facts.was_killed:
            ours.kill()

    with start(line, directory, like=ours) as back:
        assert hash_of(etcdctl, back) == before
        assert run_tool(etcdctl, f"--endpoints={back.client_url}", "put", "theirs", "1") == "OK\n"
        versions = back.get("/version")
        assert versions["etcdcluster"] == f"{facts.level}.0"

    with start(balsad(), directory, like=ours) as again:
        assert run_tool(etcdctl, f"--endpoints={again.client_url}", "get", "theirs") == "theirs\n1\n"
        assert again.get("/version") == versions


def test_a_data_dir_is_upgraded_one_release_at_a_time(tmp_path: Path) -> None:
    """etcd and balsad start alternately on a data dir written by an earlier balsad."""
    directory = unpack("balsad-0.1.0-stopped", tmp_path / "data")
    steps = [
        (Program("etcd 3.6", (judge("3.6"),)), (), "3.6.0"),
        (balsad(), ("--etcd-level=3.7",), "3.7.0"),
        (Program("etcd 3.7", (judge("3.7"),)), (), "3.7.0"),
        (balsad(), (), "3.7.0"),
    ]
    for program, flags, version in steps:
        with start(program, directory, *flags) as member:
            wait_for_storage(member, version)
            assert member.get("/version")["etcdcluster"] == version
            assert run_tool(judge("3.7", "etcdctl"), f"--endpoints={member.client_url}", "get", "k24") == (
                "k24\nvalue 24\n"
            )
