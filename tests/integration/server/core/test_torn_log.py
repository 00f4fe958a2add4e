"""A torn last WAL record that etcd repairs does not stop the only member of a cluster."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest

from balsad.server.embed import open_member
from balsad.server.storage.wal.record import decode_frame_head


def put_and_list(data_dir: Path, key: str) -> list[bytes]:
    async def work() -> list[bytes]:
        async with open_member(str(data_dir)) as client:
            await client.kv.put(key, "v" * 100)
            return [kv.key for kv in (await client.kv.get("/", prefix=True)).kvs]

    return asyncio.run(work())


@pytest.mark.parametrize("damage", ["cut off", "length too short"])
def test_the_member_starts_and_loses_no_later_write(damage: str, tmp_path: Path) -> None:
    put_and_list(tmp_path, "/torn")
    with next(tmp_path.glob("member/wal/*.wal")).open("r+b") as file:
        data = file.read(1 << 16)
        start = end = 0
        while end <= data.index(b"/torn"):
            start, end = end, end + 8 + sum(decode_frame_head(data, end))
        if damage == "cut off":
            file.truncate(end - 50)
        else:
            os.pwrite(file.fileno(), bytes([data[start] - 16]), start)
            os.pwrite(file.fileno(), bytes(1024), end)

    assert put_and_list(tmp_path, "/b") == [b"/b", b"/torn"]
    assert put_and_list(tmp_path, "/c") == [b"/b", b"/c", b"/torn"]
