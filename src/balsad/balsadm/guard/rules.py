"""The rules for automatic actions: which one is due, and what blocks the others. No clock, socket or file.

    facts      one observation of the cluster
    history    since when its conditions have held
    policy     the enabled actions and their hours
    journal    what all guards of the cluster did

`RULES` has one row per action. Recovering a lost quorum, a reset and a restore are never automatic.

To add an action, add a `Rule` to `RULES`, its name to the `guard.actions` keys in config/keys.py, its minimum interval
to `Timings.between_s`, and the texts `guard.action.NAME`, `guard.done.NAME` and `guard.why.REASON`. Locking, hours, the
action log and the health check afterwards apply to every rule.

An action is a balsadm command, so the runner locks and verifies it; compaction is a single request under the cluster's
lease. An action that finds the cluster locked is cancelled.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.guard.history import ClusterView, History, Member, Timings
from balsad.balsadm.guard.journal import LogState, Reason

MEMBER: Final = "member"
SPACE: Final = "space"
COMPACTION: Final = "compaction"
DEFRAGMENTATION: Final = "defragmentation"
CERTIFICATES: Final = "certificates"
LEADER: Final = "leader"

FREE_BYTES_MIN: Final = 256 << 20
FREE_SHARE_MIN: Final = 0.4
"""A database is defragmented once its free space exceeds both this share and `FREE_BYTES_MIN`."""
REVISIONS_MIN: Final = 1000
"""Fewer are not worth a compaction."""
Hours = tuple[tuple[int, int], ...]
"""Ranges in minutes since local midnight."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    actions: Mapping[str, Hours]
    """The enabled actions."""
    host: str = ""
    """The only machine whose guard may act; empty for any."""
    machine: str = ""
    """This machine."""
    is_shared: bool = True
    """Whether guards on other machines are certain to see the same action log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Decision:
    """A rule's verdict on one action. `about` is a member's name, or empty for the whole cluster.

    `need` is why the action is needed, and `wait` is why it does not begin. Each is None if there is no such reason.
    """

    action: str
    about: str = ""
    need: Reason | None = None
    wait: Reason | None = None
    revision: int = 0
    """The revision to compact at."""

    @property
    def key(self) -> str:
        return f"{self.action} {self.about}"

    @property
    def is_due(self) -> bool:
        return self.need is not None and self.wait is None


@dataclass(frozen=True, slots=True, kw_only=True)
class RuleInputs:
    """The inputs that the module's docstring lists. `journal` is None if the backup target is unreachable."""

    facts: ClusterView
    history: History
    policy: Policy
    journal: LogState | None
    now: float
    timings: Timings


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    find: Callable[[RuleInputs], list[Decision]]
    """At least one decision: `needed(...)`, or a `Decision` without `need`."""
    blockers: Callable[[RuleInputs, str], Iterator[Reason]]
    """What blocks this action on this member, in addition to what blocks every action."""
    command: NextCommand
    """The guard appends --yes and the member's name. Compaction is one request, and has no subcommand."""

    @property
    def title(self) -> str:
        """The action's name in `balsadm audit`."""
        return " ".join(self.command.words).replace("=", " ") or "compact"


def parse_hours(text: str) -> Hours:
    """`always`, or comma-separated ranges such as `23:00-05:00`. Raises ValueError."""
    if text.strip() == "always":
        return ((0, 24 * 60),)
    ranges = []
    for part in text.split(","):
        begin, _, end = part.partition("-")
        first, last = (datetime.strptime(time.strip(), "%H:%M") for time in (begin, end))
        if first == last:
            raise ValueError(part)
        ranges.append((60 * first.hour + first.minute, 60 * last.hour + last.minute))
    return tuple(ranges)


def is_within(hours: Hours, now: float) -> bool:
    """Whether a time is in any of the ranges. One that ends before it begins spans midnight."""
    at = datetime.fromtimestamp(now)
    minute = 60 * at.hour + at.minute

    def contains(first: int, last: int) -> bool:
        if first < last:
            return first <= minute < last
        return minute >= first or minute < last

    return any(contains(first, last) for first, last in hours)


def decide(
    facts: ClusterView, history: History, policy: Policy, journal: LogState | None, now: float, timings: Timings
) -> list[Decision]:
    """The decisions for all enabled actions, most urgent first. `journal` is None if the target is unreachable."""
    inputs = RuleInputs(facts=facts, history=history, policy=policy, journal=journal, now=now, timings=timings)
    return [decision for name, rule in RULES.items() if name in policy.actions for decision in rule.find(inputs)]


def needed(inputs: RuleInputs, action: str, need: Reason, about: str = "", revision: int = 0) -> Decision:
    """The decision for a needed action, with the first thing that blocks it."""
    wait = next(_blockers(inputs, action, about), None)
    return Decision(action=action, about=about, need=need, wait=wait, revision=revision)


