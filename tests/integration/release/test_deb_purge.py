"""Purging Debian's etcd package after balsad's .deb has replaced it keeps the data."""

import os
import subprocess
from pathlib import Path

SCRIPT = Path(__file__).parents[3] / "packaging/packages/protect.sh"


def install(root):
    subprocess.run(["sh", "-e", SCRIPT], env={**os.environ, "DPKG_ROOT": str(root)}, check=True)


def test_a_purge_does_nothing_and_a_removal_still_runs(tmp_path):
    postrm = tmp_path / "var/lib/dpkg/info/etcd-server.postrm"
    postrm.parent.mkdir(parents=True)
    postrm.write_text('#!/bin/sh\n\nset -e\necho "$1"\n')
    postrm.chmod(0o755)

    install(tmp_path)
    first = postrm.read_text()
    install(tmp_path)

    assert postrm.read_text() == first
    assert [subprocess.check_output([postrm, action]) for action in ("purge", "remove")] == [b"", b"remove\n"]


def test_a_host_without_debians_package_is_not_changed(tmp_path):
    install(tmp_path)

    assert list(tmp_path.iterdir()) == []
