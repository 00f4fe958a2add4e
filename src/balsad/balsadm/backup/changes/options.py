"""The settings of an archiver. Tests can run one in-process with their own clock and short intervals."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from balsad.balsadm.backup.coordination.leadership import HEARTBEAT_S, TAKEOVER_S
from balsad.balsadm.backup.formats.generations import Generation
from balsad.balsadm.backup.formats.packing import Packer
from balsad.balsadm.backup.members.member_http import MemberHttp


@dataclass(frozen=True, slots=True, kw_only=True)
class Timings:
    segment_s: float = 0.7
    """How often a segment is stored."""
    read_pause_s: float = 0.02
    """A pause before each wait for the socket: reading in batches costs a fraction of the CPU time."""
    request_s: float = 5.0
    revision_poll_s: float = 0.4
    """How often the cluster's revision is read, to measure the lag. It must be well below `TIME_TOLERANCE_MS`."""
    users_poll_s: float = 0.8
    """How often the state of authentication is read. It must be below `TIME_TOLERANCE_MS`."""
    leases_poll_s: float = 0.8
    """How often the leases are listed, besides once for each segment."""
    silence_s: float = 6.0
    """A member that delivers no events for this long, although it has some, is replaced by another."""
    election_poll_s: float = 2.0
    heartbeat_s: float = HEARTBEAT_S
    takeover_s: float = TAKEOVER_S
    """How long a standby waits for a change to be stored, in addition to two of the active archiver's segments."""
    pulse_s: float = 30.0
    """The time between two pulses while the cluster is idle."""
    leases_seen_s: float = 15.0
    """How often an idle cluster with leases is recorded. A restore leaves out those that may have run out since."""
    record_s: float = 60.0
    """How often a guard publishes its record."""
    unmerged_s: float = 4 * 3600.0
    """How long a stored segment may wait on the local disk, unencrypted, to be merged."""
    retry_s: float = 0.5
    retry_s_max: float = 8.0
    drain_s: float = 10.0
    """How long a stopping archiver waits for its queued segments to be stored."""
    timeline_pause_s: float = 2.0
    """The minimum time between two new timelines; it doubles while they keep coming."""
    backup_check_s: float = 300.0
    damage_poll_s: float = 30.0
    """How often the records of damaged files are listed between two checks."""
    backup_retry_s: float = 5.0
    """The pause after a full backup that produced nothing usable; it doubles each time."""
    backup_pause_s: float = 60.0
    """The minimum time between two full backups of one timeline: users may change every second."""
    clock_check_s: float = 300.0
    v2_poll_s: float = 30.0
    """How often a changed v2 store is stored. The rest of a minute is for reading and uploading it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    directory: str
    """The local directory for queued segments. One archiver at a time uses it."""
    packer: Callable[[], Packer]
    """Called for each segment, so that changed recipients apply at once. May raise Problem."""
    check_policy: Callable[[], Generation] = Generation
    """Returns the stored policy. Raises Problem if the archiver's own is older."""
    cluster: str = ""
    """The name in the cluster file."""
    expected_id: Callable[[], str] = str
    """The cluster ID that the cluster file has now; empty without one."""
    user: str = ""
    identities: Sequence[Any] = ()
    keep_s: float = 7 * 86400.0
    every_s: float = 86400.0
    """The interval of full backups; 0: only when the segments need one."""
    time_of_day_s: int | None = None
    """The local time of one of them, in seconds after midnight. Without it, intervals count from midnight in UTC."""
    outbox_bytes_max: int = 1 << 30
    catch_up_revisions: int = 10_000
    """A larger backlog is read from a snapshot: the cost of a watch grows quadratically in the server."""
    timings: Timings = field(default_factory=Timings)
    clock_ms: Callable[[], int] | None = None
    """Replaces the system clock."""
    member_http: Callable[[], MemberHttp] | None = None
    """Supplies the members' time, and the auth revision of etcd 3.4."""
