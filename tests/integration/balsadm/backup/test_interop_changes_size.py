"""A million changes after the last full backup are restored in under a minute of CPU time."""

from __future__ import annotations

import resource
import subprocess
import sys
import time
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.changes.gathering import SegmentBuilder
from balsad.balsadm.backup.formats.packing import make_packer
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.client.encoding import encode
from balsad.client.messages import Event, KeyValue, WatchResponse
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm

pytestmark = pytest.mark.soak(release=False)
CHANGES = 1_000_000
AT_ONCE = 20_000


def store_changes(target: DirectoryTarget, cluster_id: str, first: int) -> int:
    """Segments as a follower writes them, of puts to 50,000 keys; gives the last revision."""
    store, packer = ChangeStore(target, cluster_id), make_packer(())
    gathering = SegmentBuilder(first)
    for begin in range(first, first + CHANGES, AT_ONCE):
        events = [
            Event(
                kv=KeyValue(
                    key=b"k/%05d" % (revision % 50_000),
                    create_revision=revision,
                    mod_revision=revision,
                    version=1,
                    value=b"%d" % revision * 20,
                )
            )
            for revision in range(begin, begin + AT_ONCE)
        ]
        gathering.add(encode(WatchResponse(events=events)), int(time.time() * 1000))
        done = gathering.cut({})
        assert done is not None
        store.put(done[0], packer.pack(done[1]))
    return first + CHANGES - 1


@pytest.mark.slow
def test_a_million_changes_are_restored_in_a_minute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    place = tmp_path / "target"
    place.mkdir()
    with Member() as etcd:
        assert balsadm("backup", "run", "--endpoints", etcd.endpoint, "--target", place).code == 0
    target = DirectoryTarget(str(place))
    (full,) = Archive(target).backups()
    last = store_changes(target, full.manifest.cluster_id, full.manifest.revision + 1)

    before, begin = resource.getrusage(resource.RUSAGE_CHILDREN), time.monotonic()
    command = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()", "restore", "latest"]
    command += ["--target", str(place), "--to-dir", str(tmp_path / "data")]
    subprocess.run(command, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    used = after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
    print(f"{used:.1f} s of CPU time, {time.monotonic() - begin:.1f} s in all, {after.ru_maxrss >> 10} MiB")
    listing = balsadm("-w", "json", "ls", "--limit", "1", "--at", f"file:{tmp_path / 'data'}").json["result"]
    assert (listing["revision"], listing["count"]) == (last, 50_000)
    assert used < 60
