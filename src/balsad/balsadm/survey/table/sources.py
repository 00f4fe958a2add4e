"""Rules that choose between copies of the data. The first advice keeps the most keys."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts
from balsad.balsadm.survey.readings.host import DataState, HostAccess
from balsad.balsadm.survey.table import blockers, members
from balsad.balsadm.survey.table.actions import (
    KeepCurrent,
    Rebuild,
    RecoverMember,
    RecoverQuorum,
    RecoveryAction,
    Reset,
    RestoreCopy,
    SalvageData,
)
from balsad.balsadm.survey.table.case import (
    ADDRESS,
    INTACT,
    NOT_EXAMINED,
    STARTABLE,
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.copy_order import ranked
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    offered,
    recover_with,
    repaired_by,
)

# ---- the cluster serves, or would after a start


def other_histories(case: Case) -> Iterator[Situation]:
    """Only the operator knows which history the applications need."""
    facts, others = case.facts, _competing(case)
    candidates = [member for member in case.having(*INTACT) if member.responds or not facts.has_quorum]
    if 0 < sum(rival.is_member for rival in facts.rivals) < case.quorum:  # too few to replace those that they outvote
        candidates += [member for member in facts.members if member.name in facts.divergent]
    own = [member for member in candidates if all(copy.name != member.name for copy in others)]
    if not others or not own:
        return
    action = _keep_history(case, others) if case.answers.source else None
    if action is not None:  # it would be refused, or its members would not come back
        yield from blockers.certificates(case)
        yield from blockers.blocked(case, only="ownership")  # new data gets the owner of the old
        yield from () if isinstance(action, Rebuild) else members.forced(case)
    cloned = {member.host.data_of for member in facts.members}  # what such a member reports may be its clone's
    sources = [member for member in own if member.id not in cloned] or own
    ours = _current_copy(facts, sources)
    if (situation := _advise(case, ours, others)) is not None:
        yield replace(situation, action=action, facts={"ours": ", ".join(names_of(own)), **situation.facts})


def _current_copy(facts: Facts, members: Sequence[MemberFacts]) -> DataCopy:
    copies = ranked(_copy_of(facts, member) for member in members)
    return next((copy for copy in copies if copy.relation is Relation.CURRENT), copies[0])


def _advise(case: Case, ours: DataCopy, others: Sequence[DataCopy]) -> Situation | None:
    """The choice between the current data and the best other copy. None if the members should be started first."""
    facts, theirs = case.facts, others[0]
    servers = tuple(copy.name for copy in others if copy.is_server)
    is_ours_first = _can_merge(theirs) or _is_preferred(facts, ours, theirs)
    if is_ours_first and not (facts.has_quorum or servers or case.answers.source):
        return None
    first, second = (ours, theirs) if is_ours_first else (theirs, ours)
    keep, go_back = recover_with("--from", ours.name), recover_with("--from", theirs.name, "--dry-run")
    choice = Situation(
        SituationId.TWO_HISTORIES if servers else SituationId.WRITES_ELSEWHERE,
        servers if theirs.name in servers else (theirs.name, *servers),
        command=recover_with("--from", first.name),
        otherwise=recover_with("--from", second.name, *(["--dry-run"] if servers or is_ours_first else [])),
        question=Question.HISTORY,
        copies=(first, second, *others[1:]),
        facts={
            "revision": ours.revision,
            "other_revision": theirs.revision,
            "first": first.name,
            "second": second.name,
        },
    )

    if theirs.unknown is not None:
        show = command_line("balsadm", "diff", "--from", theirs.name) if facts.has_quorum else go_back
        command = recover_with("--user", "root") if theirs.unknown.needs_login else show
        fields = {**choice.facts, "reason": theirs.unknown.reason}
        return replace(choice, id=SituationId.UNCOMPARED, command=command, otherwise=keep, facts=fields)
    if theirs.comparison is None and not facts.are_copies_read:  # `status` and the guard do not read keys
        return replace(choice, command=RECOVER, otherwise="", facts={**choice.facts, "variant": "unread"})
    if _can_merge(theirs) and facts.has_quorum:
        merge = command_line("balsadm", "restore", theirs.name, "--merge")
        choice = replace(choice, id=SituationId.WRITES_ELSEWHERE, facts={**choice.facts, "variant": "merge"})
        return replace(choice, command=merge, otherwise=keep, way_back=go_back)
    if facts.has_quorum and is_ours_first and len(others) == 1 and theirs.kind is CopyKind.MEMBER:
        return replace(choice, command=RecoverMember(theirs.name, theirs.peer_url).line)
    return choice


def _can_merge(copy: DataCopy) -> bool:
    """Whether it is a file, and a merge keeps keys that either side alone would lose."""
    comparison = copy.comparison
    if comparison is None or comparison.common is None or copy.is_server or not copy.is_trusted:
        return False
    return copy.relation is Relation.DIVERGED and len(comparison.theirs.own) > len(comparison.theirs.leased)


def _is_preferred(facts: Facts, ours: DataCopy, theirs: DataCopy) -> bool:
    """Whether the current data is advised first. Nothing replaces it without a comparison."""
    if theirs.comparison is None:
        return True
    # The keys of a stranger at a member's address do not count against the cluster that balsadm knows.
    is_recorded = bool(facts.rivals) and facts.recorded_id == ours.cluster_id != ""
    if is_recorded and theirs.comparison.common is None and theirs.relation is Relation.DIVERGED:
        return True
    return ranked([ours, theirs])[0] is ours


def _competing(case: Case) -> list[DataCopy]:
    """The copies between which and the current data the operator must choose, the best first."""
    facts = case.facts
    found = {copy.name: copy for copy in facts.copies}
    copies = {name: copy for name, copy in found.items() if copy.is_missed}
    if not case.can_serve:  # the source of a new cluster is chosen later, unless a server has a history of its own
        copies = {name: copy for name, copy in copies.items() if copy.is_server and not copy.is_damaged}
    for rival in facts.rivals:
        kind = CopyKind.MEMBER if rival.name in names_of(facts.members) else CopyKind.UNLISTED
        copy = found.get(rival.name, DataCopy(kind=kind, name=rival.name, relation=Relation.UNKNOWN))
        copies[rival.name] = replace(copy, revision=rival.revision, is_running=True)
    if not copies and case.answers.source in names_of(facts.members):  # the operator chooses, instead of the majority
        copies = {member.name: _copy_of(facts, member) for member in facts.members if member.name in facts.divergent}
    # A server that could not be compared may have the most keys. A file can wait, because no choice discards it.
    ordered = ranked(copies.values())
    unknown = [copy for copy in ordered if copy.unknown is not None]
    compared = [copy for copy in ordered if copy.unknown is None]
    return [*(copy for copy in unknown if copy.is_server), *compared, *(copy for copy in unknown if not copy.is_server)]


def _keep_history(case: Case, others: Sequence[DataCopy]) -> RecoveryAction:
    facts, source = case.facts, case.answers.source
    servers = [copy for copy in others if copy.is_server]
    if source in names_of(facts.members) and all(copy.name != source for copy in others):
        if not servers:
            return KeepCurrent()
        # No member can join one that a restore has listed at a wrong peer URL.
        is_joinable = facts.has_quorum and all(server.name not in names_of(facts.members) for server in facts.installed)
        is_joinable &= source not in facts.divergent
        if is_joinable and all(rival.name in names_of(facts.members) for rival in facts.rivals):
            return RecoverMember(servers[0].name, servers[0].peer_url)
    gone = tuple(name for name in names_of(facts.members) if name in case.answers.gone)
    return replace(_rebuild_from(case, source, Reset), gone=gone, members=_reunited(facts, servers))


def _reunited(facts: Facts, servers: Sequence[DataCopy]) -> tuple[str, ...]:
    """The members of all sides as NAME=URL, if the member lists would not lead the planner to them."""
    connected = {rival.name for rival in facts.rivals if not rival.is_apart}
    if all(not copy.peer_url or copy.name in connected for copy in servers) and len(connected) == len(facts.rivals):
        return ()
    names, peers = {copy.name for copy in servers}, {url for copy in servers for url in copy.peers}
    urls = {member.name: member.peer_urls for member in facts.members if member.name != member.id}
    for server in facts.installed:
        if server.name in names or server.name in urls or peers.intersection(server.peer_urls):
            urls[server.name] = server.peer_urls
    urls |= {copy.name: (copy.peer_url,) for copy in servers if copy.peer_url}
    return tuple(f"{name}={url}" for name in sorted(urls) for url in urls[name])


def _rebuild_from(case: Case, source: str, from_server: type[Rebuild]) -> Rebuild:
    """`source` need not be a copy that the survey has found."""
    facts = case.facts
    copies = (*facts.copies, *(_copy_of(facts, member) for member in facts.members))
    copy = next((copy for copy in copies if copy.name == source), None)
    if any(rival.name == source for rival in facts.rivals):
        return from_server(source)
    if copy is None:
        return RestoreCopy(source)
    if copy.kind is CopyKind.BACKUP:
        return RestoreCopy("latest", timeline=copy.timeline if case.can_serve or source != "latest" else "")
    if copy.is_server and not copy.is_damaged:
        return from_server(source)
    if copy.kind is CopyKind.MEMBER and not facts.has_quorum:
        return SalvageData(source if len(facts.members) > 1 else "")
    return RestoreCopy(copy.usable_path, ssh=copy.ssh)


def _copy_of(facts: Facts, member: MemberFacts) -> DataCopy:
    """If the survey has not compared its files, only what it or its host reports."""
    reported = DataCopy(
        kind=CopyKind.MEMBER,
        name=member.name,
        revision=member.revision or member.host.revision,
        is_running=member.responds,
        is_damaged=member.host.data is DataState.DAMAGED,
    )
    return next((copy for copy in facts.copies if copy.name == member.name), reported)


# ---- only a new cluster can serve again


def needs_new_cluster(case: Case) -> bool:
    """That can lose writes, so it is offered only if nothing else can bring the old cluster back."""
    return not case.can_serve and not case.having(*NOT_EXAMINED, Condition.BLOCKED, Condition.MOVED)


def unstarted_voters(case: Case) -> Iterator[Situation]:
    """A voter counts from the moment it is added. Without a quorum it can neither join nor be removed."""
    unstarted = case.having(Condition.UNSTARTED)
    if any(copy.is_missed for copy in case.facts.copies):
        return
    if unstarted and case.having(*INTACT) and not case.lost and not case.having(Condition.WITHOUT_DATA):
        situation = offered(
            RecoverQuorum(gone=_unreached(unstarted)), SituationId.UNSTARTED_VOTERS, *names_of(unstarted)
        )
        urls = ", ".join(url for member in unstarted for url in member.peer_urls)
        yield replace(situation, otherwise=RECOVER, facts={"urls": urls})


def _unreached(unstarted: Sequence[MemberFacts]) -> tuple[str, ...]:
    return tuple(member.id for member in unstarted if member.host.access is HostAccess.UNREACHABLE)


def absent_majority(case: Case) -> Iterator[Situation]:
    lost = names_of(case.lost)
    readdress = recover_with("--address", ",".join(f"{name}={ADDRESS}" for name in lost))
    if len(lost) == len(case.facts.members):
        restore = RestoreCopy("BACKUP", members=("NAME=URL",))
        yield Situation(SituationId.OUT_OF_REACH, lost, readdress, restore.line, question=Question.ADDRESS)
    elif not case.answers.gone.issuperset(lost):
        command = recover_with(*gone_flag(case.lost))
        if any(map(_is_survivor, _sources(case)[:1])) and not case.having(Condition.BLANK):
            command = RecoverQuorum(gone=lost).line
        yield Situation(SituationId.MAJORITY_ABSENT, lost, command, readdress, question=Question.LOST)


def named_source(case: Case) -> Iterator[Situation]:
    if case.answers.source and case.answers.source not in names_of(case.having(*INTACT)):
        yield repaired_by(_new_cluster(case, case.answers.source), SituationId.RESTORE)


def best_source(case: Case) -> Iterator[Situation]:
    """A file that was only found is never restored without the operator's choice."""
    if not (copies := _sources(case)):
        return
    best, survivors = copies[0], names_of(case.having(*INTACT))
    action, gone = _new_cluster(case, best.name), gone_flag(case.lost)
    from_survivors = RecoverQuorum(case.answers.source, names_of(case.lost))
    facts = {"survivors": ", ".join(survivors), "source": best.name, "revision": best.revision}
    following = next((copy.name for copy in copies if copy.kind is not best.kind), "FILE")
    otherwise = from_survivors.line if survivors else recover_with("--from", following, *gone)
    if _is_survivor(best) or case.answers.source in survivors:
        names = names_of(case.having(Condition.WITHOUT_DATA) + case.lost)
        situation, otherwise = repaired_by(from_survivors, SituationId.MAJORITY_WITHOUT_DATA, *names), ""
    elif best.kind not in (CopyKind.MEMBER, CopyKind.BACKUP):
        command = recover_with("--from", best.name, *gone)
        if not best.is_trusted:  # the table shows it with its owner
            yield replace(next(no_source(case)), copies=tuple(copies))
            return
        situation = Situation(SituationId.FOUND_COPY, command=command, question=Question.SOURCE)
    elif survivors:
        situation = repaired_by(action, SituationId.MORE_ELSEWHERE)
    elif best.kind is CopyKind.BACKUP:
        situation = repaired_by(action, SituationId.BACKUP_ONLY)
    else:
        situation = repaired_by(action, SituationId.ONLY_DAMAGED_DATA, best.name)
    is_choice = situation.action is None or (len(copies) > 1 and not all(map(_is_survivor, copies)))
    yield replace(situation, otherwise=otherwise, facts=facts, copies=tuple(copies) if is_choice else ())


