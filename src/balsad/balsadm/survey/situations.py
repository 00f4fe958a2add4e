"""The table of situations: from the facts of a survey to the way out. It is pure, and the only source of repair advice.

`status`, `doctor`, the guard, the web UI and refusals print a situation's commands; `balsadm recover` runs its action.
Each member first gets one `Condition` (conditions.py).
The rows that match are returned in this order, and the first is the way out:

    situation            when                                                       way out
    operation-running    an operation holds its journal                             wait
    interrupted          an operation has not finished                              recover resume, given a quorum
    not-found            no member is known                                         run on a member's host
    two-histories        a rival, or an absent member, has writes that we lack      --from MEMBER
    clone                a member has run on a copy of another's data               stop it, restart the other
    address-changed      a host has lost its member's address                       --address MEMBER=ADDRESS
    certificates         a member fails, and a certificate is expired or misnamed   certs renew
    stopped              members are stopped or hung, and have their data           start them
    blocked              a cause outside the data keeps a member from working       that cause's fix
    without a quorum:
    unmanaged, unvisited, unexamined   a host that could restore it was not examined
    rejected, partitioned              a majority runs
    out-of-reach         no member's host responds                                  check from another machine
    majority-absent      hosts are unreachable or blank                             --gone MEMBER,...
    majority-without-data                                                           recover quorum
    only-damaged-data    no member has intact data                                  recover data, or a newer backup
    no-data                                                                         --from BACKUP
    with a quorum:
    forced               force-new-cluster is still set                             restart --unset
    full                 the NOSPACE alarm                                          recover space
    without-data         data is missing, damaged, outdated or divergent            recover member
    absent, blank        the host is unreachable, or has no etcd                    --gone MEMBER
    (one row for each remaining condition, none of which changes data by itself)
    files-deleted        a serving member's db file or log was deleted              recover member, recover space
    replacement          a lost member was removed, and its new host is known       member add
    removed              this machine's member is not in the member list            recover member
    healthy, unexplained no other row matches

A way out that depends on a fact that only the operator knows has a `Question`, and no action until `Answers` has it.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.cluster.verdict import Health, quorum_of
from balsad.balsadm.survey.conditions import Answers as Answers
from balsad.balsadm.survey.conditions import Condition, condition_of, has_new_address
from balsad.balsadm.survey.evidence import DataState, HostAccess
from balsad.balsadm.survey.facts import Facts, MemberFacts

RECOVER: Final = "balsadm recover"
START: Final = ("start",)
"""The one action that is no balsadm command."""
_ADDRESS: Final = "ADDRESS"


class Question(StrEnum):
    """The values are the last part of the text ID `question.VALUE`."""

    NONE = ""
    LOST = "lost"
    ADDRESS = "address"
    HISTORY = "history"
    SOURCE = "source"
    AGREE = "agree"
    """Whether the condition of the situation's command holds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """`id` and `facts` select and fill the text `situation.ID`, which ends by introducing `command`."""

    id: str
    members: tuple[str, ...] = ()
    command: str = ""
    otherwise: str = ""
    """For another answer, or if `command` does not help. The text says which."""
    action: tuple[str, ...] = ()
    """The arguments of the balsadm command that `recover` runs, or START."""
    question: Question = Question.NONE
    facts: Mapping[str, object] = field(default_factory=dict)

    @property
    def fields(self) -> dict[str, object]:
        """For its text and for JSON output."""
        return {"id": self.id, "members": ", ".join(self.members), **self.facts}


_RUNNING: Final = (
    Condition.SERVING,
    Condition.WAITING,
    Condition.LAGGING,
    Condition.REJECTING,
    Condition.NOT_LISTENING,
)
_STARTABLE: Final = (Condition.STOPPED, Condition.HUNG)
_NOT_EXAMINED: Final = (Condition.UNVISITED, Condition.UNEXAMINED, Condition.UNMANAGED)


def situations(facts: Facts, answers: Answers | None = None) -> list[Situation]:
    """All that apply, the way out first. There is always one."""
    table = _Table(facts, answers or Answers())
    return list(table.rows()) or [Situation(id="healthy" if facts.has_quorum else "unexplained")]


def situation_of(facts: Facts, member: str = "") -> Situation:
    """The way out for one member, or for the cluster. Without a quorum, or during an operation, they are the same."""
    first, *others = situations(facts)
    if facts.repair is not None or not facts.has_quorum:
        return first
    # A situation without members, such as a full database, is that of a finding about the whole cluster.
    own = (item for item in (first, *others) if member in item.members or not (member or item.members))
    return next(own, first)


