"""Mixed clusters of balsad and real etcd: leadership, replication, joining and member replacement."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.clients.v3 import connect
from tests.kit.clusters.clusters import ADDED_AT_ONCE, Load, cluster
from tests.kit.processes.servers import Program, balsad, real
from tests.kit.processes.variants import long, soak
from tests.kit.real import OLD, real_release

pytestmark = pytest.mark.real


def with_small_budgets() -> Program:
    """A balsad that takes a snapshot, and waits for its backend, every few writes."""
    program = balsad()
    if program.name != "balsad":
        return program
    budgets = ("--raft-log-budget-bytes=8000", "--backend-budget-bytes=1000", "--experimental-value-cache-bytes=500")
    return Program(program.name, (*program.command, *budgets))


KINDS = {"o": balsad, "r": real, "s": with_small_budgets}


def three(kinds: str) -> dict[str, Program]:
    return {f"m{at + 1}": KINDS[kind]() for at, kind in enumerate(kinds)}


@pytest.mark.parametrize("kinds", ["oor", *long("ssr"), *soak("orr")])
def test_balsad_and_etcd_can_each_lead_and_follow(tmp_path: Path, kinds: str) -> None:
    """Each member in turn leads; writes, reads and leases go through every member meanwhile."""
    with cluster(tmp_path, three(kinds)) as members:
        for leader in members.seats:
            members.make_leader(leader.name)
            for target in members.seats:
                name = f"{leader.name}-{target.name}"
                members.ctl("put", name, "v", at=target.name)
                assert members.ctl("get", name, at=leader.name).splitlines() == [name, "v"]
                lease = members.ctl("lease", "grant", "60", at=target.name).split()[1]
                assert "keepalived with TTL(60)" in members.ctl("lease", "keep-alive", "--once", lease, at=target.name)
                assert "granted with TTL(60s)" in members.ctl("lease", "timetolive", lease, at=target.name)
                members.ctl("put", f"leased-{name}", "v", f"--lease={lease}", at=target.name)
                members.ctl("lease", "revoke", lease, at=target.name)
                assert members.ctl("get", f"leased-{name}", at=leader.name) == ""
        members.assert_equal()


@pytest.mark.parametrize(("leader", "follower"), [("o", "r"), ("r", "o"), ("r", "s")])
@pytest.mark.long
def test_a_follower_far_behind_gets_a_snapshot(tmp_path: Path, leader: str, follower: str) -> None:
    """balsad and etcd each send a snapshot to the other, which serves it and keeps following."""
    # Entries that the log keeps for followers that are a little behind. Version 3.5.1 has no flag for that.
    kept, flags = 5_000, ("--snapshot-count=50",)
    if real_release() != OLD:
        kept, flags = 5, (*flags, "--experimental-snapshot-catchup-entries=5")
    with cluster(tmp_path, three(leader + leader + follower), *flags) as members:
        members.make_leader("m1")
        members.members["m3"].kill()
        address = f"127.0.0.1:{members.seat('m1').client.number}"
        with connect(address) as v3:
            for at in range(kept + 600):
                v3.put(b"k%d" % (at % 700), b"v%d" % at)
        members.start("m3", KINDS[follower]())
        members.wait_healthy("m3")
        members.assert_equal()
        members.ctl("put", "after", "the snapshot", at="m3")
        members.assert_equal()


@pytest.mark.parametrize("kinds", ["oo", "rr", "or"])
def test_balsad_and_etcd_join_a_running_cluster(tmp_path: Path, kinds: str) -> None:
    """A balsad and a real etcd join clusters of either kind by `member add`; a learner is promoted."""
    with cluster(tmp_path, {f"m{at + 1}": KINDS[kind]() for at, kind in enumerate(kinds)}, ADDED_AT_ONCE) as members:
        members.ctl("put", "before", "1")
        joiner = balsad() if kinds != "oo" else real()
        members.add("m3", joiner, learner=True)
        members.until(
            "the learner is ready", lambda: "promoted" in members.ctl("member", "promote", members.id_of("m3"))
        )
        members.wait_healthy("m3")
        assert members.ctl("get", "before", at="m3").splitlines() == ["before", "1"]
        members.assert_equal()


@pytest.mark.long
@pytest.mark.parametrize("kind", ["o", *soak("s")])
def test_a_cluster_moves_from_etcd_to_balsad_and_back(tmp_path: Path, kind: str) -> None:
    """Member by member, under load; no acknowledged write is lost, and all hold the same throughout."""
    with cluster(tmp_path, three("rrr"), ADDED_AT_ONCE) as members:
        with Load(members) as load:
            for program in (KINDS[kind](), real()):
                for name in ("m1", "m2", "m3"):
                    members.replace(name, program)
        members.assert_equal()
        load.assert_kept("m1")
