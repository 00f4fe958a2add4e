"""An archiver's observations of the cluster. Neither an idle period nor a change of users produces a watch event.

An *observation* is the cluster's revision and state of authentication at one time. *Pulses* and *heartbeats* are the
files by which the active archiver shows its standbys that it runs; see catalog/segment_store.py.

An observation in the target lets a restore reach that time, and shows which users existed then. "Users" stands for the
whole state of authentication: the auth revision, and whether authentication is enabled.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.options import Timings
from balsad.balsadm.backup.formats.observations import AuthState, Observation
from balsad.balsadm.backup.members.member import read_position, status_code
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.base.problem import Problem
from balsad.client.client import Client
from balsad.errors import (
    AuthFailedError,
    AuthNotEnabledError,
    Code,
    PermissionDeniedError,
    RequestError,
    UserEmptyError,
)


async def read_auth(
    member: Client, http: Callable[[], MemberHttp] | None, previous: AuthState | None, timeout_s: float
) -> AuthState | None:
    """Read a member's auth revision and whether authentication is enabled. Raises RequestError.

    Returns None if this user cannot find out. `previous` is the last known state.
    """
    try:
        status = await member.auth.status(timeout=timeout_s)
    except (UserEmptyError, PermissionDeniedError):
        if previous and not previous.is_enabled:  # the refusal shows that authentication was enabled since
            return AuthState(previous.revision, is_enabled=True)
        return None
    except RequestError as error:
        if status_code(error) != Code.UNIMPLEMENTED:
            raise
    else:
        return AuthState(status.authRevision, status.enabled)
    # etcd 3.4 has no AuthStatus. Read the auth revision over HTTP instead.
    revision = http().only(member.endpoints).auth_revision() if http else None
    if revision is None:
        return None
    if previous == AuthState(revision, is_enabled=True):
        # It is still enabled, because `auth disable` raises the revision. Avoid the test below, which etcd would log.
        return previous
    # A login with an empty name fails in different ways with and without authentication.
    try:
        with suppress(AuthFailedError):
            await member.auth.authenticate("", "", timeout=timeout_s)
    except AuthNotEnabledError:
        return AuthState(revision, is_enabled=False)
    return AuthState(revision, is_enabled=True)


class Observer:
    """Makes observations. It passes the first to `record`, and the two on both sides of each change of users.

    `last` is the newest observation. `_last_with_auth` is the newest in which the users could be read.
    """

    def __init__(
        self,
        now_ms: Callable[[], int],
        record: Callable[[Observation], None],
        http: Callable[[], MemberHttp] | None,
        timeout_s: float,
    ) -> None:
        self.last: Observation | None = None
        self._last_with_auth: Observation | None = None
        self._now_ms = now_ms
        self._record = record
        self._http = http
        self._timeout_s = timeout_s

    async def observe(self, member: Client, is_same_history: Callable[[], bool]) -> Observation | None:
        """Read the cluster's revision and state of authentication. Raises RequestError, Problem.

        `is_same_history` is asked afterwards. If it denies, the responses may have come from a restored cluster, and
        the result is None.
        """
        before = self._last_with_auth
        previous = before.auth if before else None
        time_ms, revision = await self._read_revision(member)
        auth = await read_auth(member, self._http, previous, self._timeout_s)
        has_changed = auth is not None and auth != previous
        if has_changed:
            # The new users are known to exist only from now on, so take a time and a revision from after that reading.
            time_ms, revision = await self._read_revision(member)
        if not is_same_history():
            return None
        if has_changed:
            if before is not None:
                self._record(before)
            self._record(Observation(time_ms, revision, auth))
        self.last = Observation(time_ms, revision, auth)
        if auth is not None:
            self._last_with_auth = self.last
        return self.last

    async def _read_revision(self, member: Client) -> tuple[int, int]:
        """Return the time before the request, and the cluster's revision."""
        time_ms = self._now_ms()
        try:
            return time_ms, (await read_position(member, self._timeout_s)).revision
        except (UserEmptyError, PermissionDeniedError):
            before = self._last_with_auth
            if before is not None and before.auth is not None and not before.auth.is_enabled:
                # `auth enable` has locked this archiver out, but its open watch still delivers changes.
                self._last_with_auth = Observation(
                    before.time_ms, before.revision, AuthState(before.auth.revision, is_enabled=True)
                )
                self._record(before)
                self._record(self._last_with_auth)
            raise