# ---- what blocks every action


def _blockers(inputs: RuleInputs, action: str, about: str) -> Iterator[Reason]:
    """Yield the reasons why an action must wait. Only the first is used, so their order decides what is reported."""
    policy, journal = inputs.policy, inputs.journal
    if policy.host and policy.host != policy.machine:
        yield Reason("other-host", {"host": policy.host})
    if not policy.host and not policy.is_shared:
        yield Reason("host-unset")
    if not is_within(policy.actions[action], inputs.now):
        yield Reason("hours")
    if journal is None:
        yield Reason("target")
        return
    yield from _journal_blockers(inputs, journal, action, about)
    yield from _cluster_blockers(inputs)
    yield from RULES[action].blockers(inputs, about)
    if reason := inputs.facts.obstacles.get(Decision(action=action, about=about).key):
        yield Reason("obstacle", {"reason": reason})


def _journal_blockers(inputs: RuleInputs, journal: LogState, action: str, about: str) -> Iterator[Reason]:
    """Yield what the action log forbids: a pause, a window, an open or failed action, or too short an interval."""
    now, window, running = inputs.now, journal.maintenance, journal.open
    if journal.paused_until > now:
        yield Reason("paused", {"time": journal.paused_until})
    if window is not None and window.until > now:
        yield Reason("maintenance", {"operation": window.operation, "time": window.until})
    if running is not None:
        fields = {"action": running.action, "about": running.about, "host": running.host, "time": running.at}
        yield Reason("acts", fields)
    if journal.stopped is not None:
        yield Reason("stopped", {"action": journal.stopped.action, "time": journal.stopped.at})
    for failed in journal.failed:
        if (failed.action, failed.about) == (action, about):
            yield Reason("failed", {"time": failed.at})
    if now < journal.ended + inputs.timings.settle_s:
        yield Reason("settles")
    next_at = journal.begun.get(action, 0.0) + inputs.timings.between_s.get(action, 0.0)
    if now < next_at:
        yield Reason("again", {"time": next_at})


def _cluster_blockers(inputs: RuleInputs) -> Iterator[Reason]:
    """Yield the states in which no action is safe: an unfinished repair, no quorum, or members that are changing."""
    facts = inputs.facts
    if facts.repair:
        yield Reason("repair", {"repair": facts.repair})
    if not facts.has_leader or not _is_majority(facts, [voter for voter in facts.voters if voter.is_in_quorum]):
        yield Reason("no-quorum")
    for member in facts.members:
        if member.is_foreign:
            yield Reason("stranger", {"member": member.name})
        if member.is_learner or not member.is_started:
            yield Reason("joins", {"member": member.name})
    if len({member.minor_version for member in facts.members if member.version}) > 1:
        yield Reason("upgrade")
    if inputs.now < inputs.history.changed + inputs.timings.change_cooldown_s:
        yield Reason("changed")


def _is_majority(facts: ClusterView, members: list[Member]) -> bool:
    return 2 * len(members) > len(facts.voters)


def unhealthy_members(inputs: RuleInputs, _about: str) -> Iterator[Reason]:
    """The blockers of an action that needs every member."""
    for member in inputs.facts.members:
        if not member.is_healthy:
            yield Reason("unwell", {"member": member.name})


# ---- a member that is down or corrupt


