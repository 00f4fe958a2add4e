"""The web UI beside a continuous backup: restorable ranges, and changes that etcd has compacted."""

from __future__ import annotations

import re
import signal
from pathlib import Path

import pytest

from balsad.client.sync import Client
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import follow_command
from tests.kit.balsadm.pages import balsadm_ui
from tests.kit.processes.servers import real, start
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.real]


def test_ui_shows_the_stored_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    target = tmp_path / "backups"
    with start(real(), tmp_path / "data") as member, Client([member.client_url], timeout=60) as client:
        assert balsadm("cluster", "add", "test", "--endpoints", member.client_url).code == 0
        with follow_command(target, tmp_path / "follow.log"), balsadm_ui(tmp_path, "--target", str(target)) as pages:
            cookie = pages.log_in()

            def page(path: str) -> str:
                return pages.request(path, cookie=cookie).text

            def has_range() -> bool:
                client.put("/tick", "")
                return bool(re.search(r"revisions (\d+) to (?!\1\b)\d+</title>", page("/backups")))

            wait_until(has_range, timeout_s=120, interval_s=1)
            assert 'class="time-axis"' in page("/backups")

            client.put("/app/gone", "1")
            client.delete("/app/gone")
            revision = client.kv.put("/tick", "").header.revision
            wait_until(lambda: f"to {revision}</title>" in page("/backups"), timeout_s=120, interval_s=1)
            client.kv.compact(revision)

            wait_until(lambda: "badge deleted" in page("/changes?prefix=/app/"), interval_s=1)
            assert re.findall(
                r'\d\d:\d\d</td><td class="s"><span class="badge (\w+)', page("/changes?prefix=/app/")
            ) == [
                "deleted",
                "added",
            ]
            assert "badge deleted" in page("/changes?show=deletions")
            assert "notice warn" not in page("/changes?show=deletions")

            for segment in target.glob("changes/*/0*-0*Z"):
                segment.write_bytes(b"damaged")
            assert re.search("is damaged|may be missing|was not searched", page("/key?key=/app/gone&stored=1"))


def test_sigterm_removes_the_restored_databases(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with start(real(), tmp_path / "data") as member:
        assert balsadm("cluster", "add", "test", "--endpoints", member.client_url).code == 0
        assert balsadm("backup", "run", "--no-restore-test", "--target", tmp_path / "backups").code == 0
        with balsadm_ui(tmp_path, end=signal.SIGTERM) as pages:
            cookie = pages.log_in()
            wait_until(
                lambda: (
                    pages.request("/keys?at=backup:latest", cookie=cookie) and list(tmp_path.glob("state/restores/*"))
                )
            )

    assert not list(tmp_path.glob("state/restores/*"))
