"""Buckets of etcd's db: names, keys and values.

    key              revision (17 bytes; 18 with a final `t` for a tombstone)  ->  mvccpb.KeyValue
    meta             consistent_index, term: u64 big-endian; confState: JSON; scheduledCompactRev, finishedCompactRev:
                     revision; storageVersion: text (3.6)
    lease            lease id, u64 big-endian  ->  leasepb.Lease
    alarm            etcdserverpb.AlarmMember  ->  nothing
    cluster          clusterVersion: text; downgrade: JSON
    members          member id in hex  ->  JSON
    members_removed  member id in hex  ->  removed
    auth             authEnabled: one byte; authRevision: u64 big-endian
    authUsers        name  ->  authpb.User
    authRoles        name  ->  authpb.Role

Source: etcd server/mvcc/buckets, cindex, membership/store.go, auth/store.go.
"""

from __future__ import annotations

import json
from typing import Final

from balsad.base.wire import read_uvarint, uvarint
from balsad.server.raft.messages import ConfState
from balsad.server.storage.buckets import Buckets, ReadableBuckets

KEY: Final = b"key"
META: Final = b"meta"
LEASE: Final = b"lease"
ALARM: Final = b"alarm"
CLUSTER: Final = b"cluster"
MEMBERS: Final = b"members"
MEMBERS_REMOVED: Final = b"members_removed"
AUTH: Final = b"auth"
AUTH_USERS: Final = b"authUsers"
AUTH_ROLES: Final = b"authRoles"

ALL_BUCKETS: Final = (
    KEY,
    META,
    LEASE,
    ALARM,
    CLUSTER,
    MEMBERS,
    MEMBERS_REMOVED,
    AUTH,
    AUTH_USERS,
    AUTH_ROLES,
)
"""The buckets of a new member of 3.5.1."""

CONSISTENT_INDEX: Final = b"consistent_index"
TERM: Final = b"term"
CONF_STATE: Final = b"confState"
SCHEDULED_COMPACT: Final = b"scheduledCompactRev"
FINISHED_COMPACT: Final = b"finishedCompactRev"
STORAGE_VERSION: Final = b"storageVersion"
CLUSTER_VERSION: Final = b"clusterVersion"
DOWNGRADE: Final = b"downgrade"
REMOVED: Final = b"removed"
AUTH_ENABLED: Final = b"authEnabled"
AUTH_REVISION: Final = b"authRevision"

HASH_IGNORED: Final = frozenset({(META, CONSISTENT_INDEX), (META, TERM)})
"""Keys that Maintenance.Hash skips, as they differ between members."""


def create_all_buckets(store: Buckets) -> None:
    """Create missing buckets."""
    for bucket in ALL_BUCKETS:
        store.create_bucket(bucket)


# ---- revisions


def encode_revision(main: int, sub: int) -> bytes:
    """The key of a revision; sorts as the revisions do."""
    return b"%b_%b" % (main.to_bytes(8, "big"), sub.to_bytes(8, "big"))


def decode_revision(key: bytes) -> tuple[int, int, bool]:
    """(main, sub, whether it is a tombstone's). Raises: ValueError."""
    if len(key) not in (17, 18) or key[8:9] != b"_" or key[17:] not in (b"", b"t"):
        raise ValueError(f"not a revision: {key!r}")
    return int.from_bytes(key[:8], "big"), int.from_bytes(key[9:17], "big"), len(key) == 18


def encode_u64(number: int) -> bytes:
    return number.to_bytes(8, "big")


def decode_u64(name: bytes, value: bytes) -> int:
    """Decode a number of the bucket `meta`. Raises: ValueError."""
    if len(value) != 8:
        raise ValueError(f"bucket meta, {name.decode()}: expected eight bytes, found {value[:32].hex()}")
    return int.from_bytes(value, "big")


# ---- meta


def read_consistent_index(store: ReadableBuckets) -> tuple[int, int]:
    """(index, term) of the last entry whose changes are in the store; 0 for a missing one."""
    index = store.get(META, CONSISTENT_INDEX)
    if index is None:
        return 0, 0
    term = store.get(META, TERM)
    return decode_u64(CONSISTENT_INDEX, index), 0 if term is None else decode_u64(TERM, term)


