"""Decoding of v2 request parameters."""

from __future__ import annotations

from urllib.parse import quote_from_bytes

import pytest

from balsad.server.api.v2.parameters import PARAMETERS_MAX, Form, parse_form
from balsad.server.transport.http import HttpRequest
from balsad.server.v2store.errors import V2Error


def parse(body: bytes) -> Form:
    headers = {"content-type": "application/x-www-form-urlencoded"}
    request = HttpRequest("PUT", "/", headers, body, version="HTTP/1.1", secure=False, peer_name="", peer_address="")
    return parse_form(request)


def test_every_byte_survives_escaped_or_literal() -> None:
    value = bytes(range(256))
    literal = b"=\n =\r\n_=41 \n"

    (parsed,) = parse(b"value=" + quote_from_bytes(value, safe="").encode() + b"%c3%a4" + literal)["value"]

    assert parsed.encode("utf-8", "surrogateescape") == value + "ä".encode() + literal


def test_too_many_parameters_are_rejected() -> None:
    with pytest.raises(V2Error):
        parse(b"a&" * PARAMETERS_MAX)
