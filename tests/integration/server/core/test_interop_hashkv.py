"""HashKV at the compaction revision matches etcd's response after a restart."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.kit.judges import judge
from tests.kit.processes.servers import Member, Program, balsad, run_tool, start

pytestmark = pytest.mark.real


def test_the_last_compaction_has_the_hash_of_a_restarted_etcd(tmp_path: Path) -> None:
    etcdctl = judge("3.5", "etcdctl")

    def ask(member: Member, *command: str) -> str:
        return run_tool(etcdctl, f"--endpoints={member.client_url}", *command)

    def hash_at(member: Member, revision: int) -> tuple[Any, Any]:
        (status,) = json.loads(ask(member, "endpoint", "hashkv", f"--rev={revision}", "-w", "json"))
        return status["HashKV"]["hash"], status["HashKV"]["compact_revision"]

    with start(balsad(), tmp_path / "data") as ours:
        for number in range(6):
            ask(ours, "put", f"key{number % 3}", str(number))
        ask(ours, "del", "key1")
        ask(ours, "compact", "5", "--physical")
        our_hash = hash_at(ours, 5)

    with start(Program("etcd 3.5", (judge("3.5"),)), tmp_path / "data", like=ours) as theirs:
        assert hash_at(theirs, 5) == our_hash
        assert our_hash[1] == 5
