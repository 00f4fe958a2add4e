"""The resolver's rules for users, roles and the authentication switch, which only full backups contain.

    seen by a backup (B) or an archiver (a)    B a a    a B a    a a    a B
    auth revision                              7 7 7    8 8 8    9 9   10 10
    period                                     '---'    '---'    '-'    '-------->

Between two periods the users are unknown. Those of the third period are known, but not stored.

Each function that starts with `with_` takes a `RestorePoint`, whose keys come from the full backup `chain.base`, and
decides which full backup supplies its users. `stored` is what the target has of one timeline, and `stored.bases` are
its usable full backups, the newest first. An `AuthState` is the auth revision with the switch; its `is_enabled` is None
if the switch was not recorded, and then `matches` either value.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.backup.catalog.chain import (
    NO_LIMIT,
    Base,
    Span,
)
from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.formats.observations import AuthState
from balsad.balsadm.backup.formats.times import TIME_TOLERANCE_MS
from balsad.balsadm.backup.restore_points.outcomes import (
    RestorePoint,
    UnknownUsersError,
)
from balsad.balsadm.base.times import format_local_time


@dataclass(slots=True)
class UsersPeriod:
    """Revisions and times with one state of authentication, and the usable backups that have it."""

    auth: AuthState
    span: Span
    bases: list[Base] = field(default_factory=list)


def users_periods(stored: StoredTimeline) -> list[UsersPeriod]:
    """Divide a timeline into periods with one state of authentication, the oldest first.

    The last period has no end, because an archiver records a change of the users before it stores anything later.
    """
    seen = [(observation, observation.auth) for observation in stored.all_observations if observation.auth]
    # Sort by revision and time. Among simultaneous observations, the later state of authentication comes last.
    seen.sort(key=lambda pair: (pair[0].revision, pair[0].time_ms, pair[1].revision, bool(pair[1].is_enabled)))
    periods: list[UsersPeriod] = []
    for observation, auth in seen:
        revision, time_ms = observation.revision, observation.time_ms
        if not periods or not periods[-1].auth.matches(auth):
            periods.append(UsersPeriod(auth, Span(revision, revision, time_ms, time_ms)))
        period = periods[-1]
        period.span = replace(period.span, last=revision, last_ms=max(period.span.last_ms, time_ms))
        if auth.is_enabled is not None:  # prefer an observation that has recorded the switch
            period.auth = auth
    if not periods:  # no state was ever recorded, so one period with all backups covers the whole timeline
        return [UsersPeriod(AuthState(0), Span(0, NO_LIMIT, 0, NO_LIMIT), stored.bases)]
    # The first period reaches back to the beginning if no user was changed before it, or if that cannot be known.
    if periods[0].auth.is_initial or any(base.auth is None for base in stored.bases):
        periods[0].span = replace(periods[0].span, first=0, first_ms=0)
    periods[-1].span = replace(periods[-1].span, last=NO_LIMIT, last_ms=NO_LIMIT)
    for period in periods:
        period.bases = [base for base in stored.bases if _belongs(base, period)]
    return periods


def _belongs(base: Base, period: UsersPeriod) -> bool:
    """Whether a backup has the period's users. One that has not recorded its users is judged by its revision alone."""
    is_inside = period.span.first <= base.revision <= period.span.last
    return is_inside and (base.auth is None or base.auth.matches(period.auth))


def with_last_users(point: RestorePoint) -> RestorePoint:
    """The point, with the users that its timeline had last. Raises UnknownUsersError."""
    return _with_users(point, users_periods(point.stored)[-1:])


def with_users_of_revision(point: RestorePoint) -> RestorePoint:
    """The point, with the users of its revision; the last stored ones if it had several. Raises UnknownUsersError."""
    periods = users_periods(point.stored)
    return _with_users(point, [period for period in periods if period.span.first <= point.revision <= period.span.last])


def with_users_of_time(point: RestorePoint, time_ms: int) -> RestorePoint:
    """The point, with the users that the cluster had at a time. Raises UnknownUsersError."""
    started = [period for period in users_periods(point.stored) if period.span.first_ms <= time_ms]
    # Only the last period that has begun can contain the time. The list is empty for a time between two periods.
    containing = [period for period in started[-1:] if time_ms <= period.span.last_ms + TIME_TOLERANCE_MS]
    return _with_users(point, containing)


def check_users_unchanged(source: RestorePoint, restored: StoredTimeline) -> None:
    """Raises UnknownUsersError if a timeline was seen with other users than the point that it was restored from."""
    base = source.chain.users_base
    if any(base.auth and seen.auth and not seen.auth.matches(base.auth) for seen in restored.all_observations):
        raise UnknownUsersError(
            "users-not-stored", source, other=base.name, time=format_local_time(base.time_ms / 1000)
        )


def _with_users(point: RestorePoint, periods: Sequence[UsersPeriod]) -> RestorePoint:
    """Take the users from a backup of the last of these periods that has one. Raises UnknownUsersError if none has."""
    base = point.chain.base
    for period in reversed(periods):
        if period.bases:
            # None means that the point's own backup has the right users. Otherwise the period's newest one is used.
            users_from = None if base in period.bases else period.bases[0]
            return replace(point, chain=replace(point.chain, users_from=users_from))
    # The users are unknown, were in a backup that is no longer usable, or were never in a backup.
    time = format_local_time(base.time_ms / 1000)
    if not periods:
        raise UnknownUsersError("users-uncertain", point, other=base.name, time=time)
    if lost := _unusable_backups(point.stored, periods[-1].auth):
        raise UnknownUsersError("users-lost", point, name=lost[0], other=base.name)
    raise UnknownUsersError("users-not-stored", point, other=base.name, time=time)


def _unusable_backups(stored: StoredTimeline, auth: AuthState) -> list[str]:
    """The names of the backups that had these users, but are lost or unusable."""
    seen = {entry.name: entry.observation for entry in stored.lost_backups}
    seen |= {backup.name: backup.manifest.observation for backup in stored.backups if not backup.is_usable}
    return [name for name, observation in seen.items() if observation.auth and observation.auth.matches(auth)]