class Pulsing:
    """Sends a pulse soon after changes were stored, and now and then while the cluster is seen to be idle.

    While it is idle, only pulses reveal that the target has stopped accepting writes.
    """

    def __init__(self, store: ChangeStore, timings: Timings, emit: events.Listener) -> None:
        self._store, self._pulses, self._emit = store, store.own_pulses(), emit
        self._idle_s = timings.pulse_s
        """The least time between two pulses while nothing is stored. `_busy_s` is the same while changes are stored."""
        self._busy_s = min(timings.pulse_s, 2 * max(timings.segment_s, timings.election_poll_s))
        self._sent_s = -self._idle_s  # when the last pulse was sent; the first one is due at once
        self._stored = -1  # the revision in the last pulse
        self._observation: Observation | None = None  # that of the last poll
        self._error_id = ""  # the target's present failure, which is reported only once

    def poll(self, now_s: float, observation: Observation | None, stored: int) -> None:
        """Send a pulse if one is due. Raises Problem, ReplacedError.

        `observation` is the archiver's latest, and `stored` the last revision that the target has.
        """
        is_progress, has_new_observation = stored != self._stored, observation != self._observation
        self._observation = observation
        # An archiver that has lost its cluster sends no pulses, so that a standby can take over.
        if observation is None or not (is_progress or has_new_observation):
            return
        if now_s - self._sent_s < (self._busy_s if is_progress else self._idle_s):
            return
        try:
            self._store.check_elected()
            self._pulses.send(stored)
        except Problem as problem:
            if problem.id != self._error_id:
                self._emit(events.TargetUnavailable(problem))
            self._error_id = problem.id
            raise
        self._sent_s, self._stored = now_s, stored
        if self._error_id:
            self._error_id = ""
            self._emit(events.TargetRecovered())


class Heartbeats:
    """Shows the standbys that an archiver runs, and keeps a recent observation in the target.

    That observation lets an idle period be restored after the cluster is lost. Renewing a lease is no change, so it
    also shows how long the services of a quiet registry have lived.
    """

    def __init__(self, store: ChangeStore, timings: Timings) -> None:
        self._store = store
        self._interval_s = timings.heartbeat_s
        self._leases_seen_s = timings.leases_seen_s  # how often an idle cluster with leases is recorded
        self._written_s = 0.0  # when an observation was last stored
        self._due_s = 0.0  # when the next heartbeat is due
        self._count = 0  # the number of the last heartbeat
        self._target_allows_deletes = True
        self._previous_observation: Observation | None = None  # that of the last poll
        self._written: list[Observation] = []
        """The observations with the present users that were stored and not deleted, oldest first."""

    def poll(self, now_s: float, observation: Observation | None, stored_revision: int, *, has_leases: bool) -> None:
        """Store the archiver's latest observation and send a heartbeat, each if due. Raises Problem, ReplacedError."""
        previous, self._previous_observation = self._previous_observation, observation
        is_due = now_s >= self._due_s
        if observation is not None and observation not in self._written:
            # Each observation has a new time, so an unchanged one means that the cluster has stopped responding.
            has_lost_cluster = observation == previous
            is_idle = previous is not None and previous.revision == observation.revision
            # A restore leaves out leases that may have expired since the last record, so an idle cluster with leases is
            # recorded more often. A target that refuses deletes would collect these records, and is spared that.
            is_aging = has_leases and self._target_allows_deletes and now_s >= self._written_s + self._leases_seen_s
            if is_due or has_lost_cluster or (is_idle and is_aging):
                self._write(observation, stored_revision)
                self._written_s = now_s
        if is_due and self._target_allows_deletes:
            self._target_allows_deletes = self._store.send_heartbeat(self._count + 1)
            self._count += 1
        if is_due:
            self._due_s = now_s + self._interval_s

    def _write(self, observation: Observation, stored_revision: int) -> None:
        """Store an observation, and delete the earlier ones that it makes needless."""
        self._store.put_record(observation)
        # The first and the last observation of a state of users delimit its period, so both stay. One in between is
        # needless if the new one has the same revision, or if later changes are stored.
        with_same_users = [old for old in self._written if old.auth == observation.auth]
        outdated = [
            old for old in with_same_users[1:] if old.revision == observation.revision or old.revision < stored_revision
        ]
        self._written = [*(old for old in with_same_users if old not in outdated), observation]
        with suppress(Problem):  # Some targets refuse all deletes.
            self._store.remove_records(outdated)
