"""Raft events are logged with the same messages as in real etcd."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import Member, balsad, program, real, start, subjects
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.real

_ID = re.compile(r"\b[0-9a-f]{11,16}\b|\b[0-9]{17,20}\b")


def raft_lines(member: Member) -> list[str]:
    lines = [
        json.loads(line)
        for line in member.log_path.read_text("utf-8", "replace").splitlines()
        if '"logger":"raft"' in line
    ]
    return [_ID.sub("ID", line["msg"]) for line in lines]


def test_a_single_member_logs_its_election_as_etcd_does(tmp_path: Path) -> None:
    elections = []
    for name, who in (("ours", balsad()), ("theirs", real())):
        with start(who, tmp_path / name) as member:
            lines = raft_lines(member)
        elections.append(lines[lines.index("ID is starting a new election at term 1") :][:7])
    assert elections[0] == elections[1]
    assert elections[0][-1] == "raft.node: ID elected leader ID at term 2"


@pytest.mark.parametrize("who", subjects())
def test_a_lost_leader_is_logged(who: str, tmp_path: Path) -> None:
    patterns = [
        r"ID \[term: \d+\] received a Msg(Pre)?Vote message with higher term from ID \[term: \d+\]",
        r"ID \[logterm: \d+, index: \d+, vote: (ID|0)\] cast MsgVote for ID \[logterm: \d+, index: \d+\] at term \d+",
        r"ID \[logterm: \d+, index: \d+\] sent MsgVote request to ID at term \d+",
        r"ID received MsgVoteResp from ID at term \d+",
        r"ID has received 2 MsgVoteResp votes and 0 vote rejections",
        r"ID became leader at term \d+",
        r"raft.node: ID lost leader ID at term \d+",
        r"raft.node: ID elected leader ID at term \d+",
    ]
    with cluster(tmp_path, dict.fromkeys(("m0", "m1", "m2"), program(who)), "--log-level=info") as members:
        leader = members.members.pop(members.leader())
        others = list(members.members.values())
        before = {id(member): len(raft_lines(member)) for member in others}
        leader.kill()

        def missing() -> list[str]:
            lines = [line for member in others for line in raft_lines(member)[before[id(member)] :]]
            return [pattern for pattern in patterns if not any(re.fullmatch(pattern, line) for line in lines)]

        wait_until(lambda: not missing(), missing, interval_s=0.2)
