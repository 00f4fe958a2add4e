"""A call of the asyncio client causes no page faults."""

from __future__ import annotations

import subprocess
import sys

import pytest

from balsad.testing import Member

PROGRAM = """
import asyncio, resource, sys
from balsad.client import Client

async def main():
    async with Client([sys.argv[1]]) as client:
        for calls in (100, 1000):
            before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
            for _ in range(calls):
                await client.get("a")
        print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)

asyncio.run(main())
"""


@pytest.mark.slow
def test_a_read_takes_no_new_memory_from_the_kernel() -> None:
    """asyncio reads into 256 KiB, which glibc by default maps and unmaps for each read."""
    with Member() as member:
        done = subprocess.run([sys.executable, "-c", PROGRAM, member.endpoint], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert int(done.stdout) < 500
