"""All backup targets keep the same contract; a run killed at any part resumes and uploads only what is missing."""

from __future__ import annotations

import base64
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.targets import Item, open_target
from balsad.balsadm.backup.targets.objects import azure_options, gcs_options, s3_options
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.base.ports import HeldPort
from balsad.testing import Member
from tests.kit.balsadm.backup_kit import fill
from tests.kit.balsadm.backup_places import PLACES, Place

ROOT = Path(__file__).parents[4]


@pytest.fixture(scope="module", params=list(PLACES))
def place(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    with PLACES[request.param](tmp_path_factory.mktemp(request.param)) as opened:
        yield opened


def test_target_supports_check_put_get_list_and_delete(place: Place) -> None:
    target = open_target(*place, {})
    large = bytes(range(256)) * (5 << 12)

    target.check()
    assert target.put_new("a/one", b"first")
    assert not target.put_new("a/one", b"second")
    assert target.put_new("a/two", large)
    assert target.put_new("b/one", b"")
    assert (target.get("a/one"), target.get("a/two"), target.get("a/three")) == (b"first", large, None)
    assert [target.get(name, 5) for name in ("a/one", "a/two", "a/three", "b/one")] == [b"first", b"", None, b""]
    assert target.list("a/") == [Item("a/one", 5), Item("a/two", len(large))]
    assert target.list("a/t") == [Item("a/two", len(large))]
    assert [item.name for item in target.list()] == ["a/one", "a/two", "b/one"]
    target.delete(["a/one", "a/two", "b/one", "a/never"])
    assert (target.list(), target.list("a/")) == ([], [])


def test_a_write_does_not_recreate_a_directory_that_has_vanished(tmp_path: Path) -> None:
    target = open_target(str(tmp_path / "unmounted"), {}, {})

    with pytest.raises(Problem) as caught:
        target.put_new("backups/name/part", b"data")

    assert caught.value.id == "no-folder"
    assert not (tmp_path / "unmounted").exists()


def test_a_concurrently_removed_backup_does_not_hide_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    target, scan = open_target(str(tmp_path), {}, {}), os.scandir
    for name in ("a/one", "b/one", "c/one"):
        assert target.put_new(name, b"")

    def scan_and_remove(path: str) -> object:
        if path == str(tmp_path / "b"):
            shutil.rmtree(path)
        return scan(path)

    monkeypatch.setattr(os, "scandir", scan_and_remove)
    assert {item.name for item in target.list()} == {"a/one", "c/one"}


KILLED = """
import json, os, signal, sys
from pathlib import Path
from balsad.balsadm.backup.targets import open_target
from balsad.client.sync import Client
from tests.kit.balsadm.backup_kit import back_up

url, settings, endpoint, spool, when = json.loads(sys.argv[1])

class Killer:
    def __init__(self, target):
        self.target, self.url = target, target.url
    def __getattr__(self, name):
        return getattr(self.target, name)
    def put_new(self, name, data):
        if "/part-" not in name:
            return self.target.put_new(name, data)
        if when == "after":
            self.target.put_new(name, data)
        os.kill(os.getpid(), signal.SIGKILL)

with Client([endpoint], timeout=60) as client:
    cluster_id = f"{client.maintenance.status().header.cluster_id:x}"
target = Killer(open_target(url, settings, {}))
back_up([endpoint], target, Path(spool), prove=False, threads=1, cluster_id=cluster_id)
"""


@pytest.mark.slow
@pytest.mark.long
def test_a_run_killed_at_any_part_resumes(place: Place, tmp_path: Path) -> None:
    url, settings = place
    target = open_target(url, settings, {})
    with Member() as etcd:
        fill(etcd, 10)
        file_counts = []
        while True:
            # Once before a part is there, then each time just after one is.
            when = "after" if file_counts else "before"
            arguments = json.dumps([url, settings, etcd.endpoint, str(tmp_path / "spool"), when])
            done = subprocess.run([sys.executable, "-c", KILLED, arguments], cwd=ROOT, capture_output=True, timeout=120)
            if done.returncode != -9:
                break
            file_counts.append(len(target.list("2026")))
            assert len(file_counts) < 10, "the backup starts over instead of resuming"
        assert done.returncode == 0, done.stderr.decode()
        (backup,) = Archive(target).backups()
        assert file_counts == list(range(len(backup.manifest.parts) + 1))
        Archive(target).read(backup, [], None)
    target.delete([item.name for item in target.list()])


def test_a_missing_directory_or_unknown_scheme_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(Problem, match="no-folder"):
        open_target(str(tmp_path / "nowhere"), {}, {}).check()
    with pytest.raises(Problem, match="target-scheme"):
        open_target("ftp://host/x", {}, {})


def test_an_unreachable_or_unknown_host_gives_a_one_line_error(tmp_path: Path) -> None:
    port = HeldPort()
    with PLACES["sftp"](tmp_path) as (url, settings), pytest.raises(Problem) as unknown:
        (tmp_path / "none").touch()
        open_target(url, {**settings, "known-hosts": str(tmp_path / "none")}, {}).check()
    with pytest.raises(Problem) as refused:
        open_target(f"sftp://root@127.0.0.1:{port.number}/x", {}, {}).check()
    port.release()

    assert (unknown.value.id, unknown.value.code) == ("host-key", USAGE)
    assert (refused.value.id, refused.value.facts["reason"]) == ("target", "connection refused")


@pytest.mark.parametrize("setting", ["ssh-key", "known-hosts"])
def test_a_missing_ssh_file_is_named_in_the_error(setting: str, tmp_path: Path) -> None:
    missing = str(tmp_path / "missing")
    with PLACES["sftp"](tmp_path) as (url, settings), pytest.raises(Problem) as failure:
        open_target(url, {**settings, setting: missing}, {}).check()

    assert missing in failure.value.facts["reason"]


@pytest.mark.parametrize(("kind", "scheme"), [("s3", "s3"), ("azure", "az")])
def test_a_missing_bucket_is_named_in_the_error(kind: str, scheme: str, tmp_path: Path) -> None:
    with PLACES[kind](tmp_path) as (_, settings):
        target = open_target(f"{scheme}://nowhere/x", settings, {})
        for call in (target.check, lambda: target.put_new("a", b"")):
            with pytest.raises(Problem) as caught:
                call()
            assert caught.value.id == "no-bucket"


def test_a_wrong_key_gives_a_one_line_error(tmp_path: Path) -> None:
    """Of Azure only: moto and fake-gcs-server let everybody in."""
    with PLACES["azure"](tmp_path) as (url, settings):
        (tmp_path / "key").write_text(base64.b64encode(b"another").decode())
        target = open_target(url, settings, {})
        for call in (target.check, lambda: target.put_new("a", b""), lambda: target.delete(["a"])):
            with pytest.raises(Problem) as caught:
                call()
            assert (caught.value.id, caught.value.code) == ("target-not-permitted", USAGE)
            assert re.fullmatch(r"http://\S+: 403 Forbidden, [^.<\n]+", caught.value.facts["reason"])


@pytest.mark.parametrize(
    "text", ["", "no json", "{}", '{"client_email": "", "private_key_id": "", "private_key": "?"}']
)
def test_an_invalid_gcs_credentials_file_is_reported(text: str, tmp_path: Path) -> None:
    pytest.importorskip("obstore")
    path = tmp_path / "account.json"
    path.write_text(text)
    with pytest.raises(Problem) as caught:
        open_target("gs://x", {"service-account": str(path)}, {})
    assert (caught.value.id, caught.value.code, caught.value.facts["source"]) == ("bad-credentials", USAGE, str(path))
    assert "\n" not in caught.value.facts["reason"]


def test_an_invalid_azure_key_is_reported() -> None:
    pytest.importorskip("obstore")
    environ = {"AZURE_STORAGE_ACCOUNT_NAME": "a", "AZURE_STORAGE_ACCOUNT_KEY": "no base64!"}
    with pytest.raises(Problem) as caught:
        open_target("az://x", {}, environ)
    assert (caught.value.id, caught.value.facts["source"]) == ("bad-credentials", "AZURE_STORAGE_ACCOUNT_KEY")


def test_a_binary_key_file_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "key"
    path.write_bytes(b"\xff\xfe")
    with pytest.raises(Problem) as caught:
        azure_options("az://x", {"account": "a", "account-key-file": str(path)}, {})
    assert (caught.value.id, caught.value.code, caught.value.facts["path"]) == ("unreadable", USAGE, str(path))


def test_credentials_come_only_from_configured_sources(tmp_path: Path) -> None:
    """These functions only build options; they make no network request."""
    for options in (s3_options, gcs_options, azure_options):
        with pytest.raises(Problem) as caught:
            options("x://y", {}, {"HOME": str(tmp_path)})
        assert (caught.value.id, caught.value.code) == ("no-credentials", USAGE)

    environ = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_SESSION_TOKEN": "c"}
    own = {"access-key-id": "d", "secret-access-key": "e"}
    keys = s3_options("s3://x", {}, environ)["credential_provider"]()
    assert (keys["access_key_id"], keys["secret_access_key"], keys["token"]) == ("a", "b", "c")
    keys = s3_options("s3://x", own, environ)["credential_provider"]()
    assert (keys["access_key_id"], keys["secret_access_key"], keys["token"]) == ("d", "e", None)

    (tmp_path / "credentials").write_text("[ops]\naws_access_key_id = f\naws_secret_access_key = g%h\n")
    profile = {"AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "credentials")}
    keys = s3_options("s3://x", {"profile": "ops"}, profile)["credential_provider"]()
    assert (keys["access_key_id"], keys["secret_access_key"]) == ("f", "g%h")
    assert "credential_provider" not in s3_options("s3://x", {"credentials": "instance"}, environ)


def test_missing_ca_certificates_are_not_blamed_on_the_credentials(tmp_path, monkeypatch):
    pytest.importorskip("obstore")
    monkeypatch.setenv("SSL_CERT_FILE", "/dev/null")
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    settings = {"endpoint": "http://127.0.0.1:1", "access-key-id": "testing", "secret-access-key": "testing"}
    with pytest.raises(Problem) as caught:
        open_target("s3://backups/prod", settings, {})
    assert caught.value.id == "no-ca-certificates"
