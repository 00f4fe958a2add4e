"""`changed` in the JSON output, and commands that are run twice."""

import pytest

from balsad.balsadm.cli.schemas import schema_of
from balsad.balsadm.commands import declared
from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(autouse=True)
def config(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    return tmp_path / "clusters.toml"


def outcome(*arguments):
    output = balsadm(*arguments, "-w", "json").json
    return output["code"], output["changed"]


def test_every_command_declares_changed():
    for name in declared():
        schema = schema_of(name)
        assert schema["properties"]["changed"] == {"type": "boolean"}, name
        assert "changed" in schema["required"], name


def test_a_cluster_is_added_once_and_a_conflict_is_refused(config):
    with Member() as etcd, Member() as other:
        add = ("cluster", "add", "prod", "--endpoints")
        assert outcome(*add, etcd.endpoint) == (0, True)
        saved = config.read_text()

        assert outcome(*add, etcd.endpoint) == (0, False)
        assert outcome(*add, other.endpoint) == (3, False)
        assert outcome(*add, etcd.endpoint, "--insecure-skip-tls-verify") == (3, False)
        assert outcome("cluster", "use", "prod") == (0, False)
        assert config.read_text() == saved

        config.write_text(saved.replace('id = "', 'id = "1'))
        assert outcome(*add, etcd.endpoint) == (3, False)


def test_only_a_run_that_writes_has_changed(tmp_path):
    with Member() as etcd, Client([etcd.url]) as client:
        assert outcome("cluster", "add", "prod", "--endpoints", etcd.endpoint) == (0, True)
        revision = client.kv.put("key", "old").header.revision
        client.kv.put("key", "new")
        rollback = ("rollback", "key", "--to", revision)

        assert outcome(*rollback, "--dry-run") == (0, False)
        assert outcome(*rollback) == (3, False)
        assert outcome(*rollback, "--yes") == (0, True)
        assert outcome(*rollback, "--yes") == (0, False)
        assert outcome("backup", "run", "--target", tmp_path / "backups") == (0, True)
        assert outcome("backup", "prune") == (0, False)
        assert outcome("restore", "latest", "--to-file", tmp_path / "snapshot.db") == (0, True)
