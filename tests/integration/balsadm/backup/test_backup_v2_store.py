"""The v2 store is backed up whole, and a guard stores its changes between the full backups."""

from __future__ import annotations

import json
import time
from contextlib import contextmanager
from dataclasses import replace

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.v2_copier import V2Source
from balsad.balsadm.backup.members.v2_reading import V2Reader
from balsad.balsadm.backup.restore_points.retention import remove_expired_segments
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.history.opening.v2_keys import read_v2
from balsad.client import Client
from tests.integration.balsadm.backup.test_interop_balsadm_backup import ask, places, program  # noqa: F401
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import QUICK, Archiving
from tests.kit.balsadm.v2_kit import enable_v2_auth, hide_files, v2_put
from tests.kit.processes.servers import fetch, start

pytestmark = [pytest.mark.real, pytest.mark.long]


def restored(tmp_path, *source):
    directory = tmp_path / f"restored-{time.monotonic_ns()}"
    ask("restore", *source, "--target", tmp_path / "backups", "--to-dir", directory)
    return read_v2(str(directory))


@contextmanager
def archiving(tmp_path, url):
    def connect(loop):
        return Client([url], loop=loop, dial_timeout_s=5)

    (tmp_path / "backups").mkdir()
    source = V2Source(connect, lambda: V2Reader(host_settings=lambda _: {"endpoints": url}))
    target, timings = DirectoryTarget(str(tmp_path / "backups")), replace(QUICK, v2_poll_s=0.1)
    guard = Archiving([url], target, tmp_path / "guard", v2=source, timings=timings)
    guard.archiver.start()
    try:
        guard.wait_for(events.Archiving)
        yield guard
    finally:
        guard.archiver.stop()


def copies(guard):
    return load_catalog(Archive(guard.target)).timelines[-1].v2_copies


@pytest.mark.parametrize("release", ["3.5", "balsad"])
def test_a_full_backup_has_hidden_keys_their_expiry_and_the_users(release, tmp_path):
    with start(program(release), tmp_path / "data", "--enable-v2", "--snapshot-count=4") as member:
        ask("cluster", "add", "prod", "--endpoints", member.client_url)
        unused = ask("backup", "run", "--target", tmp_path / "backups")
        v2_put(member.client_url, "/_jobs/nightly", ttl=3600)
        only_hidden = ask("backup", "run")
        enable_v2_auth(member.client_url)
        whole = ask("backup", "run")

    assert (unused["stores"], "v2_lacks" in unused) == (["v3"], False)
    assert (only_hidden["stores"], whole["v2_lacks"]) == (["v3", "v2"], [])
    state = restored(tmp_path, "latest")
    values = state.client_values()
    assert (values[b"/_jobs/nightly"], values[b"/2/enabled"]) == (b"1", b"true")
    assert json.loads(values[b"/2/users/root"])["password"].startswith("$2")
    assert (
        state.key_set().entries[b"/_jobs/nightly"]
        == read_v2(str(tmp_path / "data")).key_set().entries[b"/_jobs/nightly"]
    )


def test_a_backup_without_files_says_what_it_lacks_only_if_v2_is_used(tmp_path):
    def quorum_reads():
        return next((tmp_path / "data").glob("member/wal/*.wal")).read_bytes().count(b"QGET")

    with start(program("3.5"), tmp_path / "data", "--enable-v2") as member:
        reads_before = quorum_reads()
        hide_files(tmp_path, member.client_url)
        unused = balsadm("-w", "json", "backup", "run", "--target", tmp_path / "backups").json
        v2_put(member.client_url, "/_hidden")
        used = balsadm("-w", "json", "backup", "run").json

    assert quorum_reads() == reads_before, "3.6 does not start with one in its log"
    assert [finding["id"] for finding in unused["findings"]] == []
    assert ([finding["id"] for finding in used["findings"]], used["result"]["v2_lacks"]) == (
        ["v2-listed"],
        ["hidden-keys", "users"],
    )


def test_changes_are_stored_once_restored_by_time_and_pruned(tmp_path):
    with (
        start(program("3.5"), tmp_path / "data", "--enable-v2") as member,
        archiving(tmp_path, member.client_url) as guard,
    ):
        guard.wait_for(events.BackupFinished)
        member.etcdctl("put", "v3", "1")
        v2_put(member.client_url, "/_first")
        guard.wait(lambda: len(copies(guard)) == 1, "the first copy")
        member.etcdctl("put", "v3", "2")
        v2_put(member.client_url, "/second")
        guard.wait(lambda: len(copies(guard)) == 2, "the second copy")
        member.etcdctl("put", "v3", "3")
        guard.wait_until_stored(4)
    second, first = copies(guard)

    assert set(restored(tmp_path, "latest").client_values()) == {b"/_first", b"/second"}
    assert set(restored(tmp_path, "--at", "2").client_values()) == {b"/_first"}

    file = tmp_path / "backups" / second.file
    intact = file.read_bytes()
    file.write_bytes(intact[::-1])
    flags = ("-w", "json", "--target", tmp_path / "backups")
    refused = balsadm("restore", "latest", "--to-dir", tmp_path / "refused", *flags)
    facts = refused.json["findings"][0]["facts"]
    assert (refused.code, facts["part"], (tmp_path / "refused").exists()) == (3, second.file, False)
    assert balsadm(*facts["command"].split()[1:]).code == 0
    assert set(read_v2(str(tmp_path / "refused")).client_values()) == {b"/_first"}
    assert balsadm("backup", "verify", *flags).json["findings"][0]["id"] == "part-altered"
    file.write_bytes(intact)

    (history,) = load_catalog(Archive(guard.target)).clusters()
    remove_expired_segments(guard.target, history, first.time_ms)
    assert copies(guard) == (second, first)
    remove_expired_segments(guard.target, history, second.time_ms + 1)
    assert copies(guard) == (second,)


def test_deleted_keys_do_not_return(tmp_path):
    with (
        start(program("3.5"), tmp_path / "data", "--enable-v2") as member,
        archiving(tmp_path, member.client_url) as guard,
    ):
        guard.wait_for(events.BackupFinished)
        v2_put(member.client_url, "/old")
        guard.wait(lambda: len(copies(guard)) == 1, "the first copy")
        assert fetch(f"{member.client_url}/v2/keys/old", "DELETE")[0] == 200
        guard.wait(lambda: len(copies(guard)) == 2, "the empty copy")

    assert restored(tmp_path, "latest").client_values() == {}
