"""Backup health as plain values, for `status`, `doctor`, `backup list`, the guard and the web UI.

`assess` judges a catalog without I/O. `backup_health` reads the target, calls it, and adds what needs further requests.

A *timeline* is one unbroken history of revisions. It `is_emptied` if it began with a cluster that had started from
nothing, and its `parent_revision` is where the timeline before it ended. `reached` is the highest revision that it is
known to have had, and `furthest` returns the highest that can be restored. A backup is "proven" by a restore test.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import takewhile
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive, Backup
from balsad.balsadm.backup.catalog.chain import Span
from balsad.balsadm.backup.catalog.model import ClusterHistory, StoredTimeline
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.catalog.store import newest_anchor
from balsad.balsadm.backup.configuration.policy import own_table
from balsad.balsadm.backup.configuration.selection import is_of_other_cluster, load_history, load_targets, newest_target
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.configuration.target_setup import is_target_full
from balsad.balsadm.backup.coordination.leadership import HEARTBEAT_S
from balsad.balsadm.backup.formats.generations import load_generation
from balsad.balsadm.backup.formats.guard_records import GuardRecord, read_guards, without_succeeded
from balsad.balsadm.backup.formats.timeline import DIVERGED
from balsad.balsadm.backup.members.continuity import lacks_v2_writes
from balsad.balsadm.backup.members.member import compare_events
from balsad.balsadm.backup.protection.findings import PROTECT, guard_findings, policy_findings
from balsad.balsadm.backup.protection.sheet import STALE_SHEET, stale_sheet
from balsad.balsadm.backup.restore_points.by_revision import furthest
from balsad.balsadm.backup.restore_points.outcomes import (
    EmptiedClusterError,
    Refusal,
    Request,
    UnknownUsersError,
)
from balsad.balsadm.backup.restore_points.ranges import restorable_ranges, restorable_times
from balsad.balsadm.backup.restore_points.recency import is_behind
from balsad.balsadm.backup.restore_points.resolver import resolve
from balsad.balsadm.backup.restore_points.retention import expired_backups
from balsad.balsadm.backup.restore_points.users import users_periods
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.cluster.members import probe_cluster
from balsad.balsadm.cluster.session import ClusterSession

LAG_WARNING_S: Final = 60.0
NEW_TIMELINE_S: Final = 86400.0
"""How long an unexpected new timeline is reported."""
FIRST_BACKUP_S: Final = 900.0
"""How long a new timeline may be without a full backup before that is reported."""
USERS_BACKUP_S: Final = 180.0
"""The same after a change of users."""
OLD_HOURS: Final = 25
"""A day, plus the duration of the backup itself."""
_RECHECK_S: Final = 1.0
_RECHECK_S_MAX: Final = 5.0
"""With a longer `max-lag`, no command waits for the archiver."""
_COMPARED_REVISIONS_MAX: Final = 10_000
"""For a watch that starts in the past, etcd loads all later revisions at once."""
_COMPARISON_S: Final = 1.0
OVERTAKEN: Final = "overtaken"
"""The state of `data-lost` once new writes have taken the cluster past the revision that it lost."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TimelineSummary:
    label: str
    """The value for `--timeline`."""
    id: str
    cluster: str
    cluster_id: str
    reason: str
    """A `Reason`; the text `timeline.reason-REASON` describes it."""
    started_ms: int
    is_current: bool
    backups: int
    ranges: tuple[Span, ...]
    """The revisions that can be restored."""
    times: tuple[Span, ...] = ()
    """The periods in which any time can be restored."""
    reached: int
    """The highest revision that was ever stored."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupHealth:
    cluster: str
    target: str
    revision: int = 0
    """The cluster's revision; 0 if it is unknown."""
    backups: tuple[Backup, ...] = ()
    """Newest first."""
    last_verified: Backup | None = None
    timelines: tuple[TimelineSummary, ...] = ()
    """Oldest first."""
    latest_revision: int = 0
    """The revision that `restore latest` yields; 0 if it refuses."""
    latest_refusal: Problem | None = None
    other_key_backup: str = ""
    """A backup that `restore latest` needs, but that is encrypted for another key."""
    lacks_key: bool = False
    """Whether the newest backup is encrypted, and no secret key can be read here."""
    is_continuous: bool = False
    """Whether the current timeline, or the one before it, has change segments."""
    continuous_range: Span | None = None
    """The newest range of the current timeline in which any time can be restored."""
    periods: tuple[Span, ...] = ()
    """All such ranges of all timelines, oldest first, with a gap between any two."""
    lag_revisions: int = 0
    """Revisions of the cluster that are not stored."""
    lag_s: float = 0.0
    """An upper bound for the age of the oldest of them."""
    is_lagging: bool = False
    """Whether that is more than `max-lag` explains."""
    stored_ms: int = 0
    """When the last stored revision was seen."""
    failed_verifications: tuple[str, ...] = ()
    """Backups that failed verification since the last one that passed."""
    new_timeline: TimelineSummary | None = None
    """A recent timeline that began because the history changed, and not by balsadm's own restore."""
    is_target_full: bool = False
    is_cluster_behind: bool = False
    """The cluster's revision is lower than a stored one: it lost data or was restored."""
    lost_ms: int = 0
    """When the timeline ends whose writes the cluster lacks; 0 if it lacks none."""
    expiring: frozenset[str] = frozenset()
    """Backups that retention will remove."""
    guards: tuple[GuardRecord, ...] = ()
    findings: tuple[Finding, ...] = ()
    history: ClusterHistory | None = field(default=None, repr=False, compare=False)

    @property
    def is_of_other_cluster(self) -> bool:
        return any(finding.id == "backups-of-other-cluster" for finding in self.findings)

    def is_better_than(self, other: BackupHealth) -> bool:
        """Whether `restore latest` uses or offers this target, if `other` is the first."""
        if self.is_of_other_cluster or other.is_of_other_cluster:
            return not self.is_of_other_cluster
        if bool(self.latest_revision) != bool(other.latest_revision):
            return bool(self.latest_revision)
        return self.history is not None and other.history is not None and is_behind(other.history, self.history)


