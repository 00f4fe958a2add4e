"""The client-only wheel puts and gets when installed alone, without the modules that Windows lacks."""

from __future__ import annotations

import subprocess
import sys
import zipfile
from importlib.util import find_spec
from pathlib import Path

import pytest

from balsad.testing import Member
from tools.release import client, source

pytestmark = pytest.mark.slow

PROGRAM = """
import os, select, sys

sys.path[:0] = sys.argv[1:3]
for name in ("register_at_fork", "fork", "geteuid", "uname"):
    delattr(os, name)
for name in ("poll", "epoll", "POLLIN", "POLLOUT"):
    delattr(select, name)
for name in ("fcntl", "grp", "pwd", "resource", "termios", "uvloop", "cryptography", "google", "yaml", "grpc"):
    sys.modules[name] = None

import asyncio
import balsad.etcd3
from balsad.client import Client as AsyncClient
from balsad.client.sync import Client

assert balsad.__file__.startswith(sys.argv[1]), balsad.__file__
with Client([sys.argv[3]], timeout=30) as client:
    client.put("a", "1")
    with client.lock("job"):
        print(client.get("a"))


async def main():
    async with AsyncClient([sys.argv[3]], timeout=30) as client:
        print(await client.get_prefix(""))


asyncio.run(main())
"""


def test_the_client_wheel_works_on_its_own(tmp_path: Path) -> None:
    (wheel,) = client.build(source.read(), tmp_path)
    with zipfile.ZipFile(wheel) as packed:
        packed.extractall(tmp_path / "installed")
        names = packed.namelist()
    hpack = tmp_path / "packages"
    hpack.mkdir()
    (hpack / "hpack").symlink_to(find_spec("hpack").submodule_search_locations[0])

    with Member() as member:
        command = [sys.executable, "-I", "-S", "-c", PROGRAM, str(tmp_path / "installed"), str(hpack), member.endpoint]
        done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (done.stderr, done.stdout) == ("", "b'1'\n{b'a': b'1'}\n")
    assert not [name for name in names if "/balsad/server/" in name or "/balsad/ctl/" in name]


def test_the_wheel_build_is_reproducible(tmp_path: Path) -> None:
    project = source.read()
    (first,) = client.build(project, tmp_path)
    before = first.read_bytes()

    assert client.build(project, tmp_path)[0].read_bytes() == before
