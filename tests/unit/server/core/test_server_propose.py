"""Proposals: parsing puts from bytes, and responding to waiting requests."""

from __future__ import annotations

from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from balsad.errors import KeyNotFoundError
from balsad.server.core.kv.read import read_put
from balsad.server.core.kv.requests import put_of
from balsad.server.core.log.propose import Pending, Result
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.server_kit import new_call


def agrees_with_protobuf(raw: bytes) -> bool:
    """Whether a put is read from `raw`; if so, protobuf has to read the same, and write just these bytes."""
    parsed = read_put(raw)
    if parsed is None:
        return False
    request = rpc.PutRequest.FromString(raw)
    assert parsed == put_of(request)
    assert request.key
    assert request.SerializeToString() == raw
    return True


@given(st.binary(max_size=40))
def test_put_parser_handles_arbitrary_bytes(raw: bytes) -> None:
    agrees_with_protobuf(raw)


@given(
    key=st.binary(min_size=1, max_size=130),
    size=st.sampled_from([0, 1, 2, 126, 127, 128, 129, 300, 16383, 16384, 16385, 70_000, 2_097_151, 2_097_152]),
    tail=st.sampled_from([b"", b"", b"\0", b"\x18\x01", b"\x20\x01", b"\x12\x01a", b"\x0a\x01b"]),
    cut=st.sampled_from([0, 0, 0, 1, 2, 5]),
)
def test_put_parser_handles_truncated_and_extended_puts(key: bytes, size: int, tail: bytes, cut: int) -> None:
    raw = rpc.PutRequest(key=key, value=bytes(size)).SerializeToString() + tail
    agrees_with_protobuf(raw[: len(raw) - cut])


@given(
    start=st.binary(min_size=1, max_size=6),
    place=st.integers(0, 20),
    replacement=st.integers(0, 255),
    size=st.integers(0, 200),
)
@example(start=b"k", place=0, replacement=0x12, size=3)
def test_put_parser_handles_puts_with_one_byte_changed(start: bytes, place: int, replacement: int, size: int) -> None:
    raw = bytearray(rpc.PutRequest(key=start, value=b"\x18" * size).SerializeToString())
    raw[place % len(raw)] = replacement
    try:
        rpc.PutRequest.FromString(bytes(raw))
    except DecodeError:
        assert read_put(bytes(raw)) is None
        return
    agrees_with_protobuf(bytes(raw))


def test_common_puts_are_parsed_without_protobuf() -> None:
    for request in (
        rpc.PutRequest(key=b"k", value=b"v"),
        rpc.PutRequest(key=b"k"),
        rpc.PutRequest(key=b"k" * 128, value=b"v" * 128),
        rpc.PutRequest(key=b"k", value=bytes(1 << 20), lease=-1, prev_kv=True),
        rpc.PutRequest(key=b"k", value=b"v", ignore_lease=True),
        rpc.PutRequest(key=b"k", ignore_value=True, ignore_lease=True),
    ):
        assert agrees_with_protobuf(request.SerializeToString()), request


def test_unusual_puts_fall_back_to_protobuf() -> None:
    for request in (rpc.PutRequest(), rpc.PutRequest(value=b"v")):
        assert read_put(request.SerializeToString()) is None, request
    # Legal, but not how anybody writes it: the value twice, a length in more bytes than it needs.
    assert read_put(b"\x0a\x01k\x12\x01a\x12\x01b") is None
    assert read_put(b"\x0a\x01k\x12\x81\x00a") is None
    assert read_put(b"\x0a\x01k\x12\x81\x80\x00a") is None


def test_a_pending_request_completes_its_call_or_callback() -> None:
    call = new_call()
    results: list[Result] = []
    Pending(1, call.given).resolve(b"answer")
    Pending(2, None, results.append).resolve(b"answer")
    refusal = KeyNotFoundError()
    Pending(3, None, results.append).resolve(refusal)
    Pending(4, None).resolve(b"nobody waits")
    refused = new_call()
    Pending(5, refused.given).resolve(refusal)

    assert (call.messages, call.status) == ([b"answer"], (0, ""))
    assert results == [b"answer", refusal]
    assert refused.status == (3, "etcdserver: key not found")


def test_a_callback_takes_precedence_over_the_call() -> None:
    call = new_call()
    results: list[Result] = []

    Pending(1, call.given, results.append).resolve(b"answer")

    assert results == [b"answer"]
    assert call.status is None
