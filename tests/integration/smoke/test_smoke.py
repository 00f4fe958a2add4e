"""One pass through each product and each dependency. `.ci/smoke` runs it on other builds, Pythons and versions."""

import importlib
import json
import pkgutil
import sys

import pyrage
import pytest

import balsad
from balsad.client.sync import Client
from balsad.server.config.build_info import is_compiled
from balsad.testing import Cluster, Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.processes.servers import finish

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def private_state(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))


def test_every_module_imports():
    names = [module.name for module in pkgutil.walk_packages(balsad.__path__, "balsad.")]
    modules = [importlib.import_module(name) for name in names if not name.endswith("__main__")]
    assert len(modules) > 300


def test_a_member_runs_the_same_build_as_the_tests():
    code, output = finish(sys.executable, "-m", "balsad", "--version")
    assert code == 0
    assert json.loads(output.splitlines()[-1])["compiled"] is is_compiled()


def test_three_members_replicate_a_write():
    with Cluster(3) as cluster, Client(cluster.endpoints, timeout=60) as client:
        client.kv.put("key", "value")
        for endpoint in cluster.endpoints:
            with client.only(endpoint) as member:
                assert member.kv.get("key").kvs[0].value == b"value"


def test_etcdctl_with_tls_and_a_password():
    with Member(tls=True, users={"root": "secret"}) as member:
        etcdctl = (sys.executable, "-c", "import sys; from balsad.ctl.etcdctl import main; sys.exit(main())")
        flags = (
            f"--endpoints={member.url}",
            f"--cacert={member.ca_file}",
            "--user=root:secret",
            "--dial-timeout=60s",
            "--command-timeout=60s",
        )
        assert finish(*etcdctl, *flags, "put", "key", "value") == (0, "OK\n")


def test_an_encrypted_backup_restores_a_deleted_key(tmp_path):
    identity = pyrage.x25519.Identity.generate()
    (tmp_path / "identity").write_text(f"{identity}\n")
    (tmp_path / "identity").chmod(0o600)
    with Member() as member, Client([member.endpoint], timeout=60) as client:
        flags = [f"--endpoints={member.endpoint}", f"--target={tmp_path}/backups", f"--identity={tmp_path}/identity"]
        client.kv.put("/app/key", "value")
        backup = balsadm("backup", "run", f"--recipient={identity.to_public()}", *flags)
        assert backup.code == 0, backup.error
        client.kv.delete("/app/key")

        restore = balsadm("restore", "latest", "--prefix=/app/", "--yes", *flags)

        assert restore.code == 0, restore.error
        assert client.kv.get("/app/key").kvs[0].value == b"value"


def test_the_cluster_file_is_written_and_read():
    with Member() as member:
        added = balsadm("cluster", "add", "smoke", f"--endpoints={member.endpoint}")
        assert added.code == 0, added.error
        status = balsadm("-C", "smoke", "status")
        assert status.code == 0, status.out + status.error
