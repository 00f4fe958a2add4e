"""Reads each voter's hash of all keys at one revision. If a compaction interferes, a newer revision is tried.

`gather.with_hashes` calls it, and `Facts.divergent` compares the results to find members with different data.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.members import call_endpoint, run_concurrently
from balsad.balsadm.cluster.probing import why_unreachable
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.survey.readings.cluster import (
    Facts,
    KeyHash,
    Server,
)
from balsad.errors import CompactedError, PermissionDeniedError, RequestError, UserEmptyError

if TYPE_CHECKING:
    from balsad.client.client import Client
    from balsad.client.loops import SmallLoop

REQUEST_S: Final = 3.0
HASH_S: Final = 20.0
_HASH_RETRIES: Final = 2


def comparable_voters(facts: Facts) -> list[Server]:
    """Return the members to ask for a hash."""
    voters = [member for member in facts.members if member.is_alive and not member.is_learner]
    if facts.has_quorum:
        # The last revision of a member that is cut off may have been compacted on the others.
        voters = [member for member in voters if member.health in (Health.HEALTHY, Health.CORRUPT)]
    return voters


def read_hashes(client: Client, loop: SmallLoop, voters: Sequence[Server]) -> tuple[list[KeyHash], dict[str, Unknown]]:
    """Return the hashes that could be read and, by name, why each other member has sent none."""
    hashes, errors = _hashes_at(client, loop, voters, min(member.revision for member in voters))
    for _ in range(_HASH_RETRIES):
        if not _has_met_compaction(hashes, errors):
            break
        hashes, errors = _hashes_at(client, loop, voters, _common_revision(client, loop, voters))

    unknown = {}
    for name, error in sorted(errors.items()):
        needs_login = isinstance(error, PermissionDeniedError | UserEmptyError)
        unknown[name] = Unknown(why_unreachable(error.__cause__ or error), needs_login)
    return hashes, unknown


def _has_met_compaction(hashes: Sequence[KeyHash], errors: Mapping[str, RequestError]) -> bool:
    """Whether a compaction has removed the revision, or has reached only some members, so that hashes are useless."""
    is_removed = any(isinstance(error, CompactedError) for error in errors.values())
    return is_removed or len({key_hash.compacted for key_hash in hashes}) > 1


def _hashes_at(
    client: Client, loop: SmallLoop, voters: Sequence[Server], revision: int
) -> tuple[list[KeyHash], dict[str, RequestError]]:
    """Return the hashes that could be read, and the error of each other member by its name."""
    errors: dict[str, RequestError] = {}

    async def ask(member: Server) -> KeyHash | None:
        try:
            response = await call_endpoint(
                client, member.endpoint, lambda single: single.maintenance.hash_kv(revision, timeout=HASH_S)
            )
        except RequestError as error:
            errors[member.name] = error
            return None
        return KeyHash(member=member.name, revision=revision, hash=response.hash, compacted=response.compact_revision)

    hashes = loop.run(run_concurrently(client, map(ask, voters)))
    return list(filter(None, hashes)), errors


def _common_revision(client: Client, loop: SmallLoop, voters: Sequence[Server]) -> int:
    """Ask for the newest revision that all these members are known to have reached."""

    async def ask(member: Server) -> int:
        try:
            status = await call_endpoint(
                client, member.endpoint, lambda single: single.maintenance.status(timeout=REQUEST_S)
            )
        except RequestError:
            return member.revision  # the request for its hash reports the failure
        return status.header.revision

    return min(loop.run(run_concurrently(client, map(ask, voters))))
