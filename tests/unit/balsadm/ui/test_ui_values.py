"""Human-readable rendering of values."""

from __future__ import annotations

import html
import json
import re
from base64 import b64decode

import pytest

from balsad.balsadm.ui.values import SHOWN_MAX, block, difference, forms_of, written
from tests.kit.samples import KUBERNETES_OBJECTS

OBJECTS = json.loads(KUBERNETES_OBJECTS.read_text())
POD = next(b64decode(sample["value"]) for sample in OBJECTS if sample["kind"] == "Pod")


@pytest.mark.parametrize(
    ("value", "forms"),
    [
        (b'{"a": 1}', ["json", "text", "hex"]),
        (b"12", ["text", "hex"]),
        (b"", ["text", "hex"]),
        (b"\xff\x00", ["hex", "text"]),
        (POD, ["yaml", "json", "hex"]),
        (b'{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {}}', ["yaml", "json", "text", "hex"]),
        (b"k8s:enc:aescbc:v1:key1:\xff", ["hex", "text"]),
        (b"[" * 100_000, ["text", "hex"]),
        (b'{"a": ', ["text", "hex"]),
    ],
)
def test_ui_values_are_offered_in_the_applicable_formats(value: bytes, forms: list[str]) -> None:
    assert forms_of(value) == forms
    for form in (*forms, "yaml", "json"):
        assert isinstance(written(value, form), bytes), "also where it does not fit"


def test_ui_values_of_kubernetes_are_yaml() -> None:
    assert written(POD, "yaml").startswith(b"apiVersion: v1\nkind: Pod\n")


def test_ui_values_show_which_lines_differ() -> None:
    diff = difference(b'{"a": 1, "b": "<i>"}', b'{"a": 2, "b": "<i>"}')

    assert diff is not None
    assert [html.unescape(text) for text in re.findall(r'class="(?:added|deleted)">(.*?)\n', diff)] == [
        '-  "a": 1,',
        '+  "a": 2,',
    ]
    assert "<i>" not in diff


def test_ui_values_that_are_long_are_truncated_and_not_diffed() -> None:
    long = b"x\n" * SHOWN_MAX

    text, is_whole = block(long, "text")
    assert (len(text) < SHOWN_MAX + 200, is_whole) == (True, False)
    assert difference(long, b"x") is None


def test_json_keeps_numbers_escapes_and_duplicate_names() -> None:
    value = rb'{"v":1.10,"big":1e400,"x":9,"x":"\u00e9 \",[","list":[0.12345678901234567890999,{}]}'

    assert written(value, "json").decode().splitlines() == [
        "{",
        '  "v": 1.10,',
        '  "big": 1e400,',
        '  "x": 9,',
        r'  "x": "\u00e9 \",[",',
        '  "list": [',
        "    0.12345678901234567890999,",
        "    {}",
        "  ]",
        "}",
    ]


def test_a_change_of_whitespace_in_json_is_a_difference() -> None:
    assert 'class="added"' in difference(b'{"a":1}', b'{"a": 1}')
