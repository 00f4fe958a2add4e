"""The table of situations: from the facts of a survey to the way out. It is pure, and the only source of repair advice.

`status`, `doctor`, the guard, the web UI and refusals print a situation's commands; `balsadm recover` runs its action.
The rules are tried in the order of `RULES`, from which the reference page is generated. A way out that depends on a
fact that only the operator knows has a `Question`, and no action until `Answers` has it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final

from balsad.balsadm.survey.readings.cluster import Facts
from balsad.balsadm.survey.table import (
    best_source,
    blockers,
    clones,
    corrections,
    first_start,
    history_choice,
    members,
    moved_hosts,
    nameless_members,
    open_operations,
    sources,
    unexamined,
    waiting_members,
)
from balsad.balsadm.survey.table.actions import RecoverMember, RemoveLost
from balsad.balsadm.survey.table.case import Case
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.survey.table.repair_checks import with_earlier_failure
from balsad.balsadm.survey.table.situation import Question, Situation
from balsad.balsadm.survey.table.situation import SituationId as Id


class Stage(Enum):
    """When a group of rules applies. The values are headings in the reference."""

    OPERATION = "While an operation is unfinished"
    NO_MEMBERS = "If no member is known"
    FIRST_START = "If no member, copy or backup has data"
    ANY = "With or without a quorum"
    NO_QUORUM = "Without a quorum"
    NEW_CLUSTER = "If only a new cluster can serve again"
    QUORUM = "With a quorum"
    LAST = "If no other rule matches"


@dataclass(frozen=True, slots=True)
class TableRule:
    """One row of the table. `find` is the rule; the other fields describe it on the reference page."""

    find: Callable[[Case], Iterator[Situation]]
    ids: tuple[Id, ...]
    when: str
    way_out: str


_UNEXAMINED: Final = (Id.UNVISITED, Id.NO_ACCESS, Id.CHANGED_KEY, Id.UNCLEAR, Id.UNCLEAR_START, Id.UNMANAGED, Id.POD)
_FAILING: Final = (Id.REJECTED, Id.ACCESS_DENIED, Id.PARTITIONED, Id.LAGGING, Id.NOT_LISTENING)
_REFUSED_ACCESS: Final = TableRule(
    unexamined.refused_access,
    (Id.NO_ACCESS, Id.CHANGED_KEY),
    "The members or their certificates are unknown, because ssh or sudo was refused",
    "Get access to the host",
)
_WRONG_SETTINGS: Final = TableRule(
    corrections.wrong_settings,
    (Id.WRONG_SETTINGS,),
    "A name, a URL or a setting for the first start is wrong or not in effect, and its right value is known",
    "Correct the files, and restart; `--new-cluster` if the cluster has never formed",
)
_OBSTACLES: Final = TableRule(
    blockers.host_obstacles,
    (Id.BLOCKED, Id.CERTIFICATES),
    "A cause outside the data: a disk, a URL, a port, a certificate, an owner, the program, a setting or a limit",
    "That cause's fix",
)

RULES: Final[dict[Stage, tuple[TableRule, ...]]] = {
    Stage.OPERATION: (
        TableRule(
            open_operations.expired_certificates, (Id.CERTIFICATES,), "A certificate has expired", "`certs renew`"
        ),
        TableRule(
            open_operations.stopped_bystanders,
            (Id.STOPPED, Id.FAILED),
            "Members that it has not changed are stopped, and there is no quorum",
            "Start them",
        ),
        TableRule(
            open_operations.open_operation,
            (Id.OPERATION_RUNNING, Id.INTERRUPTED, Id.INTERRUPTED_ABSENT, Id.NO_ACCESS, Id.CHANGED_KEY),
            "It is running, or was interrupted",
            "Wait, or `recover resume`; `--gone` if it needs a lost host; get access to a host that refuses it",
        ),
    ),
    Stage.NO_MEMBERS: (
        _WRONG_SETTINGS,
        _OBSTACLES,
        TableRule(
            unexamined.not_found,
            (Id.NOT_FOUND, Id.NOT_STARTABLE),
            "Nothing names a member, or the unit of this machine's member lacks its settings",
            "Run balsadm on a member's host; put the settings back",
        ),
        _REFUSED_ACCESS,
    ),
    Stage.FIRST_START: (
        _WRONG_SETTINGS,
        _OBSTACLES,
        TableRule(
            first_start.unformed,
            (Id.UNFORMED, Id.NO_DATA),
            "The cluster has never formed, or its data was removed",
            "If it is new, correct the cause and start it by hand; otherwise `--from FILE`",
        ),
    ),
    Stage.ANY: (
        _REFUSED_ACCESS,
        TableRule(
            blockers.scaled_down, (Id.SCALED_DOWN,), "A StatefulSet has fewer replicas than members", "`kubectl scale`"
        ),
        TableRule(
            blockers.skipping_members,
            (Id.SKIPS_WRITES,),
            "A member was started without its WAL, and serves reads but applies no write",
            "Stop it, and run `recover` again",
        ),
        TableRule(
            clones.cloned_members,
            (Id.CLONE,),
            "A member has run on a copy of another member's data",
            "Stop it, and run `recover` again, which names the members to restart",
        ),
        TableRule(
            unexamined.unread_hashes,
            (Id.UNCOMPARED,),
            "Members differ, and the hashes that would show which one is wrong could not be read",
            "`--user root`, or correct the cause",
        ),
        TableRule(
            history_choice.other_histories,
            (Id.TWO_HISTORIES, Id.WRITES_ELSEWHERE, Id.UNCOMPARED),
            "A second cluster uses these addresses, or a server, a file or a backup has writes that the cluster lacks",
            "`restore COPY --merge` or `--from COPY`; make a copy readable that could not be compared",
        ),
        TableRule(
            moved_hosts.changed_addresses,
            (Id.ADDRESS_CHANGED,),
            "A host no longer has its member's address",
            "`--address MEMBER=ADDRESS`",
        ),
        _WRONG_SETTINGS,
        TableRule(
            blockers.invalid_certificates,
            (Id.CERTIFICATES,),
            "A member does not serve, and a certificate has expired or lacks an address",
            "`certs renew`",
        ),
        TableRule(
            blockers.stopped_members,
            (Id.STOPPED, Id.FAILED),
            "Members are stopped, hung or have failed, have their data, and would have a quorum",
            "Start them",
        ),
        _OBSTACLES,
    ),
    Stage.NO_QUORUM: (
        TableRule(
            unexamined.unexamined_majority,
            _UNEXAMINED,
            "A host that could restore the quorum was not examined",
            "Get access to it, or use the product that runs the member",
        ),
        TableRule(blockers.running_members, _FAILING, "A majority runs but does not serve", "A command that shows why"),
    ),
    Stage.NEW_CLUSTER: (
        TableRule(
            sources.unstarted_voters,
            (Id.UNSTARTED_VOTERS, Id.NO_ACCESS),
            "The quorum needs a member that was added and has never started",
            "Start it, or `recover quorum`",
        ),
        TableRule(
            sources.needs_thorough_survey,
            (Id.UNVISITED,),
            "There is a choice of data, and the command does not compare copies",
            "`recover`",
        ),
        TableRule(
            sources.absent_majority,
            (Id.OUT_OF_REACH, Id.MAJORITY_ABSENT),
            "Hosts are unreachable or blank",
            "`--gone MEMBER,...` or `--address`; if no host is left, `restore --members`",
        ),
        TableRule(
            best_source.named_source,
            (Id.RESTORE,),
            "`--from` names another source than an intact member",
            "`restore` or `recover data`",
        ),
        TableRule(
            sources.unreadable_sources,
            (Id.UNCOMPARED,),
            "The backups or a stopped member's files could not be read",
            "Make them readable, or `--from COPY`",
        ),
        TableRule(
            best_source.best_copy,
            (Id.MAJORITY_WITHOUT_DATA, Id.MORE_ELSEWHERE, Id.ONLY_DAMAGED_DATA, Id.BACKUP_ONLY, Id.FOUND_COPY),
            "A copy of the data is left",
            "By the copy with the most keys: `recover quorum`, `recover data`, `restore latest` or `--from COPY`",
        ),
        TableRule(best_source.no_source, (Id.NO_DATA,), "No copy was found", "`--from FILE`"),
    ),
    Stage.QUORUM: (
        TableRule(
            members.forcing_new_cluster,
            (Id.FORCED,),
            "A member still has `force-new-cluster` set",
            "`restart --unset force-new-cluster`",
        ),
        TableRule(members.nospace_alarm, (Id.FULL,), "The NOSPACE alarm", "`recover space`"),
        TableRule(members.corrupt_alarm, (Id.CORRUPT,), "A CORRUPT alarm names no member", "Compare the hashes"),
        TableRule(
            members.without_data,
            (Id.WITHOUT_DATA, Id.DIVERGENT_TIE, Id.INCOMPLETE_LOG),
            "A member's data is missing, damaged, outdated or divergent",
            "`recover member`, or correct `data-dir`; in a tie, check a backup; `recover reset` if the leader sent "
            "wrong data",
        ),
        TableRule(members.lost_hosts, (Id.ABSENT, Id.BLANK), "A host is unreachable or blank", "`--gone MEMBER`"),
        TableRule(
            waiting_members.unfinished_rebuild,
            (Id.UNFINISHED_REBUILD,),
            "The hosts' records show that a rebuild has not added all members, or not restarted a control plane",
            "`recover member` for each, and the restart; `--gone MEMBER` if its host is lost",
        ),
        TableRule(
            waiting_members.unpromoted_learners,
            (Id.UNPROMOTED,),
            "A repair has added a voter as a learner, and has not promoted it",
            "`recover member`, which only promotes it",
        ),
        TableRule(
            unexamined.unexamined_minority,
            _UNEXAMINED,
            "The host of a failed member was not examined",
            "Get access to it, or use the product that runs the member",
        ),
        TableRule(blockers.running_members, _FAILING, "A member runs but does not serve", "A command that shows why"),
        TableRule(
            nameless_members.unstarted,
            (Id.UNSTARTED, Id.UNJOINED, Id.WITHOUT_DATA, Id.UNVISITED, Id.NO_ACCESS, Id.NOT_LISTENING),
            "A listed member has no client URL, and was not found serving",
            "`recover member`, or `member remove` if it is not needed",
        ),
        TableRule(
            blockers.unusable_certificates,
            (Id.CERTIFICATES,),
            "The certificate of a serving member lacks a usage",
            "`certs renew`",
        ),
        TableRule(
            members.zombies,
            (Id.ZOMBIE,),
            "A removed member is listed again",
            "Remove the entry; on etcd 3.6, `recover reset`",
        ),
        TableRule(
            members.deleted_files,
            (Id.FILES_DELETED, Id.ONLY_LOG_DELETED),
            "The log or the database of a serving member was deleted or replaced",
            "`recover member`, `recover space --keep all`, or a snapshot and its restore",
        ),
        TableRule(
            members.replacements,
            (Id.REPLACEMENT,),
            "A lost member was removed, and its new host is known",
            "`member add`",
        ),
        TableRule(
            members.unlisted_servers,
            (Id.REMOVED,),
            "This machine's member, a pod, or a running server that cannot join is not listed",
            "`recover member`; `recover reset` if the only member is listed at a wrong peer URL",
        ),
        TableRule(
            corrections.unadded_servers,
            (Id.REMOVED,),
            "This machine's server is set up for the cluster, and was never added",
            "`recover member`",
        ),
        TableRule(
            waiting_members.retired_for_unknown_reason,
            (Id.REMOVED,),
            "balsadm has stopped this machine's member, and its record does not say why",
            "`recover member`, or `member remove` if it is not needed",
        ),
        TableRule(members.full_disks, (Id.DISK_FULL,), "The disk of a serving member is full", "Free space there"),
        TableRule(
            members.restarting,
            (Id.RESTARTING,),
            "A serving member has died repeatedly within an hour, or its unit never finishes starting",
            "Correct the cause, and restart it",
        ),
        TableRule(
            members.rejected_clients,
            (Id.CLIENTS_REJECTED,),
            "A serving member keeps rejecting expired client certificates, or is out of file descriptors",
            "Renew them, or stop the client that it names",
        ),
        TableRule(
            history_choice.went_back,
            (Id.WENT_BACK,),
            "The cluster lacks a state in which balsadm has seen it, and no copy has the missing writes",
            "`--from FILE`; `--from MEMBER` if it was recreated on purpose",
        ),
        TableRule(
            open_operations.unfinished_tls_move,
            (Id.UNFINISHED_TLS,),
            "The hosts' records show that `secure` has begun and not ended",
            "`secure`, or `secure --close`",
        ),
    ),
    Stage.LAST: (
        TableRule(
            members.healthy_or_unexplained,
            (Id.HEALTHY, Id.REMOVED, Id.UNEXPLAINED),
            "Healthy only if every member serves, no copy has writes that they lack, and no error is found",
            "None; `recover member` for `members-missing`",
        ),
    ),
}


def situations(facts: Facts, answers: Answers | None = None) -> list[Situation]:
    """List all situations that apply, the way out first. There is always one."""
    case = Case(facts, answers or Answers())

    def find(stage: Stage) -> list[Situation]:
        return [with_earlier_failure(facts, situation) for rule in RULES[stage] for situation in rule.find(case)]

    if facts.repair is not None:
        return find(Stage.OPERATION)
    if not facts.members:
        return find(Stage.NO_MEMBERS)
    if first_start.applies(case):
        return find(Stage.FIRST_START)
    matching = find(Stage.ANY) + find(Stage.QUORUM if facts.has_quorum else Stage.NO_QUORUM)
    if sources.needs_new_cluster(case):
        matching += find(Stage.NEW_CLUSTER)[:1]  # each of these rules assumes that none before it matches
    return matching or find(Stage.LAST)


def situation_of(facts: Facts, member: str = "") -> Situation:
    """Return the way out for one member or, without a name, for a finding about the whole cluster."""
    matching = situations(facts)
    way_out = matching[0]
    affects_all = facts.repair is not None or not facts.has_quorum or way_out.id in (Id.CLONE, Id.UNCOMPARED)
    if affects_all:
        return way_out

    for situation in matching:
        is_about_it = member in situation.members if member else not situation.members
        if is_about_it:
            # No member is replaced or removed before the operator has chosen a history.
            discards_data = isinstance(situation.action or situation.offer, RecoverMember | RemoveLost)
            return way_out if discards_data and way_out.question is Question.HISTORY else situation
    return way_out
