"""Snapshots of a history that has parted from a running cluster's."""

import asyncio
from contextlib import contextmanager

from balsad.client import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


def save_snapshot(endpoint, path):
    async def read():
        async with Client([endpoint]) as client:
            return b"".join([part.blob async for part in client.maintenance.snapshot()])

    path.write_bytes(asyncio.run(read()))


@contextmanager
def forked(endpoint, path):
    """A member with the cluster's present data. Its snapshot is at `path` afterwards."""
    data_dir = path.with_suffix(".etcd")
    save_snapshot(endpoint, path)
    assert balsadm("restore", path, "--to-dir", data_dir).code == 0
    with Member(data_dir=str(data_dir)) as member:
        yield member
        save_snapshot(member.endpoint, path)