def backup_health(settings: BackupSettings, revision: int, archive: Archive | None = None) -> BackupHealth:
    """Read a target and compare it with the cluster. Raises Problem if the target fails.

    `revision` is the cluster's current revision, or 0 if that is unknown.
    """
    archive = archive or settings.recent_archive(patient=False)
    is_full, keys = is_target_full(settings, archive), settings.readable_keys()
    max_lag_s = settings.max_lag_s(archive.target.url)

    def read() -> tuple[ClusterHistory, BackupHealth]:
        history = load_history(settings, archive)
        if is_of_other_cluster(settings, history):
            return history, _of_other_cluster(history, assess(history, 0, time.time(), keys=keys))
        now = time.time()
        current = revision_after_listing(settings.session, history, revision, now)
        return history, assess(history, current, now, is_target_full=is_full, keys=keys, max_lag_s=max_lag_s)

    history, health = read()
    if health.is_lagging and max_lag_s <= _RECHECK_S_MAX:
        # After an idle period, the first write looks old until the archiver has stored it.
        time.sleep(max(_RECHECK_S, max_lag_s))
        history, health = read()
    if (lost := _overtaken_timeline(settings.session, archive, history, health)) is not None:
        health = _with_overtaken_loss(health, lost)
    archive.metadata.save()
    expiring = expired_backups(history, settings.keep(), datetime.now(UTC))
    health = replace(health, expiring=frozenset(backup.name for backup in expiring))
    health = _with_newest_segment(settings, archive, history, _with_key_state(settings, health))
    return _with_guards(settings, archive, health)


