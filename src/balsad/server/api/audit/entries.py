"""Entries of the audit log: a line of JSON for each finished call.

    {"time":"2026-12-23T12:40:01.123Z","address":"10.0.0.7:51234","call":"Put","key":"/a","before":41,"after":42,
     "result":"OK"}

`certificate` and `user` come before `call` if they are known. A txn has `compared`, `operations` (those that ran, or
were requested if it was refused) and `left_out` (the other branch). Requests that are not about keys have `request`.

The fields that are shown are listed here, one by one: never a value, a password or a token. Bytes that are not UTF-8
are shown as {"base64": ...}. Entries of rejected requests are limited in size and rate; see `rejections`.

In this module, `raw` is the encoded request, and `start` is the part of an entry about the client (see `who`). A *plain
put* has neither a lease nor `prev_kv`; `KvApi.put` marks it by setting `Call.plain_key`.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from google.protobuf.message import DecodeError, Message

from balsad.base.wire import read_uvarint
from balsad.errors import Code
from balsad.server.api.audit.rejections import TEXT_CHARS_MAX, RateLimit, truncate
from balsad.server.api.loopback import GATEWAY, client_of
from balsad.server.core.kv.read import read_txn
from balsad.server.core.kv.requests import DELETE, GET, KEEP, NOTHING, PUT, RANGE, TXN, Operation, Txn, txn_of
from balsad.server.core.kv.responses import HeaderBytes
from balsad.server.membership.ids import format_id
from balsad.server.observe.grpc_metrics import CODES
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.transport.call import Call

KEYS_MAX: Final = 1000
"""Number of keys that the entry of a revoked lease lists."""

_PLAIN: Final = re.compile(rb"[ !#-\[\]-~]*")
"""Bytes that need no escape in a JSON string."""
_TXN: Final = "/etcdserverpb.KV/Txn"
_ALARM: Final = "/etcdserverpb.Maintenance/Alarm"
_MAY_READ: Final = (_TXN, _ALARM)
_PUT_LINE: Final = b'%b"call":"Put","key":"%b","before":%d,"after":%d,"result":"OK"}\n'
_PUT_ITEMS: Final = 4
"""Values that `_PUT_LINE` takes: the client's fields, the key, and the revisions before and after."""
_NO_ADDRESS: Final = "@"
"""The peer address of a client on a unix socket."""
_UINT64_MASK: Final = (1 << 64) - 1
"""Lease IDs are signed in requests, and shown unsigned."""
_HEADER_TAG: Final = 0x0A
_REVISION_TAG: Final = 0x18
# Error texts that mean a missing permission, for status codes that also have other causes.
_NO_RIGHTS: Final = ("permission denied", "user name is empty", "invalid auth token", "user not found")
_MAY_BE_APPLIED: Final = (Code.CANCELED, Code.UNKNOWN, Code.DEADLINE_EXCEEDED, Code.UNAVAILABLE)
_IDS: Final = frozenset(("ID", "memberID", "targetID"))
# Field of a request -> its name in the entry.
_SHOWN: Final = {
    "name": "name",
    "user": "user",
    "role": "role",
    "ID": "id",
    "TTL": "ttl",
    "revision": "revision",
    "physical": "physical",
    "peerURLs": "peer_urls",
    "isLearner": "is_learner",
    "targetID": "target",
    "memberID": "member",
    "alarm": "alarm",
    "action": "action",
    "version": "version",
}

Fields = dict[str, Any]
Ended = tuple["Call", int, str, bytes]
"""A call, its status code and text, and the response."""


