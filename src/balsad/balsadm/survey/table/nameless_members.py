"""The rule of `situations.py` for a member that is listed without a name, in a cluster that has a quorum.

`member add` creates such an entry, and the member fills it in at its first start. The first row that applies decides:

    its host was not visited, or its data not opened       `recover`, which reads more
    its host rejects the login                             get access
    its host is unreachable, or has no server              offer to remove the entry; its URL may be mistyped
    the server there has the name of another member        rename it, or remove the entry
    an error has ended its first start                     correct that, and start it
    the server there has damaged or foreign data           `recover member`
    it runs, and has served or its files are unreadable    show its log
    it is stopped, and has served                          `recover member`
    it is stopped, and has no data                         offer `recover member`
    its files show that it has never served                offer to remove the entry

An offer runs only once the operator has confirmed it. A foreign server is one of another cluster at that address.
A member has *served* if its own data shows that it once published its name.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.host import DataState, HostAccess
from balsad.balsadm.survey.table.actions import (
    RecoverMember,
    RemoveLost,
)
from balsad.balsadm.survey.table.case import (
    Case,
)
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.situation import (
    RECOVER,
    Situation,
    SituationId,
    offered,
    repaired_by,
)
from balsad.balsadm.survey.table.unexamined import ask_for_access_first


def unstarted(case: Case) -> Iterator[Situation]:
    """Decide about each member that the list has without a client URL, and usually without a name."""
    for member in case.having(Condition.UNSTARTED):
        yield _nameless_member(member, [other for other in case.facts.members if other is not member])


def _nameless_member(member: Server, others: Sequence[Server]) -> Situation:
    """Judge by what is on the member's host, because a missing name does not prove that it has never started.

    If the other members have restarted without data, their list has no name for the one that kept its data. Some
    upgraded clusters lack names too.

    A `Situation` takes its ID, the members' names, the advised command, and an alternative command (`otherwise`).
    `repaired_by` makes one whose action needs no answer from the operator, and `offered` one that does. An action's
    `line` is its command line. `variant` selects the wording.
    """
    host, names = member.host, (member.name,)
    removal = RemoveLost(member.id)  # this action refuses if the member has started since the survey
    # Its files exist, but the survey has not read a revision from them.
    has_unread_data = host.data is DataState.PRESENT and host.revision is None
    if host.access is HostAccess.NOT_VISITED or has_unread_data:
        return Situation(SituationId.UNVISITED, names, RECOVER)
    if host.access in (HostAccess.DENIED, HostAccess.CHANGED_KEY):
        return ask_for_access_first(member, removal)

    # The name of the server at its address comes from the settings on the host, or else from the server itself.
    name = host.installed_name
    if not name and member.foreign_server is not None:
        name = member.foreign_server.name
    if not name:  # no server was found at its address
        return offered(removal, SituationId.UNSTARTED, member.name)

    for other in others:
        if name in (other.name, other.host.installed_name):  # `recover member NAME` would replace that member
            facts = {"variant": "namesake", "name": name, "host": host.host, "other": ", ".join(other.peer_urls)}
            return Situation(SituationId.UNJOINED, names, RECOVER, removal.line, facts=facts)

    # `recover member` lets the server join under its own name.
    joining = RecoverMember(name, member.peer_urls[0])
    # An error that new data would not fix has ended its first start. `bootstrap` has the command to start it again.
    if host.has_died_before_joining and host.bootstrap is not None:
        # Offer `recover member` only if the list has this name or none at the peer URL, because it refuses otherwise.
        otherwise = joining.line if name == member.name or not member.has_name else ""
        start = host.bootstrap.start_command
        return Situation(SituationId.UNJOINED, names, start, otherwise, facts={"variant": "error"})
    # The server can never join by itself if it runs another cluster, has a db file without a WAL (as after a failed
    # start), or has data that is damaged or OUTDATED, which means that of a removed member or another cluster.
    if member.foreign_server is not None or host.lacks_log or host.data in (DataState.DAMAGED, DataState.OUTDATED):
        return repaired_by(joining, SituationId.WITHOUT_DATA, member.name)
    may_have_served = host.has_served or host.position is None  # `position` is None if its files were not read
    if host.is_running and may_have_served:  # it may be serving at an unknown URL
        return Situation(SituationId.NOT_LISTENING, names, host.log_command, otherwise=joining.line)
    if host.has_served:  # it is stopped, and its data shows that it was a working member
        return repaired_by(joining, SituationId.WITHOUT_DATA, member.name)
    if host.data is DataState.MISSING and not host.is_running:  # added and installed, but not started
        return replace(offered(joining, SituationId.UNJOINED, member.name), otherwise=removal.line)
    # Its files show that it has never served.
    return offered(removal, SituationId.UNSTARTED, member.name)
