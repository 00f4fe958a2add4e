"""The process of a restore test: it restores a db file, opens it with a member without ports, and queries that.

`restore_test.py` starts it with `python -m`, and describes the messages. Its argument is the prefix of its temporary
directory. It imports little of balsadm, because imports are most of the time that a small database takes.
"""

from __future__ import annotations

import gc
import json
import logging
import os
import sys
import tempfile
from collections.abc import Callable
from contextlib import AsyncExitStack, closing, nullcontext
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING, Final, Literal

from balsad.balsadm.backup.formats.snapshot_digest import SnapshotDigest
from balsad.balsadm.output.progress import showing_stages, stage

if TYPE_CHECKING:
    from balsad.balsadm.backup.formats.live_hash import LiveHash
    from balsad.client import Client
    from balsad.server.env.protocols import Disk

PREFIXES_MAX: Final = 2000
NO_CHECKSUM: Final = "the snapshot does not end with its sha256 checksum"
_STEPS: Final = 200
"""How often a stage reports its progress, at most."""
_EVERYTHING: Final = b"\0"

Check = Literal["pages", "checksum", "none"]
"""How damage is found before the member starts: in every page, by the file's checksum, or by the caller."""


@dataclass(frozen=True, slots=True)
class RestoreTestResult:
    """What the member reports about the restored data."""

    hash: int
    compacted: int
    keys: int
    missing: dict[str, list[int]] = field(default_factory=dict)
    """Prefixes with fewer keys than expected: how many there are, how many were expected."""
    contents: dict[str, int] = field(default_factory=dict)
    """Key counts by the first two path components."""

    def equals(self, live: LiveHash) -> bool | None:
        """Whether the running member has the same keys; None where the hashes cannot be compared."""
        return self.hash == live.hash if self.compacted == live.compacted else None


class _ReportedStage:
    """Prints its progress in steps, so that the pipe does not fill while the parent waits for a member's hash."""

    def __init__(self, text_id: str, total_bytes: int) -> None:
        print(json.dumps([text_id, total_bytes]), flush=True)
        self._step_bytes, self._unreported = total_bytes // _STEPS, 0

    def advance(self, count_bytes: int) -> None:
        self._unreported += count_bytes
        if self._unreported > self._step_bytes:
            print(self._unreported, flush=True)
            self._unreported = 0


def main() -> None:
    """Read one request from stdin, run the restore test, print the response, and exit."""
    # The process is short-lived, and collecting garbage among a million keys is slow.
    gc.disable()
    # The member's log must not be mistaken for the backup's output.
    logging.getLogger("balsad").addHandler(logging.NullHandler())
    import asyncio

    from balsad.server import embed, offline  # noqa: F401  while there is nothing else to do yet

    line = sys.stdin.readline()
    if not line:
        return
    request = json.loads(line)
    try:
        beside = os.path.dirname(request["path"])
        with (
            tempfile.TemporaryDirectory(prefix=sys.argv[1], dir=beside, ignore_cleanup_errors=True) as scratch,
            showing_stages(lambda *about: nullcontext(_ReportedStage(*about))),
        ):
            response = asdict(asyncio.run(examine(scratch, _read_compacted, **request)))
    except Exception as error:
        # A file that makes a member fail in any way is not a usable backup.
        response = {"problem": " ".join(str(error).split())[:500] or type(error).__name__}
    print(json.dumps(response), flush=True)
    # Nothing is left to write, and freeing a million keys takes time.
    os._exit(0)


def _read_compacted() -> int:
    return int(sys.stdin.readline() or 0)


