"""A member works and stays durable without the system features that macOS lacks."""

from __future__ import annotations

import errno
import os
import platform
import subprocess
import sys
from pathlib import Path

import pytest

from balsad.server.env import portable

# As on macOS: these names are not there, and only F_FULLFSYNC reaches the disk.
AS_ON_MACOS = """
import builtins, fcntl, os, select, signal, socket

for module, names in {
    os: ("fdatasync", "posix_fallocate", "sched_getaffinity", "pidfd_open"),
    socket: ("TCP_KEEPIDLE",),
    select: ("epoll",),
}.items():
    for name in names:
        # Some builds of Python lack one here, too.
        vars(module).pop(name, None)
os.process_cpu_count = os.cpu_count
socket.TCP_KEEPALIVE = 4
del socket.SOCK_SEQPACKET
socket.SOCK_SEQPACKET = 99

fcntl.F_FULLFSYNC, real_fcntl, real_fsync, real_open = 51, fcntl.fcntl, os.fsync, builtins.open
full_syncs = plain_syncs = 0

def command(fd, number, *rest):
    global full_syncs
    if number == fcntl.F_FULLFSYNC:
        full_syncs += 1
        return real_fsync(fd)
    return real_fcntl(fd, number, *rest)

def plain_sync(fd):
    global plain_syncs
    plain_syncs += 1

def without_proc(path, *args, **options):
    if str(path).startswith("/proc"):
        raise FileNotFoundError(2, "No such file or directory", path)
    return real_open(path, *args, **options)

fcntl.fcntl, os.fsync, builtins.open = command, plain_sync, without_proc
"""

A_PUT_AND_A_RESTART = """
import asyncio, sys
from balsad.server.embed import open_member

async def scenario():
    async with open_member(sys.argv[1], sync=True) as client:
        before = full_syncs
        await client.kv.put("a", "1")
        assert full_syncs > before, "a put is acknowledged once it is on the disk"
    async with open_member(sys.argv[1], sync=True) as client:
        assert (await client.kv.get("a")).kvs[0].value == b"1"

asyncio.run(scenario())
assert plain_syncs == 0, "fsync alone does not reach the disk there"

from balsad.testing import Member
with Member() as etcd:
    etcd.put("a", "1")
    print(etcd.get("a").decode())
"""


def test_a_member_works_without_what_macos_lacks(tmp_path: Path) -> None:
    command = [sys.executable, "-c", AS_ON_MACOS + A_PUT_AND_A_RESTART, str(tmp_path / "data")]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)

    assert (done.returncode, done.stdout) == (0, "1\n"), done.stderr


def test_preallocation_without_fallocate_appends_zeros(tmp_path: Path) -> None:
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    try:
        os.write(fd, b"data")
        portable.write_zeros(fd, 0, 3 << 20)
        portable.write_zeros(fd, 0, 10)

        assert os.fstat(fd).st_size == 3 << 20
        assert os.pread(fd, 6, 0) == b"data\0\0"
        assert os.fstat(fd).st_blocks * 512 >= 3 << 20
    finally:
        os.close(fd)


# Source: linux/seccomp.h, linux/filter.h. The number of the system call decides: the error, or allowed.
FALLOCATE_FAILS = """
import ctypes, os, platform, struct, sys

number = {"x86_64": 285, "aarch64": 47}[platform.machine()]
lines = (0x20, 0, 0, 0), (0x15, 0, 1, number), (6, 0, 0, 0x50000 | int(sys.argv[2])), (6, 0, 0, 0x7FFF0000)
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *line) for line in lines))
prctl = ctypes.CDLL(None).prctl
if prctl(38, 1, 0, 0, 0) or prctl(22, 2, struct.pack("HxxxxxxQ", 4, ctypes.addressof(code))):
    sys.exit(99)

from balsad.server.env.real import RealDisk

def writes():
    return int(open("/proc/self/io").read().split("syscw: ")[1].split()[0])

fd = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
before = writes()
try:
    RealDisk().fallocate(fd, 0, 64 << 20)
    print(writes() - before, os.fstat(fd).st_blocks * 512 >= 64 << 20)
except OSError as error:
    print(error.strerror)
"""


@pytest.mark.skipif(platform.machine() not in ("x86_64", "aarch64"), reason="the system call has another number")
@pytest.mark.parametrize(
    ("error", "said"),
    [(errno.EOPNOTSUPP, "64 True"), (errno.ENOSYS, "64 True"), (errno.ENOSPC, "No space left on device")],
)
def test_preallocation_fallback_writes_large_chunks(error: int, said: str, tmp_path: Path) -> None:
    """glibc's posix_fallocate writes each block by itself there. A full disk is reported."""
    command = [sys.executable, "-c", FALLOCATE_FAILS, str(tmp_path / "file"), str(error)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode == 99:
        pytest.skip("this kernel lets nobody filter system calls")

    assert done.stdout == f"{said}\n", done.stderr
