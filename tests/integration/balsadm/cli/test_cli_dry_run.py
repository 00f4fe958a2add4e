"""`--dry-run` shows a plan and writes nothing, even for commands that need no confirmation."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


def files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_dry_run_writes_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    out = tmp_path / "out"
    with Member() as member:
        member.put("/app/key", "old")
        assert balsadm("cluster", "add", "prod", "--endpoints", member.endpoint).code == 0
        assert balsadm("backup", "run", "--no-restore-test").code == 0
        member.put("/app/key", "new")
        revision = balsadm("-w", "json", "status").json["result"]["revision"]  # `status` records it in a file
        before = files(tmp_path), revision
        printed = "--print", out, "--members", "m1=http://127.0.0.1:1"

        for command in (
            ("restore", "latest", "--to-dir", out),
            ("restore", "latest", *printed),
            ("restore", "latest", "--prefix", "/app/"),
            ("recover", "reset", "--from", "latest", *printed),
            ("recover", "space"),
            ("rollback", "/app/", "--to", "backup:latest"),
            ("guard", "resume"),
        ):
            result = balsadm(*command, "--dry-run", "--yes", "-w", "json")

            assert result.code == 0, (command, result.error)
            assert result.json["result"].get("plan"), command
            assert not out.exists(), command

        assert (files(tmp_path), balsadm("-w", "json", "status").json["result"]["revision"]) == before
