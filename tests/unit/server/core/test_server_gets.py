"""Requests for one key are recognized by their bytes."""

from __future__ import annotations

from typing import Any

import pytest

from balsad.server.core.kv.read import is_serializable_get, read_get
from balsad.server.proto.rpc_pb2 import RangeRequest


@pytest.mark.parametrize("key", [b"a", b"\x38\x01", b"k" * 127])
@pytest.mark.parametrize("limit", [0, 1])
@pytest.mark.parametrize("serializable", [False, True])
def test_a_get_keeps_its_consistency_level(key: bytes, limit: int, serializable: bool) -> None:
    raw = RangeRequest(key=key, limit=limit, serializable=serializable).SerializeToString()

    assert read_get(raw) == key
    assert is_serializable_get(raw, key) == serializable
    assert read_get(raw[:-1]) == b""


@pytest.mark.parametrize("option", [{"range_end": b"b"}, {"revision": 1}, {"keys_only": True}, {"count_only": True}])
def test_a_range_with_another_option_is_not_a_get(option: dict[str, Any]) -> None:
    assert read_get(RangeRequest(key=b"a", limit=1, **option).SerializeToString()) == b""
