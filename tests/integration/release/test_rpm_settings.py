"""The .rpm keeps the settings of Fedora's etcd package, which rpm removes with that package."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

SCRIPT = Path(__file__).parents[3] / "packaging/packages/adopt.sh"


def settings_after_install(root: Path) -> str | None:
    subprocess.run(["sh", "-e", SCRIPT], env={**os.environ, "ROOT": str(root)}, check=True)
    path = root / "etc/etcd/etcd.conf"
    return path.read_text() if path.exists() else None


def test_edited_settings_are_put_back(tmp_path: Path) -> None:
    (tmp_path / "etc/etcd").mkdir(parents=True)
    (tmp_path / "etc/etcd/etcd.conf.rpmsave").write_text("ETCD_DATA_DIR=/data\n")
    assert settings_after_install(tmp_path) == "ETCD_DATA_DIR=/data\n"


def test_the_default_data_dir_stays_in_use(tmp_path: Path) -> None:
    (tmp_path / "var/lib/etcd/default.etcd/member").mkdir(parents=True)
    assert settings_after_install(tmp_path) == "ETCD_NAME=default\nETCD_DATA_DIR=/var/lib/etcd/default.etcd\n"


def test_a_new_installation_gets_no_file(tmp_path: Path) -> None:
    assert settings_after_install(tmp_path) is None
