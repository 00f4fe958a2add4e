"""The only code that removes a member from a cluster.

A name can fit two servers, so it never selects what is removed. An operation may remove:

    the ID that one of its steps `removes`    while that is still listed at the address that the plan has shown
    a learner                                 at the address of a member that the operation adds
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.operations.engine.steps import Operation
from balsad.balsadm.texts import Note
from balsad.client.messages import Member
from balsad.errors import MemberNotFoundError


def remove_member(operation: Operation[Any], member_id: int) -> None:
    """Remove an ID if it is listed: a request may time out and still be applied. Raises Problem."""
    cluster = operation.cluster
    api = cluster.client.cluster

    def attempt() -> bool:
        for member in cluster.run(api.members(timeout=cluster.timeout_s)).members:
            if member_id == member.ID:
                require_planned(operation, member)
                with suppress(MemberNotFoundError):
                    cluster.run(api.remove(member_id, timeout=cluster.timeout_s))
        return True

    cluster.until("member remove", attempt)


def describe_removals(operation: Operation[Any]) -> list[Note]:
    """The lines of the plan that show each ID with its host."""
    return [Note("operation.removes", step.removes.places) for step in operation.steps() if step.removes is not None]


def require_planned(operation: Operation[Any], member: Member) -> None:
    """Raises Problem unless the table above allows the removal of this entry."""
    urls = set(member.peerURLs)
    if any(step.removes is not None and step.removes.fits(member.ID, urls) for step in operation.steps()):
        return
    if member.isLearner and any(urls.intersection(added.peer_urls) for added in operation.intent().joined):
        return
    raise Problem("removal-unplanned", code=REFUSED, member_id=f"{member.ID:x}", urls=", ".join(member.peerURLs))
