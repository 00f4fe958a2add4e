"""What a rebuild tells its hosts, so that any machine can finish it. Both records of a host contain it.

    {"operation": "20270104T191500Z", "machine": "n1", "cluster_id": "8e9e05c52164694d", "revision": 1000000041,
     "replaced_id": "cdf818194e3a8c32", "predecessor_ids": ["cdf818194e3a8c32"], "first_member": "n1",
     "members": [{"name": "n1", "peer_urls": [...]}, ...], "waiting": ["n2", "n3"], "is_restore": false,
     "checksum": "1a2b3c4d"}

data_origin.py stores it in the new data, and retirement.py on the hosts that have none. A record whose checksum does
not match was damaged or edited, and counts as unknown.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.cluster.identity import is_among
from balsad.balsadm.cluster.member_records import KnownMember

_CHECKSUM: Final = "checksum"


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildRecord:
    operation: str
    """The stamp of the rebuild."""
    machine: str
    """The host name of the machine on which it ran, and which has its journal."""
    cluster_id: str
    """Of the new cluster."""
    revision: int
    """The first revision of the new cluster."""
    replaced_id: str = ""
    """The ID of the old cluster; empty if it is unknown."""
    predecessor_ids: tuple[str, ...] = ()
    """All IDs that the cluster is known to have had, so that a machine which has missed several rebuilds can follow."""
    first_member: str = ""
    """The member that has started alone; empty if all have started at once."""
    members: tuple[KnownMember, ...] = ()
    """The planned members."""
    waiting: tuple[str, ...] = ()
    """The names of those that were not yet recorded as joined, replaced or removed."""
    is_restore: bool = False
    """Whether the data is from a backup or a file, and not from a surviving member."""

    def after_joins(self, listed: Iterable[KnownMember]) -> RebuildRecord:
        """Stop waiting for the voters in a past member list of the new cluster. They may have been added by hand."""
        voters = [member for member in listed if member.client_urls and not member.is_learner]
        joined = {member.name for member in self.members if is_among(member, voters)}
        return replace(self, waiting=tuple(name for name in self.waiting if name not in joined))

    def missing_from(self, voters: Iterable[KnownMember]) -> list[KnownMember]:
        """List the members that still wait, given the cluster's voters. Any other voter takes the place of one."""
        voters = list(voters)
        if len(voters) >= len(self.members):
            return []
        waiting = [member for member in self.members if member.name in self.waiting]
        return [member for member in waiting if not is_among(member, voters)]


def agreed_record(records: Iterable[RebuildRecord | None], cluster_id: str) -> RebuildRecord | None:
    """Combine the hosts' records of one cluster. A host may have missed that a member no longer waits."""
    own = [record for record in records if record is not None and record.cluster_id == cluster_id]
    if not own:
        return None
    waiting = [name for name in own[0].waiting if all(name in record.waiting for record in own)]
    return replace(own[0], waiting=tuple(waiting))


def encode_rebuild(record: RebuildRecord) -> dict[str, Any]:
    fields = to_plain(record)
    return fields | {_CHECKSUM: _checksum(fields)}


def decode_rebuild(stored: object) -> RebuildRecord | None:
    """None if it is absent, damaged or edited."""
    if not isinstance(stored, dict):
        return None
    fields = {key: value for key, value in stored.items() if key != _CHECKSUM}
    try:
        return of_plain(RebuildRecord, fields) if stored.get(_CHECKSUM) == _checksum(fields) else None
    except (ValueError, OverflowError):
        return None


def _checksum(fields: Mapping[str, Any]) -> str:
    return f"{zlib.crc32(json.dumps(fields, sort_keys=True).encode()):08x}"