def _with_overtaken_loss(health: BackupHealth, lost: StoredTimeline) -> BackupHealth:
    """Add `data-lost` for a timeline whose last writes the cluster lacks, although it has reached their revisions."""
    facts = {"state": OVERTAKEN, "revision": health.revision, "saved": lost.reached}
    if lost.last_v2 is not None and health.revision == lost.reached:
        facts["variant"] = "v2"
    finding = Finding(id="data-lost", about=health.cluster, severity="error", remedy=balsadm("recover"), facts=facts)
    return replace(health, findings=(finding, *health.findings), lost_ms=_end_ms(lost))


def best_health(settings: BackupSettings, revision: int) -> BackupHealth:
    """The health of the target that `restore latest` uses. Raises Problem if all targets fail."""
    per_target = settings.each_target()
    healths, problems = [], []
    for target_settings in per_target:
        try:
            archive = target_settings.recent_archive(patient=len(per_target) == 1)
            healths.append(backup_health(target_settings, revision, archive))
        except Problem as problem:
            problems.append(problem)
    if not healths:
        raise problems[0]
    return healths[-1] if healths[-1].is_better_than(healths[0]) else healths[0]


def revision_after_listing(session: ClusterSession, history: ClusterHistory, revision: int, now: float) -> int:
    """Return `revision`, which was read before the listing, or ask all members again if the backups are ahead of it.

    A backup may have been taken in between, or the member that reported it may lag. Neither is a loss.
    """
    if not revision or history.current is None or revision >= _settled_revision(history.current, now):
        return revision
    try:
        members = session.call(probe_cluster(session.client, session.timeout_s))
    except Problem:
        return revision  # nothing refutes the loss, so it is reported
    return max([revision, *(member.revision for member in members if member.is_alive)])


def _overtaken_timeline(
    session: ClusterSession, archive: Archive, history: ClusterHistory, health: BackupHealth
) -> StoredTimeline | None:
    """The timeline whose last writes the cluster lacks, although it has reached their revisions."""
    current = history.current
    if current is None or not health.revision or health.is_cluster_behind:
        return None
    # The cluster has recently started from nothing, so it lacks whatever the previous timeline has stored.
    if current.timeline.is_emptied and time.time() - current.timeline.started_ms / 1000 < NEW_TIMELINE_S:
        for previous in history.timelines[-2:-1]:  # the timeline before the current one, if there is any
            if previous.has_writes and furthest(previous) is not None:
                return previous
    if lacks_v2_writes(session, current):
        return current
    is_archived = health.is_continuous and not health.is_lagging  # the archiver compares the events itself
    if is_archived or health.lag_revisions > _COMPARED_REVISIONS_MAX:
        return None
    anchor = newest_anchor(ChangeStore(archive.target, current.timeline.directory), current)
    difference = session.call(compare_events(session.client, anchor, health.revision, _COMPARISON_S))
    return current if difference is not None and difference.reason in DIVERGED else None


def _end_ms(stored: StoredTimeline) -> int:
    """The time of a timeline's last restorable revision, or else of its start."""
    point = furthest(stored)
    return (point and point.time_ms) or stored.timeline.started_ms


def _of_other_cluster(history: ClusterHistory, health: BackupHealth) -> BackupHealth:
    """The health of backups that belong to another cluster: their revisions say nothing about this one."""
    facts = {"url": redact(history.url), "addresses": ", ".join(history.timelines[-1].timeline.addresses)}
    finding = Finding(
        id="backups-of-other-cluster", about=health.cluster, severity="error", remedy=PROTECT, facts=facts
    )
    return replace(health, continuous_range=None, periods=(), last_verified=None, findings=(finding,))


