"""The full backups in a target: manifests, parts and the results of verifications.

Which cluster and history a backup belongs to, and which one is the newest, is decided in model.py.

A backup is a directory that is named by its time. Its snapshot is cut into *pieces*; a *part* is one piece as it is
stored, compressed and perhaps encrypted. *Identities* are the secret keys that decrypt parts. The manifest is written
last, so a directory without one is an unfinished backup.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from balsad.balsadm.backup.catalog.metadata_cache import MetadataCache
from balsad.balsadm.backup.formats import manifest as manifests
from balsad.balsadm.backup.formats.damage import DamageRecords
from balsad.balsadm.backup.formats.manifest import (
    V2_FILE,
    AlteredManifestError,
    ForeignManifestError,
    Manifest,
    part_name,
    v2_part_name,
)
from balsad.balsadm.backup.formats.packing import AGE, UnreadableError, unpack
from balsad.balsadm.backup.formats.segment import SEGMENTS_PREFIX
from balsad.balsadm.backup.formats.snapshot_digest import SnapshotDigest
from balsad.balsadm.backup.targets import BACKUP_NAME, Item, Target
from balsad.balsadm.base.ahead import in_order
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.base.small_files import FILE_BYTES_MAX

if TYPE_CHECKING:
    from balsad.balsadm.backup.formats.v2_listing import V2Tree

VERIFIED_PREFIX: Final = "proof-"
FAILURE: Final = "failure-"
"""Prefixes of *verdicts*: the files beside a backup with the result of a passed or a failed restore test."""
CHAIN_VERDICT: Final = "changes-"
"""The prefix of a file that says whether the previous backup and the segments after it reproduce this backup."""
CLAIMS: Final = "claims/"
"""The prefix of the files by which hosts agree on who takes a backup; see coordination/claims.py."""
CONTENTS: Final = "contents"
"""The file with a backup's table of contents."""
LATEST: Final = "latest"
"""The name by which a command selects the newest backup."""
INCOMPLETE_AGE: Final = timedelta(days=1)
"""The age from which the files of a backup without a manifest are removed."""
Failures = list[tuple[str, dict[str, Any]]]
"""Findings about a backup, each an ID with its fields."""
MANIFESTS_AT_ONCE: Final = 16
_OWN_FILE: Final = re.compile(rf"part-\d+|{V2_FILE}|contents|(proof|failure|changes)-[^/]+\.json")
"""Files that are removed with a backup. Other tools also name directories by the time; their files are retained."""


@dataclass(frozen=True, slots=True)
class Backup:
    """A full backup with an intact manifest."""

    manifest: Manifest
    verdicts: tuple[str, ...] = ()
    """The files with the results of its restore tests, oldest first."""
    files: tuple[str, ...] = field(default=(), repr=False)
    is_complete: bool = True
    """Whether the target lists all parts in their recorded sizes."""
    damaged_files: tuple[str, ...] = ()
    """Those of `files` that are known to be damaged."""

    @property
    def name(self) -> str:
        return self.manifest.name

    @property
    def state(self) -> str:
        """The result of the last restore test: "proven", "failed" or "unproven"."""
        if self.manifest.source_fault or any(file.startswith(("part-", V2_FILE)) for file in self.damaged_files):
            return "failed"
        if not self.verdicts:
            return "unproven"
        return "proven" if self.verdicts[-1].startswith(VERIFIED_PREFIX) else "failed"

    @property
    def is_usable(self) -> bool:
        """Whether a restore may select it automatically."""
        return self.is_complete and self.state != "failed" and not self.manifest.member.behind


@dataclass(frozen=True, slots=True)
class Scope:
    """What a reader needs of a target that has piled up files. See `listing.py`."""

    window_s: float | None = None
    """It needs no time before this long ago. With None, it needs every time that can be restored."""
    accepts_summary: bool = False
    """It reads no segments but the newest, and needs to know only which revisions the others cover."""
    is_exhaustive: bool = False
    """It needs even the files that nothing can be restored from, in order to delete them."""


RESTORABLE: Final = Scope()
EVERYTHING: Final = Scope(is_exhaustive=True)


