"""Disk failures under a running member, and corrupted files at startup.

Acknowledged writes survive every fault, and corrupt data is never served. A member that cannot continue logs one line
with the file name and exits with code 1.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import shutil
import signal
import struct
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.server.env.real import RealDisk
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.clients.v3 import V3, connect
from tests.kit.processes.servers import Member, balsad, copy_data_dir, etcdutl, real, start
from tests.kit.programs.faulty_member import faulty
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.real]

END_S = 60.0


def log_lines(member: Member) -> list[dict[str, Any]]:
    lines = []
    for line in member.log_path.read_text().splitlines():
        with contextlib.suppress(ValueError):
            lines.append(json.loads(line))
    return lines


def last_words(member: Member) -> str:
    """Why it ended: one line, and no traceback anywhere."""
    text = member.log_path.read_text()
    assert "Traceback" not in text, text
    assert "stacktrace" not in text, text
    fatal = [line for line in log_lines(member) if line["level"] == "fatal"]
    assert len(fatal) == 1, text
    return str(fatal[0]["error"])


def put_until_refused(client: V3, most: int = 10_000) -> tuple[int, str]:
    """Put key after key; how many were acknowledged, and how the last one ended.

    The default must outlast the 100 ms between backend commits, also on a fast machine.
    """
    for number in range(most):
        try:
            client.put(b"fault%04d" % number, b"v" * 100)
        except grpc.RpcError as error:
            return number, error.code().name
    return most, "OK"


@pytest.mark.parametrize(
    ("op", "part", "number", "flags"),
    [
        ("pwrite", ".wal", errno.ENOSPC, ()),
        ("fdatasync", ".wal", errno.EIO, ()),
        ("pwritev", "/snap/db", errno.ENOSPC, ()),
        ("fdatasync", "/snap/db", errno.EIO, ()),
        ("pwrite", "/snap/tmp", errno.ENOSPC, ("--snapshot-count=5",)),
        ("rename", ".snap", errno.EROFS, ("--snapshot-count=5",)),
    ],
)
def test_a_disk_that_fails(tmp_path: Path, op: str, part: str, number: int, flags: tuple[str, ...]) -> None:
    """The member exits with 1 and logs the file and the reason. After a restart all acknowledged writes exist."""
    trigger = tmp_path / "fail"
    data = tmp_path / "data"
    who = faulty(op=op, path=part, errno=number, when=str(trigger))
    with start(who, data, *flags) as member, connect(member.address) as client:
        client.put(b"before", b"1")
        trigger.touch()
        acknowledged, code = put_until_refused(client)
        assert code in ("UNAVAILABLE", "DEADLINE_EXCEEDED"), code
        assert member.process.wait(END_S) == 1
        message = last_words(member)
        assert part.strip("/") in message
        assert os.strerror(number).lower() in message

    with start(balsad(), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"before").count == 1
        keys = [kv.key for kv in client.range(b"fault", range_end=b"faulu").kvs]
        assert keys[:acknowledged] == [b"fault%04d" % count for count in range(acknowledged)]
        # Of the unacknowledged writes, only the failed one may have been applied.
        assert len(keys) <= acknowledged + 1


@pytest.mark.parametrize("kind", ["put", "txn"])
def test_unsynced_writes_are_never_visible(tmp_path: Path, kind: str) -> None:
    """Writes are applied during the WAL sync; if the sync fails, they are neither reported nor stored."""
    trigger = tmp_path / "fail"
    data = tmp_path / "data"
    # A commit of the database is due by the time the sync fails.
    who = faulty(op="fdatasync", path=".wal", errno=errno.EIO, when=str(trigger), after=0.5)
    with start(who, data) as member, contextlib.ExitStack() as stack, ThreadPoolExecutor(8) as pool:
        clients = [stack.enter_context(connect(member.address)) for _ in range(6)]
        writer, watcher, *readers = clients
        watch = watcher.watch(rpc.WatchCreateRequest(key=b"a"))
        assert watch.next().created
        for client in clients:
            client.range(b"a")
        writer.put(b"before", b"1")
        wait_until(lambda: b"before" in (data / "member/snap/db").read_bytes(), "the backend has committed")
        trigger.touch()
        watched = pool.submit(watch.next)
        put = rpc.PutRequest(key=b"a", value=b"untold")
        if kind == "put":
            written = pool.submit(writer.call, "KV/Put", put, rpc.PutResponse)
        else:
            txn = rpc.TxnRequest(success=[rpc.RequestOp(request_put=put)])
            written = pool.submit(writer.call, "KV/Txn", txn, rpc.TxnResponse)
        wait_until(Path(f"{trigger}.reached").exists, "the sync has begun", interval_s=0.01)
        read = [pool.submit(reader.range, b"a") for reader in readers]

        for future in (written, watched, *read):
            error = future.exception(END_S)
            assert isinstance(error, grpc.RpcError), future.result()
            assert error.code() == grpc.StatusCode.UNAVAILABLE
        assert member.process.wait(END_S) == 1
        assert ".wal" in last_words(member)

    backend = Backend.open(RealDisk(), str(db(data)))
    try:
        rows = [value for _, value in backend.scan(schema.KEY, b"\0", None)]
    finally:
        backend.close()
    assert any(b"before" in row for row in rows)
    assert not any(b"untold" in row for row in rows)


@pytest.mark.long
@pytest.mark.parametrize(
    ("op", "part"),
    [
        ("fallocate", "wal/0.tmp"),
        ("pwritev", "/snap/db"),
        ("rename", "member/wal"),
        ("open", ".touch"),
    ],
)
def test_a_disk_that_is_full_from_the_start(tmp_path: Path, op: str, part: str) -> None:
    """No partly created file prevents the next start."""
    trigger = tmp_path / "fail"
    data = tmp_path / "data"
    trigger.touch()
    who = faulty(op=op, path=part, errno=errno.ENOSPC, when=str(trigger))
    with start(who, data, healthy=False) as member:
        assert member.process.wait(END_S) == 1
        message = last_words(member)
        assert str(data) in message
        assert "no space left on device" in message
    trigger.unlink()
    with start(who, data, like=member) as member, connect(member.address) as client:
        client.put(b"a", b"1")


def test_a_defragmentation_without_space_leaves_the_member_as_it_was(tmp_path: Path) -> None:
    trigger = tmp_path / "fail"
    who = faulty(op="pwritev", path="db.tmp", errno=errno.ENOSPC, when=str(trigger))
    with start(who, tmp_path / "data") as member, connect(member.address) as client:
        client.put(b"a", b"1")
        trigger.touch()
        with pytest.raises(grpc.RpcError) as refused:
            client.defragment()
        assert "no space left on device" in (refused.value.details() or "")
        client.put(b"b", b"1")
        trigger.unlink()
        client.defragment()
        assert client.range(b"a", range_end=b"c").count == 2
        assert not list((tmp_path / "data/member/snap").glob("*.tmp*"))


def test_short_writes(tmp_path: Path) -> None:
    """write(2) may take less than it was given, at any time."""
    data = tmp_path / "data"
    with start(faulty(short=1000), data, "--snapshot-count=10") as member, connect(member.address) as client:
        for number in range(30):
            client.put(b"k%02d" % number, bytes(5_000))
        client.defragment()
        client.put(b"last", b"1")
        hashed = client.hash_kv().hash
    with start(real(), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"k", range_end=b"m").count == 31
        assert client.hash_kv().hash == hashed


def children(pid: int) -> list[int]:
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def test_the_wal_sync_process_dies(tmp_path: Path) -> None:
    """The state on disk is then unknown: the member exits without acknowledging the affected writes."""
    data = tmp_path / "data"
    with start(faulty(wait="helper"), data) as member, connect(member.address) as client:
        client.put(b"a", b"1")
        helpers = children(member.process.pid)
        assert len(helpers) == 1
        os.kill(helpers[0], signal.SIGSTOP)  # so that it dies while it is waited for
        with ThreadPoolExecutor(1) as pool:
            puts = pool.submit(put_until_refused, client, 3)
            # A helper that dies before it is asked to sync is replaced. The member asks in the callback that writes the
            # entry, so it has asked once it responds to a later request.
            (segment,) = (data / "member" / "wal").glob("*.wal")
            wait_until(lambda: b"fault0000" in segment.read_bytes(), "the put is written to the WAL")
            assert member.metric("etcd_server_proposals_pending") == 1
            os.kill(helpers[0], signal.SIGKILL)
            acknowledged, code = puts.result()
        assert acknowledged == 0
        assert code in ("UNAVAILABLE", "DEADLINE_EXCEEDED")
        assert member.process.wait(END_S) == 1
        assert "the process that syncs the log is gone" in last_words(member)
    with start(faulty(wait="helper"), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"a").count == 1


# Files that are broken at the start


def flip(path: Path, offset: int) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        (byte,) = file.read(1)
        file.seek(offset)
        file.write(bytes((byte ^ 0x55,)))


def record_ends(path: Path) -> list[int]:
    """Where each record of a WAL segment ends."""
    content = path.read_bytes()
    at, ends = 0, []
    while at + 8 <= len(content):
        (head,) = struct.unpack_from("<Q", content, at)
        if not head:
            break
        at += 8 + (head & (1 << 56) - 1) + (head >> 56 & 7 if head >> 63 else 0)
        ends.append(at)
    return ends


def segment(data: Path) -> Path:
    return sorted((data / "member/wal").glob("*.wal"))[-1]


def db(data: Path) -> Path:
    return data / "member/snap/db"


def flip_in_record(data: Path) -> int:
    ends = record_ends(segment(data))
    middle = len(ends) // 2
    flip(segment(data), ends[middle] - 10)
    return ends[middle - 1]


def grow_a_record(data: Path) -> int:
    ends = record_ends(segment(data))
    start_of = ends[len(ends) // 2]
    flip(segment(data), start_of)
    return start_of


def break_both_metas(data: Path) -> int:
    flip(db(data), 24)
    flip(db(data), 4096 + 24)
    return 0


def cut_db(data: Path) -> int:
    os.truncate(db(data), 8192 + 1000)
    return -1


def scramble_pages(data: Path) -> int:
    for offset in range(8192, db(data).stat().st_size, 4096):
        flip(db(data), offset + 8)
    return -1


def lose_the_end_of_the_log(data: Path) -> int:
    ends = record_ends(segment(data))
    os.truncate(segment(data), ends[len(ends) // 2])
    return -1


def lose_the_log(data: Path) -> int:
    shutil.rmtree(data / "member/wal")
    return -1


def lose_all_records(data: Path) -> int:
    os.truncate(segment(data), 0)
    return -1


def lose_db(data: Path) -> int:
    db(data).unlink()
    return -1


def older_db(data: Path) -> int:
    shutil.copyfile(data / "member/old-db", db(data))
    return -1


@pytest.fixture(scope="module")
def plain(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Member, Path]]:
    """A data dir of the real etcd, never snapshotted."""
    data = tmp_path_factory.mktemp("plain") / "data"
    with start(real(), data) as member, connect(member.address) as client:
        for number in range(20):
            client.put(b"k%02d" % number, b"v" * 100)
    yield member, data


@pytest.fixture(scope="module")
def snapped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Member, Path]]:
    """Another one, with .snap files, and a db from before them."""
    data = tmp_path_factory.mktemp("snapped") / "data"
    with start(real(), data) as member, connect(member.address) as client:
        client.put(b"first", b"1")
    shutil.copyfile(db(data), data / "member/old-db")
    with start(real(), data, "--snapshot-count=10", like=member) as member, connect(member.address) as client:
        for number in range(40):
            client.put(b"k%02d" % number, b"v" * 100)
    assert len(list((data / "member/snap").glob("*.snap"))) >= 2
    yield member, data


def contents(data: Path) -> dict[str, bytes]:
    return {str(path.relative_to(data)): path.read_bytes() for path in data.rglob("*") if path.is_file()}


@pytest.mark.long
@pytest.mark.parametrize(
    ("damage", "part", "says"),
    [
        (flip_in_record, "0000000000000000-0000000000000000.wal", "crc mismatch: expected"),
        (grow_a_record, "0000000000000000-0000000000000000.wal", ""),
        (lose_the_end_of_the_log, "member/wal", "the log ends with entry"),
        (lose_the_log, "member/snap/db", "has no log"),
        (lose_all_records, "0000000000000000-0000000000000000.wal", "snapshot not found"),
        (break_both_metas, "member/snap/db", "expected a valid meta page"),
        (cut_db, "member/snap/db", "expected a file of at least"),
        (scramble_pages, "member/snap/db", "is broken: expected"),
    ],
)
def test_corrupt_files_are_detected_at_startup(
    tmp_path: Path, plain: tuple[Member, Path], damage: Callable[[Path], int], part: str, says: str
) -> None:
    """The error names the file, offset, and expected and actual values. Only the WAL's zero padding may change."""
    member, source = plain
    data = copy_data_dir(source, tmp_path / "data")
    offset = damage(data)
    before = contents(data)

    with start(balsad(), data, like=member, healthy=False) as member:
        assert member.process.wait(END_S) == 1
        message = last_words(member)

    assert part in message
    assert says in message
    if offset >= 0:
        assert f"at offset {offset}:" in message
    after = contents(data)
    assert after.keys() == before.keys()
    for path, content in before.items():
        assert after[path].rstrip(b"\0") == content.rstrip(b"\0"), path


