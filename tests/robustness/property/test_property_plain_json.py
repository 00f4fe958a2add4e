"""The gateway's fast reader gives the same request as the parsers of both dialects, or leaves the body to them."""

from __future__ import annotations

import json
import random
import re

import pytest
from google.protobuf.json_format import MessageToDict

from balsad.server.api.gateway.dialects import GatewayV1, GatewayV2
from balsad.server.api.gateway.handlers import _read_messages, _read_plain
from balsad.server.api.gateway.jsonpb import render
from balsad.server.api.gateway.routes import ROUTES, Route
from tests.robustness.fuzz.codec_targets import filled

TXN = ROUTES["/v3/kv/txn"]
TOKEN = re.compile(rb'"[^"]*"|[-\w]+|\{[^{}]*\}')
REPLACEMENTS = (
    rb"""
    null true false 0 1 -0 -1 01 1.0 1e2 7 1234 NaN [] {} [1] [null] [{}] ["YQ=="] "" "0" "-0" "-1" "01" "+1" "1_0"
    2147483648 9223372036854775807 9223372036854775808 -9223372036854775808 -9223372036854775809 "18446744073709551615"
    18446744073709551616 "YQ" "YQ=" "YQ==" "YR==" "YQ===" "YWJj=" "YWJj====" "====" "YQ==YQ==" "-_-_" "+/+/" "+\/+\/"
    "\\/" "\u0031" "YQ==\n" "\ud800" "true" "MOD" "mod" "VALUE" "EQUAL" "key" "value" "lease" "version" "range_end"
    "rangeEnd" "request_put" "requestPut" "requestRange" "ID" "id" "iD" "unknown" {"key":"YQ==","key":"Yg=="}
    {"range_end":"YQ==","rangeEnd":"Yg=="} {"requestPut":{},"requestRange":{}} {"requestPut":{}} {"requestTxn":{}}
    "1.0" "\u004dOD" "YQ\u003d\u003d" {"version":null,"value":"YQ=="} {"x":NaN} {"version":0}
    {"version":"1","value":"YQ=="}
""".split()
    + [b'" 1"', b'"\xff"', b'"\xc3\xa9"', b'"\t"', b'"\x7f"', b"{} {}"]
)


def is_plain(body: bytes, route: Route) -> bool:
    """Whether the fast reader takes the body; if so, its result is checked."""
    messages = _read_plain(body, route)
    if messages:
        assert messages == _read_messages(body, route, GatewayV1()) == _read_messages(body, route, GatewayV2()), body
    return bool(messages)


def full_txn() -> bytes:
    compare = {"key": "YQ==", "range_end": "Yg==", "target": "MOD", "result": 1, "mod_revision": 0}
    put = {"requestPut": {"key": "YQ==", "value": "+/+/", "lease": "7", "prev_kv": True}}
    return json.dumps({"compare": [compare] * 128, "success": [put] * 128, "failure": [put] * 128}).encode()


def test_the_largest_usual_txn_is_plain() -> None:
    assert is_plain(full_txn(), TXN)
    assert is_plain(full_txn().replace(b"/", b"\\/"), TXN)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (b"=", b"\\u003d"),
        (b'"requestPut"', b'"requestRange": null, "requestTxn": null, "requestDeleteRange": null, "requestPut"'),
        (b'"prev_kv": true', b'"prev_kv": null'),
        (b'"key"', '"comment": {"é": [1.5, null]}, "key"'.encode()),
    ],
    ids=["escapes", "null alternatives", "nulls", "unknown fields"],
)
def test_a_txn_as_other_json_libraries_write_it_is_plain(old: bytes, new: bytes) -> None:
    assert is_plain(full_txn().replace(old, new), TXN)


@pytest.mark.parametrize(
    "body", [b"", b"[" * 4000, b"[" * 200_000, b'{"success":[{"requestTxn":' * 40 + b"{}" + b"}]}" * 40], ids=len
)
def test_empty_and_deep_bodies_are_left_to_the_dialect(body: bytes) -> None:
    assert not is_plain(body, TXN)


def test_changed_requests_of_each_route_are_read_as_by_both_dialects() -> None:
    chances = random.Random(0)
    outcomes: list[bool] = []
    for route in {route.request: route for route in ROUTES.values()}.values():
        message = filled(route.request())
        for body in (render(message).encode(), json.dumps(MessageToDict(message), indent=1).encode()):
            assert is_plain(body, route), body
            tokens = list(TOKEN.finditer(body)) + list(re.finditer(rb'"[^"]*"|[-\w]+', body))
            for token in chances.sample(tokens, min(len(tokens), 30)):
                for text in REPLACEMENTS:
                    outcomes.append(is_plain(body[: token.start()] + text + body[token.end() :], route))
    assert min(outcomes.count(True), outcomes.count(False)) > 1000
