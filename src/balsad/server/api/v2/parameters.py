"""Parameters of v2 requests, parsed and checked as in Go.

Source: Go's net/url ParseQuery and net/http Request.ParseForm, etcd v2http parseKeyRequest.
"""

from __future__ import annotations

import binascii
import posixpath
import re
from typing import Final
from urllib.parse import unquote

from balsad.base.go.numbers import parse_bool, parse_uint
from balsad.base.go.quote import quote_go
from balsad.server.transport.http import HttpRequest
from balsad.server.v2store import errors
from balsad.server.v2store.errors import V2Error
from balsad.server.v2store.requests import Request
from balsad.server.v2store.store import KEYS_NAMESPACE

KEYS_PREFIX: Final = "/v2/keys"
PARAMETERS_MAX: Final = 1000
_BAD_ESCAPE: Final = re.compile(r"%(?![0-9a-fA-F]{2}).{0,2}", re.DOTALL)

Form = dict[str, list[str]]


def parse_form(request: HttpRequest) -> Form:
    """Parameters of the body (if a POST or PUT declares a form), then of the URL. Raises V2Error 210."""
    form: Form = {}
    if request.method in ("POST", "PUT", "PATCH"):
        kind = request.headers.get("content-type", "").partition(";")[0].strip().lower()
        if kind == "application/x-www-form-urlencoded":
            _parse(request.body.decode("utf-8", "surrogateescape"), form)
    _parse(request.query, form)
    return form


def _parse(text: str, form: Form) -> None:
    if ";" in text:
        # Some parsers separate pairs at a semicolon, others take it as text: a value could be cut silently.
        raise V2Error(errors.INVALID_FORM, "invalid semicolon separator in query")
    if text.count("&") >= PARAMETERS_MAX:
        raise V2Error(errors.INVALID_FORM, f"more than {PARAMETERS_MAX} parameters")
    for pair in text.split("&"):
        if pair:
            name, _, value = pair.partition("=")
            form.setdefault(_unescape(name), []).append(_unescape(value))


def _unescape(text: str) -> str:
    bad = _BAD_ESCAPE.search(text)
    if bad is not None:
        raise V2Error(errors.INVALID_FORM, f"invalid URL escape {quote_go(bad[0])}")
    data = text.replace("+", " ").encode("utf-8", "surrogateescape")
    if b"%" in data:
        # Quoted-printable has the same escapes with "=", and its decoder is written in C.
        data = binascii.a2b_qp(data.replace(b"=", b"=3D").replace(b"%", b"="))
    return data.decode("utf-8", "surrogateescape")


def first(form: Form, name: str) -> str:
    return form[name][0] if name in form else ""


def _uint64(form: Form, name: str, code: int) -> int:
    """An unsigned number; 0 if it is not given. Raises V2Error."""
    if name not in form:
        return 0
    try:
        return parse_uint(form[name][0])
    except ValueError:
        raise V2Error(code, f'invalid value for "{name}"') from None


def _flag(form: Form, name: str, complaint: str = "") -> bool:
    """A boolean; False if it is not given. Raises V2Error 209."""
    if name not in form:
        return False
    try:
        return parse_bool(form[name][0])
    except ValueError:
        raise V2Error(errors.INVALID_FIELD, complaint or f'invalid value for "{name}"') from None


def parse_key_request(request: HttpRequest, now_ns: int) -> tuple[Request, bool]:
    """The request for the keys, and whether the response is to be without nodes. Raises V2Error.

    Parameters are checked in etcd's order, as the first error becomes the response.
    """
    form = parse_form(request)
    path = unquote(request.path, errors="surrogateescape")[len(KEYS_PREFIX) :]
    v2_request = Request(method=request.method, path=posixpath.normpath(f"{KEYS_NAMESPACE}/{path}"))
    v2_request.prev_index = _uint64(form, "prevIndex", errors.INDEX_NOT_A_NUMBER)
    v2_request.since = _uint64(form, "waitIndex", errors.INDEX_NOT_A_NUMBER)
    v2_request.recursive = _flag(form, "recursive")
    v2_request.sorted = _flag(form, "sorted")
    v2_request.wait = _flag(form, "wait")
    v2_request.dir = _flag(form, "dir")
    v2_request.quorum = _flag(form, "quorum")
    v2_request.stream = _flag(form, "stream")
    if v2_request.wait and request.method != "GET":
        raise V2Error(errors.INVALID_FIELD, '"wait" can only be used with GET requests')
    v2_request.prev_value = first(form, "prevValue")
    if "prevValue" in form and not v2_request.prev_value:
        raise V2Error(errors.PREV_VALUE_REQUIRED, '"prevValue" cannot be empty')
    without_nodes = _flag(form, "noValueOnSuccess")
    ttl_s = _uint64(form, "ttl", errors.TTL_NOT_A_NUMBER) if first(form, "ttl") else None
    if "prevExist" in form:
        v2_request.prev_exist = _flag(form, "prevExist", "invalid value for prevExist")
    v2_request.val = first(form, "value")
    if "refresh" in form:
        v2_request.refresh = _flag(form, "refresh", "invalid value for refresh")
        if v2_request.refresh and v2_request.val:
            raise V2Error(errors.REFRESH_VALUE, "A value was provided on a refresh")
        if v2_request.refresh and ttl_s is None:
            raise V2Error(errors.REFRESH_TTL_REQUIRED, "No TTL value set")
    if ttl_s is not None:
        v2_request.expiration = _int64(now_ns + _int64(ttl_s * 1_000_000_000))
    return v2_request, without_nodes


def _int64(number: int) -> int:
    """Wrap around like Go's int64: a very large TTL may end in the past."""
    return (number + (1 << 63)) % (1 << 64) - (1 << 63)
