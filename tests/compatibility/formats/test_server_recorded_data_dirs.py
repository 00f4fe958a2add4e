"""Recorded data dirs of each etcd release line and an earlier balsad open intact, after a clean stop or `kill -9`."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.server.config.server_config import StartError
from balsad.server.proto import rpc_pb2
from tests.compatibility.data_dirs import Recorded, recorded, unpack
from tests.kit.clusters import server_kit
from tests.kit.clusters.server_kit import Running, in_loop, running


def hash_of(harness: Running, revision: int) -> tuple[int, int]:
    job = harness.member.store.hash_job(revision)
    while not job.step():
        pass
    return job.result.hash, job.result.compact_revision


async def poll(directory: Path, facts: Recorded) -> None:
    """Start on the data dir, find what was written, and write on."""
    async with running(directory) as harness:
        member = harness.member
        (only,) = member.service.members()
        values = member.store.range(b"k", b"l").kvs

        assert member.config.level.name == facts.level
        assert hash_of(harness, facts.revision) == (facts.hash, facts.compact_revision)
        assert len(values) == 24
        assert values[-1].endswith(b"value 24")
        assert (only.id, only.name) == (member.service.member_id, "default")
        assert len(member.booted.cluster.removed_ids()) == 1
        assert member.auth.user_names() == ["ann"]
        assert len(member.lessor.leases()) == 1
        assert member.booted.tree.read_file("/1/old") == ("1" if facts.has_v2_keys else None)
        done = server_kit.propose(member, "put", rpc_pb2.PutRequest(key=b"later", value=b"1"))
        await harness.until(lambda: done, "a put")


@pytest.mark.parametrize("facts", recorded(), ids=lambda facts: facts.name)
def test_a_recorded_data_dir_opens_intact_at_its_level(facts: Recorded, tmp_path: Path) -> None:
    unpack(facts.name, tmp_path / "data")

    async def scenario() -> None:
        await poll(tmp_path, facts)
        await poll(tmp_path, facts)

    in_loop(scenario())


@pytest.mark.parametrize("facts", [facts for facts in recorded() if facts.level != "3.5"], ids=lambda facts: facts.name)
def test_a_recorded_data_dir_is_refused_at_a_lower_level(facts: Recorded, tmp_path: Path) -> None:
    unpack(facts.name, tmp_path / "data")

    async def scenario() -> None:
        with pytest.raises(StartError, match="server version is lower than determined cluster version"):
            async with running(tmp_path, etcd_level="3.5"):
                pass
        async with running(tmp_path) as harness:
            assert hash_of(harness, facts.revision) == (facts.hash, facts.compact_revision)

    in_loop(scenario())
