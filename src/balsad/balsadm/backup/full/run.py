"""One full backup: it is taken, verified and assigned to a timeline; then expired backups are removed.

    read the catalog -> claim the interval -> snapshot to the spool -> restore test (another process)
                                                                    -> pack, upload and read back the missing parts
        -> timeline -> verdict -> manifest -> retention

The manifest comes last, so a backup is never seen without its verdict, and a killed run is resumed.

The *spool* is the run's local directory. A *runner* is a host that runs the job; it *claims* an interval, so that only
one host takes that backup. A *draft* is a manifest that is not stored yet. The *verdict* is the restore test's result.
"""

from __future__ import annotations

import hashlib
import json
import os
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import copy_context
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import CONTENTS, Archive, Backup, Failures
from balsad.balsadm.backup.catalog.store import load_catalog, record_backup
from balsad.balsadm.backup.configuration.spool import Spool
from balsad.balsadm.backup.coordination.claims import Claim, OtherRunner, claim, is_newest, renewing, wait_for_runner
from balsad.balsadm.backup.formats import manifest as manifests
from balsad.balsadm.backup.formats.live_hash import LiveHash
from balsad.balsadm.backup.formats.manifest import FileFacts, ForeignManifestError, Manifest, manifest_of, part_name
from balsad.balsadm.backup.formats.observations import AuthState
from balsad.balsadm.backup.formats.packing import AGE, Packer
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.full.placement import Placement
from balsad.balsadm.backup.members.source import SourceMember
from balsad.balsadm.backup.members.v2_reading import V2UnreadableError
from balsad.balsadm.backup.restore_points.retention import Keep, expired_backups
from balsad.balsadm.backup.targets import read_record
from balsad.balsadm.backup.verification.pruning import remove_expired_backups
from balsad.balsadm.backup.verification.restore_test import RestoreTest
from balsad.balsadm.backup.verification.trial import NO_CHECKSUM, Check, RestoreTestResult
from balsad.balsadm.backup.verification.verify import SOURCE_FAULTS, record_verdict
from balsad.balsadm.base.ahead import THREADS, in_order
from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.problem import BackupAltered, BackupRunning, Problem, SystemFailure, TimelineChanged
from balsad.balsadm.output.progress import stage
from balsad.base.go.errors import reason

_MIB: Final = 1 << 20
PARTS_WANTED: Final = 64
RESUME_S: Final = 3600
"""An interrupted backup that is older than this is not resumed."""
_ALWAYS_VOTED_BYTES: Final = 256 * _MIB
"""A hash reads the whole database. For a larger one, the leader is asked only if two members disagree."""


class _OutvotedError(Exception):
    """The snapshot came from a corrupt member, and was discarded."""

    def __init__(self, backup: str) -> None:
        self.backup = backup


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Options of a run; see the flags of `balsadm backup run`."""

    cluster: str
    cluster_id: str
    addresses: tuple[str, ...] = ()
    clock_offset_ms: int = 0
    """What must be added to the clock to get the members' time."""
    packer: Packer
    recipients: Sequence[str] = ()
    identities: Sequence[Any] = ()
    member: str = ""
    """The member that must supply the snapshot; empty to choose one."""
    once_per_s: int = 0
    """Take no backup if this interval already has one; 0: always take one."""
    abandoned: str = ""
    """Another runner's backup that will not be completed, or is not usable."""
    must_be_own: bool = False
    """Whether a backup by another runner is no substitute, because it may have other keys or settings."""
    revision_min: int = 0
    """Another runner's backup is no substitute if it lacks this revision."""
    prove: bool = True
    """Whether to run the restore test, and read the parts back."""
    read_all: bool = False
    """Whether the restore test checks every page of the database."""
    expect: Mapping[str, int] = field(default_factory=dict)
    """By key prefix: the least number of keys that the restore test must find."""
    keep: Keep = field(default_factory=Keep)
    piece_bytes: int = 0
    """The bytes of the snapshot in each part; 0: by the snapshot's size."""
    threads: int = THREADS
    """Parts that are packed and sent at the same time."""


