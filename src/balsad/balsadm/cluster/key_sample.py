"""A sample of a cluster's keys at one revision, by which its history is recognized later. It holds no name or value.

A cluster that has started empty soon passes any recorded revision, so that number alone proves nothing. The sample has
the first keys in order. The first row that applies shows whether a member continues the history that it was taken from:

    the member                                                               its history is
    has more new revisions than log entries, or half a billion               unknown: a restore has raised its revision
    can still read the sample's revision                                     the same if the keys there are the same
    runs on a restore, whose log is shorter than its revision                unknown: a restore may return any key
    has a key that is older than the sample, and that the sample must have   another
    has a key of the sample, with the same create revision                   the same
    has a lower term or index                                                another
    otherwise                                                                unknown: clients may have deleted the keys

So deleting keys on purpose never counts as another history.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from balsad.balsadm.cluster.verdict import REVISIONS_AHEAD
from balsad.client.messages import KeyValue, RangeResponse, StatusResponse
from balsad.errors import CompactedError

if TYPE_CHECKING:
    from balsad.balsadm.cluster.members import MemberStatus
    from balsad.client.client import Client

_SMALL_DB_BYTES: Final = 16 << 20
_KEYS_OF_SMALL_DB: Final = 1000
_KEYS_OF_LARGE_DB: Final = 64
"""etcd reads the values even if only the keys are requested."""
_TIMEOUT_S: Final = 3.0


@dataclass(frozen=True, slots=True, kw_only=True)
class KeySample:
    revision: int
    term: int
    index: int
    count: int
    """The number of all keys at `revision`."""
    limit: int
    digest: str
    """Of the sampled keys' names, revisions and versions."""
    created: str
    """For each sampled key, `DIGEST:REVISION`: the digest of its name, and its create revision."""

    @property
    def create_revisions(self) -> dict[str, str]:
        return dict(entry.partition(":")[::2] for entry in self.created.split())


def sample_of(page: RangeResponse, revision: int, limit: int, status: StatusResponse) -> KeySample:
    """Describe the first keys at a revision. The term and index are those of a status that was read before them."""
    return KeySample(
        revision=revision,
        term=status.raftTerm,
        index=status.raftAppliedIndex,
        count=page.count,
        limit=limit,
        digest=_digest_of_keys(page.kvs),
        created=" ".join(f"{_digest(key.key)}:{key.create_revision}" for key in page.kvs),
    )


def _digest(data: bytes) -> str:
    return blake2b(data, digest_size=6).hexdigest()


def _digest_of_keys(keys: Sequence[KeyValue]) -> str:
    return _digest(b"".join(b"%r %d %d %d" % (kv.key, kv.create_revision, kv.mod_revision, kv.version) for kv in keys))


def contradicts_after_compaction(sample: KeySample, present: Sequence[KeyValue], status: StatusResponse) -> bool:
    """Whether the first keys of a member that has compacted the sample's revision show another history."""
    if status.raftIndex + 1 < status.header.revision:
        return False
    recorded = sample.create_revisions
    names = [_digest(key.key) for key in present]
    # The sample has every key of its revision up to its last one, and so up to any name that it has.
    covered = max((position + 1 for position, name in enumerate(names) if name in recorded), default=0)
    if sample.count <= sample.limit:
        covered = len(names)
    has_survivor = False
    for name, key in zip(names[:covered], present, strict=False):
        if key.create_revision <= sample.revision:
            if recorded.get(name) != str(key.create_revision):
                return True
            has_survivor = True
    return not has_survivor and (status.raftTerm < sample.term or status.raftIndex < sample.index)


def was_raised(sample: KeySample, status: StatusResponse) -> bool:
    """Whether a restore has raised the revision. One by balsadm raises the index too, but skips half a billion."""
    return status.header.revision - sample.revision > min(status.raftIndex, REVISIONS_AHEAD // 2)


async def has_other_history(client: Client, member: MemberStatus, sample: KeySample) -> bool:
    """Whether a member is known not to continue the sample's history. Raises RequestError."""
    assert member.status is not None
    if was_raised(sample, member.status):
        return False
    try:
        page = await _read_first_keys(client, member, sample.revision, sample.limit)
    except CompactedError:
        page = await _read_first_keys(client, member, 0, sample.limit)
        return contradicts_after_compaction(sample, page.kvs, member.status)
    return (page.count, _digest_of_keys(page.kvs)) != (sample.count, sample.digest)


async def take_sample(client: Client, members: Sequence[MemberStatus]) -> KeySample | None:
    """Sample the newest revision that all these members have. None if they disagree. Raises RequestError."""
    statuses = [member.status for member in members if member.status is not None]
    revision = min(status.header.revision for status in statuses)
    is_small = max(status.dbSizeInUse for status in statuses) <= _SMALL_DB_BYTES
    limit = _KEYS_OF_SMALL_DB if is_small else _KEYS_OF_LARGE_DB
    oldest = min(statuses, key=lambda status: (status.raftTerm, status.raftAppliedIndex))
    samples = set()
    for member in members:
        samples.add(sample_of(await _read_first_keys(client, member, revision, limit), revision, limit, oldest))
    return samples.pop() if len(samples) == 1 else None


async def _read_first_keys(client: Client, member: MemberStatus, revision: int, limit: int) -> RangeResponse:
    single = client.only(member.endpoint)
    try:
        return await single.kv.get(
            b"\0", from_key=True, limit=limit, revision=revision, keys_only=True, serializable=True, timeout=_TIMEOUT_S
        )
    finally:
        await single.close()
