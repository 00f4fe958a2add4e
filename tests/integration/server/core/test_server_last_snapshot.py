"""From level 3.6 a member reads the membership from its db, with or without a .snap file; below, from that file."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.server.config.server_config import StartError
from balsad.server.membership.member import Member as ClusterMember
from balsad.server.offline.migrate import migrate
from balsad.server.proto import rpc_pb2
from balsad.server.v2store.requests import Request, encode_request
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running

STAYS = ClusterMember(id=5, peer_urls=("http://127.0.0.1:2",), is_learner=True)
LEFT = ClusterMember(id=6, peer_urls=("http://127.0.0.1:3",), is_learner=True)


async def fill(harness: Running) -> None:
    """Keys enough for a snapshot, and behind it two members that come and one that goes."""
    done: list[object] = []
    service = harness.member.service
    puts = [new_call() for _ in range(12)]
    for number, call in enumerate(puts):
        server_kit.put(harness.member, call, rpc_pb2.PutRequest(key=b"k%d" % number, value=b"v"))
    await harness.until(lambda: all(call.status == (0, "") for call in puts), "the puts")
    await harness.until(lambda: snap_files(harness) and harness.member.snapshots.is_idle, "a snapshot")
    changes = service.member_changes
    changes.add(LEFT, done.append)
    await harness.until(lambda: len(done) == 1, "a learner")
    changes.remove(LEFT.id, done.append)
    await harness.until(lambda: len(done) == 2, "its removal")
    changes.add(STAYS, done.append)
    await harness.until(lambda: len(done) == 3, "another one")
    assert not any(isinstance(result, Exception) for result in done)


def snap_files(harness: Running) -> list[Path]:
    return list(Path(harness.member.config.data_dir, "member", "snap").glob("*.snap"))


def facts(harness: Running) -> tuple[object, ...]:
    cluster = harness.member.booted.cluster
    conf_state = harness.member.applier.conf_state
    return (
        cluster.members(),
        cluster.removed_ids(),
        cluster.version,
        conf_state.voters,
        conf_state.learners,
        harness.member.store.current_revision,
        harness.member.booted.tree.read_tree("/0/removed_members"),
    )


@pytest.mark.parametrize("has_snap_file", [True, False])
def test_membership_is_read_from_the_db(tmp_path: Path, has_snap_file: bool) -> None:
    async def scenario() -> None:
        async with running(tmp_path, etcd_level="3.6", snapshot_count=10) as harness:
            await harness.until(lambda: harness.member.storage_version.written, "the storage version")
            await fill(harness)
            before, files = facts(harness), snap_files(harness)
        if not has_snap_file:
            for path in files:
                path.unlink()
        async with running(tmp_path) as harness:
            assert harness.member.config.level.name == "3.6"
            assert harness.member.booted.members_from_db
            assert facts(harness)[:-1] == before[:-1]
            assert STAYS in harness.member.service.members()

    in_loop(scenario())


def test_membership_is_read_from_the_snap_file_at_level_3_5(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, snapshot_count=10) as harness:
            await fill(harness)
            before = facts(harness)
        async with running(tmp_path) as harness:
            assert not harness.member.booted.members_from_db
            assert facts(harness) == before

    in_loop(scenario())


@pytest.mark.parametrize("is_migrated", [False, True])
def test_v2_keys_block_an_upgrade(tmp_path: Path, is_migrated: bool) -> None:
    """Also after `etcdutl migrate --target-version 3.6`. Source: real etcd 3.6.17."""

    async def scenario() -> None:
        async with running(tmp_path, snapshot_count=10) as harness:
            harness.member.booted.tree.set("/1/kept", value="here")
            await fill(harness)
        if is_migrated:
            assert migrate(str(tmp_path / "data"), "3.6").after == "3.6"
        with pytest.raises(StartError, match="detected disallowed custom content in v2store"):
            async with running(tmp_path, etcd_level="3.6"):
                pass
        async with running(tmp_path) as harness:
            assert harness.member.booted.tree.read_file("/1/kept") == "here"

    in_loop(scenario())


@pytest.mark.parametrize("is_migrated", [False, True])
def test_v2_keys_only_in_the_wal_block_an_upgrade(tmp_path: Path, is_migrated: bool) -> None:
    """The next snapshot above 3.5 would be without them."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            done: list[object] = []
            request = Request(id=7, method="PUT", path="/1/kept", val="here")
            harness.member.proposals.propose_raw(encode_request(request), 7, done.append)
            await harness.until(lambda: done, "the v2 request")
        if is_migrated:
            assert migrate(str(tmp_path / "data"), "3.6").after == "3.6"
        with pytest.raises(StartError, match="detected disallowed v2 WAL for stage --v2-deprecation=write-only"):
            async with running(tmp_path, etcd_level="3.6"):
                pass
        async with running(tmp_path) as harness:
            assert harness.member.booted.tree.read_file("/1/kept") == "here"
        async with running(tmp_path, etcd_level="3.6", v2_deprecation="write-only-skip-check") as harness:
            assert harness.member.config.level.name == "3.6"
            await harness.until(lambda: harness.member.storage_version.written, "the storage version")
        async with running(tmp_path) as harness:
            assert harness.member.config.level.name == "3.6"

    in_loop(scenario())
