"""A machine follows a cluster that balsadm has rebuilt from another machine, and no other cluster."""

import shutil
import tomllib

import pytest

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated


def cluster_id(path):
    return tomllib.loads(path.read_text())["clusters"]["prod"]["id"]


def findings(*words):
    return {finding["id"] for finding in balsadm("-w", "json", *words).json["findings"]}


@pytest.mark.long
def test_only_a_successor_that_balsadm_has_made_is_followed(tmp_path, monkeypatch):
    def work_on(directory):
        monkeypatch.setenv("BALSAD_CONFIG", str(directory / "clusters.toml"))
        monkeypatch.setenv("BALSAD_STATE_DIR", str(directory / "state"))

    with operated(tmp_path, "balsad", monkeypatch, size=1) as cluster:
        cluster.note_id()
        cluster.put("key", "1")
        assert balsadm("backup", "run", "--no-restore-test", "--target", tmp_path / "backups").code == 0
        (other := tmp_path / "other").mkdir()
        config, first_id = other / "clusters.toml", cluster_id(cluster.config)
        shutil.copy(cluster.config, config)
        work_on(other)
        for number in range(3):  # the backup is behind what this machine has seen
            cluster.put("key", str(number))
        balsadm("status")

        work_on(tmp_path)
        for _ in range(2):  # the other machine misses both, and the second finds no record on the host
            cluster[0].kill()
            shutil.rmtree(cluster[0].data_dir / "member")
            restored = balsadm("restore", "latest", "--target", tmp_path / "backups", "--yes")
            assert restored.code == 0, restored.error

        work_on(other)
        assert balsadm("-w", "json", "recover", "--dry-run").json["result"]["situation"] == "healthy"
        assert cluster_id(config) == first_id
        assert not findings("status") & {"cluster-mismatch", "went-back"}
        assert cluster_id(config) == cluster_id(cluster.config) != first_id

        cluster.recreate("--initial-cluster-token=another")
        assert "cluster-mismatch" in findings("status")
        assert cluster_id(config) == cluster_id(cluster.config)
