"""The guard's samples: retention, the size limit, and `top --at`."""

import gzip
import os
import random
from dataclasses import replace
from pathlib import Path

import pytest

from balsad.balsadm.performance.diagnosis import find_causes
from balsad.balsadm.performance.loads import ROWS_MAX
from balsad.balsadm.performance.store import RETENTION_S, open_store, store_path
from balsad.base.load import Load
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.sample_builder import SLOW, latency, sample
from tests.kit.samples import FORMAT_SAMPLES

START = 1_700_000_000.0
"""2023-11-14T22:13:20Z"""


@pytest.fixture
def path(tmp_path, monkeypatch):
    (tmp_path / "clusters.toml").write_text('default = "prod"\n[clusters.prod]\nendpoints = ["127.0.0.1:1"]\n')
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    return store_path("prod")


def crowded(end, rng):
    """Full tables of names and numbers that do not compress."""

    def table():
        return {f"/{rng.randbytes(12).hex()}/": Load(*rng.sample(range(9999), 7)) for _ in range(ROWS_MAX)}

    return replace(sample(end=end), prefixes=table(), clients=table(), logged_prefixes=table())


def test_a_stored_file_names_each_cause_at_its_time(path):
    Path(path).write_bytes(gzip.decompress((FORMAT_SAMPLES / "performance" / "six-causes.sqlite.gz").read_bytes()))

    for minute, cause in enumerate(SLOW, 13):
        output = balsadm("top", f"--at=2023-11-14T22:{minute}:15Z", "-w", "json").json
        assert (output["code"], [finding["id"] for finding in output["findings"]]) == (0, [cause])
        assert cause in [episode["id"] for episode in output["result"]["episodes"]]


def test_a_stored_file_has_the_calls_and_the_resources_of_members(path):
    Path(path).write_bytes(gzip.decompress((FORMAT_SAMPLES / "performance" / "calls.sqlite.gz").read_bytes()))

    result = balsadm("top", "--at=2023-11-14T22:13:15Z", "-w", "json").json["result"]

    assert result["methods"] == [{"name": "LeaseGrant", "calls_per_s": 80, "failed_per_s": 1, "latency_s": 0.002}]
    assert result["leases_per_s"]["granted"] == 80
    assert [result["members"][2][name] for name in ("cpu", "memory", "slow_watchers")] == [0.5, 80_000_000, 30]


def test_a_missing_file_a_gap_and_damage_are_errors(path):
    def failure():
        output = balsadm("top", "--at=2023-11-14T23:00:00Z", "-w", "json").json
        return output["code"], output["findings"][0]["id"]

    assert failure() == (1, "top-no-history")
    with open_store(path) as store:
        store.add(sample(end=START))
        store.add(sample(end=START + 86400))
    assert failure() == (1, "top-no-sample")
    Path(path).write_bytes(b"damaged" * 1000)
    assert failure() == (1, "samples-damaged")


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({}, "No cause of slowness"),
        ({"quota": 50_000_000}, "etcd03 is at 100 %"),
        ({"sync": latency(0.2, 2)}, "etcd03 may be slow"),
        ({"leader_changes": 1}, "leader changed"),
        ({"read_s": 0.7}, "etcd03 took 700 ms"),
        ({"slow_watchers": 30}, "30 watchers on etcd03"),
        ({"quorum_waits": latency(0.7, 2)}, "Reads at etcd03 waited"),
    ],
)
def test_a_symptom_without_a_cause_is_in_the_summary(path, fields, words):
    with open_store(path) as store:
        store.add(sample(**fields))

    output = balsadm("top", "--at=2023-11-14T22:13:15Z", "--lang=en", "-w", "json").json

    assert words in output["result"]["summary"]
    assert output["findings"] == []


def test_control_characters_in_names_are_escaped(path):
    with open_store(path) as store:
        store.add(replace(sample(), prefixes={"/a\x1b[2J\n/": Load(writes=200, write_bytes=20e6)}))

    assert balsadm("top", "--at=2023-11-14T22:13:15Z").out.count(r"/a\x1b[2J\n/") == 3


def test_a_short_fault_survives_merging_until_it_expires(path):
    with open_store(path) as store:
        for step in range(6):
            store.add(sample(end=START + 10 * step, sync=latency(0.2 if step == 2 else 0.003)))
        store.add(sample(end=START + 2 * 86400))

        merged = store.between(0, START + 60)
        assert [(each.seconds, len(find_causes(each))) for each in merged] == [(20, 0), (10, 1), (30, 0)]
        assert store.points(0, 1800)["etcd03"][0].sync_s == pytest.approx(0.2)
        assert {file.stat().st_mode & 0o777 for file in Path(path).parent.iterdir()} == {0o600}

        store.add(sample(end=START + RETENTION_S + 600))
        assert store.span()[0] == store.points(0, 1800)["etcd03"][0].taken == START + 2 * 86400


def test_a_full_file_drops_the_oldest_samples(path):
    rng = random.Random(1)
    with open_store(path, bytes_max=150_000) as store:
        for step in range(100):
            store.add(crowded(START + 60 * step, rng))
        first, last = store.span()

    assert START < first < last == START + 60 * 99
    assert os.path.getsize(path) < 200_000


@pytest.mark.soak(release=False)
@pytest.mark.timeout(3600)
def test_seven_days_of_a_crowded_cluster_fit_in_50_mb(path):
    typical, rng = sample(), random.Random(1)
    with open_store(path) as store:
        for step in range(RETENTION_S // 10 + 1000):
            if step % 6 == 0:
                typical = crowded(0, rng)
            store.add(replace(typical, start=START + 10 * step - 10, end=START + 10 * step))
        first, last = store.span()

        assert last - first >= RETENTION_S - 60
        assert sum(file.stat().st_size for file in Path(path).parent.iterdir()) <= 50_000_000
