"""The start of balsadm, which is most of the time of a short command."""

import subprocess
import sys

import pytest

RARELY_NEEDED = {"balsad.balsadm.hosts.detection", "google.protobuf", "asyncio"}


def imported_by(module: str) -> set[str]:
    code = f"import sys, balsad.{module}; print(*sys.modules)"
    return set(subprocess.check_output([sys.executable, "-c", code], text=True).split())


@pytest.mark.parametrize(
    "module", ["diagnosis.status", "diagnosis.du", "keys.diff", "keys.history", "kubernetes.k8s", "keys.write_reports"]
)
def test_a_command_starts_without_the_code_for_hosts_and_members(module: str) -> None:
    assert RARELY_NEEDED & imported_by(f"balsadm.cli.{module}") == set()


@pytest.mark.parametrize("module", ["cli.backup.backups", "cli.backup.verify", "backup.verification.trial"])
def test_a_backup_command_starts_without_the_archiver_and_the_code_for_restores(module: str) -> None:
    unneeded = {"balsad.balsadm.backup.changes.archiver", "balsad.balsadm.history.opening.sources", *RARELY_NEEDED}

    assert unneeded & imported_by(f"balsadm.{module}") == set()
