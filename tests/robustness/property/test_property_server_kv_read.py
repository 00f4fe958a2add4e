"""Parsing a txn directly from bytes equals decoding it, and gives the same log entry and response."""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError, Message
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from balsad.base.wire import UINT64_MASK, uvarint
from balsad.errors import RequestError
from balsad.server.api.v3.interceptor import Interceptor
from balsad.server.api.v3.kv import KvApi
from balsad.server.core.kv.read import read_txn
from balsad.server.core.kv.requests import txn_of
from balsad.server.proto import raft_internal_pb2
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.transport.methods import Headers
from tests.kit.clusters.server_kit import FakeCall, in_loop, running
from tests.kit.fakes.bolt_disks import MappingDisk
from tests.kit.tiers import examples

OPERATIONS_MAX = 6
KEYS = [b"a", b"b", b"b\0", b"c", b"k" * 127, b"k" * 128, b"\xff" * 300]
LEASES = [7, -9]

keys = st.sampled_from([*KEYS, *[b"a", b"b", b"c"] * 3])
ends = st.sampled_from([b"", b"", b"\0", b"b", b"d", b"\xff"])
numbers = st.sampled_from([*range(8), *range(5), 1 << 14, 1 << 28, 1 << 62, -1, -(1 << 63)])
values = st.sampled_from([b"", b"v", b"w", b"v" * 127, b"v" * 128, b"v" * 20_000])
flags = st.sampled_from([False, False, True])


def compare(key: bytes, target: int, result: int, number: int, value: bytes, union: int, end: bytes) -> rpc.Compare:
    """`union` says what else it compares with than what it should: most often nothing."""
    message = rpc.Compare(key=key, target=target, result=result, range_end=end)
    what = target if union == 0 else union - 2
    if what == rpc.Compare.VERSION:
        message.version = number
    elif what == rpc.Compare.CREATE:
        message.create_revision = number
    elif what == rpc.Compare.MOD:
        message.mod_revision = number
    elif what == rpc.Compare.VALUE:
        message.value = value
    elif what == rpc.Compare.LEASE:
        message.lease = number
    return message


compares = st.builds(
    compare,
    keys,
    st.integers(0, 4),
    st.integers(0, 3),
    numbers,
    values,
    st.sampled_from([0] * 12 + [1, 2, 3, 5]),
    st.sampled_from([b""] * 12 + [b"c", b"\0"]),
)
puts = st.builds(
    rpc.PutRequest,
    key=keys,
    value=values,
    lease=st.sampled_from([0, 0, 0, 0, *LEASES, 11]),
    prev_kv=flags,
    ignore_value=st.sampled_from([False] * 12 + [True]),
    ignore_lease=st.sampled_from([False] * 12 + [True]),
)
ranges = st.one_of(
    st.builds(rpc.RangeRequest, key=keys, serializable=flags),
    st.builds(
        rpc.RangeRequest,
        key=keys,
        range_end=ends,
        limit=st.sampled_from([0, 1, 2]),
        revision=st.sampled_from([0, 0, 0, 1, 2, 99]),
        sort_order=st.integers(0, 2),
        sort_target=st.integers(0, 4),
        keys_only=flags,
        count_only=flags,
    ),
)
deletes = st.builds(rpc.DeleteRangeRequest, key=keys, range_end=ends, prev_kv=flags)


def request_op(name: str, request: Any) -> rpc.RequestOp:
    return rpc.RequestOp(**{name: request})


operations = st.one_of(
    st.builds(request_op, st.just("request_put"), puts),
    st.builds(request_op, st.just("request_range"), ranges),
    st.builds(request_op, st.just("request_delete_range"), deletes),
)
plain_txns = st.builds(
    rpc.TxnRequest,
    compare=st.lists(compares, max_size=2),
    success=st.lists(operations, max_size=4),
    failure=st.lists(operations, max_size=2),
)
nests = st.builds(
    lambda inner, then: rpc.TxnRequest(success=[rpc.RequestOp(request_txn=inner), *then]),
    plain_txns,
    st.lists(operations, max_size=1),
)
requests = st.one_of(plain_txns, plain_txns, plain_txns, plain_txns, nests)


def check_reading(raw: bytes) -> None:
    """If `raw` is read, protobuf must read and write the very same."""
    txn = read_txn(raw)
    if txn is None:
        return
    request = rpc.TxnRequest.FromString(raw)
    request.DiscardUnknownFields()
    assert request.SerializeToString() == raw
    assert txn == txn_of(request)


def is_common(request: rpc.TxnRequest) -> bool:
    """What read_txn promises to read: all but a compare with a value of another kind than its target's."""
    names = ("version", "create_revision", "mod_revision", "value", "lease")
    nested = [part.request_txn for part in [*request.success, *request.failure] if part.HasField("request_txn")]
    unions = [part.WhichOneof("target_union") in (None, names[part.target]) for part in request.compare]
    return all(unions) and all(map(is_common, nested))


@settings(deadline=None)
@given(request=requests)
def test_common_txns_are_parsed_directly_from_bytes(request: rpc.TxnRequest) -> None:
    raw = request.SerializeToString()
    assert (read_txn(raw, any_size=True) is not None) == is_common(request)
    check_reading(raw)


# Messages as trees, to be written otherwise than protobuf would write them.

Node = list[list[Any]]
"""Fields: number, and an int, bytes, or the node of a message."""


