"""Looks up a *sample*, a few writes of a db file, in a running member, to test whether both have one history.

Each key is read at the revision of its write. If that is compacted, the key's present version can still contradict it.
For example, version 3 at revision 40 cannot have become version 9 at revision 42.

Each write gets a `Match`: SAME if the member has this very write, DIFFERENT if it cannot have had it, and otherwise
UNKNOWN. A write may be a deletion. `summarize` combines them into the result for the sample, a `Sampled`.
"""

from __future__ import annotations

from dataclasses import replace

from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.sampled_writes import Sample, is_deletion, summarize
from balsad.client.client import Client
from balsad.client.messages import KeyValue as ServedKey
from balsad.errors import CompactedError
from balsad.server.proto.kv_pb2 import KeyValue


async def look_up_in_member(sample: Sample, client: Client, timeout_s: float) -> Sampled:
    """Look up a sample through the API of a member that has reached its revisions. Raises RequestError.

    The result has `lacks_every_key` if it is UNKNOWN, and no key of a compacted write has existed ever since.
    """

    async def get(key: bytes, revision: int = 0) -> ServedKey | None:
        response = await client.kv.get(key, revision=revision, serializable=True, timeout=timeout_s)
        return response.kvs[0] if response.kvs else None

    matches = {}
    surviving_count = 0  # of the compacted writes whose keys have existed ever since
    for row, write in sample.writes.items():
        try:
            matches[row] = _match_at_its_revision(write, await get(write.key, write.mod_revision))
        except CompactedError:
            present = await get(write.key)
            if present is None or present.create_revision > write.mod_revision:
                matches[row] = Match.UNKNOWN  # the key may have been deleted since
            else:
                surviving_count += 1
                matches[row] = _match_present_version(write, present)
    sampled = summarize(sample, matches)
    return replace(sampled, lacks_every_key=sampled.match is Match.UNKNOWN and surviving_count == 0)


def _match_at_its_revision(write: KeyValue, served: ServedKey | None) -> Match:
    """Compare a write with the key that the member had at that revision."""
    if is_deletion(write):
        # A key that was created before the deletion and still exists contradicts it. A missing key proves nothing: it
        # may never have existed there.
        has_outlived_it = served is not None and served.create_revision < write.mod_revision
        return Match.DIFFERENT if has_outlived_it else Match.UNKNOWN
    if served is None:
        return Match.DIFFERENT
    is_equal = (served.mod_revision, served.version, served.value) == (write.mod_revision, write.version, write.value)
    return Match.SAME if is_equal else Match.DIFFERENT


def _match_present_version(write: KeyValue, present: ServedKey) -> Match:
    """Compare a compacted write with a key that has existed ever since."""
    # A key that has not changed since is as it was at that revision. And any key that has existed ever since
    # contradicts a deletion.
    if is_deletion(write) or present.mod_revision <= write.mod_revision:
        return _match_at_its_revision(write, present)
    # The key has changed since. That fits the write only if the key has the same creation and a higher version, and
    # enough revisions have passed: each new version needs one.
    new_versions = present.version - write.version
    new_revisions = present.mod_revision - write.mod_revision
    may_follow = present.create_revision == write.create_revision and 0 < new_versions <= new_revisions
    return Match.UNKNOWN if may_follow else Match.DIFFERENT
