"""Writes at a steady rate, in a process of its own, and a log of what was acknowledged.

    python -m tests.kit.programs.written ENDPOINTS USER:PASSWORD|- RATE LOG      until it is killed

Each line of the log is revision, time, key and value (null: deleted), of one acknowledged request.
"""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from balsad.balsadm.history.file import FileState
from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.errors import RequestError
from tests.kit.processes.servers import clean_environment

ROOT = Path(__file__).resolve().parents[3]
KEYS = 500


@dataclass(frozen=True, slots=True)
class Write:
    """An acknowledged request."""

    revision: int
    at: float
    key: str
    value: str | None


@contextmanager
def writing(endpoints: Sequence[str], rate: float, log: Path, user: str = "-") -> Iterator[subprocess.Popen[bytes]]:
    """Run the writer until the block ends or the test kills it."""
    command = [sys.executable, "-m", "tests.kit.programs.written", ",".join(endpoints), user, str(rate), str(log)]
    process = subprocess.Popen(command, cwd=ROOT, env=clean_environment())
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def written(log: Path) -> list[Write]:
    """The acknowledged writes by revision. A truncated last line is ignored."""
    writes = []
    for line in log.read_text().splitlines():
        try:
            writes.append(Write(*json.loads(line)))
        except (ValueError, TypeError):
            continue
    return sorted(writes, key=lambda write: write.revision)


def check_keys(data: Path, writes: Sequence[Write], revision: int) -> None:
    """Check that a stopped member's data dir holds the acknowledged keys of one revision.

    A request may be executed without an acknowledgment; such a key is newer than the log.
    """
    state = FileState(str(data))
    try:
        loop = SmallLoop()
        stored = loop.run(state.load(list(loop.run(state.keys(b"written/")))))
    finally:
        state.close()
    known = {write.revision: write for write in writes}
    last = {write.key: write for write in writes if write.revision <= revision}
    is_whole = sum(1 for write in writes if write.revision <= revision) == revision - writes[0].revision + 1
    for kv in stored.values():
        assert kv.mod_revision <= revision
        write = known.get(kv.mod_revision)
        assert write is None or (write.key, write.value) == (kv.key.decode(), kv.value.decode()), write
    for key, write in last.items():
        stored_kv = stored.get(key.encode())
        if stored_kv is None:
            assert write.value is None or not is_whole, (write, revision)
        else:
            assert stored_kv.mod_revision >= write.revision + (write.value is None), (write, stored_kv, revision)


async def _main(endpoints: list[str], user: str, rate: float, path: str) -> None:
    name, _, password = user.partition(":") if user != "-" else ("", "", "")
    begin, count = time.monotonic(), 0
    under_way: set[asyncio.Task[None]] = set()
    with open(path, "a", buffering=1) as log:
        async with Client(endpoints, user=name, password=password) as client:

            async def write(number: int) -> None:
                key, value = f"written/{number % KEYS:04}", f"{number} " + "x" * (number % 300)
                try:
                    if number % 11 == 5:
                        response = await client.kv.delete(key, timeout=5)
                        if not response.deleted:
                            return
                        value = None  # type: ignore[assignment]
                    else:
                        response = await client.kv.put(key, value, timeout=5)  # type: ignore[assignment]
                    log.write(json.dumps([response.header.revision, time.time(), key, value]) + "\n")
                except RequestError:
                    pass  # not acknowledged

            while True:
                while count < (time.monotonic() - begin) * rate:
                    task = asyncio.create_task(write(count))
                    under_way.add(task)
                    task.add_done_callback(under_way.discard)
                    count += 1
                await asyncio.sleep(0.01)


if __name__ == "__main__":
    asyncio.run(_main(sys.argv[1].split(","), sys.argv[2], float(sys.argv[3]), sys.argv[4]))
