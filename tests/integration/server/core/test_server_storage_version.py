"""The storage version follows the cluster version, is absent at level 3.5, and is reported by Status."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.maintenance import MaintenanceApi
from balsad.server.membership.member_stores import Downgrade
from balsad.server.membership.versions import Version
from balsad.server.offline.db_store import storage_version
from balsad.server.proto import rpc_pb2
from balsad.server.storage import schema
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running


async def answer(harness: Running, name: str, request: Any) -> bytes:
    call = new_call()
    getattr(MaintenanceApi(harness.member.service, Interceptor(harness.member.service)), name)(call.given, request)
    await harness.answer(call)
    return bytes(call.messages[0])


@pytest.mark.parametrize(("level", "written"), [("3.5", ""), ("3.6", "3.6.0"), ("3.7", "3.7.0")])
def test_storage_version_follows_the_cluster_version(tmp_path: Path, level: str, written: str) -> None:
    async def scenario() -> None:
        async with running(tmp_path, etcd_level=level) as harness:
            cluster, storage = harness.member.booted.cluster, harness.member.storage_version
            await harness.until(lambda: cluster.version == Version(3, int(level[2:])), "the cluster version")

            assert storage.written == written

    in_loop(scenario())


def test_a_copy_of_the_db_has_the_storage_version_immediately(tmp_path: Path) -> None:
    """It is committed without waiting for the interval. Source: etcd serverVersionAdapter.UpdateStorageVersion."""

    async def scenario() -> None:
        async with running(tmp_path, etcd_level="3.7", backend_batch_interval_s=3600.0) as harness:
            db = Path(harness.member.config.member_dir, "snap", "db")

            def in_copy() -> str:
                return storage_version(str(shutil.copy(db, tmp_path / "copy")))

            await harness.until(lambda: harness.member.storage_version.written, "the storage version")
            await harness.until(lambda: in_copy() == "3.7.0", "the storage version of the copy")

    in_loop(scenario())


def test_storage_version_is_deleted_on_downgrade_or_at_level_3_5(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, etcd_level="3.6") as harness:
            cluster, storage = harness.member.booted.cluster, harness.member.storage_version
            await harness.until(lambda: storage.written == "3.6.0", "the storage version")
            cluster.set_downgrade(Downgrade(target="3.5.0", enabled=True), apply_v3=True)
            cluster.set_version(Version(3, 5), apply_v3=True)

            storage.follow()
            harness.member.booted.backend.commit()

            assert (storage.written, storage.reported) == ("", "3.5.0")
            schema.write_storage_version(harness.member.booted.backend, "3.6.0")
        async with running(tmp_path) as harness:
            storage = harness.member.storage_version
            storage.follow()

            assert harness.member.config.level.name == "3.5"
            assert (storage.written, storage.reported) == ("", None)

    in_loop(scenario())


def test_status_and_hash_responses_have_more_fields_from_3_6(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path / "old") as harness:
            response = rpc_pb2.StatusResponse.FromString(await answer(harness, "status", rpc_pb2.StatusRequest()))
            hashed = rpc_pb2.HashKVResponse.FromString(await answer(harness, "hash_kv", rpc_pb2.HashKVRequest()))
            assert (response.storageVersion, response.dbSizeQuota, response.HasField("downgradeInfo")) == ("", 0, False)
            assert hashed.hash_revision == 0
        async with running(tmp_path / "new", etcd_level="3.6") as harness:
            storage = harness.member.storage_version
            await harness.until(lambda: storage.written, "the storage version")
            response = rpc_pb2.StatusResponse.FromString(await answer(harness, "status", rpc_pb2.StatusRequest()))
            hashed = rpc_pb2.HashKVResponse.FromString(await answer(harness, "hash_kv", rpc_pb2.HashKVRequest()))
            assert (response.storageVersion, response.dbSizeQuota, response.HasField("downgradeInfo")) == (
                "3.6.0",
                2 << 30,
                True,
            )
            assert hashed.hash_revision == hashed.header.revision == 1

    in_loop(scenario())