def no_source(case: Case) -> Iterator[Situation]:
    is_from_settings = not any(member.has_id for member in case.facts.members)
    otherwise = recover_with("--endpoints", "URL") if is_from_settings else ""
    command = recover_with("--from", "FILE", *gone_flag(case.lost))
    yield Situation(SituationId.NO_DATA, command=command, otherwise=otherwise, question=Question.SOURCE)


def unread_sources(case: Case) -> Iterator[Situation]:
    """`status` does not read the files of stopped members, so it cannot tell whether the backups have more."""
    unread = [member for member in case.having(*STARTABLE) if not _copy_of(case.facts, member).revision]
    if unread and case.facts.restorable_revision and not case.facts.are_copies_read:
        yield Situation(SituationId.UNVISITED, names_of(unread), RECOVER)


def _new_cluster(case: Case, source: str) -> Rebuild:
    servers = [copy for copy in case.facts.copies if copy.name == source and copy.is_server]
    action = _rebuild_from(case, source, RecoverQuorum)
    return replace(action, gone=names_of(case.lost), members=_reunited(case.facts, servers))


def _is_survivor(copy: DataCopy) -> bool:
    return copy.kind is CopyKind.MEMBER and not copy.is_damaged


def _sources(case: Case) -> list[DataCopy]:
    """All that a new cluster could be made of, the best first. Nothing is preferred to a member that was not read."""
    facts = case.facts
    intact = [_copy_of(facts, member) for member in case.having(*INTACT)]
    damaged = [_copy_of(facts, member) for member in facts.members if member.host.data is DataState.DAMAGED]
    empty = {member.name for member in facts.members if member.host.lacks_log and member.host.revision == 1}
    damaged = [copy for copy in damaged if not copy.is_unusable and copy.name not in empty]
    others = [copy for copy in facts.copies if copy.kind not in (CopyKind.MEMBER, CopyKind.BACKUP)]
    if not (intact or damaged):  # the files of a member that its peers have rejected may be all that is left
        outdated = [_copy_of(facts, member) for member in facts.members if member.host.data is DataState.OUTDATED]
        others += [replace(copy, kind=CopyKind.UNLISTED) for copy in outdated if copy.revision > 1]
    if (health := facts.newest_backups) is not None and facts.restorable_revision:
        backup = DataCopy(kind=CopyKind.BACKUP, name="latest", revision=health.latest_revision)
        backup = next((copy for copy in facts.copies if copy.name == backup.name and copy.comparison), backup)
        others.append(replace(backup, path=health.target, written_at=health.stored_ms / 1000))
    own = intact or damaged
    unread = [] if any(copy.revision for copy in own) else own
    return [*unread, *ranked(copy for copy in (*intact, *damaged, *others) if copy not in unread)]
