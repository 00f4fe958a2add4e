"""A rebuild keeps the keys of the v2 API, or its plan states their loss."""

import json
import shutil
import subprocess
from base64 import b64encode
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

import pytest

from balsad.balsadm.backup.members.v2_reading import V2Reader, V2Reading
from balsad.balsadm.base.problem import Problem
from tests.integration.balsadm.operations.test_interop_recover_quorum import wait_until_members_are_stored
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.v2_kit import enable_v2_auth, hide_files
from tests.kit.hosts.recover_hosts import operated
from tests.kit.judges import judge
from tests.kit.waiting import TIMEOUT_S, wait_for_success

pytestmark = pytest.mark.long


def v2(host, method, path, **form):
    request = Request(f"{host.client_url}/v2/keys{path}", urlencode(form).encode() or None, method=method)
    with urlopen(request, timeout=TIMEOUT_S) as response:
        return json.load(response)["node"]


def tree(host):
    return [v2(host, "GET", f"{path}?recursive=true&sorted=true&quorum=true") for path in ("/service", "/_hidden")]


def test_v2_keys_survive_each_rebuild_from_files_and_a_snapshot_states_their_loss(tmp_path, monkeypatch):
    with operated(tmp_path, "mixed", monkeypatch, "--enable-v2", size=2) as cluster:
        lost, survivor = cluster.hosts
        index = v2(survivor, "PUT", "/service/config", value="first")["modifiedIndex"]
        v2(survivor, "PUT", "/service/config", value="second", prevIndex=index)
        v2(survivor, "POST", "/service/queue", value="job")
        v2(survivor, "PUT", "/_hidden", value="secret")
        expected = tree(survivor)
        wait_until_members_are_stored(cluster)
        for host in cluster.hosts:
            host.kill()
        shutil.rmtree(lost.data_dir / "member")

        rebuilt = balsadm("recover", "quorum", "--yes", "-w", "json")

        assert rebuilt.code == 0, rebuilt.error + cluster.logs()
        assert rebuilt.json["result"]["lost_writes"]["v2"] == []
        assert tree(lost) == tree(survivor) == expected

        (old,) = survivor.data_dir.glob("member.*")
        v2(survivor, "PUT", "/later", value="1")
        planned = balsadm("restore", shutil.copy(old / "snap/db", tmp_path / "copy.db"), "--dry-run", "-w", "json")
        restored = balsadm("restore", str(old), "--yes", "-w", "json")

        assert [loss["count"] for loss in planned.json["result"]["lost_writes"]["v2"]] == [4, 4]
        assert restored.code == 0, restored.error + cluster.logs()
        assert restored.json["result"]["lost_writes"]["v2"][0] == {"member": "m1", "count": 1, "prefixes": ["/later"]}
        assert tree(lost) == tree(survivor) == expected

        for host in cluster.hosts:
            host.kill()
        (snap,) = survivor.data_dir.glob("member/snap/*.snap")
        snap.write_bytes(snap.read_bytes()[:-1])

        damaged = balsadm("recover", "quorum", "--from=m2", "--dry-run", "-w", "json").json["result"]["lost_writes"]

        assert damaged["state"] == "some"
        assert {loss["member"]: loss.get("count") for loss in damaged["v2"]} == {"m1": 3, "m2": None}


def test_a_full_backup_has_the_v2_keys_and_a_restore_returns_them(tmp_path, monkeypatch):
    def run(*arguments):
        return balsadm(*arguments, "--target", tmp_path / "backups", "-w", "json")

    def listed():
        nodes = v2(host, "GET", "/net?recursive=true&sorted=true")["nodes"]
        return [{name: value for name, value in node.items() if name != "ttl"} for node in nodes]

    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", size=1) as cluster:
        (host,) = cluster.hosts
        v2(host, "PUT", "/net/subnets/a", value="host-a")
        v2(host, "PUT", "/net/lease", value="", ttl=3600)
        v2(host, "PUT", "/net/empty", dir="true", ttl=3600)
        expected, backup = listed(), run("backup", "run").json
        assert (backup["code"], backup["result"]["stores"]) == (0, ["v3", "v2"])
        host.kill()
        shutil.rmtree(host.data_dir / "member")

        restored = run("restore", "latest", "--yes")

        assert restored.code == 0, restored.out + cluster.logs()
        assert listed() == expected

    (part,) = tmp_path.glob("backups/*/v2-keys")
    part.write_bytes(part.read_bytes()[::-1])
    assert run("backup", "verify").json["findings"][-1]["id"] == "part-altered"


