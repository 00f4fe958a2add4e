"""Backups of etcd 3.6 and 3.7 restore at their own release level, and optionally at 3.5."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.compatibility.data_dirs import Recorded, recorded, unpack
from tests.kit.judges import find, judge
from tests.kit.processes.servers import Program, balsad, our_etcdutl, run_tool, start
from tests.kit.waiting import assert_eventually_equal

NEWER = [facts for facts in recorded() if facts.level != "3.5" and not facts.was_killed]


@pytest.mark.parametrize("facts", NEWER, ids=lambda facts: facts.name)
def test_a_restored_backup_keeps_its_level_unless_one_is_given(facts: Recorded, tmp_path: Path) -> None:
    db = unpack(facts.name, tmp_path / "old") / "member" / "snap" / "db"

    for level, wanted in (("auto", facts.level), ("3.5", "3.5")):
        directory = tmp_path / level
        our_etcdutl("snapshot", "restore", str(db), "--skip-hash-check", f"--data-dir={directory}")
        with start(balsad(), directory, f"--etcd-level={level}") as ours:
            assert ours.get("/version")["etcdcluster"] == f"{wanted}.0"
            response = ours.http("POST", "/v3/kv/range", b'{"key":"aw==","range_end":"bA==","count_only":true}')
            assert response[1]["count"] == "24"


@pytest.mark.real
@pytest.mark.parametrize("facts", NEWER, ids=lambda facts: facts.name)
def test_the_original_release_starts_on_a_backup_restored_by_balsad(facts: Recorded, tmp_path: Path) -> None:
    db = unpack(facts.name, tmp_path / "old") / "member" / "snap" / "db"
    directory = tmp_path / "new"
    our_etcdutl("snapshot", "restore", str(db), "--skip-hash-check", f"--data-dir={directory}")

    with start(Program("etcd", (judge(facts.level),)), directory) as theirs:
        assert theirs.get("/version")["etcdcluster"] == f"{facts.level}.0"
        assert run_tool(judge(facts.level, "etcdctl"), f"--endpoints={theirs.client_url}", "get", "k24") == (
            "k24\nvalue 24\n"
        )
    if find("3.5", "etcd"):
        directory = tmp_path / "below"
        our_etcdutl("snapshot", "restore", str(db), "--skip-hash-check", f"--data-dir={directory}")
        with start(Program("etcd 3.5", (judge("3.5"),)), directory) as older:
            assert_eventually_equal(lambda: older.get("/version")["etcdcluster"], "3.5.0")