def write_consistent_index(store: Buckets, index: int, term: int) -> None:
    """Set index and term; 0 is never written. Source: etcd cindex."""
    if index:
        store.put(META, CONSISTENT_INDEX, encode_u64(index))
        if term:
            store.put(META, TERM, encode_u64(term))


def encode_conf_state(state: ConfState) -> bytes:
    """Encode a ConfState like Go's encoding/json, which omits empty lists."""
    fields: dict[str, object] = {}
    if state.voters:
        fields["voters"] = list(state.voters)
    if state.learners:
        fields["learners"] = list(state.learners)
    if state.voters_outgoing:
        fields["voters_outgoing"] = list(state.voters_outgoing)
    if state.learners_next:
        fields["learners_next"] = list(state.learners_next)
    fields["auto_leave"] = state.auto_leave
    return json.dumps(fields, separators=(",", ":")).encode()


def decode_conf_state(value: bytes) -> ConfState:
    """Raises: ValueError."""
    fields = json.loads(value)
    if not isinstance(fields, dict):
        raise ValueError(f"not a ConfState: {value!r}")
    lists: list[tuple[int, ...]] = []
    for name in ("voters", "learners", "voters_outgoing", "learners_next"):
        ids = fields.get(name) or []
        if not isinstance(ids, list) or not all(isinstance(member, int) for member in ids):
            raise ValueError(f"not a ConfState: {value!r}")
        lists.append(tuple(ids))
    return ConfState(lists[0], lists[1], lists[2], lists[3], bool(fields.get("auto_leave", False)))


def read_conf_state(store: Buckets) -> ConfState | None:
    """The stored configuration; None if an etcd before 3.5 has written the store."""
    value = store.get(META, CONF_STATE)
    return None if value is None else decode_conf_state(value)


def write_conf_state(store: Buckets, state: ConfState) -> None:
    store.put(META, CONF_STATE, encode_conf_state(state))


def read_storage_version(store: ReadableBuckets) -> str:
    """The storage version, such as `3.6.0`; empty before 3.6."""
    return (store.get(META, STORAGE_VERSION) or b"").decode("latin-1")


def write_storage_version(store: Buckets, version: str) -> None:
    """Set the storage version; delete it if empty, as etcd 3.5 has none."""
    if version:
        store.put(META, STORAGE_VERSION, version.encode())
    else:
        store.delete(META, STORAGE_VERSION)


# ---- alarms


def encode_alarm(member_id: int, alarm: int) -> bytes:
    """The key of an alarm: an encoded AlarmMember."""
    key = b"\x08" + uvarint(member_id) if member_id else b""
    return key + b"\x10" + uvarint(alarm) if alarm else key


def decode_alarm(key: bytes) -> tuple[int, int]:
    """(member id, alarm type). Raises: ValueError."""
    member_id = alarm = position = 0
    while position < len(key):
        tag = key[position]
        if tag not in (0x08, 0x10):
            raise ValueError(f"not an AlarmMember: {key!r}")
        number, position = read_uvarint(key, position + 1)
        if tag == 0x08:
            member_id = number
        else:
            alarm = number
    return member_id, alarm


_SUSPENDED: Final = b"suspended"
"""The value of an alarm's row while it is raised but not enforced. etcd writes empty values, and never reads them."""


def read_alarms(store: Buckets) -> list[tuple[int, int]]:
    """(member id, alarm type) of every raised alarm, by key."""
    return [decode_alarm(key) for key, _ in store.scan(ALARM, b"", None)]


def is_alarm_suspended(store: Buckets, member_id: int, alarm: int) -> bool:
    return store.get(ALARM, encode_alarm(member_id, alarm)) == _SUSPENDED


def write_alarm(store: Buckets, member_id: int, alarm: int, *, is_suspended: bool = False) -> None:
    store.put(ALARM, encode_alarm(member_id, alarm), _SUSPENDED if is_suspended else b"")


def delete_alarm(store: Buckets, member_id: int, alarm: int) -> None:
    store.delete(ALARM, encode_alarm(member_id, alarm))
