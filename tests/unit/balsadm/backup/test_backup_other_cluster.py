"""What production is told after a rehearsal has stored backups under its name."""

import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog, record_backup, write_record
from balsad.balsadm.backup.formats.anchor import make_anchor
from balsad.balsadm.backup.formats.manifest import FileFacts, Manifest, name_of_time
from balsad.balsadm.backup.formats.timeline import Timeline
from balsad.balsadm.backup.protection.health import assess
from tests.kit.balsadm.model.store import MemoryTarget

PRODUCTION = Timeline(id="a", sequence=1, cluster="prod", cluster_id="a", directory="a", addresses=("10.0.0.1:2379",))
REHEARSAL = replace(PRODUCTION, id="b", sequence=2, cluster_id="b", directory="b", parent="a", start_revision=1000)


def store(target, timeline, revision):
    time_ms, part = int(time.time() - 3600 + revision) * 1000, FileFacts(1, "")
    taken = datetime.fromtimestamp(time_ms / 1000, UTC)
    manifest = Manifest(name=name_of_time(time_ms), taken=taken, revision=revision, file=part, piece=1, packed=())
    manifest = replace(manifest, parts=(part,), timeline=timeline, sequence=revision)
    write_record(target, timeline, make_anchor(revision, {}))
    target.put_new(f"{manifest.name}/part-0001", b"0")
    Archive(target).write_manifest(manifest)
    record_backup(target, manifest)


@pytest.mark.parametrize(
    ("address", "revision", "remedy"),
    [
        ("10.0.0.9:2379", 13, "balsadm protect"),
        ("10.0.0.9:2379", 5, "balsadm recover"),
        ("10.0.0.1:2379", 13, "balsadm recover"),
    ],
)
def test_a_cluster_with_all_its_own_writes_is_not_told_to_restore_those_of_another(address, revision, remedy):
    target = MemoryTarget({})
    store(target, PRODUCTION, 12)
    store(target, replace(REHEARSAL, addresses=(address,)), 1000)
    (history,) = load_catalog(Archive(target)).clusters()

    findings = assess(history, revision, time.time()).findings

    assert [str(finding.remedy) for finding in findings if finding.id == "data-lost"] == [remedy]
