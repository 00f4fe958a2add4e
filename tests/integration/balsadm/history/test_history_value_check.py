"""A value that is damaged in the db file and intact in the log: found by the quick rebuild, repaired by the salvage."""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import pytest

from balsad.balsadm.history.wal_replay.intact_data import NotIntactError, applied_log
from balsad.balsadm.history.wal_replay.logged_puts import LoggedPuts
from balsad.balsadm.history.wal_replay.salvage import Salvaged, salvage
from balsad.client import Client, put_request
from balsad.client.messages import Compare
from balsad.errors import RequestError
from balsad.server.embed import open_member
from balsad.server.offline.db_file import open_view
from balsad.server.offline.db_salvage import key_row, readable_rows
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.storage import schema

DB = "member/snap/db"


def run(data: Path, write: Callable[[Client], Awaitable[None]]) -> None:
    async def session() -> None:
        async with open_member(str(data)) as client:
            await write(client)

    asyncio.run(session())


async def create(client: Client, key: str, value: str) -> None:
    await client.kv.txn([Compare(key=key.encode(), target=Compare.VERSION, version=0)], [put_request(key, value)])


async def write_before_the_log(client: Client) -> None:
    await client.kv.put("/old/same", "old-same")
    await client.kv.put("/old/last", "old-1")


async def write_in_the_log(client: Client) -> None:
    await create(client, "/old/same", "old-same")
    await create(client, "/old/last", "old-2")
    with suppress(RequestError):
        await client.kv.put("/old/last", "old-3", lease=404)
    for number in range(12):
        await create(client, f"/txn/{number}", f"created-{number:02}")
    await create(client, "/raced", "winner")
    await create(client, "/raced", "looser")
    await client.kv.put("/plain", "plain-1")
    await client.kv.put("/leased", "kept-value")
    await client.kv.put("/plain", "plain-2")
    await client.kv.put("/leased", b"", ignore_value=True)
    await client.kv.compact((await client.kv.put("/gone", "")).header.revision, physical=True)
    await client.kv.delete("/gone")
    await client.kv.put("/last", "last-value")


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Its log does not reach back to its first keys, so no replay can replace its db."""
    root = tmp_path_factory.mktemp("values")
    run(root / "first", write_before_the_log)
    options = RestoreOptions(snapshot_path=str(root / "first" / DB), data_dir=str(root / "data"), skip_hash_check=True)
    snapshot_restore(options)
    run(root / "data", write_in_the_log)
    return root / "data"


def damaged(original: Path, directory: Path, old: bytes, new: bytes) -> Path:
    data = directory / "data"
    (data / DB).parent.mkdir(parents=True)
    (data / "member/wal").symlink_to(original / "member/wal")
    shutil.copyfile(original / DB, data / DB)
    content = (data / DB).read_bytes()
    assert old in content
    (data / DB).write_bytes(content.replace(old, new))
    return data


def is_intact(data: Path) -> bool:
    with tempfile.TemporaryDirectory(dir=data.parent) as scratch, tempfile.TemporaryFile() as file:
        puts = LoggedPuts(file)
        for path in sorted((data / "member/wal").glob("*.wal")):
            with path.open("rb") as segment:
                puts.add_segment(segment)
        try:
            with applied_log(str(data / DB), str(data / "member/wal"), scratch, lambda: puts):
                return True
        except NotIntactError:
            return False


def rows_in(db: Path) -> list[tuple[bytes, bytes]]:
    with open_view(str(db)) as view:
        rows = (key_row(*row) for row in readable_rows(view, schema.KEY, []))
        return [(row.key, row.value) for row in rows]


def salvaged(data: Path) -> tuple[Salvaged, list[tuple[bytes, bytes]]]:
    result = salvage(str(data), str(data.parent / "work"), str(data.parent / "out.db"))
    return result, rows_in(data.parent / "out.db")


def test_failed_writes_and_kept_values_are_no_damage(original: Path, tmp_path: Path) -> None:
    result, rows = salvaged(damaged(original, tmp_path, b"", b""))
    assert (result.damage, bool(result.loss), rows) == ((), False, rows_in(original / DB))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b"plain-2", b"plain-9"),
        (b"last-value", b"lost-value"),
        (b"created-10", b"created-90"),
        (b"/txn/11", b"/txm/11"),
    ],
    ids=["put", "last-row", "transaction", "key"],
)
def test_a_damaged_row_is_found_and_repaired(original: Path, tmp_path: Path, old: bytes, new: bytes) -> None:
    data = damaged(original, tmp_path, old, new)
    assert not is_intact(data)
    result, rows = salvaged(data)
    assert (len(result.damage), bool(result.loss), rows) == (1, False, rows_in(original / DB))


def test_a_damaged_row_that_two_writes_could_explain_is_a_loss(original: Path, tmp_path: Path) -> None:
    result, rows = salvaged(damaged(original, tmp_path, b"winner", b"sinner"))
    assert result.has_holes
    assert rows == [row for row in rows_in(original / DB) if row[0] != b"/raced"]


def test_an_intact_member_stays_on_the_quick_route(tmp_path: Path) -> None:
    run(tmp_path / "data", write_in_the_log)
    assert is_intact(tmp_path / "data")