class Archive:
    """Reads and writes the full backups of one target.

    After a read, `notes` lists the manifests of other tools, and `damaged` the backups with damaged manifests.
    """

    def __init__(self, target: Target, scope: Scope = RESTORABLE) -> None:
        self.target = target
        self.scope = scope
        self.metadata = MetadataCache(target)
        self.damage = DamageRecords(target)
        self.notes: list[str] = []
        self.damaged: list[str] = []
        self.items: list[Item] = []
        """The last listing of the target."""
        self.skipped: frozenset[str] = frozenset()
        """The segment directories of which that listing left out some segments."""

    # ---- finding

    def backups(self) -> list[Backup]:
        """The backups of all clusters, by descending name. Raises Problem."""
        return self.read_backups(self.list_all())

    def list_all(self) -> list[Item]:
        """All files of the target. Raises Problem."""
        items = self.items = self.target.list()
        self.metadata.refresh(items)
        self.damage.refresh(items)
        return items

    def read_backups(self, items: Iterable[Item]) -> list[Backup]:
        """The backups in a listing, by descending name. Raises Problem."""
        directories = self._directories(items)
        names = sorted((name for name, files in directories.items() if manifests.FILE_NAME in files), reverse=True)
        return list(filter(None, in_order(lambda name: self._read(name, directories[name]), names, MANIFESTS_AT_ONCE)))

    def find(self, name: str) -> Backup:
        """A backup by its name or a unique prefix of it. Raises Problem."""
        directories = self._directories(self.target.list(name) if name[:1].isdecimal() else ())
        names = [
            candidate
            for candidate, files in directories.items()
            if candidate.startswith(name) and manifests.FILE_NAME in files
        ]
        if name in names:  # an exact match wins over longer names
            names = [name]
        matches = list(filter(None, (self._read(candidate, directories[candidate]) for candidate in names)))
        if len(matches) > 1:
            raise Problem("several-backups", code=USAGE, name=name, found=", ".join(backup.name for backup in matches))
        if matches:
            return matches[0]
        if damaged := [candidate for candidate in names if candidate in self.damaged]:
            raise Problem("manifest-altered", name=damaged[0], url=self.target.url)
        raise Problem("no-such-backup", code=USAGE, name=name, url=self.target.url)

    def _directories(self, items: Iterable[Item]) -> dict[str, dict[str, int]]:
        """The files of each backup, with their sizes."""
        directories: dict[str, dict[str, int]] = {}
        for item in items:
            directory, _, name = item.name.partition("/")
            if BACKUP_NAME.fullmatch(directory) and name:
                directories.setdefault(directory, {})[name] = item.size
        return directories

    def _read(self, name: str, files: dict[str, int]) -> Backup | None:
        """Parse a backup's manifest. None if it is gone, damaged or another tool's; the latter two are recorded."""
        is_too_large = files.get(manifests.FILE_NAME, 0) > FILE_BYTES_MAX
        data = b"" if is_too_large else self.metadata.get(f"{name}/{manifests.FILE_NAME}")  # either is damage
        if data is None:
            return None
        try:
            manifest = manifests.parse(name, data)
        except AlteredManifestError:
            if name not in self.damaged:
                self.damaged.append(name)
            self.damage.add(f"{name}/{manifests.FILE_NAME}")
            return None
        except ForeignManifestError as error:
            if (note := f"{name}/{manifests.FILE_NAME}: {error}") not in self.notes:
                self.notes.append(note)
            return None
        verdicts = sorted((file for file in files if file.startswith((VERIFIED_PREFIX, FAILURE))), key=_verdict_order)
        sizes = {f"{name}/{file}": size for file, size in files.items()}
        # A listing is not atomic, so a missing part is confirmed by a second one.
        is_complete = _has_all_parts(manifest, sizes) or self.is_stored(manifest)
        self.damage.discard(f"{name}/{manifests.FILE_NAME}")
        damaged = tuple(file for file in files if f"{name}/{file}" in self.damage.files)
        return Backup(manifest, tuple(verdicts), tuple(sorted(files)), is_complete, damaged)

    # ---- reading

    def read(
        self, backup: Backup, identities: Sequence[Any], out: BinaryIO | None, progress: Callable[[int], object] = int
    ) -> None:
        """Write a backup's db file to `out`; with None, only check its bytes. `progress` gets the size of each piece.

        Without identities, an encrypted backup is checked as it is stored. Raises Problem for a part that is missing,
        damaged or encrypted for another key.
        """
        manifest = backup.manifest
        can_unpack = AGE not in manifest.packed or bool(identities)
        if out is not None and not can_unpack:
            keys = ", ".join(manifest.recipients)
            raise Problem("no-identity", code=USAGE, name=backup.name, recipients=keys)

        def fetch(number: int) -> bytes:
            return self._part(backup, number, identities, unpacked=can_unpack)

        whole = SnapshotDigest()
        for number, piece in enumerate(in_order(fetch, range(1, len(manifest.parts) + 1))):
            if can_unpack:
                whole.update(piece)
            if out is not None:
                out.write(piece)
            progress(min(manifest.piece, manifest.file.size - number * manifest.piece))
        if can_unpack and (whole.hexdigest() != manifest.file.sha256 or whole.has_wrong_checksum):
            self._record_damage(backup, part_name(backup.name, 1))
            raise Problem("backup-altered", name=backup.name, url=self.target.url)
        self._check_v2(backup)

    def read_v2(self, backup: Backup, identities: Sequence[Any], now_ns: int = 0) -> V2Tree:
        """Restore the v2 keys of a backup that has some, without those that expire by `now_ns`. Raises Problem."""
        from balsad.balsadm.backup.formats.v2_listing import build_tree

        assert backup.manifest.v2 is not None
        name = v2_part_name(backup.name)
        listing = self._unpacked(backup, name, self._checked(backup, name, backup.manifest.v2.sha256), identities)
        try:
            return build_tree(listing, now_ns)
        except ValueError as error:
            raise Problem("does-not-restore", member=name, reason=str(error)) from error

    def _check_v2(self, backup: Backup) -> None:
        if backup.manifest.v2 is not None:
            self._checked(backup, v2_part_name(backup.name), backup.manifest.v2.sha256)

    def check_parts(self, backup: Backup, progress: Callable[[int], object]) -> None:
        """Check a backup's parts as they are stored, which needs no key and no decompression. Raises Problem."""

        def check(number: int) -> int:
            return len(self._checked(backup, part_name(backup.name, number), backup.manifest.parts[number - 1].sha256))

        for size in in_order(check, range(1, len(backup.manifest.parts) + 1)):
            progress(size)
        self._check_v2(backup)

    def check_contents(self, backup: Backup) -> None:
        """Check a backup's table of contents against its checksum. Raises Problem."""
        recorded = backup.manifest.contents
        if recorded is not None:
            self._checked(backup, f"{backup.name}/{CONTENTS}", recorded.sha256)

    def _checked(self, backup: Backup, name: str, sha256: str) -> bytes:
        """Read a file, compare its checksum, and record the result. Raises Problem."""
        for _ in range(2):  # A faulty transfer is not damage.
            data = self.target.get(name)
            if data is None:
                raise Problem("part-missing", part=name, url=self.target.url)
            if hashlib.sha256(data).hexdigest() == sha256:
                self.damage.discard(name)
                return data
        self._record_damage(backup, name)
        raise Problem("part-altered", part=name, url=self.target.url)

    def _record_damage(self, backup: Backup, name: str) -> None:
        if backup.files:  # Otherwise it is still being taken, and gets a verdict.
            self.damage.add(name)

    def _part(self, backup: Backup, number: int, identities: Sequence[Any], *, unpacked: bool) -> bytes:
        """Read and check one part. Returns its piece of the snapshot if `unpacked` is set, and otherwise nothing."""
        manifest, name = backup.manifest, part_name(backup.name, number)
        data = self._checked(backup, name, manifest.parts[number - 1].sha256)
        return self._unpacked(backup, name, data, identities) if unpacked else b""

    def _unpacked(self, backup: Backup, name: str, data: bytes, identities: Sequence[Any]) -> bytes:
        manifest = backup.manifest
        try:
            return unpack(data, manifest.packed, identities)
        except UnreadableError as error:
            keys = ", ".join(manifest.recipients) or "-"
            raise Problem("part-unreadable", code=USAGE, part=name, reason=str(error), recipients=keys) from error

    # ---- writing

    def write(self, name: str, data: bytes) -> None:
        """Write a file, replacing one that a killed run left under this name. Raises Problem."""
        if self.target.put_new(name, data) or self.target.get(name) == data:
            return
        self.target.delete([name])
        if not self.target.put_new(name, data):
            raise Problem("target-altered", file=name, url=self.target.url)

    def write_manifest(self, manifest: Manifest) -> None:
        """Write the manifest, which completes the backup, and read it back. Raises Problem."""
        name, data = f"{manifest.name}/{manifests.FILE_NAME}", manifest.encode()
        self.target.put_new(name, data)
        if self.target.get(name) != data:
            raise Problem("target-altered", file=name, url=self.target.url)

    def is_stored(self, manifest: Manifest) -> bool:
        """Whether the target lists the manifest and all parts of a backup. Raises Problem."""
        sizes = {item.name: item.size for item in self.target.list(f"{manifest.name}/")}
        return f"{manifest.name}/{manifests.FILE_NAME}" in sizes and _has_all_parts(manifest, sizes)

    def write_verdict(
        self, name: str, kind: str, found: Mapping[str, object], failures: Failures, at: datetime
    ) -> None:
        """Store the result of a verification beside a backup. `kind` is VERIFIED_PREFIX, FAILURE or CHAIN_VERDICT.

        `name` is the backup's name, and `found` has further fields for the file.
        """
        listed = [{"id": finding, "facts": facts} for finding, facts in failures]
        record = {"at": manifests.format_time(at), **found, "failures": listed}
        stamp = at.astimezone(UTC).strftime(manifests.NAME_FORMAT)
        self.target.put_new(f"{name}/{kind}{stamp}.json", json.dumps(record, indent=1).encode() + b"\n")

    def remove(self, backups: Sequence[Backup]) -> None:
        """Remove backups, manifests first, so that an interruption leaves nothing that looks like a backup."""
        self.target.delete([f"{backup.name}/{manifests.FILE_NAME}" for backup in backups])
        self.target.delete(
            [f"{backup.name}/{file}" for backup in backups for file in backup.files if _OWN_FILE.fullmatch(file)]
        )

    def remove_incomplete(self, now: datetime) -> int:
        """Remove old claims, and the files of runs that never wrote a manifest. Returns the number of such runs."""
        items = self.items or self.target.list()
        self._discard_stale_damage(items)
        count = 0
        for name, files in self._directories(items).items():
            is_own = all(_OWN_FILE.fullmatch(file) for file in files)
            is_old = _is_before(now - INCOMPLETE_AGE, name.partition("-")[0], manifests.NAME_FORMAT)
            if is_own and is_old and manifests.FILE_NAME not in files:
                self.target.delete([f"{name}/{file}" for file in files])
                count += 1
        claims = [item.name for item in items if item.name.startswith(CLAIMS)]
        self.target.delete([claim for claim in claims if _is_claim_before(now - 2 * INCOMPLETE_AGE, claim)])
        return count

    def _discard_stale_damage(self, items: Iterable[Item]) -> None:
        """Remove the records of files that have expired. Those that explain a missing part or a gap stay."""
        if self.skipped:
            return
        names = {item.name for item in items}
        for file in self.damage.files - names:
            directory = file.rpartition("/")[0]
            siblings = [name for name in names if name.rpartition("/")[0] == directory]
            explains_missing_part = BACKUP_NAME.fullmatch(directory) and siblings
            explains_gap = file.startswith(SEGMENTS_PREFIX) and any(name < file for name in siblings)
            if not (explains_missing_part or explains_gap):
                self.damage.discard(file)


def _verdict_order(file: str) -> tuple[str, bool]:
    """By time; within one second, a failure counts as the later result."""
    return file.partition("-")[2], file.startswith(FAILURE)


def _has_all_parts(manifest: Manifest, sizes: Mapping[str, int]) -> bool:
    if manifest.v2 is not None and sizes.get(v2_part_name(manifest.name)) != manifest.v2.size:
        return False
    parts = enumerate(manifest.parts, 1)
    return all(sizes.get(part_name(manifest.name, number)) == part.size for number, part in parts)


def _is_claim_before(time: datetime, claim: str) -> bool:
    """Whether a claim is older than `time`. Its file name begins with a time in minutes."""
    file_name = claim.rpartition("/")[2]
    return _is_before(time, file_name[: len("20261218T1512")], "%Y%m%dT%H%M")


def _is_before(time: datetime, text: str, form: str) -> bool:
    """Whether `text` is an earlier time; False if it is not a time."""
    try:
        return datetime.strptime(text, form).replace(tzinfo=UTC) < time
    except ValueError:
        return False
