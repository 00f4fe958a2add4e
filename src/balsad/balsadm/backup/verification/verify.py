"""Verification of a stored backup: it is fetched, restored and opened again.

The result of each restore test is stored beside the backup as a *verdict* file. `backup.verdicts` has their names,
oldest first. `Failures` is a list of findings, each as its ID and its facts. `identities` are the keys that decrypt.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import FAILURE, VERIFIED_PREFIX, Archive, Backup, Failures
from balsad.balsadm.backup.formats.live_hash import LiveHash
from balsad.balsadm.backup.targets import read_record
from balsad.balsadm.backup.verification.restore_test import RestoreTest
from balsad.balsadm.backup.verification.trial import RestoreTestResult
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import TargetReadOnly, os_errors_as
from balsad.balsadm.output.progress import stage
from balsad.base.small_files import parse_json

SOURCE_FAULTS: Final = ("hash-differs", "member-behind")
"""Findings about the member that supplied a snapshot."""


def fetch(
    archive: Archive, backup: Backup, identities: Sequence[Any], path: str, progress: Callable[[int], object] = int
) -> None:
    """Write a backup's db file to `path`; a partial file is removed. Raises Problem."""
    require_space(os.path.dirname(path), backup.manifest.file.size)
    try:
        with os_errors_as("system", path=path), open(path, "wb") as file:
            archive.read(backup, identities, file, progress)
    except BaseException:
        Path(path).unlink(missing_ok=True)
        raise


def run_restore_test(
    archive: Archive,
    backup: Backup,
    identities: Sequence[Any],
    scratch: str,
    *,
    expect: Mapping[str, int],
    read_all: bool,
    now: datetime,
    on_read_only: Callable[[], None] | None = None,
) -> tuple[RestoreTestResult, Failures]:
    """Restore a backup in `scratch`, compare it with what it was when it was made, and store the result.

    `expect` has the least number of keys for some prefixes.
    With `on_read_only`, a target that does not accept the result is no error.
    Raises Problem, for a part that is missing, altered or not for this key.
    """
    manifest = backup.manifest
    path = os.path.join(scratch, "snapshot.db")
    with stage("restore.progress", manifest.file.size) as advance:
        fetch(archive, backup, identities, path, advance)
    if manifest.v2 is not None:
        archive.read_v2(backup, identities)  # only checks that the file with the v2 keys is intact
    recorded = verified_hash(archive, backup)
    with closing(RestoreTest()) as restore_test:
        verdict = restore_test.run(path, manifest.revision, lambda: recorded, expect, read_all=read_all)
    failures: Failures = []
    # Only a proven difference counts. The manifest may have no count, and `equals` returns None if the two hashes
    # were taken at different compactions.
    has_other_count = manifest.keys not in (None, verdict.keys)
    has_other_hash = recorded is not None and verdict.equals(recorded) is False
    if has_other_count or has_other_hash:
        failures.append(("backup-changed", {"name": backup.name}))
    # A restore test cannot show that the member was not corrupt, so it does not overrule that finding.
    failures += [failure for failure in _recorded_failures(archive, backup) if failure[0] in SOURCE_FAULTS]
    # The manifest records such a finding too, in case the verdict file with its details is lost.
    if manifest.source_fault and not failures:
        failures.append(("backup-verification-failed", {"name": backup.name}))
    try:
        record_verdict(archive, backup.name, verdict, None, "read back", now, failures)
    except TargetReadOnly:
        if on_read_only is None:
            raise
        on_read_only()
    return verdict, failures


def _recorded_failures(archive: Archive, backup: Backup) -> Failures:
    """Return the failures in the newest verdict of a failed backup; none if that file cannot be read."""
    if backup.state != "failed" or not backup.verdicts:
        return []
    try:
        record = parse_json(read_record(archive.target, f"{backup.name}/{backup.verdicts[-1]}") or b"{}")
        return [(failure["id"], failure["facts"]) for failure in record["failures"]]
    except (ValueError, KeyError, TypeError):
        return []


def verified_hash(archive: Archive, backup: Backup) -> LiveHash | None:
    """The hash and compaction revision in the backup's first successful verdict; None without a readable one."""
    verifications = [file for file in backup.verdicts if file.startswith(VERIFIED_PREFIX)]
    if not verifications:
        return None
    try:
        record = parse_json(read_record(archive.target, f"{backup.name}/{verifications[0]}") or b"{}")
        return LiveHash(backup.name, int(record["hash"]), int(record["compacted"]))
    except (ValueError, KeyError, TypeError):
        return None


def record_verdict(
    archive: Archive,
    name: str,
    verdict: RestoreTestResult,
    live: LiveHash | None,
    how: str,
    at: datetime,
    failures: Failures,
) -> None:
    """Store the result of a restore test. Prefixes with fewer keys than expected are added to `failures`.

    `live` is the hash of a running member, if the backup was compared with one. `how` names the kind of test.
    """
    for prefix, (count, wanted) in verdict.missing.items():
        failures.append(("keys-missing", {"prefix": prefix, "count": count, "wanted": wanted}))
    compared = None
    if live is not None:
        equal = verdict.equals(live)
        compared = {"member": live.member, "hash": live.hash, "compacted": live.compacted, "equal": equal}
    fields = {"how": how, "hash": verdict.hash, "compacted": verdict.compacted, "keys": verdict.keys}
    archive.write_verdict(
        name, FAILURE if failures else VERIFIED_PREFIX, {**fields, "compared": compared}, failures, at
    )