@pytest.mark.parametrize(
    ("damage", "says"),
    [(lose_db, "is missing"), (older_db, "does not match with snapshot (index"), (cut_db, "expected a file of")],
)
def test_a_db_that_does_not_match_the_snapshot(
    tmp_path: Path, snapped: tuple[Member, Path], damage: Callable[[Path], int], says: str
) -> None:
    member, source = snapped
    data = copy_data_dir(source, tmp_path / "data")
    damage(data)
    before = contents(data)

    with start(balsad(), data, like=member, healthy=False) as member:
        assert member.process.wait(END_S) == 1
        message = last_words(member)

    assert "member/snap/db" in message
    assert says in message
    assert contents(data) == before


def test_a_corrupt_snap_file_is_moved_aside(tmp_path: Path, snapped: tuple[Member, Path]) -> None:
    """As in etcd, the member falls back to the previous snapshot and the WAL, and loses nothing."""
    member, source = snapped
    data = copy_data_dir(source, tmp_path / "data")
    newest = sorted((data / "member/snap").glob("*.snap"))[-1]
    flip(newest, newest.stat().st_size // 2)

    with start(balsad(), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"k", range_end=b"l").count == 40
        warnings = [line for line in log_lines(member) if line["msg"] == "failed to read a snap file"]
        assert "crc mismatch: expected" in warnings[0]["error"]
        assert warnings[0]["path"] == str(newest)
    assert not newest.exists()
    assert Path(f"{newest}.broken").exists()


def test_a_torn_wal_tail_is_repaired(tmp_path: Path, plain: tuple[Member, Path]) -> None:
    """A record cut off by a crash was never acknowledged: like etcd, cut it away and keep a copy."""
    member, source = plain
    data = copy_data_dir(source, tmp_path / "data")
    last = segment(data)
    ends = record_ends(last)
    os.truncate(last, ends[-1] - 4)

    with start(balsad(), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"k", range_end=b"l").count == 20
        client.put(b"more", b"1")
    assert Path(f"{last}.broken").exists()
    with start(real(), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"more").count == 1


def test_a_lost_db_is_rebuilt_from_the_complete_wal(tmp_path: Path, plain: tuple[Member, Path]) -> None:
    """Without a snapshot the log still holds everything."""
    member, source = plain
    data = copy_data_dir(source, tmp_path / "data")
    theirs = copy_data_dir(source, tmp_path / "theirs")
    with start(real(), theirs, like=member) as member, connect(member.address) as client:
        expected = client.hash_kv().hash
    db(data).unlink()

    with start(balsad(), data, like=member) as member, connect(member.address) as client:
        assert client.range(b"k", range_end=b"l").count == 20
        assert client.hash_kv().hash == expected


# Kills at bad moments


def fill(client: V3, count: int) -> None:
    for start_at in range(0, count, 100):
        operations = [
            rpc.RequestOp(request_put=rpc.PutRequest(key=b"big%05d" % number, value=bytes(1_000)))
            for number in range(start_at, min(count, start_at + 100))
        ]
        client.txn(rpc.TxnRequest(success=operations))


@pytest.mark.long
@pytest.mark.parametrize("what", ["defragment", "compact"])
def test_a_kill_during_a_db_rewrite_loses_nothing(tmp_path: Path, what: str) -> None:
    """Wherever the rewrite is interrupted, all keys survive, and balsad and etcd compute the same hash."""
    data = tmp_path / "data"
    like: Member | None = None
    for delay_s in (0.003, 0.04):
        with start(balsad(), data, like=like) as member, connect(member.address) as client:
            like = member
            fill(client, 2_000)
            fill(client, 2_000)
            revision = client.put(b"mark", b"1").header.revision
            if what == "defragment":
                stub = client.channel.unary_unary("/etcdserverpb.Maintenance/Defragment")
                pending = stub.future(b"")
            else:
                stub = client.channel.unary_unary("/etcdserverpb.KV/Compact")
                pending = stub.future(rpc.CompactionRequest(revision=revision - 5, physical=True).SerializeToString())
            time.sleep(delay_s)
            member.kill()
            pending.cancel()
    with start(balsad(), data, like=like) as member, connect(member.address) as client:
        # An interrupted compaction resumes by itself; a new one waits for it.
        client.put(b"next", b"1")
        client.compact(client.range(b"none").header.revision)
        assert not list((data / "member/snap").glob("db.tmp*"))
    hashes = []
    for who in (balsad(), real()):
        with start(who, data, like=like) as member, connect(member.address) as client:
            assert client.range(b"big", range_end=b"bih", count_only=True).count == 2_000
            response = client.hash_kv()
            hashes.append((response.header.revision, response.compact_revision, response.hash))
    assert hashes[0] == hashes[1]
    etcdutl("snapshot", "status", str(db(data)))


def test_a_kill_during_bootstrap(tmp_path: Path) -> None:
    """Right after the start, at some moment: the next start founds it, or finds it."""
    data = tmp_path / "data"
    like: Member | None = None
    for delay_s in (0.25, 0.32, 0.4, 0.5):
        with start(balsad(), data, like=like, healthy=False) as like:
            time.sleep(delay_s)
            like.kill()
    with start(balsad(), data, like=like) as member:
        assert member.etcdctl("put", "a", "1") == "OK\n"