def text_of(data: bytes) -> str | dict[str, str]:
    """A client's bytes as a value for JSON."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data).decode()}


def to_json(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode("utf-8", "replace")


def revision_of(response: bytes) -> int:
    """The revision in the header of a response; 0 if there is none."""
    at = _revision_at(response)
    return read_uvarint(response, at)[0] if at else 0


def _revision_at(response: bytes) -> int:
    """The offset of the revision in `0a size 08 cluster 10 member 18 revision 20 term`; 0 if there is none."""
    if not response or response[0] != _HEADER_TAG:
        return 0
    size, pos = read_uvarint(response, 1)
    end = pos + size
    while pos < end:
        tag = response[pos]
        pos += 1
        if tag == _REVISION_TAG:
            return pos
        while response[pos] >= 128:
            pos += 1
        pos += 1
    return 0


def is_read(path: str, raw: bytes) -> bool:
    """Whether this call only read, although its method can write."""
    if path == _TXN:
        txn = _parse_txn(raw)
        return txn is not None and txn.is_readonly
    try:
        return path == _ALARM and rpc_pb2.AlarmRequest.FromString(raw).action == rpc_pb2.AlarmRequest.GET
    except DecodeError:
        return False


def lacks_rights(code: int, text: str) -> bool:
    """Whether a call was refused for missing permission or a failed login."""
    return code in (Code.PERMISSION_DENIED, Code.UNAUTHENTICATED) or (code != 0 and text.endswith(_NO_RIGHTS))


def fields_of(path: str, code: int, text: str, raw: bytes, response: bytes, revoked: dict[int, list[bytes]]) -> Fields:
    """The fields of a call's entry, after those of the client. `revoked`: the keys deleted with each lease."""
    name = path.rpartition("/")[2]
    fields: Fields = {"call": name}
    changes = False
    try:
        if path == _TXN:
            changes = _add_txn(fields, raw, response)
        else:
            request = _request_class(path)
            if request is not None:
                decoded: Any = request.FromString(raw)
                changes = _add_request(fields, name, decoded, response)
                if name == "LeaseRevoke" and code == 0:
                    changes = add_revoked(fields, revoked.pop(decoded.ID, []))
    except DecodeError:
        fields["unreadable"] = True
    if code == 0:
        add_revisions(fields, response, changes=changes)
    fields["result"] = name_of(code)
    if text:
        fields["error"] = text
    return fields


def _request_class(path: str) -> type[Message] | None:
    """The request class of a method of etcd's own services; None for any other path."""
    service, _, method = path.rpartition("/")
    if service != "/etcdserverpb." + service.rpartition(".")[2]:
        return None
    descriptor = rpc_pb2.DESCRIPTOR.services_by_name[service.rpartition(".")[2]].methods_by_name.get(method)
    return None if descriptor is None else getattr(rpc_pb2, descriptor.input_type.name, None)


def _add_request(fields: Fields, name: str, request: Any, response: bytes) -> bool:
    """Add the fields of a request; returns whether it made a revision."""
    if name in ("Put", "DeleteRange", "Range", "RangeStream"):
        add_range(fields, request.key, "" if name == "Put" else request.range_end)
        if name == "Put":
            if request.lease:
                fields["lease"] = format_id(request.lease & _UINT64_MASK)
            return True
        if name == "DeleteRange":
            fields["deleted"] = rpc_pb2.DeleteRangeResponse.FromString(response).deleted
            return bool(fields["deleted"])
        return False
    _add_shown_fields(fields, name, request, response)
    return False


def _add_shown_fields(fields: Fields, name: str, request: Any, response: bytes) -> None:
    """Add `request` to the entry of a call that is not about keys: its permission, and its fields in `_SHOWN`."""
    shown: Fields = {}
    for field, value in request.ListFields():
        shown_name = _SHOWN.get(field.name)
        if field.name == "perm":
            is_known_type = value.permType in (0, 1, 2)  # READ, WRITE, READWRITE
            shown["permission"] = value.Type.Name(value.permType) if is_known_type else value.permType
            add_range(shown, value.key, value.range_end)
        elif name == "RoleRevokePermission" and field.name in ("key", "range_end"):
            shown[field.name] = text_of(value)
        elif shown_name is not None:
            if field.name in _IDS:
                value = format_id(value & _UINT64_MASK)
            elif field.enum_type is not None:
                number = field.enum_type.values_by_number.get(value)
                value = value if number is None else number.name
            elif field.name == "peerURLs":
                value = list(value)
            shown[shown_name] = value
    if name == "LeaseGrant" and response:
        shown["id"] = format_id(rpc_pb2.LeaseGrantResponse.FromString(response).ID & _UINT64_MASK)
    if shown:
        fields["request"] = shown


def add_range(fields: Fields, key: bytes, end: bytes | str) -> None:
    """Add `key` to an entry, and `range_end` unless `end` is empty."""
    fields["key"] = text_of(key)
    if end:
        assert isinstance(end, bytes)
        fields["range_end"] = text_of(end)


# Transactions.


def _parse_txn(raw: bytes) -> Txn | None:
    try:
        return read_txn(raw, any_size=True) or txn_of(rpc_pb2.TxnRequest.FromString(raw))
    except DecodeError:
        return None


