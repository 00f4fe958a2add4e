"""Text of requests in etcd's log lines: values appear as their size, passwords and tokens not at all.

    put a=bar          key:"a" value_size:3 ·
    range, up to 3.6   key:"a" limit:3 ·            (every field ends in a space, here ·)
    range, from 3.7    key:"a" limit:3
    in a txn           request_range:<key:"a" > ·   or, from 3.7, request_range:{key:"a"}

Source: etcd api/etcdserverpb/raft_internal_stringer.go; gogo's CompactTextString, protobuf-go's prototext.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

from balsad.server.proto import rpc_pb2
from balsad.server.proto.etcdserver_pb2 import Request
from balsad.server.proto.fields import is_repeated
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest

if TYPE_CHECKING:
    from google.protobuf.descriptor import FieldDescriptor
    from google.protobuf.message import Message

_ESCAPES: Final = {0x0A: "\\n", 0x0D: "\\r", 0x09: "\\t", 0x22: '\\"', 0x5C: "\\\\"}
_C1_LAST: Final = 0x9F
_OLD: Final = 6
"""A minor release with the format before 3.7."""

# Unlike etcd's, the text is cut: keys are quoted byte by byte, and all other requests wait meanwhile.
KEY_BYTES_MAX: Final = 1024
LIST_CHARS_MAX: Final = 4096


def request_text(request: Message, minor: int) -> str:
    """The text of a request. `minor`: the release whose format is used, 7 for 3.7."""
    if isinstance(request, rpc_pb2.PutRequest):
        return _put(request)
    if isinstance(request, rpc_pb2.TxnRequest):
        return _txn(request, minor)
    if isinstance(request, InternalRaftRequest):
        return _entry(request, minor)
    return _text(request, minor)


def _entry(request: InternalRaftRequest, minor: int) -> str:
    header = f"header:<{_text(request.header, minor)}>"
    if request.HasField("lease_grant"):
        grant = request.lease_grant
        return f"{header} lease_grant:<ttl:{grant.TTL}-second id:{_hex(grant.ID)}>"
    if request.HasField("lease_revoke"):
        return f"{header} lease_revoke:<id:{_hex(request.lease_revoke.ID)}>"
    for field in ("authenticate", "auth_user_add", "auth_user_change_password"):
        if request.HasField(field):
            return f"{header} {field}:<name:{getattr(request, field).name}>"
    if request.HasField("put"):
        return f"{header} put:<{_put(request.put)}>"
    if request.HasField("txn"):
        return f"{header} txn:<{_txn(request.txn, minor)}>"
    return _text(request, minor)


def _hex(lease_id: int) -> str:
    return f"{lease_id & (1 << 64) - 1:016x}"


def _put(request: rpc_pb2.PutRequest) -> str:
    rest = rpc_pb2.PutRequest()
    rest.CopyFrom(request)
    rest.ClearField("key")
    rest.ClearField("value")
    return _with_size(rpc_pb2.PutRequest(key=request.key), len(request.value), rest)


def _with_size(before: Message, size: int, behind: Message) -> str:
    """The fields before and behind a value, with its size in its place. The format is the same in every release."""
    size_field = f"value_size:{size} " if size else ""
    return _text(before, _OLD) + size_field + _text(behind, _OLD)


def _txn(request: rpc_pb2.TxnRequest, minor: int) -> str:
    compares = _listed(_compare(compare, minor) for compare in request.compare)
    success = _listed(_operation(operation, minor) for operation in request.success)
    failure = _listed(_operation(operation, minor) for operation in request.failure)
    return f"compare:<{compares}> success:<{success}> failure:<{failure}>"


def _listed(texts: Iterable[str]) -> str:
    parts: list[str] = []
    size = 0
    for text in texts:
        if size > LIST_CHARS_MAX:
            parts.append("...")
            break
        parts.append(text)
        size += len(text)
    return " ".join(parts)


def _compare(compare: rpc_pb2.Compare, minor: int) -> str:
    if not compare.HasField("value"):
        return _text(compare, minor)
    before = rpc_pb2.Compare(result=compare.result, target=compare.target, key=compare.key)
    return _with_size(before, len(compare.value), rpc_pb2.Compare(range_end=compare.range_end))


def _operation(operation: rpc_pb2.RequestOp, minor: int) -> str:
    if operation.HasField("request_put"):
        return f"request_put:<{_put(operation.request_put)}>"
    if operation.HasField("request_txn"):
        return f"request_txn:<{_txn(operation.request_txn, minor)}>"
    return _text(operation, minor)


def _text(message: Message, minor: int) -> str:
    """All set fields, in the order of their declaration."""
    is_new = minor >= 7
    quote = _new_quote if is_new else _old_quote
    is_v2 = isinstance(message, Request)  # which has all fields, always
    parts: list[str] = []
    for field, value in sorted(message.ListFields(), key=lambda item: item[0].index):
        if is_v2 and not value:
            continue
        for element in value if is_repeated(field) else (value,):
            if field.message_type is not None:
                inner = _text(element, minor)
                parts.append(f"{field.name}:{{{inner}}}" if is_new else f"{field.name}:<{inner}>")
            else:
                parts.append(f"{field.name}:{_value(field, element, quote)}")
    return " ".join(parts) if is_new else "".join([part + " " for part in parts])


def _value(field: FieldDescriptor, value: Any, quote: Callable[[bytes], str]) -> str:
    if field.enum_type is not None:
        known = field.enum_type.values_by_number.get(value)
        return str(value) if known is None else known.name
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str):
        value = value.encode("utf-8", "surrogateescape")
    if not isinstance(value, bytes):
        return str(value)
    return quote(value) if len(value) <= KEY_BYTES_MAX else f"{quote(value[:KEY_BYTES_MAX])}...({len(value)} bytes)"


def _old_quote(data: bytes) -> str:
    """Quote a text with octal escapes for all bytes that are not ASCII."""
    parts = [_ESCAPES.get(byte) or (chr(byte) if 0x20 <= byte < 0x7F else f"\\{byte:03o}") for byte in data]
    return f'"{"".join(parts)}"'


def _new_quote(data: bytes) -> str:
    """Quote a text with hexadecimal escapes for bytes that are not UTF-8."""
    parts: list[str] = []
    for char in data.decode("utf-8", "surrogateescape"):
        number = ord(char)
        if 0xDC80 <= number <= 0xDCFF:
            parts.append(f"\\x{number - 0xDC00:02x}")
        elif number in _ESCAPES:
            parts.append(_ESCAPES[number])
        elif number < 0x20 or number == 0x7F:
            parts.append(f"\\x{number:02x}")
        elif 0x80 <= number <= _C1_LAST:
            parts.append(f"\\u{number:04x}")
        else:
            parts.append(char)
    return f'"{"".join(parts)}"'
