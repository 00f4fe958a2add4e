"""`balsadm recover space --keep` and `recover clean`: which history and which old data are retained."""

from __future__ import annotations

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from balsad.client import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(autouse=True)
def own_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))


@pytest.mark.long
def test_history_is_kept_for_the_requested_duration() -> None:
    """A Kubernetes Lease, renewed each minute, provides the timestamps."""
    now = datetime.now(UTC)
    with Member() as member:

        async def live_on(client: Client) -> None:
            for minutes in range(30, 0, -1):
                spec = {"renewTime": (now - timedelta(minutes=minutes)).isoformat(timespec="microseconds")}
                lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {}, "spec": spec}
                await client.kv.put("/registry/leases/kube-system/a", json.dumps(lease))
                await client.kv.put("/app", f"{minutes} minutes ago")

        member.call(live_on)
        done = balsadm("recover", "space", "--keep", "12m30s", "--yes", "--endpoints", member.endpoint)
        kept = balsadm("history", "/app", "-w", "json", "--endpoints", member.endpoint)

    assert done.code == 0, done.error
    assert 11 <= len(kept.json["result"]["versions"]) <= 14


def test_history_cannot_be_kept_by_duration_without_timestamps() -> None:
    with Member() as member:
        member.put("key", "value")
        result = balsadm("recover", "space", "--keep", "10m", "--yes", "--endpoints", member.endpoint)

    assert (result.code, "--keep" in result.error) == (2, True)


@pytest.mark.long
def test_all_old_data_is_removed_unless_the_host_is_under_repair(tmp_path: Path) -> None:
    aside, lock = tmp_path / "data" / "member.20201218-151200_042a1b2c", tmp_path / "data" / "repair.lock"
    aside.mkdir(parents=True)
    lock.symlink_to("alice@ops1 2020-12-18 15:12:00 UTC")
    with Member(name="m1") as member:
        (tmp_path / "clusters.toml").write_text(
            f'[clusters.prod]\nendpoints = ["{member.url}"]\nhosts.m1 = {{ data-dir = "{aside.parent}" }}\n'
        )

        kept = balsadm("recover", "clean", "--older-than", "0s", "--yes")
        assert (kept.code, "alice@ops1" in kept.error, aside.exists()) == (0, True, True), kept.error

        lock.unlink()
        assert balsadm("recover", "clean", "--older-than", "0s", "--dry-run").code == 0
        assert aside.exists()
        assert balsadm("recover", "clean", "--older-than", "0s", "--yes").code == 0
        assert not aside.exists()