async def examine(
    scratch: str,
    live_compacted: Callable[[], int],
    *,
    path: str,
    revision: int,
    expect: dict[str, int],
    check: Check,
    read_all: bool,
) -> RestoreTestResult:
    """Restore a db file in `scratch` and query it. `live_compacted` may block."""
    from asyncio import to_thread

    from balsad.server.embed import open_member
    from balsad.server.offline.restore import trial_member

    data, size = f"{scratch}/data", os.path.getsize(path)
    if check == "checksum":
        _check_hash(path)
    async with AsyncExitStack() as stack:
        with stage("progress.check-pages", size) as advance:
            disk = stack.enter_context(trial_member(path, data, check_it=check == "pages", advance=advance))
        _disable_auth(disk, disk.path)
        with stage("progress.load", size) as advance:
            disk.reads.restart(advance)
            client = await stack.enter_async_context(open_member(data, disk=disk))
        disk.reads.restart(stack.enter_context(stage("progress.source-keys", size)))
        count = (await client.kv.get(_EVERYTHING, _EVERYTHING, count_only=True)).count
        missing = {}
        for prefix, wanted in expect.items():
            present_count = (await client.kv.get(prefix, prefix=True, count_only=True)).count
            if present_count < wanted:
                missing[prefix] = [present_count, wanted]
        if read_all:
            await _read_all(client, count)
        contents = await _contents(client, count)
        compacted = await to_thread(live_compacted)
        restored_hash = await client.maintenance.hash_kv(revision)
        if max(0, restored_hash.compact_revision) < compacted <= revision:
            # Meanwhile the cluster compacted; hashes are comparable at the same compaction only.
            await client.kv.compact(compacted, physical=True)
            restored_hash = await client.maintenance.hash_kv(revision)
        return RestoreTestResult(restored_hash.hash, restored_hash.compact_revision, count, missing, contents)


def restore(path: str, data_dir: str, *, pages: bool) -> str:
    """Create a data dir for a single member from a db file."""
    from balsad.server.embed import PEER_URL
    from balsad.server.env.real import UnsyncedDisk
    from balsad.server.offline.restore import RestoreOptions, snapshot_restore

    options = RestoreOptions(
        snapshot_path=path,
        data_dir=data_dir,
        initial_cluster=f"default={PEER_URL}",
        initial_advertise_peer_urls=PEER_URL,
        # Without the trailing hash, every page is checked instead.
        skip_hash_check=pages,
    )
    disk = UnsyncedDisk()
    done = snapshot_restore(options, disk=disk)
    _disable_auth(disk, os.path.join(done.snap_dir, "db"))
    return data_dir


def _check_hash(path: str) -> None:
    """Raises ValueError unless the file ends with its checksum."""
    digest = SnapshotDigest()
    with open(path, "rb", buffering=0) as file, stage("progress.checksum", os.path.getsize(path)) as advance:
        while piece := file.read(1 << 20):
            digest.update(piece)
            advance(len(piece))
    if not digest.ends_with_checksum:
        raise ValueError(NO_CHECKSUM)


def _disable_auth(disk: Disk, path: str) -> None:
    """Turn authentication off in the restored copy: only the test reads it, and the test has no password."""
    from balsad.server.storage import schema
    from balsad.server.storage.backend import Backend

    with closing(Backend.open(disk, path, appends=True)) as backend:
        if backend.get(schema.AUTH, schema.AUTH_ENABLED) == b"\x01":
            backend.put(schema.AUTH, schema.AUTH_ENABLED, b"\x00")


async def _read_all(client: Client, count: int) -> None:
    """Read every key with its value. Raises ValueError unless there are `count` of them."""
    from balsad.balsadm.cluster.paging import PrefixScan

    seen = 0
    async for page in PrefixScan(client, b"", None):
        seen += len(page)
    if seen != count:
        raise ValueError(f"{count} keys are counted, {seen} can be read")


async def _contents(client: Client, total: int) -> dict[str, int]:
    """Key counts by the first two path components (`/registry/pods/`); the remainder is under `...`."""
    from balsad.client import prefix_end

    counts: dict[str, int] = {}
    # Each pass reads the next key, counts the keys from there to the end of its prefix, and continues after them.
    key = _EVERYTHING
    for _ in range(PREFIXES_MAX):
        first = await client.kv.get(key, _EVERYTHING, limit=1, keys_only=True)
        if not first.kvs:
            return counts
        prefix = parent_prefix(first.kvs[0].key)
        key = prefix_end(prefix) if prefix else first.kvs[0].key + b"\0"
        count = (await client.kv.get(first.kvs[0].key, key, count_only=True)).count if prefix else 1
        name = prefix.decode(errors="backslashreplace")
        counts[name] = counts.get(name, 0) + count
        if key == _EVERYTHING:
            return counts
    counts["..."] = max(0, total - sum(counts.values()))
    return counts


def parent_prefix(key: bytes) -> bytes:
    """The parent prefix: `/a/b/` for `/a/b/c`, `a/` for `a/b`, and empty for a key without a slash."""
    is_absolute = key.startswith(b"/")
    first_slash = key.find(b"/", 1 if is_absolute else 0)
    if first_slash < 0:
        return b""
    second_slash = key.find(b"/", first_slash + 1) if is_absolute else -1
    return key[: max(first_slash, second_slash) + 1]


if __name__ == "__main__":
    main()
