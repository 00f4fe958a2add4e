"""`balsadm backup follow` against running etcd: point-in-time recovery, and reports of a broken backup chain."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from balsad.client import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.waiting import TIMEOUT_S, wait_until


@pytest.fixture(autouse=True)
def places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    (tmp_path / "target").mkdir()


def ask(*args: object) -> Any:
    result = balsadm("-w", "json", *args)
    assert result.code == 0, result.error + result.out
    return result.json["result"]


def wait_for(what: Any, about: str) -> Any:
    return wait_until(what, about, interval_s=0.1)


@contextmanager
def follower(log: Path) -> Iterator[subprocess.Popen[bytes]]:
    """The command, until the block ends; then as systemd ends it."""
    with open(log, "wb") as out:
        command = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()", "backup", "follow"]
        process = subprocess.Popen(command, stdout=out, stderr=out)
        try:
            yield process
        finally:
            process.send_signal(signal.SIGTERM)
            assert process.wait(60) == 0, log.read_text()


def reach() -> int:
    """The newest revision that can be restored."""
    changes = ask("backup", "list").get("changes", [])
    return max((span["last"] for span in changes), default=0)


@pytest.mark.slow
def test_every_version_of_a_key_is_archived_and_restorable(tmp_path: Path) -> None:
    with Member() as etcd:
        ask("cluster", "add", "prod", "--endpoints", etcd.endpoint)
        with open(tmp_path / "clusters.toml", "a") as file:
            file.write(f'\n[clusters.prod.backup]\ntarget = "{tmp_path / "target"}"\n')
        etcd.call(lambda client: client.kv.put("app/a", "one"))
        with follower(tmp_path / "follower.log"):
            wait_for(lambda: ask("backup", "list")["backups"], "a full backup")
            etcd.call(lambda client: client.kv.put("app/a", "two"))
            deleted = etcd.call(lambda client: client.kv.delete("app/a")).header.revision
            last = etcd.call(lambda client: client.kv.put("app/b", "new")).header.revision
            wait_for(lambda: reach() == last, "the last change")
        ask("backup", "run")
        assert "have the same hash" in balsadm("backup", "verify", "--changes").out
        etcd.call(lambda client: client.kv.compact(last))

        versions = ask("history", "app/a")["versions"]
        assert [(version["revision"], version["deleted"]) for version in versions[:2]] == [
            (deleted, True),
            (deleted - 1, False),
        ]
        assert all("time" in version for version in versions[:2])
        assert [deletion["first_revision"] for deletion in ask("history", "app/")["deletions"]] == [deleted]
        assert ask("get", "app/a", "--at", deleted - 1)["value"] == "two"
        assert ask("rollback", "app/a", "--to", deleted - 1, "--yes")["missing"] == 1

        newest = balsadm("restore", "latest", "--to-dir", tmp_path / "newest", "-v")
        assert newest.code == 0 and f"Revision {last}" in newest.error
        earlier = balsadm("restore", "--at", deleted - 1, "--to-dir", tmp_path / "earlier")
        assert f"revisions {deleted} to {last}" in earlier.error
        assert ask("ls", "--at", f"file:{tmp_path / 'newest'}")["keys"][0]["key"] == "app/b"
        assert ask("get", "app/a", "--at", f"file:{tmp_path / 'earlier'}")["value"] == "two"

        etcd.call(lambda client: client.kv.delete("app/a"))
        assert ask("restore", "--at", deleted - 1, "--prefix", "app/", "--delete-new", "--yes")["missing"] == 1
        assert ask("get", "app/a")["value"] == "two"
        assert ask("restore", "--at", deleted, "--print", tmp_path / "hosts")["revision"] > deleted
        refused = balsadm("restore", "--at", last + 100, "--to-dir", tmp_path / "never")
        assert refused.code and str(last + 100) in refused.error
        assert balsadm("restore").code == 2

        assert ask("backup", "verify")["changes"] == 1
        (segment,) = (tmp_path / "target" / "changes").rglob("*-*-*Z")
        data = segment.read_bytes()
        segment.write_bytes(data[:-5])
        verified = balsadm("backup", "verify")
        assert verified.code == 1 and segment.name in verified.out
        segment.unlink()
        verified = balsadm("backup", "verify", "--changes")
        assert verified.code == 1 and "has no change segments" in verified.error


@pytest.mark.long
def test_a_changed_password_file_applies_without_a_restart(tmp_path: Path) -> None:
    async def enable_auth(client: Client) -> None:
        await client.auth.user_add("root", "old")
        await client.auth.user_grant_role("root", "root")
        await client.auth.enable()

    async def change_password(anonymous: Client) -> None:
        async with Client(anonymous.endpoints, user="root", password="old", loop=anonymous.loop) as client:
            await client.auth.user_change_password("root", "new")

    password = tmp_path / "password"
    password.write_text("old")
    with Member() as etcd:
        ask("cluster", "add", "prod", "--endpoints", etcd.endpoint)
        with open(tmp_path / "clusters.toml", "a") as file:
            file.write(f'user = "root"\npassword-file = "{password}"\nbackup.target = "{tmp_path / "target"}"\n')
        etcd.call(enable_auth)
        with follower(tmp_path / "follower.log"):
            wait_for(lambda: ask("backup", "list")["backups"], "a full backup")
            etcd.call(change_password)
            password.write_text("new")

            wait_for(lambda: list(tmp_path.glob("target/timelines/*/seen-*-4-on")), "a record of the new password")


@pytest.mark.long
def test_a_signal_that_reaches_another_thread_ends_the_command(tmp_path: Path) -> None:
    with Member() as etcd:
        ask("cluster", "add", "prod", "--endpoints", etcd.endpoint)
        with follower(tmp_path / "follower.log") as process:
            wait_for(lambda: ask("backup", "list")["backups"], "a full backup")
            _, oldest_worker, *_ = os.listdir(f"/proc/{process.pid}/task")

            os.kill(int(oldest_worker), signal.SIGTERM)  # Linux prefers the thread that is named

            assert process.wait(TIMEOUT_S) == 0
