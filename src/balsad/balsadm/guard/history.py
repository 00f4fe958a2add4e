"""The input of the guard's automatic repairs (rules.py), as plain values, and the guard's intervals.

A `ClusterView` is one observation of the cluster. `observe` adds it to the `History`, which records since when each
condition has held, such as a member that is down. An *action* is an automatic repair.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

_REVISION_SAMPLES: Final = 12
"""Per `Timings.keep_s`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Timings:
    """The guard's intervals. Tests use shorter ones."""

    check_interval_s: float = 120.0
    recheck_s: float = 20.0
    """Until the check that confirms a new problem."""
    probe_s: float = 4.0
    """Between two probes for a lost quorum or a full database."""
    outage_s: float = 15.0
    """How long those must fail to confirm a new problem. An election or a restart takes less."""
    gap_s: float = 300.0
    """After a longer gap between observations, a lost member may have been back meanwhile."""
    member_s: float = 600.0
    """How long a member must be lost before it is replaced."""
    change_cooldown_s: float = 600.0
    """No action begins for this long after members or versions changed."""
    settle_s: float = 60.0
    """No action begins for this long after another one."""
    keep_s: float = 3600.0
    """The history that a compaction retains."""
    retry_s: float = 600.0
    """Until a failed preflight check is repeated."""
    behind_s: float = 300.0
    """How long the archiver may lag, or a channel may fail, before an alert."""
    health_s: float = 120.0
    """How long the guard waits for the cluster to become healthy after an action."""
    slow_leader_s: float = 300.0
    """How long the leader's disk must be slow before the leadership is moved."""
    fast_leader_s: float = 86400.0
    """How long no leader's disk must have been slow before the leadership can be moved again."""
    between_s: Mapping[str, float] = field(
        default_factory=lambda: {
            "space": 3600.0,
            "compaction": 3600.0,
            "defragmentation": 86400.0,
            "certificates": 86400.0,
        }
    )
    """The minimum interval between two starts of an action."""

    @property
    def resolve_s(self) -> float:
        """How long a problem must be absent before its alert is resolved."""
        return 2.5 * self.check_interval_s

    @property
    def claim_s(self) -> float:
        """How long another guard's claim is trusted without renewal. A check during an outage takes many seconds."""
        return 2 * self.check_interval_s + 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """The verdict on a member (`cluster/verdict.py`), reduced to what the rules ask."""

    name: str
    id: str
    is_learner: bool = False
    is_leader: bool = False
    is_started: bool = True
    responds: bool = True
    """It processes requests as a member of this cluster."""
    is_degraded: bool = False
    """It responds, but lags, is partitioned or waits for a quorum."""
    is_foreign: bool = False
    """A server of another cluster responds at its address."""
    may_be_running: bool = False
    """It does not respond to this machine, but may be serving others."""
    is_corrupt: bool = False
    version: str = ""
    size: int = 0
    in_use: int = 0

    @property
    def is_in_quorum(self) -> bool:
        return self.responds and not self.is_degraded

    @property
    def is_healthy(self) -> bool:
        return self.is_in_quorum and not self.is_corrupt

    @property
    def minor_version(self) -> str:
        """3.5 for 3.5.37."""
        return ".".join(self.version.split(".")[:2])


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    """What the rules need to know of one observation."""

    cluster_id: str = ""
    members: tuple[Member, ...] = ()
    has_leader: bool = True
    is_full: bool = False
    """Whether there is a NOSPACE alarm."""
    repair: str = ""
    """The ID of an unfinished repair on this machine."""
    revision: int = 0
    compacted: int = 0
    compactor: str = ""
    """What else compacts the cluster."""
    findings: frozenset[tuple[str, str]] = frozenset()
    """The ID and subject of everything that the last `doctor` found."""
    obstacles: Mapping[str, str] = field(default_factory=dict)
    """Why a recent preflight check failed, by `Decision.key`."""

    @property
    def voters(self) -> tuple[Member, ...]:
        return tuple(member for member in self.members if not member.is_learner)

    @property
    def slow_disks(self) -> list[str]:
        return sorted(about for finding, about in self.findings if finding == "disk-slow")

    @property
    def slow_leader(self) -> str:
        """The leader's name if its disk is slow."""
        return next((member.name for member in self.members if member.is_leader and member.name in self.slow_disks), "")


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """What earlier observations showed. Times are Unix times, and the field names are keys of the stored state."""

    looked: float = 0.0
    """The time of the last observation."""
    lost: Mapping[str, float] = field(default_factory=dict)
    """Since when a member has been down or corrupt, by member ID."""
    versions: Mapping[str, str] = field(default_factory=dict)
    """By member ID."""
    changed: float = 0.0
    """When a change of members or versions was last observed."""
    revisions: tuple[tuple[float, int], ...] = ()
    """Samples of the time and the revision, oldest first."""
    slow_leader: Mapping[str, float] = field(default_factory=dict)
    """Since when the leader has had a slow disk, by its name."""
    fast_since: float = 0.0
    """Since when no leader has had a slow disk, without a gap in the observations."""
    fast_at: float = 0.0
    """The last time at which that had lasted for `Timings.fast_leader_s`."""

    def revision_before(self, time: float) -> int:
        """The last revision observed by that time; 0 if there is none."""
        return max((revision for at, revision in self.revisions if at <= time), default=0)


def observe(history: History, facts: ClusterView, now: float, timings: Timings) -> History:
    """The history after one more observation. After a gap in the observations, all durations begin again."""
    recent = history if 0 <= now - history.looked <= timings.gap_s else History()
    slow_leader = facts.slow_leader
    if slow_leader or not recent.fast_since:
        fast_since = now
    else:
        fast_since = recent.fast_since

    # A member that does not respond keeps its last known version.
    known = history.versions
    versions = {member.id: member.version or known.get(member.id, "") for member in facts.members}
    has_changed = bool(known) and _have_members_changed(known, versions)
    return History(
        looked=now,
        lost={member.id: recent.lost.get(member.id, now) for member in facts.members if _is_lost(member)},
        versions=versions,
        changed=now if has_changed else history.changed,
        revisions=_with_revision(history.revisions, facts.revision, now, timings.keep_s),
        slow_leader={slow_leader: recent.slow_leader.get(slow_leader, now)} if slow_leader else {},
        fast_since=fast_since,
        fast_at=now if now - fast_since >= timings.fast_leader_s else history.fast_at,
    )


def _have_members_changed(known: Mapping[str, str], versions: Mapping[str, str]) -> bool:
    """Whether a member was added, removed or upgraded. Both map member IDs to versions, which are empty if unknown."""
    if set(known) != set(versions):
        return True
    return any(known[member_id] not in ("", version) for member_id, version in versions.items())


def _is_lost(member: Member) -> bool:
    """Whether a member that has run before is now corrupt, or is known to be down."""
    is_down = not member.responds and not member.is_foreign and not member.may_be_running
    return member.is_started and (is_down or member.is_corrupt)


def _with_revision(
    samples: tuple[tuple[float, int], ...], revision: int, now: float, keep_s: float
) -> tuple[tuple[float, int], ...]:
    """Keep the samples of twice `keep_s`, and drop those from before a restore or a clock step."""
    samples = tuple((at, seen) for at, seen in samples if now - 2 * keep_s <= at <= now and seen <= revision)
    is_sample_due = not samples or now - samples[-1][0] >= keep_s / _REVISION_SAMPLES
    if revision and is_sample_due:
        return (*samples, (now, revision))
    return samples