def _with_newest_segment(
    settings: BackupSettings, archive: Archive, history: ClusterHistory, health: BackupHealth
) -> BackupHealth:
    """Add a finding if this machine's key cannot open the newest segment. A segment's name does not show its key."""
    point = furthest(history.current) if history.current else None
    if point is None or not point.chain.segments or health.lacks_key or health.other_key_backup:
        return health
    store = ChangeStore(archive.target, point.stored.timeline.directory)
    with suppress(Problem):  # It may have been merged meanwhile.
        identities = settings.identities()
        if identities and store.has_other_key(point.chain.segments[-1], identities):
            facts = {"cause": "other-key", "state": "other-segment-key", "last": point.revision}
            finding = Finding(
                id="latest-not-restorable", about=health.cluster, severity="error", remedy=PROTECT, facts=facts
            )
            return replace(health, continuous_range=None, periods=(), findings=(*health.findings, finding))
    return health


def _with_guards(settings: BackupSettings, archive: Archive, health: BackupHealth) -> BackupHealth:
    """Add the guards, and the findings about them, the stored policy and the recovery sheet."""
    target, session, now = archive.target, settings.session, time.time()
    guards = without_succeeded(read_guards(target, session.connection.name, archive.items), now)
    generation = load_generation(target, session.connection.name, archive.items)
    added = [*policy_findings(generation, own_table(settings), guards, target.url, now)]
    # What concerns a guard as a whole is reported once, for the first target.
    for finding in guard_findings(guards, session.connection.user_name, now):
        if not settings.is_copy or finding.id == "guard-failing":
            added.append(finding)
    if not settings.is_copy and (path := stale_sheet(session)):
        # This host's guard rewrites it with its next check, and sends an alert if it cannot.
        is_pending = any(guard.host == socket.gethostname() and guard.is_running(now) for guard in guards)
        added.append(
            Finding(id=STALE_SHEET, severity="info" if is_pending else "warning", remedy=PROTECT, facts={"path": path})
        )
    # A running archiver knows why it is behind. Without one, `protect` starts one.
    remedy = balsadm("guard status") if any(guard.is_running(now) for guard in guards) else PROTECT
    existing = [
        replace(earlier, remedy=remedy) if earlier.id == "changes-behind" else earlier for earlier in health.findings
    ]
    if generation.updates_for(own_table(settings)):  # It is this host's key that is wrong, not that of the backups.
        existing = [earlier for earlier in existing if earlier.facts.get("cause") != "other-key"]
    return replace(health, guards=tuple(guards), findings=(*existing, *added))


def _with_key_state(settings: BackupSettings, health: BackupHealth) -> BackupHealth:
    """Set `lacks_key`, and add a finding if the configured key file is gone. The key may be kept elsewhere."""
    if not (health.backups and health.backups[0].manifest.recipients):
        return health
    with suppress(Problem):
        if settings.identities():
            return health
    findings = health.findings
    if (path := settings.text("identity")) and _is_missing(path) and not settings.is_copy:
        facts = {"cause": "key-missing", "state": "key-missing", "path": path, "last": health.latest_revision}
        remedy, otherwise = command_line("cp", "COPY-OF-THE-KEY", path), PROTECT.with_arguments("--new-key")
        findings += (
            Finding(id="latest-not-restorable", about=health.cluster, remedy=remedy, otherwise=otherwise, facts=facts),
        )
    return replace(health, lacks_key=True, findings=findings)


