"""v2 requests in the raft log: decoding, encoding, and application to the tree.

etcd writes every field but the two optional booleans, also those that are
zero. Two kinds of requests are not applied to the tree here: a member's published
attributes and the cluster version are returned as values, and membership writes
them.

The methods are those of HTTP, plus QGET, a read that goes through the log, and SYNC, which carries the leader's time
and deletes the keys that have expired by then.

Source: etcd api/etcdserverpb/etcdserver.proto, server/etcdserver/apply_v2.go.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, TypeAlias

from balsad.base.error_values import without_frames
from balsad.base.wire import WireError, read_uvarint, skip_field, to_int64, uvarint, varint
from balsad.errors import RequestError, UnknownError
from balsad.server.v2store.errors import V2Error
from balsad.server.v2store.events import Event
from balsad.server.v2store.store import Store

# Unlike etcd's pattern, this one is anchored: a client's key with this suffix must not match as a member's.
_ATTRIBUTES_PATH: Final = re.compile("/0/members/([0-9a-fA-F]{1,16})/attributes")
_VERSION_PATH: Final = "/0/version"
_METHODS: Final = frozenset((b"GET", b"HEAD", b"POST", b"PUT", b"DELETE", b"QGET", b"SYNC"))


@dataclass(slots=True, kw_only=True)
class Request:
    """etcdserverpb.Request. `expiration` and `time` are Unix nanoseconds, 0 for none."""

    id: int = 0
    method: str = ""
    path: str = ""
    val: str = ""
    dir: bool = False
    prev_value: str = ""
    prev_index: int = 0
    prev_exist: bool | None = None
    expiration: int = 0
    wait: bool = False
    since: int = 0
    recursive: bool = False
    sorted: bool = False
    quorum: bool = False
    time: int = 0
    stream: bool = False
    refresh: bool | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberAttributesPut:
    """A member publishes its name and client URLs; `value` is their JSON."""

    member_id: int
    value: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterVersionPut:
    version: str


Outcome: TypeAlias = Event | V2Error | RequestError | MemberAttributesPut | ClusterVersionPut | None


def is_request(data: bytes) -> bool:
    """True when an entry's bytes are a bare v2 request rather than an InternalRaftRequest.

    Both begin with their id; then a request has its method, where the other
    could only have a request, which begins with an id of its own.
    """
    try:
        tag, pos = read_uvarint(data, 0)
        if tag == 0x08:  # field 1, the id
            _, pos = read_uvarint(data, pos)
            tag, pos = read_uvarint(data, pos)
        if tag != 0x12:  # field 2, the method
            return False
        size, pos = read_uvarint(data, pos)
    except WireError:
        return False
    return data[pos : pos + size] in _METHODS


# For each field: its attribute name and, for a numeric field, its type. The other fields are text.
_FIELDS: Final[dict[int, tuple[str, Callable[[int], int] | None]]] = {
    1: ("id", int),
    2: ("method", None),
    3: ("path", None),
    4: ("val", None),
    5: ("dir", bool),
    6: ("prev_value", None),
    7: ("prev_index", int),
    8: ("prev_exist", bool),
    9: ("expiration", to_int64),
    10: ("wait", bool),
    11: ("since", int),
    12: ("recursive", bool),
    13: ("sorted", bool),
    14: ("quorum", bool),
    15: ("time", to_int64),
    16: ("stream", bool),
    17: ("refresh", bool),
}


def decode_request(data: bytes) -> Request:
    """The request in a bare entry or in InternalRaftRequest.v2. Raises WireError."""
    request = Request()
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        number, kind = tag >> 3, tag & 7
        if number not in _FIELDS:
            pos = skip_field(data, pos, tag)
            if pos > end:
                raise WireError("unexpected end of message")
            continue
        name, read = _FIELDS[number]
        if kind != (2 if read is None else 0):
            raise WireError(f"wrong wire type {kind} for field {number} of Request")
        value, pos = read_uvarint(data, pos)
        if read is not None:
            setattr(request, name, read(value))
            continue
        if pos + value > end:
            raise WireError("unexpected end of message")
        setattr(request, name, data[pos : pos + value].decode("utf-8", "surrogateescape"))
        pos += value
    return request


def request_in(data: bytes) -> Request | None:
    """The v2 request in an entry of the log, bare or within another; None where there is none.

    Raises: WireError, DecodeError.
    """
    if is_request(data):
        return decode_request(data)
    # Tools that make data dirs need no protobuf, and start without it.
    from balsad.server.proto.entries import decode_entry

    outer = decode_entry(data)
    return decode_request(outer.v2.SerializeToString()) if outer.HasField("v2") else None


def is_of_clients(request: Request) -> bool:
    """Whether it is a client's request, which crashes etcd 3.6; others are about members or the cluster version."""
    if request.method != "PUT":
        return True
    return request.path != _VERSION_PATH and _ATTRIBUTES_PATH.fullmatch(request.path) is None