def _names(members: Sequence[MemberFacts]) -> tuple[str, ...]:
    return tuple(member.name for member in members)


def _recover(*arguments: str) -> str:
    return command_line("balsadm", "recover", *arguments)


def _gone(members: Sequence[MemberFacts]) -> tuple[str, ...]:
    return ("--gone", ",".join(_names(members))) if members else ()


def _revision(member: MemberFacts) -> int:
    return member.revision or member.host.revision


def _is_forgotten(member: MemberFacts) -> bool:
    """It has served keys, and the cluster has never seen it: the others have started again without their data."""
    return member.health is Health.UNSTARTED and member.host.has_served and member.host.revision > 1


def _last_index(member: MemberFacts) -> int:
    """0 if it is unknown. The log of a running member may be longer."""
    return member.applied or member.host.log_end[1]


class _Table:
    def __init__(self, facts: Facts, answers: Answers) -> None:
        self.facts = facts
        self.answers = answers
        self.conditions = [(member, condition_of(member, facts, answers)) for member in facts.members]
        self.quorum = quorum_of(len(facts.voters))

    def having(self, *conditions: Condition) -> list[MemberFacts]:
        return [member for member, condition in self.conditions if condition in conditions]

    def have_quorum(self, *conditions: Condition) -> bool:
        return sum(not member.is_learner for member in self.having(*conditions)) >= self.quorum

    def rows(self) -> Iterator[Situation]:
        if self.facts.repair is not None:
            yield from self.stopped_bystanders()
            yield self.open_operation()
            return
        if not self.facts.members:
            reason = self.facts.local_obstacle
            yield Situation(id="not-startable", facts={"reason": reason}) if reason else Situation(id="not-found")
            return
        yield from self.two_histories()
        yield from self.clones()
        yield from self.changed_addresses()
        yield from self.certificates()
        # A cause that keeps the quorum away comes before a start that would not bring it back.
        start, blocked = list(self.stopped()), list(self.blocked())
        if self.facts.has_quorum or self.have_quorum(*_RUNNING, *_STARTABLE):
            yield from (*start, *blocked)
        else:
            yield from blocked
        yield from self.with_quorum() if self.facts.has_quorum else self.without_quorum()

    # ---- with or without a quorum

    def stopped_bystanders(self) -> Iterator[Situation]:
        """An interrupted operation needs a quorum, and does not start members that it has not changed."""
        repair = self.facts.repair
        if repair is not None and not repair.is_running and not self.facts.has_quorum and not self.answers.gone:
            changed = repair.changed_members
            yield from (item for item in self.stopped() if changed is not None and changed.isdisjoint(item.members))

    def open_operation(self) -> Situation:
        assert self.facts.repair is not None
        if self.facts.repair.is_running:
            return Situation(id="operation-running", command="balsadm status --watch")
        if self.answers.gone:  # it cannot finish without those hosts
            return Situation(id="interrupted", command=_recover("abandon"), action=("recover", "abandon"))
        lost = [member for member in self.having(Condition.ABSENT, Condition.BLANK) if member.host.host]
        return Situation(
            id="interrupted-absent" if lost else "interrupted",
            members=_names(lost),
            command=_recover("resume"),
            otherwise=_recover(*_gone(lost)) if lost else _recover("abandon"),
            action=("recover", "resume"),
        )

    def two_histories(self) -> Iterator[Situation]:
        """Also members that have restarted empty and elected a leader, while one that is down has the data."""
        facts, serving = self.facts, self.having(Condition.SERVING, Condition.WAITING, Condition.LAGGING)
        ahead = {rival.name for rival in facts.rivals if rival.is_member}
        serving = [member for member in serving if member.responds and member.name not in ahead]
        ours = max((*serving, *self.having(Condition.STOPPED)), key=_revision, default=None)
        others = {rival.name: rival.revision for rival in facts.rivals}
        if facts.has_quorum:
            ours = max(serving, key=_revision, default=None)
            reached = max(map(_revision, serving), default=0)
            down = [member for member in facts.members if not member.responds and not member.is_zombie]
            # One that follows the leader may have received writes since the others were asked.
            term = max((member.term for member in serving), default=0)
            down = [member for member in down if not (member.host.is_running and member.host.log_end[0] >= term)]
            others |= {member.name: member.host.revision for member in down if member.host.revision > reached > 0}
            others |= {member.name: member.host.revision for member in down if _is_forgotten(member)}
        elif ours is not None:
            own_ids = {"", *(member.id for member in facts.members)}
            foreign = [member for member in self.having(Condition.WITHOUT_DATA) if member.host.data_of not in own_ids]
            others |= {member.name: _revision(member) for member in foreign if _revision(member) > _revision(ours)}
        if not others or ours is None:
            return
        theirs = max(others, key=others.__getitem__)
        is_recorded = bool(facts.recorded_id) and facts.recorded_id == ours.cluster_id
        is_ours_first = (is_recorded and bool(facts.rivals)) or _revision(ours) >= others[theirs]
        is_ours_first &= not ahead and not any(map(_is_forgotten, facts.members))
        first, second = (ours.name, theirs) if is_ours_first else (theirs, ours.name)
        source, action = self.answers.source, tuple[str, ...]()
        if source in others or source in _names(facts.members):
            is_minority = facts.has_quorum and source not in others and others.keys() <= set(_names(facts.members))
            action = ("recover", "member", theirs) if is_minority else ("recover", "reset", "--from", source)
            action += () if is_minority else _gone([item for item in facts.members if item.name in self.answers.gone])
        sides = {"ours": ", ".join(_names(serving or [ours])), "revision": _revision(ours)}
        is_stray = facts.has_quorum and is_ours_first and list(others) == [theirs] and theirs in _names(facts.members)
        yield Situation(
            id="two-histories",
            members=tuple(others),
            command=_recover("member", theirs) if is_stray else _recover("--from", first),
            otherwise=_recover("--from", second, "--dry-run"),
            action=action,
            question=Question.HISTORY,
            facts={**sides, "other_revision": others[theirs], "first": first, "second": second},
        )

    def clones(self) -> Iterator[Situation]:
        """A member that ran on another's data has published its own name and URL for that one, until that restarts."""
        renamed = {member.id: member for member in self.facts.members if member.name == member.id and member.start}
        for member in self.facts.members:
            if (original := renamed.get(member.host.data_of)) and member.host.stop_command:
                command, facts = f"{member.host.stop_command} && {original.start}", {"original": original.id}
                yield Situation(id="clone", members=(member.name,), command=command, otherwise=RECOVER, facts=facts)

    def changed_addresses(self) -> Iterator[Situation]:
        moved, given = self.having(Condition.MOVED), self.answers.addresses
        if self.facts.has_quorum:
            for member in moved:
                is_known = has_new_address(member, self.answers)
                action = ("member", "move", member.name, "--to", given[member.name]) if is_known else ()
                yield self.ask_addresses([member], action)
        elif moved and not self.have_quorum(*_RUNNING, *_STARTABLE):
            unknown = [member for member in self.having(Condition.ABSENT) if member.name not in self.answers.gone]
            is_known = not unknown and all(has_new_address(member, self.answers) for member in moved)
            yield self.ask_addresses([*moved, *unknown], self.new_members() if is_known else ())

    def ask_addresses(self, members: Sequence[MemberFacts], action: tuple[str, ...]) -> Situation:
        def proposed(member: MemberFacts) -> str:
            only = member.host.addresses[0] if len(member.host.addresses) == 1 else _ADDRESS
            return f"{member.name}={self.answers.addresses.get(member.name, only)}"

        command = _recover("--address", ",".join(map(proposed, members)))
        names = _names(members)
        return Situation(id="address-changed", members=names, command=command, action=action, question=Question.ADDRESS)

    def new_members(self) -> tuple[str, ...]:
        """A new cluster of the same members and data, at the addresses that the operator has given."""
        entries = []
        for member in self.facts.members:
            for url in member.peer_urls[:1] if not member.is_zombie else ():
                parts, host = urlsplit(url), self.answers.addresses.get(member.name, "").rpartition("@")[2]
                if host and member.name not in self.answers.gone:
                    url = f"{parts.scheme}://{f'[{host}]' if ':' in host else host}:{parts.port}"
                entries.append(f"{member.name}={url}")
        return ("recover", "quorum", "--members", ",".join(entries), *_gone(self.having(Condition.ABSENT)))

    def certificates(self) -> Iterator[Situation]:
        facts, failing = self.facts, self.having(Condition.WAITING, Condition.REJECTING)
        failing = [member for member in failing if member.health is not Health.ACCESS_DENIED]
        is_invalid = any(item.expires_at <= facts.now or not item.is_for_host for item in facts.certificates)
        # A log may be out of date. Without a running majority, the members fail whatever their certificates are.
        is_logged = self.have_quorum(*_RUNNING) and any(member.host.has_bad_certificate for member in failing)
        if failing and (is_invalid or facts.has_expired_ca or is_logged):
            action = ("certs", "renew", *(("--ca",) if facts.has_expired_ca else ()))
            command = command_line("balsadm", *action)
            yield Situation(id="certificates", members=_names(failing), command=command, action=action)

    def stopped(self) -> Iterator[Situation]:
        if members := self.first_to_start():
            failed = [member for member in members if member.host.has_failed]
            suspect = [member for member in failed if not member.host.has_failed_on_settings]
            otherwise = self.data_repair(suspect[0]) if suspect else ""
            situation_id = "failed" if failed else "stopped"
            yield Situation(
                id=situation_id, members=_names(members), command=RECOVER, otherwise=otherwise, action=START
            )

    def first_to_start(self) -> list[MemberFacts]:
        """Members that were rolled back to an older copy must not elect a leader without the one that has more.

        So until there is a leader, fewer than a quorum of the members with shorter logs may run.
        """
        startable, running = self.having(*_STARTABLE), self.having(*_RUNNING)
        longest = max(map(_last_index, (*startable, *running, *self.having(Condition.BLOCKED))), default=0)
        behind = [member for member in (*running, *startable) if 0 < _last_index(member) < longest]
        behind = [member for member in behind if not member.is_learner]
        later = [] if self.facts.has_quorum else behind[self.quorum - 1 :]
        return [member for member in startable if member not in later]

    def data_repair(self, member: MemberFacts) -> str:
        """For a member whose data may be damaged, although nothing has shown that."""
        if self.facts.has_quorum:
            return _recover("member", member.name)
        return _recover("data" if len(self.facts.voters) == 1 else "quorum")

    def blocked(self) -> Iterator[Situation]:
        """One for each kind of cause, with the commands for all its hosts."""
        kinds: dict[str, dict[str, str]] = {}
        for member in self.having(Condition.BLOCKED):
            assert member.host.obstacle is not None
            kinds.setdefault(member.host.obstacle.id, {})[member.name] = member.host.obstacle.command
        for commands in kinds.values():
            ordered = sorted(dict.fromkeys(filter(None, commands.values())), key=lambda line: line.startswith("ssh "))
            yield Situation(id="blocked", members=tuple(commands), command="; ".join(ordered), otherwise=RECOVER)

    def not_examined(self, members: Sequence[MemberFacts]) -> Situation:
        """The way out is to get at the hosts. `members` have one of the conditions `_NOT_EXAMINED`."""
        first, names = members[0], _names(members)
        starts = "; ".join(dict.fromkeys(member.start for member in members if member.start))
        if first.crashes or first.host.is_pod:
            command = first.crash_log or starts or first.host.log_command
            return Situation(id="pod", members=names, command=command, otherwise=self.data_repair(first))
        match first.host.access:
            case HostAccess.NOT_VISITED:
                return Situation(id="unvisited", members=names, command=RECOVER)
            case HostAccess.UNMANAGED:
                facts = {"installer": first.host.reason}
                return Situation(
                    id="unmanaged", members=names, command=starts, otherwise=self.data_repair(first), facts=facts
                )
            case HostAccess.UNCLEAR:
                if command := first.host.command or starts:
                    return Situation(id="unclear", members=names, command=command, otherwise=self.data_repair(first))
                return Situation(id="unclear-start", members=names, command=self.data_repair(first))
        lost = members if self.facts.has_quorum else [*members, *self.having(Condition.ABSENT, Condition.BLANK)]
        return Situation(
            id="changed-key" if first.host.access is HostAccess.CHANGED_KEY else "no-access",
            members=names,
            command=first.host.command,
            otherwise=_recover(*_gone(lost)),
        )

    def running_but_failing(self, member: MemberFacts, condition: Condition) -> Situation:
        names = (member.name,)
        if condition is Condition.LAGGING:
            return Situation(id="lagging", members=names, command="balsadm top --once")
        if condition is Condition.NOT_LISTENING:
            return Situation(id="not-listening", members=names, command=member.host.log_command or _probe(member))
        if member.health is Health.ACCESS_DENIED:
            command = self.facts.etcdctl("endpoint", "status", endpoints=member.client_urls[:1])
            return Situation(id="access-denied", members=names, command=command)
        if condition is Condition.REJECTING or member.host.logs_rejection:
            return Situation(id="rejected", members=names, command="balsadm certs")
        return Situation(id="partitioned", members=names, command=_probe(member))

    # ---- without a quorum

    def without_quorum(self) -> Iterator[Situation]:
        unexamined = self.having(*_NOT_EXAMINED)
        if unexamined and not self.have_quorum(*_RUNNING):
            yield self.not_examined(unexamined)
        if self.have_quorum(*_RUNNING):
            for condition in (Condition.REJECTING, Condition.NOT_LISTENING, Condition.WAITING):
                yield from (self.running_but_failing(member, condition) for member in self.having(condition)[:1])
        # A new cluster can lose writes, so it is offered only if nothing else can bring the old one back.
        elif not (unexamined or self.having(Condition.BLOCKED, Condition.MOVED)):
            if not self.have_quorum(*_RUNNING, *_STARTABLE):
                yield self.new_cluster()

    def new_cluster(self) -> Situation:
        lost, answers = self.having(Condition.ABSENT, Condition.BLANK), self.answers
        readdress = _recover("--address", ",".join(f"{member.name}={_ADDRESS}" for member in lost))
        if len(lost) == len(self.facts.members):
            restore = command_line("balsadm", "restore", "BACKUP", "--members", "NAME=URL")
            return Situation(
                id="out-of-reach", members=_names(lost), command=readdress, otherwise=restore, question=Question.ADDRESS
            )
        survivors = self.having(*_RUNNING, *_STARTABLE)
        if not answers.gone.issuperset(_names(lost)):
            is_rebuild = bool(survivors) and not self.having(Condition.BLANK)
            return Situation(
                id="majority-absent",
                members=_names(lost),
                command=_recover(*(("quorum",) if is_rebuild else ()), *_gone(lost)),
                otherwise=readdress,
                question=Question.LOST,
            )
        if answers.source and answers.source not in _names(self.facts.members):
            action = ("restore", answers.source, *_gone(lost))
            return Situation(id="restore", command=command_line("balsadm", *action), action=action)
        if survivors:
            source = ("--from", answers.source) if answers.source else ()
            action = ("recover", "quorum", *_gone(lost), *source)
            names, facts = (
                _names(self.having(Condition.WITHOUT_DATA) + lost),
                {"survivors": ", ".join(_names(survivors))},
            )
            command = command_line("balsadm", *action)
            richest = max(self.having(Condition.WITHOUT_DATA), key=_revision, default=None)
            otherwise = ""
            if (
                richest
                and richest.host.data is DataState.DAMAGED
                and _revision(richest) > max(map(_revision, survivors))
            ):
                otherwise = _recover("data", "--from", richest.name, *_gone(lost), "--dry-run")
            return Situation(
                id="majority-without-data",
                members=names,
                command=command,
                otherwise=otherwise,
                action=action,
                facts=facts,
            )
        return self.without_survivor(_gone(lost))

    def without_survivor(self, gone: tuple[str, ...]) -> Situation:
        """Salvage comes first unless a backup is known to have all that the damaged files have."""
        damaged = [member for member in self.facts.members if member.host.data is DataState.DAMAGED]
        best = max(damaged, key=lambda member: (member.host.log_end, member.host.revision), default=None)
        saved = self.facts.restorable_revision
        restore = ("restore", "latest", *gone)
        if best is not None and not 0 < best.host.revision < saved:
            salvage = ("recover", "data", *(("--from", best.name) if len(self.facts.members) > 1 else ()), *gone)
            otherwise = command_line("balsadm", *restore) if saved else _recover("--from", "FILE", *gone)
            command = command_line("balsadm", *salvage)
            return Situation(
                id="only-damaged-data", members=(best.name,), command=command, otherwise=otherwise, action=salvage
            )
        if saved:
            command, facts = command_line("balsadm", *restore), {"revision": saved}
            otherwise = _recover("--from", "FILE", *gone)
            return Situation(id="backup-only", command=command, otherwise=otherwise, action=restore, facts=facts)
        is_from_settings = not any(member.has_id for member in self.facts.members)
        otherwise = _recover("--endpoints", "URL") if is_from_settings else ""
        command = _recover("--from", "FILE", *gone)
        return Situation(id="no-data", command=command, otherwise=otherwise, question=Question.SOURCE)

    # ---- with a quorum

    def with_quorum(self) -> Iterator[Situation]:
        action: tuple[str, ...]
        for member in (member for member in self.having(Condition.SERVING) if member.host.forces_new_cluster):
            action = ("restart", member.name, "--unset", "force-new-cluster")
            yield Situation(
                id="forced", members=(member.name,), command=command_line("balsadm", *action), action=action
            )
        if "NOSPACE" in self.facts.alarms.values():
            yield Situation(id="full", command=_recover("space"), action=("recover", "space"))
        if "CORRUPT" in self.facts.alarms.values() and not self.having(Condition.WITHOUT_DATA):
            yield Situation(id="corrupt", members=(self.facts.title,), command=self.facts.etcdctl("endpoint", "hashkv"))
        for member in self.having(Condition.WITHOUT_DATA):
            action = ("recover", "member", member.name)
            if (divergence := self.facts.divergent.get(member.name)) and not divergence.is_outvoted:
                yield self.conditional("divergent-tie", member.name, action)
                continue
            yield Situation(id="without-data", members=(member.name,), command=_recover(*action[1:]), action=action)
        for member, condition in self.conditions:
            if condition in (Condition.ABSENT, Condition.BLANK):
                yield self.lost_host(member, condition)
            elif condition in _NOT_EXAMINED:
                yield self.not_examined([member])
            elif condition in _RUNNING and condition is not Condition.SERVING:
                yield self.running_but_failing(member, condition)
            elif condition is Condition.UNSTARTED:
                yield self.unstarted(member)
            elif condition is Condition.ZOMBIE:  # recovering it would overwrite the member that took its place
                command = self.facts.etcdctl("member", "remove", member.id)
                yield Situation(id="zombie", members=(member.id,), command=command)
        for member in (member for member in self.having(Condition.SERVING) if member.host.deleted_path):
            command, facts = member.host.recreation, {"path": member.host.deleted_path, "host": member.host.host}
            action = tuple(shlex.split(command)[1:])
            yield Situation(id="files-deleted", members=(member.name,), command=command, action=action, facts=facts)
        yield from self.unlisted()

    def unstarted(self, member: MemberFacts) -> Situation:
        if member.host.installed_name and member.host.data in (DataState.DAMAGED, DataState.OUTDATED):
            action = ("recover", "member", member.host.installed_name, "--peer-url", member.peer_urls[0])
            return Situation(id="without-data", members=(member.name,), command=_recover(*action[1:]), action=action)
        # --gone refuses it if it has started since.
        removal = self.conditional("unstarted", member.name, ("member", "remove", member.id, "--gone"))
        if member.host.installed_name and member.host.data is DataState.MISSING and not member.host.is_running:
            action = ("recover", "member", member.host.installed_name, "--peer-url", member.peer_urls[0])
            return replace(self.conditional("unjoined", member.name, action), otherwise=removal.command)
        return removal

    def lost_host(self, member: MemberFacts, condition: Condition) -> Situation:
        is_blank = condition is Condition.BLANK
        return Situation(
            id="blank" if is_blank else "absent",
            members=(member.name,),
            command=_recover(*_gone([member])),
            otherwise=_recover("--address", f"{member.name}={_ADDRESS}"),
            action=("member", "remove", member.name, "--gone") if member.name in self.answers.gone else (),
            question=Question.LOST,
        )

    def unlisted(self) -> Iterator[Situation]:
        action: tuple[str, ...]
        for name, address in self.answers.addresses.items():
            if name in self.answers.gone and name not in _names(self.facts.members):
                action = ("member", "add", name, "--host", address)
                command = command_line("balsadm", *action)
                yield Situation(id="replacement", members=(name,), command=command, action=action)
        if (removed := self.facts.removed_here) is not None and removed.name not in self.answers.gone:
            action = ("recover", "member", removed.name, "--peer-url", removed.peer_urls[0])
            yield self.conditional("removed", removed.name, action)

    def conditional(self, situation_id: str, member: str, action: tuple[str, ...]) -> Situation:
        """Its command is run only after the operator has agreed to the condition in its text."""
        command = command_line("balsadm", *action)
        return Situation(id=situation_id, members=(member,), command=command, question=Question.AGREE)


def _probe(member: MemberFacts) -> str:
    return url_test_command(next(iter((*member.peer_urls, *member.client_urls)), "URL"))


def url_test_command(url: str) -> str:
    """It tests the network, not the certificates."""
    return f"curl -v{'k' if url.startswith('https') else ''} --max-time 5 {quote(url.rstrip('/') + '/version')}"
