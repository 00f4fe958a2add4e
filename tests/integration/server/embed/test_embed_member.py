"""An embedded member serves requests normally, and read-only inspection of data changes nothing."""

from __future__ import annotations

import asyncio
import gc
from pathlib import Path

import pytest

from balsad.server.embed import open_member


def test_data_survives_a_restart(tmp_path: Path) -> None:
    async def scenario() -> list[bytes]:
        async with open_member(str(tmp_path / "data")) as client:
            await client.kv.put("a", "1")
        async with open_member(str(tmp_path / "data")) as client:
            return [kv.value for kv in (await client.kv.get("a")).kvs]

    assert asyncio.run(scenario()) == [b"1"]


def test_an_embedded_member_does_not_expire_leases(tmp_path: Path) -> None:
    async def scenario() -> tuple[int, int]:
        async with open_member(str(tmp_path / "data")) as client:
            lease = await client.lease.grant(1)
            await client.kv.put("a", "1", lease=lease.ID)
            while (left := (await client.lease.time_to_live(lease.ID)).TTL) > 0:
                await asyncio.sleep(0.1)
            # The time in which a member that expires leases would have looked at them again.
            await asyncio.sleep(0.6)
            return left, (await client.kv.get("a")).count

    assert asyncio.run(scenario()) == (0, 1)


def test_members_in_one_process_are_independent(tmp_path: Path) -> None:
    async def scenario() -> list[int]:
        async with open_member(str(tmp_path / "a")) as first, open_member(str(tmp_path / "b")) as other:
            await first.kv.put("a", "1")
            return [(await client.kv.get("a")).count for client in (first, other)]

    assert asyncio.run(scenario()) == [1, 0]


@pytest.mark.usefixtures("unfrozen_heap")
def test_the_memory_of_a_large_store_is_released(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """While a member runs, its keys are hidden from the garbage collector."""
    monkeypatch.setattr("balsad.server.mvcc.restore.FREEZE_KEYS_MIN", 1)

    async def scenario() -> int:
        async with open_member(str(tmp_path / "data")) as client:
            await client.kv.put("a", "1")
        async with open_member(str(tmp_path / "data")):
            return gc.get_freeze_count()

    assert asyncio.run(scenario()) > 0
    assert gc.get_freeze_count() == 0