def encode_request(request: Request) -> bytes:
    """Encode a request like etcd."""
    parts: list[bytes] = []
    for number, (name, read) in _FIELDS.items():
        value = getattr(request, name)
        if value is None:
            continue
        if read is None:
            text = value.encode("utf-8", "surrogateescape")
            parts += [uvarint(number << 3 | 2), uvarint(len(text)), text]
        else:
            parts += [uvarint(number << 3), varint(value)]
    return b"".join(parts)


def apply_request(store: Store, request: Request, now_ns: int, expired_max: int = sys.maxsize) -> Outcome:
    """Apply a committed request; returns its event, its error, the change for membership, or None for a SYNC.

    A SYNC deletes at most `expired_max` keys; applying it again deletes the next ones.
    """
    try:
        if request.method == "PUT":
            return _put(store, request, now_ns)
        if request.method == "POST":
            return store.create(
                request.path,
                value=request.val,
                is_dir=request.dir,
                unique=True,
                expires_ns=request.expiration,
                now_ns=now_ns,
            )
        if request.method == "DELETE":
            if request.prev_index or request.prev_value:
                return store.compare_and_delete(
                    request.path, prev_value=request.prev_value, prev_index=request.prev_index, now_ns=now_ns
                )
            return store.delete(request.path, is_dir=request.dir, recursive=request.recursive, now_ns=now_ns)
        if request.method == "QGET":
            return store.get(request.path, recursive=request.recursive, in_order=request.sorted, now_ns=now_ns)
        if request.method == "SYNC":
            store.delete_expired_keys(request.time, now_ns=now_ns, limit=expired_max)
            return None
    except V2Error as error:
        return without_frames(error)
    return UnknownError("etcdserver: unknown method")


def _put(store: Store, request: Request, now_ns: int) -> Outcome:
    """Apply a PUT as a create, a compare-and-swap, an update or a set, or return it as a change for membership."""
    refresh = bool(request.refresh)
    compares = bool(request.prev_index or request.prev_value)
    if request.prev_exist is False:
        # As in etcd, a request for a new key ignores conditions on a previous one.
        return store.create(
            request.path, value=request.val, is_dir=request.dir, expires_ns=request.expiration, now_ns=now_ns
        )
    if compares:
        return store.compare_and_swap(
            request.path,
            prev_value=request.prev_value,
            prev_index=request.prev_index,
            value=request.val,
            expires_ns=request.expiration,
            refresh=refresh,
            now_ns=now_ns,
        )
    if request.prev_exist:
        return store.update(
            request.path, value=request.val, expires_ns=request.expiration, refresh=refresh, now_ns=now_ns
        )
    if request.path == _VERSION_PATH:
        return ClusterVersionPut(version=request.val)
    match = _ATTRIBUTES_PATH.fullmatch(request.path)
    if match is not None:
        return MemberAttributesPut(member_id=int(match.group(1), 16), value=request.val)
    return store.set(
        request.path,
        value=request.val,
        is_dir=request.dir,
        expires_ns=request.expiration,
        refresh=refresh,
        now_ns=now_ns,
    )
