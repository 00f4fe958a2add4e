"""Lease checkpoints keep the remaining TTL across leader changes and, if persisted, restarts, as in real etcd."""

from __future__ import annotations

import re
import time
from pathlib import Path

import pytest

from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.clusters.settling import ELECTION_MS
from tests.kit.processes.servers import Member, Program, real, start
from tests.kit.programs.tweaked_member import tweaked
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.real

ON = "--experimental-enable-lease-checkpoint"
TTL = 100
PASSED_S = 4
EXTENSION_S = ELECTION_MS // 1000
"""A new leader lengthens every lease by an election timeout."""


def quick() -> Program:
    """A balsad that puts on record every second what leases have left, in place of every five minutes."""
    return tweaked("balsad.server.core.maintenance.lease_checkpoints", CHECKPOINT_INTERVAL_S=1)


def grant(member: Member | Cluster, ttl: int = TTL) -> str:
    etcdctl = member.etcdctl if isinstance(member, Member) else member.ctl
    return etcdctl("lease", "grant", str(ttl)).split()[1]


def left(text: str) -> int:
    match = re.search(r"remaining\((\d+)s\)", text)
    assert match is not None, text
    return int(match[1])


def await_checkpoints(leader: Member, lease_count: int = 1) -> None:
    """Until each lease has a checkpoint that was taken `PASSED_S` from now, or later. Nothing else may write."""
    time.sleep(PASSED_S)
    applied = "etcd_server_proposals_applied_total"
    goal = leader.metric(applied) + leader.metric("etcd_server_proposals_pending") + lease_count + 1
    wait_until(lambda: leader.metric(applied) >= goal, "the next checkpoints")


def is_counted_from(start_s: float, output: str) -> bool:
    """Whether the lease had its whole TTL at `start_s` or later, however long the commands since then took."""
    return left(output) >= TTL - 1 - (time.monotonic() - start_s)


@pytest.mark.long
@pytest.mark.parametrize("kinds", ["ooo", "orr"])
def test_a_new_leader_keeps_the_remaining_ttl(tmp_path: Path, kinds: str) -> None:
    """A balsad leader checkpoints; the next leader, balsad or etcd, continues from there; a renewal resets it."""
    programs = {f"m{at + 1}": quick() if kind == "o" else real() for at, kind in enumerate(kinds)}
    with cluster(tmp_path, programs, ON) as members:
        members.make_leader("m1")
        lease = grant(members)
        fresh = grant(members)
        await_checkpoints(members.members["m1"], 2)
        renewed_s = time.monotonic()
        assert f"keepalived with TTL({TTL})" in members.ctl("lease", "keep-alive", "--once", fresh, at="m2")

        members.make_leader("m2")

        for name in ("m1", "m2", "m3"):
            assert left(members.ctl("lease", "timetolive", lease, at=name)) <= TTL - PASSED_S + EXTENSION_S
            assert is_counted_from(renewed_s, members.ctl("lease", "timetolive", fresh, at=name))
        # When balsad leads again, it honours the checkpoint that the other leader cleared.
        renewed_s = time.monotonic()
        members.ctl("lease", "keep-alive", "--once", lease, at="m3")
        members.make_leader("m1")
        assert is_counted_from(renewed_s, members.ctl("lease", "timetolive", lease, at="m1"))


def test_without_checkpoints_a_new_leader_resets_the_ttl(tmp_path: Path) -> None:
    with cluster(tmp_path, {name: quick() for name in ("m1", "m2", "m3")}) as members:
        members.make_leader("m1")
        lease = grant(members)
        time.sleep(PASSED_S)
        elected_s = time.monotonic()

        members.make_leader("m2")

        assert is_counted_from(elected_s, members.ctl("lease", "timetolive", lease, at="m2"))


@pytest.mark.long
@pytest.mark.parametrize("persist", [True, False])
def test_a_restart_keeps_the_remaining_ttl_if_checkpoints_are_persisted(tmp_path: Path, persist: bool) -> None:
    flags = (ON, f"{ON}-persist") if persist else (ON,)
    with start(quick(), tmp_path / "data", *flags) as member:
        lease = grant(member)
        await_checkpoints(member)
        assert left(member.etcdctl("lease", "timetolive", lease)) <= TTL - PASSED_S
    restarted_s = time.monotonic()
    with start(quick(), tmp_path / "data", *flags, like=member) as again:
        output = again.etcdctl("lease", "timetolive", lease)
        assert left(output) <= TTL - PASSED_S + EXTENSION_S if persist else is_counted_from(restarted_s, output)


def test_the_feature_gate_enables_checkpoints(tmp_path: Path) -> None:
    """The name of 3.6."""
    gates = "--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true"
    with start(quick(), tmp_path / "data", gates) as member:
        lease = grant(member)
        await_checkpoints(member)
    with start(quick(), tmp_path / "data", gates, like=member) as again:
        assert left(again.etcdctl("lease", "timetolive", lease)) <= TTL - PASSED_S + EXTENSION_S


@pytest.mark.soak(release=False)
@pytest.mark.timeout(900)
def test_balsad_uses_the_checkpoints_of_an_etcd_leader(tmp_path: Path) -> None:
    """A real etcd records every five minutes."""
    with cluster(
        tmp_path, {"m1": real(), "m2": tweaked("balsad.server.core.maintenance.lease_checkpoints"), "m3": real()}, ON
    ) as members:
        members.make_leader("m1")
        lease = grant(members, 1000)
        time.sleep(305)

        members.make_leader("m2")

        assert left(members.ctl("lease", "timetolive", lease, at="m2")) <= 702
