"""Rules for a cluster that has a quorum. They are independent of each other, and `situations.py` orders them.

Each rule takes the result of a survey and the operator's flags (`Case`), and yields its advice in one of three forms:

    repaired_by(action, ...)       `balsadm recover` runs the action
    offered(action, ...)           it first asks what no survey can know, such as whether a member is needed
    Situation(id, names, command)  without an `action`, the operator must run the command

`id` selects the message and `facts` fill it; the fact `variant` selects another wording. `otherwise` is an alternative
command, and `action.line` is the command line of an action. `case.having(condition)` lists the members in a condition.
`case.answers` has the operator's flags: `gone` are the members declared lost for good, `addresses` their new hosts.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.next_command import balsadm, chain
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.zombies import can_remove_zombies
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.readings.host import RejectedClients
from balsad.balsadm.survey.table.actions import (
    AddOnHost,
    Operate,
    RecoverMember,
    RecoverSpace,
    RemoveLost,
    Reset,
    RestoreCopy,
    UnsetForce,
)
from balsad.balsadm.survey.table.case import (
    Case,
    gone_flag,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.moved_hosts import address_command
from balsad.balsadm.survey.table.rebuilds import member_entries
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Question,
    Situation,
    SituationId,
    offered,
    recover_with,
    repaired_by,
)

_RESCUE_FILE: Final = "./rescued.db"


def forcing_new_cluster(case: Case) -> Iterator[Situation]:
    """Remove `force-new-cluster` from a serving member, whose next start would drop all others."""
    for member in case.having(Condition.SERVING):
        if member.host.forces_new_cluster:
            yield repaired_by(UnsetForce(member.name), SituationId.FORCED, member.name)


def nospace_alarm(case: Case) -> Iterator[Situation]:
    """Free space in a database that has reached its quota."""
    if "NOSPACE" in case.facts.alarms.values():
        yield repaired_by(RecoverSpace(), SituationId.FULL)


def corrupt_alarm(case: Case) -> Iterator[Situation]:
    """Have the operator compare the hashes if a CORRUPT alarm does not show which member is wrong.

    If a member is known to have bad data, `without_data` handles the alarm instead.
    """
    if "CORRUPT" in case.facts.alarms.values() and not case.having(Condition.WITHOUT_DATA):
        yield Situation(SituationId.CORRUPT, (case.facts.title,), case.facts.etcdctl("endpoint", "hashkv"))


def without_data(case: Case) -> Iterator[Situation]:
    """Replace the data of each member whose own is missing, damaged or divergent. Three cases need the operator:

    a replacement from the leader has already produced wrong keys    offer a rebuild from the other members
    its hash differs, but no majority agrees on another (a tie)      offer the replacement
    its data seems to be at another path than its settings name      report that path
    """
    for member in case.having(Condition.WITHOUT_DATA):
        mark = member.host.wrong_keys  # left by an earlier repair whose verification of the keys has failed
        if mark is not None and mark.is_from_leader:  # that repair has been tried, and has produced this data
            yield offered(_rebuild_without(case, member), SituationId.INCOMPLETE_LOG, member.name)
        elif (divergence := case.facts.divergent.get(member.name)) and not divergence.is_outvoted:
            yield offered(RecoverMember(member.name), SituationId.DIVERGENT_TIE, member.name)
        elif (misplaced := member.host.misplaced_data) is not None:  # a replacement would make a typo permanent
            facts = {"variant": "misplaced", "other": misplaced.path}
            replacement = RecoverMember(member.name).line
            yield Situation(SituationId.WITHOUT_DATA, (member.name,), RECOVER, otherwise=replacement, facts=facts)
        else:
            yield repaired_by(RecoverMember(member.name), SituationId.WITHOUT_DATA, member.name)


def _rebuild_without(case: Case, wrong: Server) -> Reset:
    """Return a rebuild from the data of the other members."""
    serving = case.having(Condition.SERVING)
    if wrong.host.is_running and serving:  # its log is as long as theirs, so the source must be named
        return Reset(serving[0].name)
    return Reset()  # takes the newest log after the stop, and so loses no write


def lost_hosts(case: Case) -> Iterator[Situation]:
    """Ask whether an unreachable or blank host is lost for good, and then remove its member."""
    for member in case.lost:
        yield Situation(
            SituationId.BLANK if member in case.having(Condition.BLANK) else SituationId.ABSENT,
            (member.name,),
            command=recover_with(*gone_flag([member])),
            otherwise=address_command(case, [member]),
            action=RemoveLost(member.name) if member.name in case.answers.gone else None,
            question=Question.LOST,
        )


def zombies(case: Case) -> Iterator[Situation]:
    """Remove the entry of a member that is listed again. Recovering it would overwrite the one that took its place.

    A zombie is a member that was removed, but has reappeared in the member list.
    """
    facts, listed = case.facts, case.having(Condition.ZOMBIE)
    if can_remove_zombies(member.version for member in facts.responding):
        for member in listed:
            yield repaired_by(RemoveLost(member.id), SituationId.ZOMBIE, member.id)
    elif listed:
        real = replace(facts, members=tuple(member for member in facts.members if member not in listed))
        rebuild = Reset(members=member_entries(real, ()))
        yield repaired_by(rebuild, SituationId.ZOMBIE, *(member.id for member in listed), variant="rebuild")


def deleted_files(case: Case) -> Iterator[Situation]:
    """Recreate the files that were deleted under a serving member, while it still has them open."""
    for member in case.having(Condition.SERVING):
        path = member.host.deleted_path
        if not path:
            continue
        facts = {"path": path, "host": member.host.host}
        if path.endswith("/snap/db"):  # a defragmentation writes the open database to a new file
            yield repaired_by(RecoverSpace(keep="all"), SituationId.FILES_DELETED, member.name, **facts)
        elif case.facts.voters == [member]:  # no other member can supply its data
            save = case.facts.etcdctl("snapshot", "save", _RESCUE_FILE)
            command = chain(save, RestoreCopy(_RESCUE_FILE).line)
            yield Situation(SituationId.ONLY_LOG_DELETED, (member.name,), command, facts=facts)
        else:
            yield repaired_by(RecoverMember(member.name), SituationId.FILES_DELETED, member.name, **facts)


def replacements(case: Case) -> Iterator[Situation]:
    """Add a lost member again on the host that the operator has named, once it has been removed."""
    for name, address in case.answers.addresses.items():
        if name in case.answers.gone and name not in names_of(case.facts.members):
            yield repaired_by(AddOnHost(name, address), SituationId.REPLACEMENT, name)


def unlisted_servers(case: Case) -> Iterator[Situation]:
    """Bring back servers that the member list lacks.

    A StatefulSet says which members there should be. On a host, only the operator knows.
    """
    facts, gone = case.facts, case.answers.gone
    # A pod of the StatefulSet that is no member is added without asking.
    for finding in facts.replica_findings:
        if finding.id == "pod-not-member" and finding.about not in gone:
            yield repaired_by(RecoverMember(finding.about), SituationId.REMOVED, finding.about)

    servers = [] if facts.removed_here is None else [facts.removed_here]  # this machine's former member
    # If a member cannot be reached at its listed URL, also offer the unlisted servers that run (have client URLs).
    if facts.mislisted_members:  # listed at a wrong peer URL, such as localhost:2380
        # A stopped server may be a leftover. One that runs is meant to be a member, and can never join by itself.
        servers += [server for server in facts.unlisted_servers if server.client_urls]
    for server in servers:
        if server.name not in gone:
            yield offered(rejoin_action(facts, server), SituationId.REMOVED, server.name)


def rejoin_action(facts: Facts, server: KnownMember) -> Operate:
    """Return the repair that makes an unlisted server a member."""
    if len(facts.members) == 1 and facts.mislisted_members:
        # A new voter could not reach the only member at its listed URL, and would cost it the quorum. So the cluster is
        # rebuilt from that member's data, with a member list of the installed servers and this one.
        return Reset(facts.members[0].name, members=member_entries(facts, [*facts.installed, server]))
    return RecoverMember(server.name, server.peer_urls[0])


def full_disks(case: Case) -> Iterator[Situation]:
    """Have the operator free space on the disk of a member that still serves."""
    for member in case.having(Condition.SERVING):
        if (disk := member.host.full_disk) is not None:
            facts = {"host": member.host.host, **disk.facts}
            yield Situation(SituationId.DISK_FULL, (member.name,), disk.command, facts=facts)


def restarting(case: Case) -> Iterator[Situation]:
    """Report the members that serve now, but keep dying. Those with the same cause share a situation."""
    by_cause: dict[str, Situation] = {}
    for member in case.having(Condition.SERVING):
        if (restarts := member.host.restarts) is None:
            continue
        facts = {"variant": restarts.cause, "count": restarts.count, "line": restarts.log_line}
        # The first member with a cause supplies the facts and the log command. Later ones only add their names.
        first = by_cause.get(restarts.cause, Situation(SituationId.RESTARTING, (), restarts.log_command, facts=facts))
        names = (*first.members, member.name)
        restart = balsadm("restart", *names)
        by_cause[restarts.cause] = replace(first, members=names, otherwise=restart)
    yield from by_cause.values()


def rejected_clients(case: Case) -> Iterator[Situation]:
    """Name the clients that serving members reject. Members with the same cause share a situation."""
    # A member whose release rejects all logins needs a restart. Other causes were found on the hosts.
    if names := tuple(member.name for member in case.having(Condition.SERVING) if member.rejects_tokens):
        yield Situation(SituationId.CLIENTS_REJECTED, names, balsadm("restart", *names), facts={"variant": "tokens"})
    by_cause: dict[str, list[tuple[Server, RejectedClients]]] = {}
    for member in case.having(Condition.SERVING):
        if (rejected := member.host.rejected_clients) is not None:
            by_cause.setdefault(rejected.cause, []).append((member, rejected))
    for cause, group in by_cause.items():
        _, first = group[0]
        clients = ", ".join(sorted({client for _, rejected in group for client in rejected.clients}))
        names = tuple(member.name for member, _ in group)
        # The first member supplies the details of the message; "-" is the default if it names no client.
        facts = {"client": "-", **first.facts, "variant": cause, "clients": clients}
        yield Situation(SituationId.CLIENTS_REJECTED, names, first.command, facts=facts)


def healthy_or_unexplained(case: Case) -> Iterator[Situation]:
    """Conclude if no other rule has matched.

    REMOVED       all is well, except that the cluster file names members which the cluster lacks
    HEALTHY       all is well; the situation names the members whose hash, host or files could not be read
    UNEXPLAINED   something is wrong, but no rule knows a repair
    """
    facts = case.facts
    all_serve = facts.has_quorum and len(case.having(Condition.SERVING)) == len(facts.members)
    # Writes that the cluster lacks may be in a server with a history of its own, in an undecided copy of the data, or
    # in an unlisted server that calls the only member and has not been examined.
    has_all_writes = not (facts.second_clusters or facts.has_missed_copies or facts.silent_callers)
    missing = facts.missing_members
    # Advise adding members only after the search for copies of the data has run, and if all listed peer URLs are right.
    may_rejoin = all_serve and has_all_writes and facts.are_copies_read and not facts.mislisted_members
    if missing is not None and may_rejoin:
        # No action is offered, because the operator may rather take them out of the cluster file.
        yield Situation(SituationId.REMOVED, (str(missing.facts["members"]),), missing.remedy)
    elif all_serve and has_all_writes and not facts.has_errors:
        yield Situation(SituationId.HEALTHY, names_of(facts.unverified_members))
    else:
        yield Situation(SituationId.UNEXPLAINED)
