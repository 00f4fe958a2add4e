"""A member on its own mount, which fills up or is remounted read-only.

`python -m tests.robustness.nemesis.scenario_mounts NAME DIRECTORY`, as PID 1 of new namespaces:

    full_log    the WAL's tmpfs has space for one and a half segments
    full_db     the data dir's tmpfs is completely full
    read_only   the data dir's ext4 gets an error under load and is remounted read-only (`errors=remount-ro`)

Real etcd is subjected to the same faults in the same sandbox.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import grpc

from tests.kit.clients.v3 import V3, connect
from tests.kit.hosts.network import command
from tests.kit.processes.sandbox import SKIPPED
from tests.kit.processes.servers import Member, Program, balsad, real, start
from tests.robustness.faults.test_interop_faults import END_S, last_words
from tests.robustness.nemesis.scenario_faults import NotHereError, fill

VALUE = bytes(range(256)) * 24
BEFORE = 30
MOST = 4000
IMAGE_MIB = 260  # two segments of the log of 64 MiB, and as much again for ext4's own


@dataclass
class Place:
    """A mount, and how it is broken and mended."""

    path: Path
    flags: tuple[str, ...]
    spoil: Callable[[], None]
    fix: Callable[[], None]
    value: bytes
    says: tuple[str, ...]
    data: Path


@contextlib.contextmanager
def full_log(directory: Path) -> Iterator[Place]:
    wal = directory / "log"
    wal.mkdir()
    command("mount", "-t", "tmpfs", "-o", "size=96m", "tmpfs", str(wal))
    yield Place(
        path=wal,
        flags=(f"--wal-dir={wal / 'wal'}",),
        spoil=lambda: None,  # it is too small from the start; that shows when the first segment is full
        fix=lambda: command("mount", "-o", "remount,size=400m", str(wal)),
        value=VALUE * 160,
        says=(str(wal), "no space left on device"),
        data=directory / "data",
    )
    command("umount", "-l", str(wal))


@contextlib.contextmanager
def full_db(directory: Path) -> Iterator[Place]:
    disk = directory / "disk"
    disk.mkdir()
    command("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", str(disk))
    ballast = disk / "ballast"
    yield Place(
        path=disk,
        flags=(f"--wal-dir={directory / 'wal'}",),
        spoil=lambda: fill(ballast),
        fix=ballast.unlink,
        value=VALUE,
        says=("/snap/db", "no space left on device"),
        data=disk,  # its log lies beside it, on a disk that works
    )
    command("umount", "-l", str(disk))


@contextlib.contextmanager
def read_only(directory: Path) -> Iterator[Place]:
    image, disk = directory / "image", directory / "disk"
    disk.mkdir()
    with image.open("wb") as file:
        file.truncate(IMAGE_MIB << 20)
    try:
        command("mkfs.ext4", "-q", "-F", str(image))
        command("mount", "-o", "loop,errors=remount-ro", str(image), str(disk))
    except (OSError, AssertionError, RuntimeError) as error:
        raise NotHereError(f"no ext4 on a loop device: {error}") from None
    device = os.stat(disk).st_dev
    loop = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
    trigger = Path("/sys/fs/ext4") / loop / "trigger_fs_error"
    if not trigger.exists():
        command("umount", str(disk))
        raise NotHereError("ext4 can't be told to fail here")

    def fix() -> None:
        command("umount", str(disk))
        command("mount", "-o", "loop,errors=remount-ro", str(image), str(disk))

    yield Place(
        path=disk,
        flags=(),
        spoil=lambda: trigger.write_text("spoiled by a test"),
        fix=fix,
        value=VALUE,
        says=(str(disk), ""),
        data=disk,  # its log lies beside it, on a disk that works
    )
    command("umount", "-l", str(disk))


PLACES = {make.__name__: make for make in (full_log, full_db, read_only)}


def _key(number: int) -> bytes:
    return b"k%05d" % number


def put_until_refused(client: V3, place: Place) -> tuple[int, str]:
    """Put key after key while the place goes bad; how many were acknowledged, and how the last one ended."""
    for number in range(MOST):
        if number == BEFORE:
            place.spoil()
        try:
            client.put(_key(number), place.value)
        except grpc.RpcError as error:
            return number, error.code().name
    return MOST, "OK"


def suffer(program: Program, name: str, directory: Path) -> tuple[int, str]:
    """How the member ends there; nothing it acknowledged may be missing once the place is mended."""
    directory.mkdir()
    with PLACES[name](directory) as place:
        with start(program, place.data, *place.flags) as member, connect(member.address) as client:
            acknowledged, code = put_until_refused(client, place)
            assert acknowledged >= BEFORE
            assert code in ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED"), f"{program.name}: {code}"
            ended = member.process.wait(END_S)
            if program.name == "balsad":
                _check_last_output(member, place)
        place.fix()
        _check_kept(program, place, member, acknowledged)
        return ended, code


def _check_last_output(member: Member, place: Place) -> None:
    output = last_words(member)
    for part in place.says:
        assert part in output, output
    print(output)


def _check_kept(program: Program, place: Place, like: Member, acknowledged: int) -> None:
    with start(program, place.data, *place.flags, like=like) as member, connect(member.address) as client:
        keys = [kv.key for kv in client.range(b"k", range_end=b"l").kvs] if len(place.value) < 1 << 16 else None
        if keys is None:
            count = client.range(b"k", range_end=b"l", count_only=True).count
            keys = [_key(number) for number in range(count)]
        print(f"{program.name}: {acknowledged} acknowledged, {len(keys)} found")
        if program.name != "balsad":
            # A lone member of etcd 3.5.1 answers before its log is written (its issue 14370): the last one may be lost.
            acknowledged -= 1
        # The one that was refused may have happened, no other.
        assert keys[:acknowledged] == [_key(number) for number in range(acknowledged)]
        assert len(keys) <= acknowledged + 2 - (program.name == "balsad")
        client.put(b"after", b"1")


def play(name: str, directory: Path) -> None:
    command("ip", "link", "set", "lo", "up")
    begun = time.monotonic()
    ours = suffer(balsad(), name, directory / "ours")
    theirs = suffer(real(), name, directory / "theirs")
    print(f"{name}: balsad {ours}, the real etcd {theirs}, {time.monotonic() - begun:.1f} s")
    assert ours[0] == 1
    # The real one panics in some of these places, which is a 2.
    assert theirs[0] in (1, 2)


def main() -> int:
    try:
        play(sys.argv[1], Path(sys.argv[2]))
    except NotHereError as reason:
        print(reason)
        return SKIPPED
    except Exception:
        traceback.print_exc()
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