def test_v2_keys_that_only_an_old_directory_has_are_reported(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", "--snapshot-count=5", size=1) as cluster:
        (host,) = cluster.hosts

        def start_and_write(key, heartbeats):
            host.start()
            wait_for_success(lambda: v2(host, "PUT", key, value="1"), OSError)
            for number in range(heartbeats):
                v2(host, "PUT", "/service/leader", value=f"{key}{number}", ttl=3600)

        v2(host, "PUT", "/service/config", value="shared")
        host.stop()
        shutil.copytree(host.data_dir, tmp_path / "earlier")
        start_and_write("/orders/lost", 10)
        assert balsadm("recover").code == 0
        host.stop()
        host.data_dir.rename(tmp_path / "m1.bak")
        (tmp_path / "earlier").rename(host.data_dir)
        start_and_write("/users/new", 30)

        reported = balsadm("recover", "-w", "json")

    assert reported.code == 1
    assert [copy["prefixes"] for copy in reported.json["result"]["copies"]] == [
        [{"prefix": "/users/", "count": 1}],
        [{"prefix": "/orders/", "count": 1}],
    ]


def test_the_archive_of_a_v2_backup_is_found_and_restored(tmp_path, monkeypatch):
    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", size=1) as cluster:
        (host,) = cluster.hosts
        for key in ("/service/config", "/_hidden"):
            v2(host, "PUT", key, value="kept")
        command = [judge("3.5", "etcdctl"), "backup", "--data-dir", host.data_dir, "--backup-dir", tmp_path / "etcd-1"]
        subprocess.run(command, env={"ETCDCTL_API": "2"}, check=True, capture_output=True)
        archive = shutil.make_archive(tmp_path / "etcd-1", "gztar", tmp_path, "etcd-1")
        shutil.rmtree(tmp_path / "etcd-1")
        v2(host, "DELETE", "/_hidden")
        assert balsadm("recover").code == 0
        assert balsadm("backup", "verify", archive, "-w", "json").json["findings"] == []
        host.kill()
        shutil.rmtree(host.data_dir / "member")

        advice = balsadm("recover")
        restored = balsadm("recover", "--from", archive, "--yes")

        assert f"recover --from {archive}" in advice.out
        assert restored.code == 0, restored.error + cluster.logs()
        assert [v2(host, "GET", key)["value"] for key in ("/service/config", "/_hidden")] == ["kept", "kept"]

        v2(host, "DELETE", "/service/config")
        cluster.put("v3", "1")
        assert balsadm("recover").code == 0, "a key that was deleted after the restore is not lost"


def test_a_backup_without_the_v2_users_is_restored_with_authentication_and_a_root_user(tmp_path, monkeypatch):
    def status(password):
        credentials = b64encode(f"root:{password}".encode()).decode()
        request = Request(
            f"{host.client_url}/v2/keys/a", headers={"Authorization": f"Basic {credentials}"} if password else {}
        )
        try:
            with urlopen(request, timeout=TIMEOUT_S) as response:
                return response.status
        except HTTPError as error:
            with error:
                return error.code

    flags = ("--target", tmp_path / "backups", "-w", "json")
    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", size=1) as cluster:
        (host,) = cluster.hosts
        v2(host, "PUT", "/a", value="1")
        enable_v2_auth(host.client_url)
        with monkeypatch.context() as elsewhere:  # a machine that cannot read the member's files
            (tmp_path / "laptop").mkdir()
            hide_files(tmp_path / "laptop", host.client_url, host.name)
            elsewhere.setenv("BALSAD_CONFIG", str(tmp_path / "laptop" / "clusters.toml"))
            backup = balsadm("backup", "run", "--user=root:secret", *flags).json["result"]
        assert backup["v2_lacks"] == ["hidden-keys", "users"]
        host.kill()
        shutil.rmtree(host.data_dir / "member")

        refused = balsadm("restore", backup["name"], "--yes", *flags)
        assert (refused.code, refused.json["findings"][-1]["id"]) == (3, "v2-root-needed")
        assert refused.json["next"][0].endswith("--user root"), refused.json["next"]
        restored = balsadm("restore", backup["name"], "--yes", "--user=root:new", *flags)

        assert restored.code == 0, restored.out + cluster.logs()
        assert [status(password) for password in ("", "secret", "new")] == [401, 401, 200]


def test_a_backup_that_does_not_record_v2_authentication_needs_consent_unless_a_member_shows_it(tmp_path, monkeypatch):
    def restore(*flags):
        result = balsadm("restore", "latest", "--target", tmp_path / "backups", "--yes", "-w", "json", *flags).json
        return result, "v2-auth-unknown" in [finding["id"] for finding in result["findings"]]

    def as_in_0_8(*_arguments):
        listing = {"index": root["nodes"][0]["modifiedIndex"], "node": root}
        return V2Reading(
            json.dumps(listing).encode(), listing["index"], ("hidden-keys", "users"), Problem("v2-files-in-pods")
        )

    with operated(tmp_path, "3.5", monkeypatch, "--enable-v2", size=1) as cluster:
        (host,) = cluster.hosts
        v2(host, "PUT", "/a", value="1")
        root = v2(host, "GET", "/?recursive=true")
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(V2Reader, "read", as_in_0_8)
            assert balsadm("backup", "run", "--target", tmp_path / "backups").code == 0
        assert not restore("--dry-run")[1]
        host.kill()
        assert not restore("--dry-run")[1]
        shutil.rmtree(host.data_dir / "member")

        for flags in (("--print", tmp_path / "printed"), ()):
            refused, is_reported = restore(*flags)
            assert (refused["code"], is_reported) == (3, True), refused
            assert refused["next"][0].endswith("--accept-risk")
        assert not (tmp_path / "printed").exists()
        assert not (host.data_dir / "member").exists()

        assert restore("--accept-risk")[0]["code"] == 0
        assert v2(host, "GET", "/a")["value"] == "1"
