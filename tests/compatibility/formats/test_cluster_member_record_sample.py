"""Member records: one without a cluster ID, from a StatefulSet that was added while down, and one with a revision."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

from balsad.balsadm.cluster.key_sample import sample_of
from balsad.balsadm.cluster.member_records import Progress, note, read_notes, read_progress
from balsad.client.messages import KeyValue, RangeResponse, StatusResponse
from tests.kit.samples import FORMAT_SAMPLES

SAMPLE = FORMAT_SAMPLES / "cluster" / "clusters.members.json"


def test_a_record_without_a_cluster_id_loads_and_is_followed_by_one_with_an_id(tmp_path: Path) -> None:
    path = str(shutil.copy(SAMPLE, tmp_path))
    (stored,) = read_notes(path, "prod")
    assert (stored.cluster_id, stored.places) == ("", {("etcd-0", ("http://etcd-0.etcd:2380",))})
    identified = replace(stored, cluster_id="1ffab5c9fbd3e060", index=7)

    assert note(path, "prod", identified)

    assert read_notes(path, "prod") == (stored, identified)


def test_the_recorded_revision_loads_and_survives_a_change_of_members(tmp_path: Path) -> None:
    path = str(shutil.copy(SAMPLE.with_name("progress.members.json"), tmp_path))
    (stored,) = read_notes(path, "prod")

    assert note(path, "prod", replace(stored, members=(replace(stored.members[0], name="m2"),)))

    assert read_progress(path, "prod") == Progress(cluster_id=stored.cluster_id, revision=501, at=stored.at)


def test_a_recorded_sample_of_keys_still_matches_the_same_keys() -> None:
    page = RangeResponse(kvs=[KeyValue(key=b"/orders/1", create_revision=2, mod_revision=17, version=16)], count=1)

    progress = read_progress(str(SAMPLE.with_name("keys.members.json")), "prod")

    assert progress.keys == sample_of(page, 17, 1000, StatusResponse(raftTerm=2, raftAppliedIndex=24))
