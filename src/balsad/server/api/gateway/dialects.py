"""Dialects of the JSON gateway: the differences between the release lines.

                     3.5 (grpc-gateway 1)                         3.6 and later (grpc-gateway 2)
    an error         {"error":TEXT,"code":N,"message":TEXT}       {"code":N,"message":TEXT}
    of a stream      {"error":{"grpc_code":N,"http_code":N,...}}  {"error":{"code":N,"message":TEXT}}
    no such path     404, text                                    404, JSON
    not a POST       405, text                                    501, JSON
    requests         golang/protobuf's jsonpb                     protojson: unknown names of enums are skipped, two
                                                                  values for one field or oneof are refused

Source: grpc-gateway 1.16 and 2.26 runtime (errors.go, mux.go, handler.go), golang/protobuf jsonpb, protojson.
"""

from __future__ import annotations

import contextlib
import json
import re
from decimal import Decimal, InvalidOperation
from http import HTTPStatus
from typing import Any, Final, TypeAlias

from google.protobuf.message import Message

from balsad.base.go import json as go_json
from balsad.errors import Code
from balsad.server.api.gateway.go_scan import Ends, GoJsonError, Span
from balsad.server.api.gateway.jsonpb import INTS, NESTED_MAX, parse
from balsad.server.api.web.responses import JSON, refuse
from balsad.server.transport.http import HttpResponder

HTTP_STATUSES: Final = {
    Code.OK: 200,
    Code.CANCELED: 408,
    Code.UNKNOWN: 500,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.INTERNAL: 500,
    Code.UNAVAILABLE: 503,
    Code.DATA_LOSS: 500,
    Code.UNAUTHENTICATED: 401,
}


class GatewayV1:
    """The dialect of 3.5."""

    def parse(self, text: bytes, span: Span, ends: Ends, message: Message) -> None:
        """Set the fields of `message` from the JSON value at `span`. Raises GoJsonError."""
        parse(text, span, ends, message)

    def finish(self, text: str) -> str:
        """The response in this dialect, made from the one of 3.5."""
        return text

    def error(self, code: int, text: str) -> str:
        """The body of an error response."""
        quoted = go_json.quote(text)
        return f'{{"error":{quoted},"code":{code},"message":{quoted}}}'

    def stream_error(self, code: int, http_status: int, text: str) -> str:
        """The last line of a stream that failed."""
        phrase = go_json.quote(HTTPStatus(http_status).phrase)
        return (
            f'{{"error":{{"grpc_code":{code},"http_code":{http_status},'
            f'"message":{go_json.quote(text)},"http_status":{phrase}}}}}'
        )

    def refuse_path(self, responder: HttpResponder) -> None:
        refuse(responder, 404, "Not Found")

    def refuse_method(self, responder: HttpResponder) -> None:
        refuse(responder, 405, "Method Not Allowed")


_ESCAPED: Final = re.compile(r"\\\\|\\u003c|\\u003e|\\u0026|\\u2028|\\u2029")
_BASE64: Final = re.compile(r"(?:[A-Za-z0-9+/]*|[A-Za-z0-9_-]*)(={0,2})")
_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")


def _unescape(match: re.Match[str]) -> str:
    """The character for a match of `_ESCAPED`, which 3.6 does not escape. An escaped backslash stays as it is."""
    return match[0] if match[0] == "\\\\" else chr(int(match[0][2:], 16))


class _Object(dict[str, Any]):
    """A JSON object, and its fields as they were written: a name may occur twice."""

    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = pairs


class _Float(float):
    """A number with a fraction or an exponent, and how it was written."""

    def __init__(self, text: str) -> None:
        self.text = text


def _parse_integer(text: str) -> int | _Float:
    """An integer that is too long for any field stays text: `int` would refuse it, even in an unknown field."""
    return int(text) if len(text) <= 32 else _Float(text)