def _is_missing(path: str) -> bool:
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def copy_failure(health: BackupHealth, now: float) -> Finding | None:
    """The most important reason why the second target is not up to date. It is not about the cluster itself."""
    if health.last_verified is None:
        return Finding(id="no-backup", remedy="")
    for finding in health.findings:
        if finding.id not in ("data-lost", "timeline-started") and finding.facts.get("cause") != "timeline-reset":
            return finding
    hours = int((now - health.last_verified.manifest.taken.timestamp()) // 3600)
    return Finding(id="backup-old", remedy="", facts={"age": f"{hours}h"}) if hours >= OLD_HOURS else None


def stored_revision(settings: BackupSettings, *, with_queue: bool = False) -> int:
    """The highest revision of the current timeline that can be restored; 0 if there is none. Raises Problem."""
    current = newest_target(load_targets(settings, patient=False, with_queue=with_queue).readable).history.current
    point = furthest(current) if current else None
    return point.revision if point else 0


def summarize(history: ClusterHistory, stored: StoredTimeline) -> TimelineSummary:
    timeline = stored.timeline
    return TimelineSummary(
        label=timeline.label,
        id=timeline.id,
        cluster=history.name,
        cluster_id=timeline.cluster_id,
        reason=timeline.reason,
        started_ms=timeline.started_ms,
        is_current=stored is history.current,
        backups=len(stored.backups),
        ranges=tuple(restorable_ranges(stored)),
        times=tuple(restorable_times(history, stored)),
        reached=stored.reached,
    )


def assess(
    history: ClusterHistory,
    revision: int,
    now: float,
    *,
    is_target_full: bool = False,
    keys: frozenset[str] = frozenset(),
    max_lag_s: float = 0.0,
) -> BackupHealth:
    """The health of a cluster's backups at the time `now`. It performs no I/O.

    `keys` are the public keys that can be decrypted, if they are known. Backups for others promise nothing.
    """
    health = BackupHealth(
        cluster=history.name, target=history.url, revision=revision, is_target_full=is_target_full, history=history
    )
    current = history.current
    if current is None:
        return replace(health, findings=tuple(_findings(history, health, now)))
    unreadable = {backup.name for backup in history.backups if _is_for_other_key(backup, keys)}
    # In `readable`, the backups for other keys count as damaged, so that no range relies on them.
    readable = replace(history, timelines=tuple(stored.without(unreadable, ()) for stored in history.timelines))
    other_key = ""
    try:
        latest = resolve(history, Request())
        latest_revision, refusal = latest.revision, None
        # `restore latest` needs one full backup for the keys, and possibly another for the users.
        other_key = min(unreadable & {latest.chain.base.name, latest.chain.users_base.name}, default="")
    except Refusal as error:
        latest_revision, refusal = 0, error
    summaries = tuple(summarize(readable, stored) for stored in readable.timelines)
    stored_revision, stored_ms = _stored_end(current)
    lag_revisions = max(0, revision - stored_revision)
    # The cluster has started from nothing, and is still below the revision that it had before.
    is_reset = current.timeline.is_emptied and revision < current.timeline.parent_revision
    health = replace(
        health,
        backups=tuple(history.backups),
        last_verified=next(
            (backup for backup in history.backups if backup.state == "proven" and backup.is_usable), None
        ),
        timelines=summaries,
        latest_revision=latest_revision,
        latest_refusal=refusal,
        is_continuous=any(stored.listed_segments for stored in history.timelines[-2:]),
        continuous_range=_continuous_range(current, summaries[-1]),
        periods=_periods(readable, summaries),
        other_key_backup=other_key,
        lag_revisions=lag_revisions,
        lag_s=max(0.0, now - stored_ms / 1000) if lag_revisions else 0.0,
        stored_ms=stored_ms,
        failed_verifications=tuple(_failed_verifications(current)),
        new_timeline=_unexpected_timeline(history, summaries, now),
        is_cluster_behind=revision > 0 and (is_reset or revision < _settled_revision(current, now)),
    )
    if health.is_cluster_behind:
        has_previous = len(history.timelines) > 1
        lost = history.timelines[-2] if is_reset and has_previous else current
        health = replace(health, lost_ms=_end_ms(lost))
    health = replace(health, is_lagging=health.is_continuous and _is_lagging(current, health, now, max_lag_s))
    return replace(health, findings=tuple(_findings(history, health, now)))


def _stored_end(current: StoredTimeline) -> tuple[int, int]:
    """The last stored revision of a timeline, and its time in milliseconds."""
    point = furthest(current)
    end = (point.revision, point.time_ms) if point else (current.timeline.start_revision, current.timeline.started_ms)
    if point is None or current.damaged_segments:  # Segments that cannot be restored are still stored in time.
        return max([end, *((segment.last, segment.time_ms) for segment in current.listed_segments)])
    return end


def _unexpected_timeline(
    history: ClusterHistory, summaries: Sequence[TimelineSummary], now: float
) -> TimelineSummary | None:
    """The newest timeline that has recently begun because the history changed, and not by balsadm's own restore."""
    # A restore by balsadm is no news, and has dealt with the breaks before it.
    since_restore = takewhile(lambda stored: not stored.timeline.is_restored, reversed(history.timelines))
    unexpected = {stored.label for stored in since_restore if stored.timeline.has_diverged}
    diverged = [new for new in summaries if new.label in unexpected and now - new.started_ms / 1000 < NEW_TIMELINE_S]
    return diverged[-1] if diverged else None


def _is_lagging(current: StoredTimeline, health: BackupHealth, now: float, max_lag_s: float) -> bool:
    """Whether the target is further behind the cluster than `max-lag` explains."""
    # With a short `max-lag`, `backup_health` reads a lagging target a second time, so a fixed limit is enough.
    if max_lag_s <= _RECHECK_S_MAX:
        return health.lag_s > LAG_WARNING_S
    # The changes may have begun just now, after an idle period that is recorded only with each heartbeat.
    stored = health.revision - health.lag_revisions
    idle_ms = max((seen.time_ms for seen in current.observations if seen.revision <= stored), default=0)
    return health.lag_s > LAG_WARNING_S + 2 * max_lag_s and now - idle_ms / 1000 > HEARTBEAT_S + 2 * max_lag_s


def _is_for_other_key(backup: Backup, keys: frozenset[str]) -> bool:
    return bool(keys and backup.manifest.recipients) and keys.isdisjoint(backup.manifest.recipients)


def _continuous_range(stored: StoredTimeline, summary: TimelineSummary) -> Span | None:
    """The newest restorable period of a timeline that begins within its segments; None without segments."""
    end = stored.segments_end if stored.usable_segments else -1
    return next((span for span in reversed(summary.times) if span.first <= end), None)


def _periods(history: ClusterHistory, summaries: Sequence[TimelineSummary]) -> tuple[Span, ...]:
    """The times that an archiver has made restorable. A lone full backup is no period."""
    periods: list[Span] = []
    for stored, summary in zip(history.timelines, summaries, strict=True):
        newest = _continuous_range(stored, summary)
        if newest is not None or stored.observations:
            periods += [span for span in summary.times if span.first_ms < span.last_ms or span == newest]
    return tuple(periods)


def _awaits_backup(stored: StoredTimeline, refusal: Problem, now: float) -> bool:
    """Whether an archiver is about to take the full backup that ends a refusal."""
    if isinstance(refusal, UnknownUsersError):
        return bool(stored.observations) and now - users_periods(stored)[-1].span.first_ms / 1000 < USERS_BACKUP_S
    return not (stored.backups or stored.lost_backups) and now - stored.timeline.started_ms / 1000 < FIRST_BACKUP_S


def _settled_revision(stored: StoredTimeline, now: float) -> int:
    """The last stored revision, less the newest segments: the caller read the cluster's revision before the listing."""
    old_ms = (now - LAG_WARNING_S) * 1000
    revisions = [segment.last for segment in stored.segments if segment.time_ms < old_ms]
    return max([0, *revisions, *(base.revision for base in stored.bases)])


def _failed_verifications(stored: StoredTimeline) -> Iterator[str]:
    """Yield the names of a timeline's backups that failed a check since the last one that passed, newest first."""
    for backup in stored.backups:
        # A backup is distrusted if the segments before it did not reproduce it.
        if backup.state == "failed" or not backup.is_complete or backup.name in stored.distrusted:
            yield backup.name
        elif backup.state == "proven":
            return


def _is_continued_elsewhere(history: ClusterHistory, revision: int) -> bool:
    """Whether the newest timeline is of a cluster on other hosts, while this one has all of the timeline before it."""
    if len(history.timelines) < 2:
        return False
    before, newest = history.timelines[-2:]
    hosts, other_hosts = set(before.timeline.addresses), set(newest.timeline.addresses)
    has_other_id = before.timeline.cluster_id != newest.timeline.cluster_id
    is_apart = bool(hosts and other_hosts) and hosts.isdisjoint(other_hosts)
    return (
        has_other_id
        and is_apart
        and not newest.timeline.is_emptied
        and before.reached <= revision < newest.timeline.start_revision
    )


def _revision_before_loss(history: ClusterHistory, revision: int, now: float) -> int:
    """The last revision of the data that the cluster lacks. An emptied cluster is backed up too, which hides it."""
    current = history.timelines[-1]
    emptied = takewhile(
        lambda timeline: timeline.is_emptied, (stored.timeline for stored in reversed(history.timelines))
    )
    # If the cluster is also behind the current timeline, an emptying counts only if it was recent.
    has_lost_again = revision < _settled_revision(current, now)
    revisions = [current.reached]
    for timeline in emptied:
        if now - timeline.started_ms / 1000 < NEW_TIMELINE_S or not has_lost_again:
            revisions.append(timeline.parent_revision)
    return max(revisions)


def _findings(history: ClusterHistory, health: BackupHealth, now: float) -> Iterator[Finding]:
    def finding(finding_id: str, severity: str, remedy: Advice, **facts: object) -> Finding:
        return Finding(id=finding_id, about=health.cluster, severity=severity, remedy=remedy, facts=facts)

    if health.is_target_full:
        yield finding("backup-target-full", "error", balsadm("backup prune"), url=health.target)
    current = history.current
    if current is None:
        yield from damage_findings(history)
        return
    if health.is_cluster_behind and _is_continued_elsewhere(history, health.revision):
        fields = {"state": "elsewhere", "addresses": ", ".join(current.timeline.addresses), "saved": current.reached}
        yield finding("data-lost", "error", balsadm("protect"), revision=health.revision, **fields)
    elif health.is_cluster_behind:
        saved = _revision_before_loss(history, health.revision, now)
        yield finding("data-lost", "error", balsadm("recover"), revision=health.revision, saved=saved)
    refusal = health.latest_refusal
    if health.other_key_backup:
        yield finding(
            "latest-not-restorable",
            "error",
            balsadm("backup run"),
            cause="other-key",
            state="other-key",
            name=health.other_key_backup,
            last=current.reached,
        )
    if refusal is not None and not _awaits_backup(current, refusal, now):
        if isinstance(refusal, EmptiedClusterError):
            severity, remedy = "warning", "recover"
        else:
            severity, remedy = "error", "backup run"
        yield finding("latest-not-restorable", severity, balsadm(remedy), cause=refusal.id, last=current.reached)
    for name in health.failed_verifications[:1]:
        failed = finding("backup-verification-failed", "error", balsadm("backup run"), name=name)
        yield replace(failed, otherwise=balsadm("backup show", name))
    yield from damage_findings(history)
    if health.is_lagging:
        since = format_local_time(health.stored_ms / 1000)
        yield finding("changes-behind", "warning", PROTECT, count=health.lag_revisions, since=since)
    if (new := health.new_timeline) is not None:
        fields = {"timeline": new.label, "cause": new.reason, "time": format_local_time(new.started_ms / 1000)}
        yield finding("timeline-started", "info", "", **fields)


def damage_findings(history: ClusterHistory) -> Iterator[Finding]:
    if files := history.damaged_files:
        facts = {"count": len(files), "file": files[0], "url": redact(history.url)}
        yield Finding(id="backup-damaged", about=history.name, remedy=balsadm("backup verify", "--all"), facts=facts)


def cluster_revision(session: ClusterSession) -> int:
    """The revision of the cluster in the cluster file; 0 if there is none, or if it does not respond."""
    if session.connection.cluster is None:
        return 0
    try:
        return session.call(session.client.maintenance.status(timeout=session.timeout_s)).header.revision
    except Problem:
        return 0
