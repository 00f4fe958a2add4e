"""A stored claim that has the name and the addresses of its cluster."""

from __future__ import annotations

import shutil
from datetime import UTC, datetime
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.coordination.claims import Claim, OtherRunner, claim
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from tests.kit.samples import FORMAT_SAMPLES

SAMPLE = FORMAT_SAMPLES / "backup" / "claim_with_cluster"
CLAIMED_AT = datetime(2026, 12, 26, 15, 0, 2, tzinfo=UTC)
PROD = ClusterIdentity("prod", addresses=("10.0.0.31:2379", "10.0.0.32:2379"))


def claim_again(cluster: ClusterIdentity, directory: Path) -> Claim | OtherRunner:
    target = DirectoryTarget(str(shutil.copytree(SAMPLE, directory / "target")))
    return claim(target, "1ffab5c9fbd3e060", "etcd02:/spool", lambda: CLAIMED_AT, 3600, cluster)


def test_all_fields_of_the_claim_are_read(tmp_path: Path) -> None:
    holder = OtherRunner("20261226T150002Z", "etcd01:/var/lib/balsad/spool", CLAIMED_AT, is_done=False, cluster=PROD)

    assert claim_again(PROD, tmp_path) == holder


@pytest.mark.parametrize("other", [ClusterIdentity("staging"), ClusterIdentity(addresses=("10.0.1.31:2379",))])
def test_the_claim_does_not_block_another_cluster_with_the_same_id(other: ClusterIdentity, tmp_path: Path) -> None:
    assert isinstance(claim_again(other, tmp_path), Claim)


def test_a_renewed_claim_and_a_mark_with_a_raft_index_are_read(tmp_path: Path) -> None:
    target = DirectoryTarget(str(shutil.copytree(SAMPLE.with_name("renewed_claim"), tmp_path / "target")))
    later = CLAIMED_AT.replace(minute=35)
    holder = claim(target, "1ffab5c9fbd3e060", "etcd02:/spool", lambda: later, 3600, PROD)

    assert (holder.backup, holder.renews, holder.alive) == ("20261226T150002Z", True, "20261226T153002Z")
    assert ChangeStore(target, "1ffab5c9fbd3e060").read_mark(52).index == 57
