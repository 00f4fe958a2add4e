"""After any power failure a store opens with either the last completed commit or the whole commit in progress.

Each unsynced sector survives completely, partly or not at all. The real etcdutl also checks the resulting file.
"""

from __future__ import annotations

import json
import os
import random
import subprocess
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.bolt.check import check
from balsad.server.storage.defrag import DefragJob, Next, defragment
from tests.kit.fakes.bolt_disks import MappingDisk
from tests.kit.fakes.memory_disk import PowerCut
from tests.kit.real import real_etcdutl
from tests.kit.tiers import examples, sized

PATH = "/snap/db"


class Story:
    """A store's owner: what the last finished commit held, and what the one under way is to hold."""

    def __init__(self, rnd: random.Random) -> None:
        self.rnd = rnd
        self.promised: dict[bytes, bytes] | None = None
        self.attempted: dict[bytes, bytes] | None = None
        self.revision = 0
        self.commits = 0
        self.defrags = 0

    def live(self, disk: MappingDisk) -> None:
        """Open the store, check what it holds, and write on until the power goes."""
        backend = Backend.open(disk, PATH)
        assert check(backend.database.view, backend.database.freelist, strict=True) == []
        stored = self.content(backend)
        if self.promised is not None or stored is not None:
            assert stored in (self.promised, self.attempted)
        self.promised = self.attempted = stored
        backend.create_bucket(schema.KEY)
        model = dict(stored or {})
        job: DefragJob | None = None
        while True:
            self.change(backend, model)
            self.attempted = dict(model)
            backend.commit()
            self.promised = self.attempted
            self.commits += 1
            if job is not None:
                job = self.go_on_defragmenting(backend, job)
            elif self.rnd.random() < 0.1:
                defragment(backend)
            elif self.rnd.random() < 0.2:
                job = DefragJob(backend, leaves_per_step=2)

    def go_on_defragmenting(self, backend: Backend, job: DefragJob) -> DefragJob | None:
        """Some steps, then more commits; but none between the switch and its end."""
        following = Next.STEP
        for _ in range(self.rnd.choice((1, 2, 30))):
            following = job.step()
            if following is Next.FLUSH:
                job.flush()
            elif following is Next.SWITCH:
                assert job.switch() is Next.FLUSH
                job.flush()
                assert job.step() is Next.CLOSE
                job.close()
                self.defrags += 1
                return None
        return job

    def content(self, backend: Backend) -> dict[bytes, bytes] | None:
        return dict(backend.scan(schema.KEY, b"", None)) if backend.has_bucket(schema.KEY) else None

    def change(self, backend: Backend, model: dict[bytes, bytes]) -> None:
        rnd = self.rnd
        for _ in range(rnd.choice((1, 3, 40))):
            self.revision += 1
            key = schema.encode_revision(self.revision, 0)
            model[key] = rnd.randbytes(rnd.choice((10, 300, 1024, 5000)))
            backend.put(schema.KEY, key, model[key])
        if rnd.random() < 0.5:
            for key in rnd.sample(sorted(model), len(model) // 3):
                del model[key]
                backend.delete(schema.KEY, key)


def new_disk() -> MappingDisk:
    disk = MappingDisk()
    disk.makedirs("/snap")
    disk.sync_dir("/")
    return disk


def lose_power(story: Story, disk: MappingDisk, tears: bool) -> MappingDisk:
    """Let the owner live until the power goes, at some operation soon; what the disk holds then."""
    disk.cut_at = disk.operations + story.rnd.choice((3, 12, 60, 120))
    try:
        story.live(disk)
    except PowerCut:
        return disk.restart(story.rnd, tears)
    raise AssertionError("not reached")


@settings(max_examples=sized(examples(40), full=2000), deadline=None)
@given(seed=st.integers(0, 2**32), tears=st.booleans())
def test_every_power_cut_leaves_a_whole_commit(seed: int, tears: bool) -> None:
    rnd = random.Random(seed)
    story = Story(rnd)
    disk = new_disk()
    for _ in range(6):
        disk = lose_power(story, disk, tears)

    disk.cut_at = -1
    backend = Backend.open(disk, PATH)
    assert check(backend.database.view, backend.database.freelist, strict=True) == []
    assert story.content(backend) in (story.promised, story.attempted)


@pytest.mark.real
@pytest.mark.parametrize("seed", range(sized(3, full=200)))
def test_the_real_etcdutl_finds_the_same_after_a_power_cut(seed: int, tmp_path: Path) -> None:
    """bbolt's own check finds no fault with what is left, nor does its defragmentation; both find what we find."""
    story = Story(random.Random(seed))
    disk = new_disk()
    checked = 0
    for attempt in range(6):
        disk = lose_power(story, disk, tears=True)
        if story.promised is None:
            continue  # creation did not complete, so the file may not exist
        inode = disk.names[PATH]
        assert inode is not None
        directory = tmp_path / str(attempt)
        db = directory / "member/snap/db"
        db.parent.mkdir(parents=True)
        db.write_bytes(inode.content)
        expected = content_of(bytes(inode.content))
        status = json.loads(etcdutl("snapshot", "status", str(db), "-w", "json"))
        assert status["totalKey"] == len(expected)
        if expected:
            assert status["revision"] == schema.decode_revision(max(expected))[0]
        etcdutl("defrag", "--data-dir", str(directory))
        assert content_of(db.read_bytes()) == expected
        assert expected in (story.promised, story.attempted)
        checked += 1
    assert checked


def content_of(db: bytes) -> dict[bytes, bytes]:
    """The key bucket of a database file with these bytes."""
    disk = new_disk()
    fd = disk.open(PATH, os.O_RDWR | os.O_CREAT)
    disk.pwrite(fd, db, 0)
    disk.close(fd)
    backend = Backend.open(disk, PATH)
    content = dict(backend.scan(schema.KEY, b"", None)) if backend.has_bucket(schema.KEY) else {}
    backend.close()
    return content


def etcdutl(*arguments: str) -> str:
    done = subprocess.run([real_etcdutl(), *arguments], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, f"etcdutl {arguments[0]}: {done.stdout}{done.stderr}"
    return done.stdout