@dataclass(slots=True)
class BackupOutcome:
    """The outcome of a run. Without a manifest another runner makes the backup, or has made it."""

    manifest: Manifest | None = None
    made_by: OtherRunner | None = None
    sent: int = 0
    """Parts that were not there yet."""
    verdict: RestoreTestResult | None = None
    live: LiveHash | None = None
    """The running member's hash with which the restore test was compared."""
    failures: Failures = field(default_factory=list)
    """Why it failed verification."""
    seconds: dict[str, float] = field(default_factory=dict)
    """The durations of the phases "snapshot" and "saved" (the upload), and "all" for everything after the snapshot."""
    kept: int = 0
    removed: list[str] = field(default_factory=list)
    not_removed: Problem | None = None
    """Why expired backups could not be removed."""
    has_started_timeline: bool = False
    unreadable: dict[str, Problem] = field(default_factory=dict)
    """The backups that could not replace expired ones."""
    v2_keys: int = 0
    v2_error: str = ""
    """Why the keys of the v2 API could not be read."""
    v2_cause: Problem | None = None
    """Why they were read through the API, which does not list everything."""

    @property
    def is_proven(self) -> bool:
        """Whether the restore test ran, and no check failed."""
        return self.verdict is not None and not self.failures


class Progress:
    """Is notified of the steps of a run. This base class ignores them."""

    def resumed(self, draft: Manifest) -> None:
        """An interrupted backup is continued."""

    def waiting(self, other: OtherRunner | None) -> None:
        """Another runner is taking the backup; None for one on this machine."""

    def downloading(self, size: int) -> AbstractContextManager[Callable[[int], object]]:
        """Encloses the download of the snapshot; the value is called with the size of each piece."""
        return nullcontext(int)

    def snapshot_taken(self, draft: Manifest) -> None:
        """The snapshot is in the spool."""

    def saved(self, manifest: Manifest) -> None:
        """The backup is complete in the target."""


def ensure_backup(
    attempt: Callable[[Options], BackupOutcome], archive: Archive, spool: Spool, options: Options, progress: Progress
) -> BackupOutcome:
    """Repeat a `BackupRun` until it takes the backup, or another runner is seen to complete a usable one.

    `attempt` makes one run. A backup that will not do is named as `abandoned`, so that the next run ignores its claim.
    """
    while True:
        try:
            outcome = attempt(options)
        except _OutvotedError as error:
            options = replace(options, abandoned=error.backup)
            continue
        except BackupRunning:
            progress.waiting(None)
            spool.wait()
            continue
        if (other := outcome.made_by) is None:
            return outcome
        holder: OtherRunner | None = other
        if not other.is_done:
            progress.waiting(other)
            holder = wait_for_runner(archive.target, other)
        is_substitute = holder is not None and not options.must_be_own and holder.revision >= options.revision_min
        if is_substitute and _is_usable(archive, other.backup):
            return BackupOutcome(made_by=holder)
        options = replace(options, abandoned=other.backup)


def _is_usable(archive: Archive, name: str) -> bool:
    return any(backup.is_usable for backup in archive.read_backups(archive.target.list(f"{name}/")))


