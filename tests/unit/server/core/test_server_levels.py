"""`--etcd-level=auto`: a member keeps the level of its data dir, or of the cluster it joins, and raises neither."""

from __future__ import annotations

from typing import Any

import pytest

from balsad.server.config.server_config import ServerConfig, StartError
from balsad.server.core.bootstrap import Booted, ExistingCluster, boot
from balsad.server.core.levels import at_version, find_level, held_down_by
from balsad.server.env.protocols import Env
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.member import Member as ClusterMember
from balsad.server.membership.member_stores import Downgrade
from balsad.server.membership.versions import Version
from balsad.server.proto import membership_pb2, raft_internal_pb2
from balsad.server.raft.messages import Entry, EntryType, HardState
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.v2store.requests import Request, encode_request
from tests.kit.clusters.server_kit import Clock, NoChance, config_of
from tests.kit.fakes.bolt_disks import MappingDisk


def boot_on(disk: MappingDisk, **fields: Any) -> Booted:
    env = Env(clock=Clock(), random=NoChance(), disk=disk)
    return boot(find_level(config_of("/d", **fields), disk), env, WalOptions(sync=INLINE, segment_bytes=1 << 14))


def founded(*, version: str = "", downgrade: str = "") -> MappingDisk:
    """A disk with a member whose db tells these two."""
    disk = MappingDisk()
    disk.makedirs("/d")
    booted = boot_on(disk)
    if version:
        booted.backend.put(schema.CLUSTER, schema.CLUSTER_VERSION, version.encode())
    if downgrade:
        value = f'{{"target-version":"{downgrade}","enabled":true}}'
        booted.backend.put(schema.CLUSTER, schema.DOWNGRADE, value.encode())
    close(booted)
    return disk


def close(booted: Booted) -> None:
    booted.backend.close()
    booted.wal.close()


@pytest.mark.parametrize(
    ("version", "downgrade", "level"),
    [
        ("", "", "3.5"),
        ("3.0.0", "", "3.5"),
        ("3.4.0", "", "3.5"),
        ("3.5.0", "", "3.5"),
        ("3.6.0", "", "3.6"),
        ("3.7.0", "", "3.7"),
        ("3.7.0", "3.6.0", "3.6"),
        ("3.6.0", "3.5.0", "3.5"),
        ("3.8.0", "", "3.7"),
    ],
)
def test_a_data_dir_keeps_its_level(version: str, downgrade: str, level: str) -> None:
    disk = founded(version=version, downgrade=downgrade)

    assert find_level(config_of("/d"), disk).level.name == level


def test_an_empty_data_dir_starts_at_the_lowest_level() -> None:
    assert find_level(config_of("/d"), MappingDisk()).level.name == "3.5"


def test_an_explicit_level_is_kept() -> None:
    disk = founded(version="3.6.0")

    assert find_level(config_of("/d", etcd_level="3.7"), disk).level.name == "3.7"


def test_a_cluster_newer_than_every_level_is_refused_with_the_etcd_error() -> None:
    disk = founded(version="3.6.0")

    with pytest.raises(StartError, match="invalid downgrade; server version is lower than determined cluster version"):
        boot_on(disk, etcd_level="3.5")


def v3_entry() -> bytes:
    request = membership_pb2.ClusterVersionSetRequest(ver="3.6.0")
    return raft_internal_pb2.InternalRaftRequest(cluster_version_set=request).SerializeToString()


def v2_entry() -> bytes:
    return encode_request(Request(id=7, method="PUT", path="/0/version", val="3.6.0"))


@pytest.mark.parametrize("data", [v3_entry(), v2_entry()], ids=["v3", "v2"])
@pytest.mark.parametrize("is_committed", [True, False])
def test_a_version_only_in_the_wal_counts_once_it_is_committed(data: bytes, is_committed: bool) -> None:
    """A crash comes up to 100 ms before the db is committed."""
    disk = founded(version="3.5.0")
    booted = boot_on(disk)
    booted.wal.save(HardState(1, 0, 2 if is_committed else 1), [Entry(EntryType.NORMAL, 1, 2, data)])
    close(booted)

    again = boot_on(disk)

    assert again.config.level.name == ("3.6" if is_committed else "3.5")
    assert str(again.cluster.server_version) == again.config.level.release


def test_a_joining_member_adopts_the_level_of_the_cluster() -> None:
    assert at_version(ServerConfig(), Version(3, 6)).level.name == "3.6"
    assert at_version(ServerConfig(etcd_level="3.7"), Version(3, 6)).level.name == "3.7"
    others = [ClusterMember(id=5, name="default", peer_urls=("http://127.0.0.1:1",))]
    assert ExistingCluster(77, others).version is None
    assert at_version(ServerConfig(), None).level.name == "3.5"


def test_defaults_follow_the_level_unless_overridden() -> None:
    unset = frozenset(("snapshot_count", "discovery_fallback"))

    lifted = at_version(ServerConfig(unset=unset), Version(3, 6))
    overridden = at_version(ServerConfig(snapshot_count=7), Version(3, 6))

    assert (lifted.snapshot_count, lifted.discovery_fallback) == (10_000, "exit")
    assert (overridden.snapshot_count, overridden.discovery_fallback) == (7, "proxy")


def test_a_foreign_backend_may_lack_the_bucket() -> None:
    disk = MappingDisk()
    disk.makedirs("/d")
    close(boot_on(disk))
    disk.unlink("/d/data/member/snap/db")
    Backend.open(disk, "/d/data/member/snap/db").close()

    assert find_level(config_of("/d"), disk).level.name == "3.5"


@pytest.mark.parametrize(
    ("cluster_version", "others", "level"),
    [
        (None, ["3.6.18"], ""),
        ("3.5.0", ["3.5.37", "3.5.1"], ""),
        ("3.5.0", ["3.6.18", "3.6.1"], "3.6"),
        ("3.5.0", ["3.6.18", "3.7.5"], "3.6"),
        ("3.5.0", ["3.6.18", "3.5.1"], "3.6"),
        ("3.5.0", ["3.6.18", None], "3.6"),
        ("3.4.0", ["3.6.18", "3.4.1"], ""),
    ],
)
def test_a_member_that_holds_back_the_cluster_version_learns_the_required_level(
    cluster_version: str | None, others: list[str | None], level: str
) -> None:
    cluster = Cluster(server_version=Version.parse("3.5.37"))
    cluster.version = None if cluster_version is None else Version.parse(cluster_version)

    assert held_down_by(cluster, others) == level


def test_a_downgrade_intentionally_holds_back_the_cluster_version() -> None:
    cluster = Cluster(server_version=Version.parse("3.5.37"))
    cluster.version, cluster.downgrade = Version(3, 5), Downgrade(target="3.5.0", enabled=True)

    assert held_down_by(cluster, ["3.6.18"]) == ""
