"""History of a large store: 200,000 keys with 1,000,000 versions, on a real etcd and from its file."""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import Version
from balsad.client import Client
from tests.kit.processes.large_store import key_of, make_data_dir, write_db
from tests.kit.processes.servers import real, start

KEYS = 200_000
VERSIONS = 1_000_000
VALUE = b"x" * 180
ROUNDS = 20


def changes(chosen: int) -> Iterator[tuple[bytes, bytes | None]]:
    """All keys, then changes at random; the chosen one has five more versions and was deleted and made anew."""
    order = random.Random(7)
    for number in range(VERSIONS):
        yield key_of(number if number < KEYS else order.randrange(KEYS)), VALUE
        if number % 150_000 == 149_999:
            yield key_of(chosen), VALUE
        if number == VERSIONS // 2:
            yield key_of(chosen), None


def cpu_seconds(pid: int) -> float:
    """What a process has used up so far: unlike the time that passes, no matter how busy the machine is."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@pytest.mark.real
@pytest.mark.timeout(1800)
@pytest.mark.soak(release=False)
def test_the_history_of_a_key_does_not_scan_other_keys(tmp_path: Path) -> None:
    chosen = 4242
    write_db(tmp_path / "big.db", changes(chosen))
    key = key_of(chosen)

    begin = time.process_time()
    state = FileState(str(tmp_path / "big.db"))
    from_file = asyncio.run(state.history(key, 100))
    cpu_s = time.process_time() - begin
    state.close()

    make_data_dir(tmp_path / "big.db", tmp_path / "data")
    with start(real(), tmp_path / "data", healthy=False) as member:
        member.wait_healthy(300)  # it reads a million versions first

        async def ask() -> tuple[list[Version], float]:
            async with Client([member.client_url]) as client:
                live = await LiveState.at(client, key)
                begin = cpu_seconds(os.getpid()) + cpu_seconds(member.process.pid)
                for _ in range(ROUNDS):
                    versions = await live.history(key, 100)
                end = cpu_seconds(os.getpid()) + cpu_seconds(member.process.pid)
                return versions, (end - begin) / ROUNDS

        live, live_s = asyncio.run(ask())
    print(f"{len(live)} versions: {1000 * live_s:.0f} ms live, of both sides' CPU; {cpu_s:.2f} s from the file")
    assert [version.revision for version in live] == [version.revision for version in from_file]
    assert len(live) >= 7
    assert live_s < 0.1
    assert cpu_s < 1