class BackupRun:
    """One attempt to take a full backup. Call `run` once."""

    def __init__(
        self,
        source: SourceMember,
        archive: Archive,
        spool: Spool,
        options: Options,
        progress: Progress,
        clock: Callable[[], datetime] = lambda: datetime.now(UTC),
    ) -> None:
        self._source = source
        self._archive = archive
        self._spool = spool
        self._options = options
        self._progress = progress
        self._clock = clock
        self._outcome = BackupOutcome()
        self._can_unpack_parts = AGE not in options.packer.steps or bool(options.identities)
        self._cluster = ClusterIdentity(options.cluster, options.cluster_id, options.addresses)

    def run(self) -> BackupOutcome:
        """Take or resume the backup, unless another runner has claimed it.

        Raises Problem, RequestError; what was sent by then is used by the next run.
        """
        outcome, target = self._outcome, self._archive.target
        target.check(is_new=self._spool.is_new)
        with self._spool as spool:
            spool.clear_others()
            placement = Placement.read(self._archive, self._cluster, self._options.identities)
            resumed = self._resume()
            if resumed is None:
                claim_result = self._claim(placement)
                if isinstance(claim_result, OtherRunner):
                    outcome.made_by = claim_result
                    if claim_result.is_done:
                        spool.clear()  # an interrupted run may have left its snapshot
                        spool.mark_used()
                    return outcome
                held = claim_result
            else:
                held, draft = resumed
            restore_test = RestoreTest() if self._options.prove else None
            try:
                with renewing(target, held, self._clock):
                    if resumed is None:
                        draft = self._take_snapshot(held, placement)
                    check = self._file_check(is_resumed=resumed is not None)
                    manifest = self._make(draft, restore_test, placement, check)
            except BaseException:
                if spool.unfinished() is None:  # no later run can resume it: another runner may try at once
                    with suppress(Problem):
                        target.delete([held.name])
                raise
            finally:
                if restore_test is not None:
                    restore_test.close()
            spool.clear()
            spool.mark_used()
        self._prune(manifest)
        if not self._archive.is_stored(manifest):
            outcome.failures.append(("backup-gone", {"name": manifest.name, "url": target.url}))
        return outcome

    def _claim(self, placement: Placement) -> Claim | OtherRunner:
        """Claim the present interval, or find the runner that has it."""
        options, target = self._options, self._archive.target
        runner = f"{socket.gethostname()}:{self._spool.directory}"
        return claim(
            target, placement.claim_key, runner, self._clock, options.once_per_s, self._cluster, options.abandoned
        )

    # ---- snapshot

    def _resume(self) -> tuple[Claim, Manifest] | None:
        """The run that was interrupted here, if its backup is still wanted."""
        facts = self._spool.unfinished()
        if facts is None:
            return None
        try:
            held, url = Claim(facts["claim"], facts["name"]), facts["url"]
            draft = manifest_of(held.backup, {"parts": [], **facts})
        except (KeyError, ForeignManifestError):
            return None
        packer = self._options.packer
        present_settings = (self._archive.target.url, packer.steps, tuple(self._options.recipients))
        is_fresh = (self._clock() - draft.taken).total_seconds() < RESUME_S
        if present_settings != (url, draft.packed, draft.recipients) or not is_fresh or draft.timeline is None:
            return None
        is_complete = read_record(self._archive.target, f"{held.backup}/{manifests.FILE_NAME}") is not None
        if is_complete or not is_newest(self._archive.target, held):
            return None
        if draft.anchor is not None and self._source.has_diverged(draft.cluster_id, draft.anchor):
            return None  # The cluster was restored meanwhile.
        self._progress.resumed(draft)
        return held, draft

    def _take_snapshot(self, held: Claim, placement: Placement) -> Manifest:
        """The snapshot in the spool, and what the manifest says so far."""
        spool, options = self._spool, self._options
        spool.clear()
        begin = time.monotonic()
        chosen = self._source.choose(options.member)
        assert chosen.status is not None
        require_space(spool.directory, chosen.status.dbSize)
        position = self._source.position()
        taken = self._clock()
        try:
            with self._progress.downloading(chosen.status.dbSize) as advance:
                sha256 = self._source.save(chosen, spool.snapshot, lambda piece: advance(len(piece)))
            size = os.path.getsize(spool.snapshot)
        except OSError as error:
            spool.clear()
            raise Problem("spool", path=spool.directory, reason=reason(error)) from error
        revision, compacted, auth = read_revisions(spool.snapshot, chosen.name)
        draft = Manifest(
            name=held.backup,
            taken=taken,
            cluster_name=options.cluster,
            cluster_id=options.cluster_id,
            member=self._source.saved_member(chosen, revision),
            revision=revision,
            compacted=compacted,
            auth_revision=auth.revision,
            auth_enabled=auth.is_enabled,
            file=FileFacts(size, sha256),
            piece=options.piece_bytes or _piece_bytes(size),
            packed=options.packer.steps,
            recipients=tuple(options.recipients),
            taken_ms=int(taken.timestamp() * 1000) + options.clock_offset_ms,
        )
        try:
            draft = placement.propose(draft, spool.snapshot, position, self._source.is_v2_behind)
        except Problem:
            spool.clear()
            raise
        spool.begin({**draft.facts, "claim": held.name, "name": held.backup, "url": self._archive.target.url})
        self._outcome.seconds["snapshot"] = time.monotonic() - begin
        self._progress.snapshot_taken(draft)
        return draft

    # ---- parts, and the concurrent restore test

    def _file_check(self, *, is_resumed: bool) -> Check:
        """How thoroughly the restore test checks the snapshot file before it opens it.

        Reading the parts back already compares the spool with the checksum, if they can be decrypted. A resumed run may
        have sent its parts before the spool was damaged.
        """
        if self._options.read_all:
            return "pages"
        return "none" if self._can_unpack_parts and not is_resumed else "checksum"

    def _make(self, draft: Manifest, restore_test: RestoreTest | None, placement: Placement, check: Check) -> Manifest:
        """Upload and test the snapshot, then write the manifest."""
        begin = time.monotonic()
        options, outcome = self._options, self._outcome
        draft = self._add_v2_keys(draft)
        with ThreadPoolExecutor(1) as pool:  # also waits for the parts if the restore test fails
            sending = pool.submit(copy_context().run, self._send_parts, draft)
            if restore_test is not None:
                outcome.verdict = self._restore_test(restore_test, draft, check)
        try:
            manifest = replace(draft, parts=tuple(sending.result()))
        except BackupAltered as problem:
            self._spool.clear()
            raise Problem("does-not-restore", member=draft.member.name, reason=NO_CHECKSUM) from problem
        if outcome.verdict is not None:
            self._consult_majority(manifest, outcome.verdict)
            contents = self._put_contents(manifest.name, outcome.verdict.contents)
            manifest = replace(manifest, hash=outcome.verdict.hash, keys=outcome.verdict.keys, contents=contents)
        # Without the secret key, the restore test proves only the snapshot as it was before encryption.
        verified_how = "read back" if self._can_unpack_parts else "before packing"
        if options.prove and not self._can_unpack_parts:
            manifest = replace(manifest, proof=verified_how)
        self._check_member(manifest)
        manifest = self._assign_timeline(manifest, placement)
        if outcome.verdict is not None:
            record_verdict(
                self._archive,
                manifest.name,
                outcome.verdict,
                outcome.live,
                verified_how,
                self._clock(),
                outcome.failures,
            )
        self._archive.write_manifest(manifest)
        record_backup(self._archive.target, manifest)
        outcome.manifest = manifest
        self._progress.saved(manifest)
        outcome.seconds["all"] = time.monotonic() - begin
        return manifest

    def _assign_timeline(self, manifest: Manifest, placement: Placement) -> Manifest:
        """Record any fault of the member in the manifest, and settle the backup's timeline and number."""
        outcome = self._outcome
        source_fault = next((finding for finding, _ in outcome.failures if finding in SOURCE_FAULTS), "")
        planned, manifest = manifest.timeline, replace(manifest, source_fault=source_fault)
        try:
            manifest = placement.commit(manifest, self._spool.snapshot, is_member_faulty=bool(source_fault))
        except TimelineChanged:
            self._spool.clear()
            raise
        assert planned is not None and manifest.timeline is not None
        outcome.has_started_timeline = not planned.is_stored and planned.id == manifest.timeline.id
        return manifest

    def _add_v2_keys(self, draft: Manifest) -> Manifest:
        """Store the v2 store, if the cluster uses it. Without it, the snapshot is still worth storing."""
        try:
            reading = self._source.read_v2(draft.member.name)
            if reading is None or not (reading.data or reading.lacks):
                return draft
            self._outcome.v2_cause = reading.cause
            draft = replace(draft, v2_index=reading.index, v2_lacks=reading.lacks)
            if not reading.data:
                return draft
            from balsad.balsadm.backup.formats.v2_listing import build_tree

            tree = build_tree(reading.data)  # their restore test
        except (V2UnreadableError, ValueError) as error:
            self._outcome.v2_error = str(error)
            return replace(draft, left_out=("v2",))
        self._outcome.v2_keys = tree.key_count
        data = self._options.packer.pack(reading.data)
        self._archive.write(manifests.v2_part_name(draft.name), data)
        return replace(draft, v2=_size_and_hash(data))

    def _restore_test(self, restore_test: RestoreTest, draft: Manifest, check: Check) -> RestoreTestResult:
        """Raises Problem if the snapshot does not restore: it is no backup, and must not be resumed."""
        member = draft.member.name

        def ask_live() -> LiveHash | None:
            self._outcome.live = self._source.hash_of_another(member, draft.revision)
            return self._outcome.live

        try:
            path, expect = self._spool.snapshot, self._options.expect
            return restore_test.run(
                path, draft.revision, ask_live, expect, check=check, read_all=self._options.read_all
            )
        except Problem as problem:
            self._spool.clear()
            if isinstance(problem, SystemFailure):
                raise Problem("spool", path=self._spool.directory, reason=problem.facts["reason"]) from problem
            raise Problem("does-not-restore", member=member, reason=problem.facts["reason"]) from problem

    def _send_parts(self, draft: Manifest) -> list[FileFacts]:
        """Pack and upload the parts that the target lacks. Returns all parts, in order."""
        archive, spool = self._archive, self._spool
        recorded = spool.parts()
        stored_sizes = {item.name: item.size for item in archive.target.list(f"{draft.name}/part-")}
        writing = threading.Lock()

        def send(number: int) -> FileFacts:
            name = part_name(draft.name, number)
            part = recorded.get(number)
            if part is not None and stored_sizes.get(name) == part.size:
                return part
            with open(spool.snapshot, "rb") as file:
                file.seek((number - 1) * draft.piece)
                data = self._options.packer.pack(file.read(draft.piece))
            part = _size_and_hash(data)
            with writing:
                spool.record_part(number, part)
                self._outcome.sent += 1
            archive.write(name, data)
            return part

        begin = time.monotonic()
        count = -(-draft.file.size // draft.piece)  # rounded up
        parts: list[FileFacts] = []
        with stage("progress.upload", draft.file.size) as advance:
            for part in in_order(send, range(1, count + 1), self._options.threads):
                advance(min(draft.piece, draft.file.size - len(parts) * draft.piece))
                parts.append(part)
        self._outcome.seconds["saved"] = time.monotonic() - begin
        if self._options.prove:
            self._read_back(replace(draft, parts=tuple(parts)))
        return parts

    def _read_back(self, manifest: Manifest) -> None:
        """Compare the bytes in the target with those that were sent, and with a key those that were saved."""
        try:
            with stage("progress.read-back", manifest.file.size) as advance:
                self._archive.read(Backup(manifest), self._options.identities, None, advance)
        except BackupAltered:  # each part is what was sent, so the spool has changed
            raise
        except Problem as problem:
            self._outcome.failures.append((problem.id, problem.facts))

    def _put_contents(self, backup: str, contents: Mapping[str, int]) -> FileFacts:
        """Store the table of contents. Key names are in it, so it is packed like the parts."""
        data = self._options.packer.pack(json.dumps({"keys": contents}).encode())
        self._archive.write(f"{backup}/{CONTENTS}", data)
        return _size_and_hash(data)

    def _consult_majority(self, manifest: Manifest, verdict: RestoreTestResult) -> None:
        """Find out which member is corrupt. Raises _OutvotedError if another one must supply the snapshot."""
        member, live = manifest.member.name, self._outcome.live
        if live is None or live.member == member:
            return
        if verdict.equals(live) is not False and manifest.file.size > _ALWAYS_VOTED_BYTES:
            return
        # The snapshot does not vote for a member that it would accuse: it may have been damaged on this machine.
        known = [live, replace(live, member=member)] if verdict.equals(live) else [live]
        majority = self._source.vote(known, manifest.revision)
        if member in self._source.outvoted and not self._options.member:
            self._spool.clear()
            with suppress(Problem):  # Parts without a manifest are no backup.
                parts = [item.name for item in self._archive.target.list(f"{manifest.name}/part-")]
                v2_parts = [manifests.v2_part_name(manifest.name)] if manifest.v2 else []
                self._archive.target.delete([*parts, *v2_parts])
            raise _OutvotedError(manifest.name)
        # Compare the snapshot with another member of the majority, in case the first one asked was the corrupt one.
        comparable = (other for other in majority if other.member != member and other.compacted == live.compacted)
        self._outcome.live = next(comparable, live)

    def _check_member(self, manifest: Manifest) -> None:
        """Add the failures that are the fault of the member that supplied the snapshot."""
        outcome, verdict, live = self._outcome, self._outcome.verdict, self._outcome.live
        if verdict is not None and live is not None and verdict.equals(live) is False:
            fields = {"member": manifest.member.name, "other": live.member, "revision": manifest.revision}
            outcome.failures.append(("hash-differs", fields))
        if manifest.member.behind:
            outcome.failures.append(
                ("member-behind", {"member": manifest.member.name, "behind": manifest.member.behind})
            )

    # ---- retention

    def _prune(self, manifest: Manifest) -> None:
        """Remove expired backups, never the one that was just taken. A target that refuses deletes is no error."""
        archive, outcome, now = self._archive, self._outcome, self._clock()
        history = load_catalog(archive).history_of(self._cluster)
        expired = [
            backup for backup in expired_backups(history, self._options.keep, now) if backup.name != manifest.name
        ]
        try:
            removed, outcome.unreadable = remove_expired_backups(
                archive, history, expired, self._options.identities, manifest.name
            )
            outcome.removed = [backup.name for backup in removed]
            archive.remove_incomplete(now)
        except Problem as problem:
            outcome.not_removed = problem
        archive.metadata.save()
        outcome.kept = len(history.backups) - len(outcome.removed)


def _size_and_hash(data: bytes) -> FileFacts:
    return FileFacts(len(data), hashlib.sha256(data).hexdigest())


def _piece_bytes(size: int) -> int:
    """Larger pieces for larger files, so that there are not thousands."""
    for piece_bytes in (8 * _MIB, 16 * _MIB):
        if size <= piece_bytes * PARTS_WANTED:
            return piece_bytes
    return 32 * _MIB


def read_revisions(path: str, member: str) -> tuple[int, int, AuthState]:
    """The newest revision of a db file, the one it was last compacted at, and its users' state. Raises Problem."""
    from balsad.server.offline.db_file import compacted_revision, last_revision, open_view
    from balsad.server.offline.errors import OpsError
    from balsad.server.storage import schema

    try:
        with open_view(path) as view:
            rows = dict(zip(*view.scan(schema.AUTH, b"", None, 0), strict=True)) if schema.AUTH in view.buckets else {}
            auth_revision = int.from_bytes(rows.get(schema.AUTH_REVISION, b""), "big")
            auth = AuthState(auth_revision, rows.get(schema.AUTH_ENABLED) == b"\x01")
            return max(1, last_revision(view)), compacted_revision(view), auth
    except OpsError as error:
        raise Problem("does-not-restore", member=member, reason=str(error)) from error