def _add_txn(fields: Fields, raw: bytes, response: bytes) -> bool:
    """Add the fields of a txn; returns whether it made a revision."""
    txn = _parse_txn(raw)
    if txn is None:
        fields["unreadable"] = True
        return False
    compared: list[Fields] = []
    done: list[Fields] = []
    left_out: list[Fields] = []
    changes = _collect_txn(
        txn, rpc_pb2.TxnResponse.FromString(response) if response else None, compared, done, left_out
    )
    if compared:
        fields["compared"] = compared
    fields["operations"] = done
    if left_out:
        fields["left_out"] = left_out
    return changes


def _collect_txn(txn: Txn, response: Any, compared: list[Fields], done: list[Fields], left_out: list[Fields]) -> bool:
    """Add compares and operations of a txn, nested ones too, to the lists; returns whether it changed anything.

    `done` gets the operations that ran, and `left_out` those of the other branch. Without a `response`, both branches
    go to `done`.
    """
    for compare in txn.compares:
        _target, _result, key, _number, _value, range_end = compare
        compare_fields: Fields = {}
        add_range(compare_fields, key, range_end)
        compared.append(compare_fields)
    if response is None:
        _collect_operations(txn.success + txn.failure, compared, done)
        return False
    taken, other = (txn.success, txn.failure) if response.succeeded else (txn.failure, txn.success)
    _collect_operations(other, compared, left_out)
    changes = False
    for at, operation in enumerate(taken):
        kind = operation[0]
        if kind == TXN:
            inner = response.responses[at].response_txn if at < len(response.responses) else None
            nested_txn = operation[6]
            changes |= _collect_txn(nested_txn, inner, compared, done, left_out)
            continue
        _collect_operations([operation], compared, done)
        if kind in (PUT, KEEP):
            changes = True
        elif kind == DELETE and at < len(response.responses):
            deleted = response.responses[at].response_delete_range.deleted
            done[-1]["deleted"] = deleted
            changes |= deleted > 0
    return changes


def _collect_operations(operations: list[Operation], compared: list[Fields], listed: list[Fields]) -> None:
    """Add operations to `listed` without their results. A nested txn adds both branches, and its compares."""
    for operation in operations:
        kind, key, delete_end, _value, lease_id, _flag, detail = operation
        if kind == TXN:
            _collect_txn(detail, None, compared, listed, listed)
        elif kind != NOTHING:
            fields: Fields = {}
            if kind == DELETE:
                fields["call"] = "DeleteRange"
                add_range(fields, key, end=delete_end)
            elif kind in (GET, RANGE):
                fields["call"] = "Range"
                add_range(fields, key, end=detail.range_end if kind == RANGE else b"")
            else:
                fields["call"] = "Put"
                add_range(fields, key, end=b"")
                if lease_id:
                    fields["lease"] = format_id(lease_id & _UINT64_MASK)
            listed.append(fields)


# Lines.


def who(address: str, certificate: str, user: str) -> bytes:
    """The part of an entry about the client, followed by a comma."""
    fields = {"address": address, "certificate": certificate, "user": user[:TEXT_CHARS_MAX]}
    known = {name: value for name, value in fields.items() if value}
    return to_json(known)[1:-1] + b"," if known else b""


def who_calls(call: Call) -> bytes:
    address, certificate = client_of(call)
    return who("" if address == _NO_ADDRESS else address, certificate, call.user)


def line(start: bytes, fields: Fields) -> bytes:
    """An entry without its time."""
    return b"%b%b\n" % (start, to_json(fields)[1:])


