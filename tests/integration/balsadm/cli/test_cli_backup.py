"""`balsadm backup`: what the first run detects and records, and what `check` reports about a target."""

from __future__ import annotations

import shutil
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.fakes.object_store import Habits, object_store


@pytest.fixture(scope="module")
def etcd() -> Iterator[Member]:
    with Member() as member:
        member.put("/app/a", "1")
        yield member


@pytest.fixture(autouse=True)
def config(etcd: Member, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A cluster file with prod."""
    path = tmp_path / "clusters.toml"
    monkeypatch.setenv("BALSAD_CONFIG", str(path))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    path.write_text(f'[clusters.prod]\nendpoints = ["{etcd.endpoint}"]\n')
    return path


def test_the_first_run_creates_the_directory_and_records_target_and_retention(config: Path, tmp_path: Path) -> None:
    directory = tmp_path / "backup" / "etcd"
    result = balsadm("backup", "run", "--target", directory)

    assert result.code == 0, result.error
    assert f"Created the directory {directory} on the file system " in result.error
    assert "then one per day for 14 days and one per week for 8 weeks" in result.out
    keep = {"within": "1d", "daily": 14, "weekly": 8}
    assert tomllib.loads(config.read_text())["clusters"]["prod"]["backup"] == {"target": str(directory), "keep": keep}


def test_a_one_off_target_does_not_replace_the_recorded_one(config: Path, tmp_path: Path) -> None:
    for name in ("one", "two"):
        result = balsadm("backup", "run", "--no-restore-test", "--target", tmp_path / name)
    assert f"Scheduled backups of prod still go to {tmp_path}/one." in result.out
    assert tomllib.loads(config.read_text())["clusters"]["prod"]["backup"]["target"] == f"{tmp_path}/one"


def test_a_target_with_existing_backups_gets_no_default_retention(config: Path, tmp_path: Path) -> None:
    alone = config.read_text()
    balsadm("backup", "run", "--no-restore-test", "--target", tmp_path / "one")
    config.write_text(alone)
    result = balsadm("backup", "run", "--no-restore-test", "--target", tmp_path / "one")

    assert result.code == 0
    assert tomllib.loads(config.read_text())["clusters"]["prod"]["backup"] == {"target": f"{tmp_path}/one"}


def test_new_settings_are_merged_with_existing_ones(config: Path, tmp_path: Path) -> None:
    config.write_text(
        config.read_text() + "# ours\n[clusters.prod.backup]\nexpect = { '/app/' = 1 } # one\n[clusters.b]\n"
    )
    assert balsadm("-C", "prod", "backup", "run", "--no-restore-test", "--target", tmp_path / "one").code == 0
    noted = tomllib.loads(config.read_text())["clusters"]["prod"]["backup"]
    assert (noted["expect"], noted["target"]) == ({"/app/": 1}, f"{tmp_path}/one")
    assert "# one" in config.read_text()


def test_an_emptied_backup_directory_is_treated_as_an_unmounted_disk(tmp_path: Path) -> None:
    directory = tmp_path / "disk"
    assert balsadm("backup", "run", "--no-restore-test", "--target", directory).code == 0
    shutil.rmtree(directory)
    gone = balsadm("-w", "json", "backup", "run", "--no-restore-test")
    directory.mkdir()
    empty = balsadm("-w", "json", "backup", "run", "--no-restore-test")

    assert [result.json["findings"][0]["id"] for result in (gone, empty)] == ["no-folder", "target-empty"]
    assert list(directory.iterdir()) == []
    assert balsadm("backup", "check").code == 0
    assert balsadm("backup", "run", "--no-restore-test").code == 0


def test_check_reports_missing_store_capabilities(config: Path) -> None:
    pytest.importorskip("obstore")
    text = config.read_text()
    for habits, removes, exclusive in (
        (Habits(), True, True),
        (Habits(may_delete=False), False, True),
        (Habits(conditions="ignored"), True, False),
        (Habits(conditions="refused"), True, False),
    ):
        with object_store(habits) as (url, settings):
            lines = "".join(f'{name} = "{value}"\n' for name, value in {**settings, "target": url}.items())
            config.write_text(f"{text}[clusters.prod.backup]\n{lines}")
            result = balsadm("-w", "json", "backup", "check")
        assert result.code == 0
        assert result.json["result"] == {"target": url, "removes": removes, "exclusive": exclusive}
        assert len(result.json["findings"]) == (not removes) + (not exclusive)


def test_settings_that_cannot_be_saved_are_reported(config: Path, tmp_path: Path) -> None:
    before = config.read_text()
    config.chmod(0o444)
    result = balsadm("-w", "json", "backup", "run", "--no-restore-test", "--target", tmp_path / "one")

    assert (result.code, config.read_text()) == (0, before)
    assert f'clusters.prod.backup = {{ target = "{tmp_path}/one", keep = ' in result.error
