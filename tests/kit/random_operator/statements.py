"""What balsadm claims about lost writes, in its messages and in its JSON output."""

import re
from typing import NamedTuple

from tests.kit.random_operator.ledger import NO_LOSS, Claim

_PHRASES_OF_EARLIER_RELEASES = {
    "so no data is lost": NO_LOSS,
    "Writes that reached only other members are lost": Claim(),
    "Later writes remain only in the old data": Claim(),
}


class Message(NamedTuple):
    id: str
    fields: dict
    text: str


class StatedKeys(NamedTuple):
    """The keys that a plan says are lost with the data of the first of `members`. The others have less."""

    members: list
    own: set
    all: set
    """Also the conflicts, and the deleted keys that return."""


def stated_keys(fields, prefix):
    """From the JSON result of a command, and of each repair that `recover` has run."""
    statements = []
    for result in [step.get("result", {}) for step in fields.get("steps", ())] or [fields]:
        for loss in result.get("lost_writes", {}).get("keys", ()):
            own, conflicts, deleted = (
                {name for name in loss[kind]["names"] if name.startswith(prefix)}
                for kind in ("own", "conflicts", "deleted")
            )
            statements.append(StatedKeys(loss["members"], own, own | conflicts | deleted))
    return statements


def admits_unknown_keys(messages):
    """Whether a plan says that it could not read some of the data that is lost."""
    return any(message.id in ("loss.unexamined", "loss.incomplete", "key-loss.unknown") for message in messages)


def claims_in(messages, revision):
    """`revision` is the last one that was acknowledged before the command."""
    claims = [_claim_of(message, revision) for message in messages if message.id.startswith("loss.")]
    for phrase, claim in _PHRASES_OF_EARLIER_RELEASES.items():
        claims += [claim for message in messages if phrase in message.text]
    return claims


def covers_objects(messages):
    """Whether a plan speaks of users, roles and leases, or says without any bound that writes may be lost."""
    text = " ".join(message.text for message in messages)
    is_named = all(re.search(rf"\b{word}s?\b", text, re.IGNORECASE) for word in ("user", "role", "lease"))
    return is_named or Claim() in claims_in(messages, 1)


def _claim_of(message, revision):
    match message.id:
        case "loss.none":
            return NO_LOSS
        case "loss.revisions" | "loss.revisions-at-most" | "loss.revisions-at-least":
            return _claim_of_member(message.fields)
        case "loss.entries" | "loss.history":
            return Claim(count_max=message.fields["count"])
        case "loss.serving":
            return Claim(revision + 1)
        case "loss.unexamined" | "loss.incomplete" | "loss.uncompared":
            return Claim()
    raise AssertionError(f"the oracle cannot check this statement: {message}")


def _claim_of_member(fields):
    if not fields["first_revision"]:
        return Claim(count_max=fields["count"])
    return Claim(fields["first_revision"], fields["last_revision"], fields["count"], is_certain=True)


def claims_of_result(lost_writes):
    """Of the field `lost_writes` after the last step, which has the numbers at the moment of the loss."""
    claims = [_claim_of_member(member) for member in lost_writes["members"]]
    if lost_writes["unexamined"]:
        claims.append(Claim())
    return [NO_LOSS, *claims] if lost_writes["state"] == "none" else claims