class FinishedCalls:
    """Finished calls since the last `take`.

    `ended` has a list for each run of plain puts, with four items for each put, as `_PUT_LINE` needs them; other calls
    are stored between these lists. This keeps the work small while clients wait, and one operation formats the lines of
    a run.
    """

    __slots__ = ("_first", "_now", "_run", "_time", "ended", "header", "rate_limit", "requires_login")

    def __init__(self, now: Callable[[], bytes], first: Callable[[], object], rate_limit: RateLimit) -> None:
        """`now` returns the time as entries show it. `first` is called when there is something to `take`."""
        self._first = first
        self.rate_limit = rate_limit
        self.requires_login: Callable[[], bool] = lambda: False
        self.header = HeaderBytes(cluster_id=0, member_id=0)
        """The member's header, which has the revision of the last response."""
        self._now = now
        self._time = b""
        self._run: list[Any] = []
        self.ended: list[list[Any] | Ended | bytes] = []

    def add(self, call: Call, code: int, text: str, response: bytes) -> None:
        """Keep a finished call for `take`."""
        key = call.plain_key
        if key and code == 0:
            memo = call.connection.memo
            start = memo[1] if memo is not None and memo[0] == call.user else self._client_fields(call)
            header = self.header
            # Most puts respond with the cached header alone, whose revision is known without decoding it.
            revision = header.last_revision if response is header.last else revision_of(response)
            run = self._run
            if not run:
                self._append(run)
            run += (start, key, revision - 1, revision)
        else:
            self._append((call, code, text, response))
            self._run = []

    def add_line(self, rest: bytes) -> None:
        """Add an entry that is not a call; `rest` is the entry without its time."""
        self._append(rest)
        self._run = []

    def _append(self, item: list[Any] | Ended | bytes) -> None:
        """Add an item. The first one of a batch sets the time of all its entries, and schedules `take`."""
        if not self.ended:
            self._time = self._now()
            self._first()
        self.ended.append(item)

    def _client_fields(self, call: Call) -> bytes:
        """The client's fields of an entry. They are cached, with the user's name, in the connection's `memo`."""
        start = who_calls(call)
        connection = call.connection
        if connection.peer_address != GATEWAY:
            # Entries of one connection and user begin with the same fields.
            connection.memo = call.user, start
        return start

    def take(self, revoked: dict[int, list[bytes]], *, reads: bool) -> tuple[bytes, int]:
        """Return the lines and their number. Reads are included if `reads` is set, or if they were refused."""
        ended = self.ended
        self.ended = []
        self._run = []
        head = b'{"time":"%b",' % self._time
        lines: list[bytes] = []
        count = 0
        for item in ended:
            if isinstance(item, list):
                lines.append(_put_lines(head, item))
                count += len(item) // _PUT_ITEMS
                continue
            line = item if isinstance(item, bytes) else self._line(item, revoked, reads=reads)
            if line:
                lines.append(head + line)
                count += 1
        return b"".join(lines), count

    def _line(self, ended: Ended, revoked: dict[int, list[bytes]], *, reads: bool) -> bytes:
        """The entry of a call without its time; empty for a read that is not recorded."""
        call, code, text, response = ended
        raw = call.asked or b""
        path = call.headers.path
        if not reads and path in _MAY_READ and is_read(path, raw) and not lacks_rights(code, text):
            return b""
        start = self._client_fields(call)
        is_unauthenticated_rejection = code != 0 and not call.user and self.requires_login()
        if is_unauthenticated_rejection:
            if not self.rate_limit.admit():
                return b""
            return self.unauthenticated_line(start, fields_of(path, code, text, raw, response, revoked))
        fields = fields_of(path, code, text, raw, response, revoked)
        # A write that timed out or was canceled may have been applied, so its entry stays complete.
        return line(start, fields if code == 0 or code in _MAY_BE_APPLIED else truncate(fields))

    def unauthenticated_line(self, start: bytes, fields: Fields) -> bytes:
        """The entry of a rejected request without a user, after `rate_limit` has admitted it."""
        fields = truncate(fields)
        suppressed = self.rate_limit.take_suppressed()
        if suppressed:
            fields["suppressed"] = suppressed
        entry = line(start, fields)
        self.rate_limit.charge(len(entry))
        return entry


def _put_lines(head: bytes, run: list[Any]) -> bytes:
    """The lines of a run of puts, in the form in which `FinishedCalls` keeps them."""
    keys = run[1::_PUT_ITEMS]
    if _PLAIN.fullmatch(b"".join(keys)) is None:
        run[1::_PUT_ITEMS] = [to_json(text_of(key)) for key in keys]
        template = head + _PUT_LINE.replace(b'"%b"', b"%b")
    else:
        template = head + _PUT_LINE
    return template * (len(run) // _PUT_ITEMS) % tuple(run)


def add_revoked(fields: Fields, keys: list[bytes]) -> bool:
    """Add the keys that were deleted with a lease; returns whether there were any."""
    if keys:
        fields["keys"] = [text_of(key) for key in keys[:KEYS_MAX]]
        fields["deleted"] = len(keys)
    return bool(keys)


def add_revisions(fields: Fields, response: bytes, *, changes: bool) -> None:
    """Add the store's revision before and after a call. `changes`: the call made a new revision."""
    revision = revision_of(response)
    if revision:
        fields["before"] = revision - 1 if changes else revision
        fields["after"] = revision


def name_of(code: int) -> str:
    """gRPC's name of a status code."""
    return CODES[code] if 0 <= code < len(CODES) else str(code)
