"""The rule for hosts that no longer have their members' addresses, as after a new DHCP lease.

The rule first advises `recover --address n1=10.0.0.7`. It has an action once the operator has given that answer, and
the survey has found the member there (`has_new_address`). The advice has each address that was found.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.table.actions import (
    MoveToAddress,
    RecoverQuorum,
)
from balsad.balsadm.survey.table.case import (
    ADDRESS,
    Case,
    names_of,
)
from balsad.balsadm.survey.table.member_condition import Answers, Condition, has_new_address
from balsad.balsadm.survey.table.situation import (
    Question,
    Situation,
    SituationId,
    recover_with,
)


def changed_addresses(case: Case) -> Iterator[Situation]:
    """Ask for the new addresses. Then move one member at a time or, without a quorum, rebuild the cluster there."""
    moved, answers = case.having(Condition.MOVED), case.answers
    if case.facts.has_quorum:
        for member in moved:
            situation = _ask_for_addresses(case, [member])
            if has_new_address(member, answers):
                situation = replace(situation, action=MoveToAddress(member.name, answers.addresses[member.name]))
            yield situation
    elif moved and not case.can_serve:
        # The hosts that do not respond have probably moved too.
        silent = [member for member in case.having(Condition.ABSENT) if member.name not in answers.gone]
        situation = _ask_for_addresses(case, [*moved, *silent])
        if not silent and all(has_new_address(member, answers) for member in moved):
            situation = replace(situation, action=_rebuild_at_new_addresses(case))
        yield situation


def found_addresses(facts: Facts) -> dict[str, str]:
    """Return the new address of each moved member whose host or settings leave no choice."""
    moved = (member for member in facts.members if len(member.host.addresses_after_move) == 1)
    return {member.name: member.host.addresses_after_move[0] for member in moved}


def with_implied_addresses(facts: Facts, answers: Answers) -> Answers:
    """Complete the operator's addresses for a rebuild, which needs all of them at once.

    Without any, nothing is implied: a host may be an outdated clone, or should get its old address back.
    """
    if facts.has_quorum or not answers.addresses.keys() - answers.gone:
        return answers
    implied = {name: address for name, address in found_addresses(facts).items() if name not in answers.gone}
    return replace(answers, addresses={**implied, **answers.addresses})


def address_command(case: Case, members: Sequence[Server]) -> NextCommand:
    """Return `recover --address` for these members, with each address that is known."""
    entries = [f"{member.name}={_proposed_address(case, member)}" for member in members]
    return recover_with("--address", ",".join(entries))


def _ask_for_addresses(case: Case, members: Sequence[Server]) -> Situation:
    command = address_command(case, members)
    return Situation(SituationId.ADDRESS_CHANGED, names_of(members), command, question=Question.ADDRESS)


def _proposed_address(case: Case, member: Server) -> str:
    """Return the operator's answer unless it has just failed, else what the hosts show, else a placeholder."""
    host = member.host
    if has_new_address(member, case.answers):
        return case.answers.addresses[member.name]
    if len(host.addresses_after_move) == 1:
        return host.addresses_after_move[0]
    if host.suggested_address is not None and host.suggested_address != case.answers.new_host_of(member.name):
        return host.suggested_address
    return ADDRESS


def _rebuild_at_new_addresses(case: Case) -> RecoverQuorum:
    """Make a new cluster of the same members and data, at the addresses that the operator has given."""
    entries = []
    for member in case.facts.members:
        if member.is_zombie or not member.peer_urls:
            continue
        url = member.peer_urls[0]
        if (new_host := case.answers.new_host_of(member.name)) is not None:
            url = _with_host(url, new_host)
        entries.append(f"{member.name}={url}")
    return RecoverQuorum(members=tuple(entries), gone=names_of(case.having(Condition.ABSENT)))


def _with_host(url: str, host: str) -> str:
    if ":" in host:  # an IPv6 address
        host = f"[{host}]"
    parts = urlsplit(url)
    return f"{parts.scheme}://{host}:{parts.port}"