def tree_of(message: Message) -> Node:
    fields: Node = []
    for descriptor, content in message.ListFields():
        for value in content if hasattr(content, "append") else [content]:
            fields.append([descriptor.number, tree_of(value) if isinstance(value, Message) else value])
    return fields


def nodes_of(node: Node) -> list[Node]:
    return [node, *(descendant for _, content in node if isinstance(content, list) for descendant in nodes_of(content))]


def padded(value: int, more: int) -> bytes:
    """A varint that is `more` bytes longer than it need be."""
    digits = uvarint(value & UINT64_MASK)
    if more and len(digits) + more <= 10:
        digits = digits[:-1] + bytes((digits[-1] | 128,)) + b"\x80" * (more - 1) + b"\0"
    return digits


def write(node: Node, odd: Node | None, more: int) -> bytes:
    """The bytes, in which the varints of the fields of `odd` are longer than they need be."""
    parts = []
    for number, content in node:
        pad = more if node is odd else 0
        if isinstance(content, int):
            parts.append(uvarint(number << 3) + padded(int(content), pad))
        else:
            inner = content if isinstance(content, bytes) else write(content, odd, more)
            parts.append(uvarint(number << 3 | 2) + padded(len(inner), pad) + inner)
    return b"".join(parts)


@settings(deadline=None, max_examples=examples(300))
@given(request=plain_txns, data=st.data())
def test_noncanonical_encodings(request: rpc.TxnRequest, data: st.DataObject) -> None:
    """Fields moved, doubled, added, emptied; numbers longer than they need be."""
    tree = tree_of(request)
    node = data.draw(st.sampled_from(nodes_of(tree)))
    kind = data.draw(st.integers(0, 4))
    more = 0
    if kind == 0:
        more = data.draw(st.integers(1, 3))
    elif kind == 1:
        node[:] = data.draw(st.permutations(node))
    elif kind == 2 and node:
        node.append(data.draw(st.sampled_from(node)))
    elif kind == 3:
        place = data.draw(st.integers(0, len(node)))
        content = data.draw(st.sampled_from([0, 1, -1, b"", b"x"]))
        node.insert(place, [data.draw(st.sampled_from([*range(1, 14), 64, 100])), content])
    elif kind == 4 and node:
        field = data.draw(st.sampled_from(node))
        field[1] = data.draw(st.sampled_from([0, b""]))
    raw = write(tree, node, more)
    try:
        rpc.TxnRequest.FromString(raw)
    except DecodeError:
        assert read_txn(raw) is None
        return
    check_reading(raw)


@settings(deadline=None)
@given(request=plain_txns, place=st.integers(0, 1 << 20), byte=st.integers(0, 255), cut=flags)
def test_a_mutated_byte(request: rpc.TxnRequest, place: int, byte: int, cut: bool) -> None:
    raw = bytearray(request.SerializeToString())
    place %= len(raw) + 1
    raw[place : place + 1] = b"" if cut else bytes((byte,))
    try:
        rpc.TxnRequest.FromString(bytes(raw))
    except DecodeError:
        assert read_txn(bytes(raw)) is None
        return
    check_reading(bytes(raw))


@given(raw=st.binary(max_size=30))
def test_any_bytes_at_all(raw: bytes) -> None:
    try:
        rpc.TxnRequest.FromString(raw)
    except DecodeError:
        assert read_txn(raw) is None
        return
    check_reading(raw)


@settings(max_examples=examples(12), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(history=st.lists(requests, min_size=8, max_size=16))
def test_a_member_logs_and_answers_the_same(history: list[rpc.TxnRequest]) -> None:
    """An unknown field at the end sends a request the long way, and does not get into the log."""

    async def scenario(tail: bytes) -> None:
        disk = MappingDisk()
        disk.makedirs("/d")
        heard: list[Any] = []
        async with running("/d", disk=disk, max_txn_ops=OPERATIONS_MAX) as harness:
            interceptor = Interceptor(harness.member.service)
            api = KvApi(harness.member.service, interceptor)
            known = Headers("", "", {}, [])
            interceptor.admit(known)
            ways: set[bool] = set()
            for request in history:
                raw = request.SerializeToString() + tail
                call: Any = FakeCall()
                call.prepared = at_once = api.txn_now(known, None, raw)
                is_answered = isinstance(at_once, bytes)
                if not is_answered:
                    try:
                        api.txn(call, raw)
                    except RequestError as error:
                        call.fail(error.code, error.text)
                    await harness.answer(call)
                heard.append(((0, ""), [at_once]) if is_answered else (call.status, call.messages))
                ways.add(is_answered)
            storage = harness.member.booted.log_storage
            entries = storage.entries(storage.first_index(), storage.last_index() + 1)
            logged.append([txn_logged(entry.data) for entry in entries if entry.data[:1] == b"\x32"])
            hashes.append(harness.member.store.hash_by_revision(0).hash)
            assert not tail or True not in ways
        answers.append(heard)

    answers: list[Any] = []
    logged: list[list[bytes]] = []
    hashes: list[int] = []
    in_loop(scenario(b""))
    in_loop(scenario(b"\x78\x01"))

    assert answers[0] == answers[1]
    assert logged[0] == logged[1]
    assert hashes[0] == hashes[1]


def txn_logged(data: bytes) -> bytes:
    """What an entry with a txn says beside its id."""
    message = raft_internal_pb2.InternalRaftRequest.FromString(data)
    assert message.HasField("txn")
    assert message.header.ID
    assert data == message.SerializeToString()
    message.header.ID = 0
    return message.SerializeToString()