def _find_lost_members(inputs: RuleInputs) -> list[Decision]:
    """Return a decision for each voter that is down or corrupt. One that may still serve others always waits."""
    decisions = []
    for voter in inputs.facts.voters:
        if since := inputs.history.lost.get(voter.id, 0.0):
            fields = {"member": voter.name, "minutes": int((inputs.now - since) // 60)}
            need = Reason("corrupt" if voter.responds else "dead", fields)
            decisions.append(needed(inputs, MEMBER, need, voter.name))
        elif not voter.responds and voter.may_be_running:
            need = Reason("silent", {"member": voter.name})
            decisions.append(Decision(action=MEMBER, about=voter.name, need=need, wait=Reason("connected")))
    if not decisions:
        return [Decision(action=MEMBER)]
    return sorted(decisions, key=lambda decision: not decision.is_due)  # the due ones first


def _member_blockers(inputs: RuleInputs, name: str) -> Iterator[Reason]:
    """Yield the reasons not to replace a lost member: the others are not healthy enough, or it may still come back."""
    facts, timings = inputs.facts, inputs.timings
    lost = next(voter for voter in facts.voters if voter.name == name and voter.id in inputs.history.lost)
    others = [voter for voter in facts.voters if voter is not lost]
    if not _is_majority(facts, [other for other in others if other.is_healthy]):
        yield Reason("majority-needed", {"member": name})
    for other in others:
        if other.is_corrupt:
            yield Reason("others-differ", {"member": other.name})
    if inputs.now < inputs.history.lost[lost.id] + timings.member_s:
        yield Reason("patience", {"minutes": int(timings.member_s // 60)})


# ---- space


def _find_full_database(inputs: RuleInputs) -> list[Decision]:
    return [needed(inputs, SPACE, Reason("full")) if inputs.facts.is_full else Decision(action=SPACE)]


def _space_blockers(inputs: RuleInputs, _about: str) -> Iterator[Reason]:
    """If a voter is unhealthy, the others must be able to spare one: it does not serve while it is defragmented."""
    voters = inputs.facts.voters
    healthy = [voter for voter in voters if voter.is_healthy]
    if len(healthy) < len(voters) and not _is_majority(inputs.facts, healthy[:-1]):
        yield Reason("spare", {"member": next(voter.name for voter in voters if not voter.is_healthy)})


def _find_fragmentation(inputs: RuleInputs) -> list[Decision]:
    for voter in inputs.facts.voters:
        if not voter.in_use:  # not reported, as by etcd before 3.4
            continue
        free = voter.size - voter.in_use
        is_fragmented = free > FREE_BYTES_MIN and free > FREE_SHARE_MIN * voter.size
        if voter.is_healthy and is_fragmented and not inputs.facts.is_full:
            need = Reason("free", {"member": voter.name, "share": 100 * free // voter.size, "free": free >> 20})
            return [needed(inputs, DEFRAGMENTATION, need)]
    return [Decision(action=DEFRAGMENTATION)]


def _find_old_revisions(inputs: RuleInputs) -> list[Decision]:
    """Decide whether to compact at the revision of `Timings.keep_s` ago, unless another program compacts."""
    facts = inputs.facts
    if facts.compactor:
        return [Decision(action=COMPACTION, wait=Reason("compactor", {"who": facts.compactor}))]
    revision = inputs.history.revision_before(inputs.now - inputs.timings.keep_s)
    if revision - facts.compacted < REVISIONS_MIN:
        return [Decision(action=COMPACTION)]
    need = Reason("history", {"count": revision - facts.compacted})
    return [needed(inputs, COMPACTION, need, revision=revision)]


# ---- certificates


def _find_expiring_certificates(inputs: RuleInputs) -> list[Decision]:
    expiring = sorted(about for finding, about in inputs.facts.findings if finding == "cert-expiry")
    if not expiring:
        return [Decision(action=CERTIFICATES)]
    return [needed(inputs, CERTIFICATES, Reason("expiring", {"names": ", ".join(expiring)}))]


# ---- a leader with a slow disk


def _find_slow_leader(inputs: RuleInputs) -> list[Decision]:
    name = inputs.facts.slow_leader
    if not name or len(inputs.facts.voters) == 1:
        return [Decision(action=LEADER)]
    return [needed(inputs, LEADER, Reason("slow-disk", {"member": name}), name)]


def _leader_blockers(inputs: RuleInputs, name: str) -> Iterator[Reason]:
    """If the load makes every leader's disk slow, the first move does not help, and there is never a second one."""
    history, timings = inputs.history, inputs.timings
    yield from unhealthy_members(inputs, name)
    for other in inputs.facts.slow_disks:
        if other != name:
            yield Reason("also-slow", {"member": other})
    if inputs.journal is not None and inputs.journal.begun.get(LEADER, 0.0) > history.fast_at:
        yield Reason("moved-before", {"hours": int(timings.fast_leader_s // 3600)})
    if inputs.now < history.slow_leader[name] + timings.slow_leader_s:
        yield Reason("slow-briefly", {"minutes": int(timings.slow_leader_s // 60)})


RULES: Final[Mapping[str, Rule]] = {
    MEMBER: Rule(find=_find_lost_members, blockers=_member_blockers, command=balsadm("recover member")),
    SPACE: Rule(find=_find_full_database, blockers=_space_blockers, command=balsadm("recover space")),
    COMPACTION: Rule(find=_find_old_revisions, blockers=unhealthy_members, command=balsadm("")),
    DEFRAGMENTATION: Rule(
        find=_find_fragmentation, blockers=unhealthy_members, command=balsadm("recover space", "--keep=all")
    ),
    # An unhealthy member does not block a renewal: its certificate may be the cause, and no running member restarts.
    CERTIFICATES: Rule(
        find=_find_expiring_certificates,
        blockers=lambda _situation, _about: iter(()),
        command=balsadm("certs renew", "--within=30d"),
    ),
    LEADER: Rule(find=_find_slow_leader, blockers=_leader_blockers, command=balsadm("recover leader")),
}
"""In order of urgency: the first action that is due begins."""