def _check_fields(value: _Object, kind: Any, depth: int = 0) -> None:
    """Refuse or remove what protobuf's reader wrongly accepts; `kind` is a message's descriptor. Raises ValueError."""
    if depth > NESTED_MAX:
        raise ValueError("exceeded max depth")
    seen: set[str] = set()
    for name, item in value.pairs:
        # protobuf cannot look up a name with half a surrogate pair.
        field = None
        if name.isascii():
            field = kind.fields_by_name.get(name) or kind.fields_by_camelcase_name.get(name)
        if field is None:
            value.pop(name, None)
            continue
        if field.name in seen:
            raise ValueError(f"duplicate field {json.dumps(name)}")
        seen.add(field.name)
        oneof = field.containing_oneof
        if oneof is not None and item is not None:
            if oneof.full_name in seen:
                raise ValueError(f"error parsing {json.dumps(name)}, oneof {oneof.full_name} is already set")
            seen.add(oneof.full_name)
        if isinstance(item, list):
            value[name] = [_check_value(element, field, depth) for element in item]
        else:
            value[name] = _check_value(item, field, depth)


def _check_value(value: Any, field: Any, depth: int) -> Any:
    """One value of a field, in the form that protobuf's reader takes as Go's does. Raises ValueError."""
    if field.message_type is not None and isinstance(value, _Object):
        _check_fields(value, field.message_type, depth + 1)
    elif field.type == field.TYPE_BYTES and isinstance(value, str):
        return _base64(value, field)
    elif field.enum_type is not None and isinstance(value, str):
        # protobuf's own reader takes "1" for a number.
        return value if value.isascii() and value in field.enum_type.values_by_name else ""
    elif field.enum_type is not None and isinstance(value, int | float):
        is_int32 = not isinstance(value, bool) and value % 1 == 0 and -(1 << 31) <= value < 1 << 31
        if not is_int32:
            raise ValueError(f"invalid value for enum field {field.name}: {json.dumps(value)}")
    elif field.cpp_type in INTS and isinstance(value, str | _Float):
        return _integer(value if isinstance(value, str) else value.text, field)
    return value


def _base64(text: str, field: Any) -> str:
    """The text without line breaks. Go expects padding if the length with them is a multiple of 4, and else none."""
    joined = text.replace("\n", "").replace("\r", "")
    match = _BASE64.fullmatch(joined)
    is_padding_expected = len(text) % 4 == 0
    has_wrong_padding = len(joined) % 4 != 0 if is_padding_expected else joined.endswith("=")
    if match is None or len(joined) % 4 == 1 or has_wrong_padding:
        raise ValueError(f"invalid value for bytes field {field.name}: {json.dumps(text)}")
    return joined


def _integer(text: str, field: Any) -> int:
    """The exact value of a number in any notation: as a float, a 64-bit ID would be rounded."""
    go_type, low, high = INTS[field.cpp_type]
    with contextlib.suppress(InvalidOperation):
        if _NUMBER.fullmatch(text) and low <= (number := Decimal(text)) <= high and number == int(number):
            return int(number)
    raise ValueError(f"invalid value for {go_type} field {field.name}: {json.dumps(text)}")


class GatewayV2:
    """The dialect of 3.6 and later. `GatewayV1` describes the methods."""

    def parse(self, text: bytes, span: Span, ends: Ends, message: Message) -> None:
        # Imported here, as only these levels need it.
        from google.protobuf.json_format import ParseDict, ParseError

        try:
            request = text[span[0] : span[1]]
            value = json.loads(request, object_pairs_hook=_Object, parse_float=_Float, parse_int=_parse_integer)
            if not isinstance(value, _Object):
                raise ValueError("syntax error (line 1:1): expected an object")
            _check_fields(value, message.DESCRIPTOR)
            ParseDict(value, message, ignore_unknown_fields=True, max_recursion_depth=NESTED_MAX + 1)
        except (ParseError, ValueError, RecursionError) as error:
            raise GoJsonError(f"proto: {error}") from error

    def finish(self, text: str) -> str:
        """Undo the escapes for HTML and line separators, which only 3.5 writes."""
        return _ESCAPED.sub(_unescape, text) if "\\u" in text else text

    def error(self, code: int, text: str) -> str:
        return f'{{"code":{code},"message":{go_json.quote(text)}}}'

    def stream_error(self, code: int, http_status: int, text: str) -> str:
        return f'{{"error":{self.error(code, text)}}}\n'

    def refuse_path(self, responder: HttpResponder) -> None:
        responder.respond(404, JSON, self.error(Code.NOT_FOUND, "Not Found").encode())

    def refuse_method(self, responder: HttpResponder) -> None:
        responder.respond(501, JSON, self.error(Code.UNIMPLEMENTED, "Method Not Allowed").encode())


Dialect: TypeAlias = GatewayV1 | GatewayV2
