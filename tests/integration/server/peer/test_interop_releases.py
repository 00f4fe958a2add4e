"""balsad in mixed clusters with the newest etcd of each release line.

Covers joins, leadership, kills, replacement, and rolling upgrades and downgrades. BALSAD_SOAK=1 runs every combination.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.kit.clusters.clusters import ADDED_AT_ONCE, Cluster, Load, cluster
from tests.kit.judges import judge
from tests.kit.processes.servers import Program, balsad, fetch, newest, run_tool
from tests.kit.processes.variants import soak, soak_except
from tests.kit.tiers import FULL_SOAK, sized

pytestmark = pytest.mark.real

LINES = ("3.5", "3.6", "3.7")
RUIN = ("panic", '"level":"fatal"', "Traceback")


def ours(line: str) -> Program:
    """A balsad at the level of a release line."""
    return Program(f"balsad {line}", (*balsad().command, f"--etcd-level={line}"))


def few_entries(program: Program) -> tuple[str, ...]:
    """Flags with which whoever joins is sent a snapshot, not the log."""
    prefix = "" if program.name.startswith(("balsad", "etcd 3.7")) else "experimental-"
    return "--snapshot-count=20", f"--{prefix}snapshot-catchup-entries=5"


def with_flags(program: Program) -> Program:
    return Program(program.name, (*program.command, *few_entries(program)))


def assert_sound(members: Cluster) -> None:
    """Assert that all members have the same data and that no log shows a crash."""
    members.assert_equal()
    for path in members.directory.glob("*.log"):
        text = path.read_text("utf-8", "replace")
        fatal_lines = [line for line in text.splitlines() if any(word in line for word in RUIN)]
        assert not fatal_lines, f"{path.name}: {fatal_lines[0][:1000]}"


def replace_by_snapshot(members: Cluster, leader: str, name: str, program: Program) -> None:
    """The leader sends its db to a member that takes the place of one that was killed."""
    members.make_leader(leader)
    members.replace(name, program, killed=True)
    metrics = fetch(members.members[leader].client_url + "/metrics")[1].decode()
    assert re.search(r"^etcd_network_snapshot_send_success\{.*\} [1-9]", metrics, re.MULTILINE), members.logs()


def versions(members: Cluster) -> set[str]:
    return {str(member.get("/version")["etcdcluster"]) for member in members.members.values()}


@pytest.mark.long
@pytest.mark.parametrize("line", soak_except(LINES[-1], LINES))
def test_balsad_and_etcd_join_lead_and_are_replaced_by_snapshots(tmp_path: Path, line: str) -> None:
    """A leader of each kind sends its db to a joining member of the other, under load, after a kill -9."""
    mine, theirs = with_flags(ours(line)), with_flags(newest(line))
    with cluster(tmp_path, {"m1": mine, "m2": theirs, "m3": theirs}, ADDED_AT_ONCE) as members:
        members.until(f"version {line}", lambda: versions(members) == {f"{line}.0"})
        with Load(members) as load:
            # A leader sends a snapshot only if it has compacted its log, and a leader change can stall the load.
            members.until("writes for several snapshots", lambda: load.acknowledged > 200)
            replace_by_snapshot(members, "m1", "m3", theirs)
            replace_by_snapshot(members, "m2", "m1", mine)
            if FULL_SOAK:
                for name, program in (("m3", mine), ("m2", theirs), ("m1", theirs), ("m3", theirs), ("m2", mine)):
                    replace_by_snapshot(members, "m1" if name != "m1" else "m2", name, program)
        for name in members.members:
            load.assert_kept(name)
        assert_sound(members)


KINDS = {"o": ours, "r": newest}


@pytest.mark.parametrize("kinds", ["orr", *soak("oro", "ooo")])
@pytest.mark.long
def test_a_cluster_rolls_up_and_down_by_etcds_own_downgrade(tmp_path: Path, kinds: str) -> None:
    lines = sized(LINES[:2], full=LINES)

    def program(name: str, line: str) -> Program:
        return KINDS[kinds[int(name[1]) - 1]](line)

    def roll(members: Cluster, line: str) -> None:
        for name in ("m1", "m2", "m3"):
            members.members[name].stop()
            members.start(name, program(name, line))
            members.wait_healthy(name)

    with cluster(tmp_path, {name: program(name, lines[0]) for name in ("m1", "m2", "m3")}) as members:
        with Load(members) as load:
            for line in lines[1:]:
                roll(members, line)
                members.until(f"version {line}", lambda line=line: versions(members) == {f"{line}.0"})  # type: ignore[misc]
            for line in reversed(lines[:-1]):
                _enable_downgrade(members, line)
                roll(members, line)
                members.until("the end of the downgrade", lambda: not _is_downgrading(members))
        load.assert_kept("m1")
        assert_sound(members)


def _enable_downgrade(members: Cluster, line: str) -> None:
    """Validate and enable the downgrade, and wait until every member has lowered its storage version."""
    endpoints = ",".join(member.client_url for member in members.members.values())
    tool = (judge("3.6", "etcdctl"), f"--endpoints={endpoints}", "downgrade")
    assert "Downgrade validate success" in run_tool(*tool, "validate", line, logs=members.logs)
    assert "Downgrade enable success" in run_tool(*tool, "enable", line, logs=members.logs)

    def storage() -> set[str]:
        return {str(member.get("/version").get("storage")) for member in members.members.values()}

    members.until(f"storage version {line}", lambda: storage() == {f"{line}.0"})


def _is_downgrading(members: Cluster) -> bool:
    return any(fetch(member.peer_url + "/downgrade/enabled")[1] != b"false" for member in members.members.values())


def test_v2_writes_do_not_crash_a_3_6_member(tmp_path: Path) -> None:
    """One at level 3.5 keeps the cluster at 3.5 and serves /v2, which must not write into the common log."""
    with cluster(tmp_path, {"m1": ours("3.5"), "m2": newest("3.6"), "m3": newest("3.6")}) as members:
        members.make_leader("m1")
        m1 = members.members["m1"]
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        status, content, _ = m1.http("PUT", "/v2/keys/a", b"value=1&ttl=1", form)
        assert (status, content["errorCode"], content["message"]) == (400, 107, "Root is read only")
        assert "3.6 or later" in content["cause"]
        status, content, _ = m1.http("GET", "/v2/keys/a?quorum=true")
        assert (status, content["errorCode"]) == (404, 100)
        members.ctl("put", "after", "it")
        assert_sound(members)
