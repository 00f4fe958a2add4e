"""`balsadm du` on a live member and on its backup."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.client.sync import Client
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm

PODS = {"prefix": "/registry/pods/", "keys": 40, "size": 40 * 120, "written": 40 * 120}
LEASES = {"prefix": "/registry/leases/", "keys": 1, "size": 1018, "written": 10 * 1018}
FLAT = {"prefix": "", "keys": 1, "size": 5, "written": 5}
DELETED = {"prefix": "gone/", "keys": 0, "size": 0, "written": 7 + 6}


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    with Member() as etcd, Client([etcd.url]) as client:
        (tmp_path / "clusters.toml").write_text(f'[clusters.prod]\nendpoints = ["{etcd.url}"]\n')
        for number in range(40):
            client.put(f"/registry/pods/ns/{number:02}", "p" * 100)
        client.put("flat", "f")
        client.put("gone/a", "g")
        client.delete("gone/a")
        for _ in range(10):
            client.put("/registry/leases/a", "l" * 1000)
        yield etcd


@pytest.mark.long
@pytest.mark.usefixtures("member")
def test_the_cluster_and_its_backup_give_the_same_sizes_and_writes() -> None:
    assert balsadm("backup", "run").code == 0

    for source in ((), ("--at", "backup:latest")):
        result = balsadm("du", *source, "-w", "json").json["result"]

        assert result["prefixes"] == [PODS, LEASES, FLAT, DELETED]
        assert (result["keys"], result["recent_revisions"], result["complete"]) == (42, 53, True)


@pytest.mark.long
@pytest.mark.usefixtures("member")
def test_every_command_accepts_the_same_spellings_of_a_backup(tmp_path) -> None:
    name = balsadm("backup", "run", "--no-restore-test", "-w", "json").json["result"]["name"]
    assert balsadm("restore", name, "--to-dir", str(tmp_path / "data")).code == 0
    backups = ["latest", "backup:latest", name, f"backup:{name}"]
    files = [str(tmp_path / "data"), f"file:{tmp_path / 'data'}"]

    for source in backups:
        assert balsadm("backup", "show", source, "-w", "json").json["result"]["name"] == name
        assert balsadm("backup", "verify", source, "-w", "json").json["result"]["name"] == name
    for number, source in enumerate([*backups, *files]):
        assert balsadm("du", "--at", source, "-w", "json").json["result"]["keys"] == 42, source
        assert balsadm("ls", "--at", source, "-w", "json").json["result"]["count"] == 42, source
        assert balsadm("restore", "--at", source, "--to-dir", str(tmp_path / f"copy{number}")).code == 0, source


def test_compacted_revisions_are_not_counted_as_recent(member: Member) -> None:
    with Client([member.url]) as client:
        client.kv.compact(52)

    result = balsadm("du", "/registry/", "--depth", "1", "-w", "json").json["result"]

    assert result["prefixes"] == [PODS | {"written": 0}, LEASES | {"written": 2 * 1018}]


@pytest.mark.usefixtures("member")
def test_the_fastest_growing_prefix_is_named_even_if_the_limit_hides_its_row() -> None:
    result = balsadm("du", "--limit", "1", "--lang", "en")

    assert result.code == 0
    assert "revisions: /registry/leases/ (10 kB)" in result.out


def test_a_negative_depth_is_a_usage_error() -> None:
    result = balsadm("du", "--depth=-1", "-w", "json")

    assert (result.code, result.json["findings"][0]["id"]) == (2, "du-negative")


@pytest.mark.long
def test_the_history_of_deleted_keys_is_not_blamed_on_a_current_prefix(member: Member) -> None:
    with Client([member.url]) as client:
        for number in range(30):
            client.put(f"/batch/{number}", "b" * 100_000)
        client.kv.delete("/batch/", prefix=True)
    assert balsadm("backup", "run").code == 0  # also commits the backend

    live, stored = (balsadm("du", *source, "-w", "json").json["result"] for source in ((), ("--at", "backup:latest")))

    for result in (live, stored):
        parts = dict(result["file"])
        assert parts.pop("size") == sum(parts.values())
        assert "responsible" not in result
    assert min(live["file"]["other"], stored["file"]["history"]) >= 3_000_000
    assert "of which /batch/ has 3.0 MB" in balsadm("du", "--at", "backup:latest", "--lang", "en").out
