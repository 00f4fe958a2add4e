"""Verifies, for the planner of a rebuild, that the data of the member with the newest log restores.

If it starts alone, making its patch verifies it (survivor_patch.py). Otherwise, or if that fails, its files are
copied to this machine, and its log is applied to the copy:

    the copy                                 the member    `VerifiedSource.copy`
    restores, and the files did not change   is accepted   is kept: the planner makes the new data from it
    restores, but the files changed          is accepted   None
    fails, but its API sends a snapshot      is accepted   None: it runs, so the copy may just be inconsistent
    fails, and there is no valid snapshot    is rejected

A running pod is asked for a snapshot first, because opening its files needs the operator's confirmation.
With None, the operation copies the member's files once it has stopped.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from balsad.balsadm.backup.members.member_snapshot import save_snapshot
from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, DoesNotRestore, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.verifier import verify_source
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.recover.cluster_plan import ClusterPlan
from balsad.balsadm.operations.recover.db_metadata import storage_version
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT, apply_whole_log
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.client.messages import Member
from balsad.errors import RequestError

_BACKUP: Final = "before.db"


@dataclass(frozen=True, slots=True, kw_only=True)
class StableCopy:
    """A member's data dir, copied to COPY beside the journal while it did not change."""

    db: str
    """The path of the db file to which its whole log was applied."""
    uncommitted: int
    """The number of those entries that were above its commit index."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VerifiedSource:
    """A member whose data restores."""

    log: DataPosition
    data_version: str
    """The oldest release that opens its data."""
    copy: StableCopy | None = None
    patched_plan: ClusterPlan | None = None
    """The plan with the new data, if that is a patch."""
    all_logs: Sequence[DataPosition] = ()
    """The logs of all members, also the unreadable ones, for the report."""
    damage: Mapping[str, str] = field(default_factory=dict)
    """By name: why members with an equally good log were rejected."""

    @property
    def intact_logs(self) -> list[DataPosition]:
        return [log for log in self.all_logs if log.has_log and log.name not in self.damage]


class _DamagedError(Exception):
    """A member's files do not restore. Its text says why."""


@dataclass(frozen=True, slots=True)
class SourceVerifier:
    """All methods raise Problem."""

    cluster: ClusterClient
    journal: Journal
    known: Membership
    hosts: Sequence[MemberHost]
    make_patch: Callable[[DataPosition], ClusterPlan | None] = lambda _log: None

    def first_intact(self, logs: Sequence[DataPosition], best: DataPosition, wanted: str) -> VerifiedSource:
        """Return the first member whose log equals `best` and whose data restores.

        `best` must be one of `logs`. `wanted` is the name in --from, or empty. With a name, only `best` is tried.
        A shorter log may lack acknowledged writes, so it is never a fallback: the operator must name it.
        """
        equals = [log for log in logs if log.cluster_id == best.cluster_id and log.end == best.end]
        candidates = [best] if wanted else equals
        damage: dict[str, str] = {}
        for log in candidates:
            try:
                return replace(self._verify(log), all_logs=logs, damage=damage)
            except _DamagedError as error:
                damage[log.name] = str(error)
        raise Problem("newest-data-damaged", code=REFUSED, member=best.name, reason=damage[best.name])

    def _verify(self, log: DataPosition) -> VerifiedSource:
        """Verify a member by its files or by its snapshot. Raises _DamagedError."""
        if (plan := self.make_patch(log)) is not None:
            return VerifiedSource(log=log, data_version=plan.data_version, patched_plan=plan)
        is_running_pod = log.is_reported
        # A pod's files are unchecked, and may not outlast the stop, so its snapshot is kept as a backup.
        keep_as = self.journal.path(_BACKUP) if is_running_pod else None
        if is_running_pod and (source := self._verify_snapshot(log, keep_as)):
            return source
        try:
            return self._copy_and_restore(log)
        except _DamagedError:
            if source := self._verify_snapshot(log, keep_as):
                return source
            raise

    def _copy_and_restore(self, log: DataPosition) -> VerifiedSource:
        """Copy the member's files, and apply their whole log. The result is kept only if they have not changed."""
        host = next(host for host in self.hosts if host.name == log.name)
        copy_dir, db = self.journal.path(COPY), self.journal.path(SNAPSHOT)
        fingerprint_before = placement.fingerprint(host)
        try:
            HostWork(host, self.journal.stamp).fetch_data_dir(copy_dir)
            is_unchanged = placement.fingerprint(host) == fingerprint_before
            uncommitted = apply_whole_log(copy_dir, self.journal.path("work"), db)
        except Problem as problem:
            self._discard_copy()
            if not isinstance(problem, DoesNotRestore):
                raise
            raise _DamagedError(str(problem.facts["reason"]).replace(f"{copy_dir}/", "")) from problem

        source = VerifiedSource(log=log, data_version=storage_version(db))
        if is_unchanged:
            return replace(source, copy=StableCopy(db=db, uncommitted=uncommitted))
        self._discard_copy()  # it may mix two states, without any damage that shows
        return source

    def _discard_copy(self) -> None:
        shutil.rmtree(self.journal.path(COPY), ignore_errors=True)
        self.journal.discard(SNAPSHOT)

    def _verify_snapshot(self, log: DataPosition, keep_as: str | None) -> VerifiedSource | None:
        """Verify a snapshot from any of the member's URLs. Returns None if it does not run, or sends no valid one."""
        member = next(member for member in self.known.members if member.name == log.name)
        for url in member.client_urls:
            with suppress(RequestError, DoesNotRestore):  # after either failure, try the next URL
                status = self.cluster.at(url, lambda client: client.maintenance.status(timeout=self.cluster.timeout_s))
                if status.header.cluster_id == log.cluster_id:
                    sender = MemberStatus(Member(name=log.name), endpoint=url, status=status)
                    return self._download_and_verify(log, sender, keep_as)
        return None

    def _download_and_verify(self, log: DataPosition, sender: MemberStatus, keep_as: str | None) -> VerifiedSource:
        """Verify one snapshot. It is then moved to the path `keep_as`, or else deleted."""
        with self._temporary_snapshot(sender) as path:
            verify_source(path, log.name)
            source = VerifiedSource(log=log, data_version=storage_version(path))
            if keep_as is not None:
                os.replace(path, keep_as)
        return source

    @contextmanager
    def _temporary_snapshot(self, member: MemberStatus) -> Iterator[str]:
        """Download a member's snapshot, and yield its path."""
        with tempfile.TemporaryDirectory(dir=self.journal.directory) as scratch:
            path = os.path.join(scratch, "db")
            save_snapshot(self.cluster, member, path)
            yield path
