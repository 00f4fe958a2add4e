"""Building requests from arguments: invalid arguments are rejected before anything is sent."""

from __future__ import annotations

import asyncio

import pytest

from balsad.client import compare, get_request, put_request
from balsad.client.election import Election
from balsad.client.encoding import encode
from balsad.client.kv import operation
from balsad.client.lock import Lock
from balsad.client.messages import TxnRequest
from balsad.client.session import Session


@pytest.mark.parametrize("value", [0, 5, 1.5, True, [], ["a"], {}])
def test_other_types_are_rejected_as_values(value: object) -> None:
    """An empty list would be stored as an empty value."""
    with pytest.raises(TypeError, match="keys and values must be bytes or str, not"):
        put_request("count", value)


@pytest.mark.parametrize("value", [b"ab", "ab", bytearray(b"ab"), memoryview(b"ab")])
def test_all_bytes_are_values(value: object) -> None:
    assert encode(put_request("k", value)) == b"\x0a\x01k\x12\x02ab"


def test_a_wrong_comparison_is_explained() -> None:
    with pytest.raises(ValueError, match="unknown operator '==': use =, !=, > or <"):
        compare("k", "version", "==", 1)
    with pytest.raises(TypeError, match="a value must be compared with bytes or str, not 5"):
        compare("k", "value", "=", 5)
    with pytest.raises(TypeError, match="version must be compared with an integer, not '5'"):
        compare("k", "version", "=", "5")


def test_invalid_operations_and_numbers_are_named_in_the_error() -> None:
    with pytest.raises(TypeError, match=r"an operation must be created by get_request, .* not 'put'"):
        operation("put")
    with pytest.raises(TypeError, match="limit must be an integer, not '5'"):
        encode(get_request("k", limit="5"))
    with pytest.raises(TypeError, match=r"expected a message .* not tuple"):
        encode(TxnRequest(compare=[("k", "=", "v")]))


@pytest.mark.parametrize(
    "begin", [lambda one: Lock(one, "job").acquire(), lambda one: Election(one, "job").campaign("")]
)
def test_a_session_must_be_open_for_a_lock_or_an_election(begin) -> None:
    """Two programs without a lease would use the same key, and both would hold the lock."""
    with pytest.raises(RuntimeError, match="the session is not open"):
        asyncio.run(begin(Session(None)))
