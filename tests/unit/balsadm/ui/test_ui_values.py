"""Human-readable rendering of values."""

from __future__ import annotations

import html
import json
import re
from base64 import b64decode

import pytest

from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.editor import is_editable, restore_line_ends
from balsad.balsadm.ui.values import SHOWN_MAX, block, difference, formats_of, formatted
from tests.kit.samples import KUBERNETES_OBJECTS

TEXTS = Texts("en")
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
    assert formats_of(value) == forms
    for form in (*forms, "yaml", "json"):
        assert isinstance(formatted(value, form), bytes), "also where it does not fit"


def test_ui_values_of_kubernetes_are_yaml() -> None:
    assert formatted(POD, "yaml").startswith(b"apiVersion: v1\nkind: Pod\n")


def test_ui_values_show_which_lines_differ() -> None:
    diff = difference(TEXTS, b'{"a": 1, "b": "<i>"}', b'{"a": 2, "b": "<i>"}')

    assert [html.unescape(text) for text in re.findall(r'class="(?:added|deleted)">(.*?)\n', diff)] == [
        '-  "a": 1,',
        '+  "a": 2,',
    ]
    assert "<i>" not in diff


def test_ui_values_that_are_long_are_truncated() -> None:
    long = b"x\n" * SHOWN_MAX

    text, is_complete = block(long, "text")
    assert (len(text) < SHOWN_MAX + 200, is_complete) == (True, False)


def changed_lines(old: bytes, new: bytes) -> list[str]:
    return re.findall(r'class="(?:added|deleted)">(.*?)\n', difference(TEXTS, old, new))


def test_a_small_change_in_a_long_value_is_shown() -> None:
    numbers = json.dumps(list(range(10_000))).encode()
    assert changed_lines(numbers, numbers.replace(b" 5000,", b" 1,")) == ["-  5000,", "+  1,"]

    removed, added = changed_lines(b"x" * SHOWN_MAX + b"old" + b"y" * 999, b"x" * SHOWN_MAX + b"new" + b"y" * 999)
    assert ("xoldy" in removed, "xnewy" in added, len(added) < 500) == (True, True, True)


def test_a_difference_that_is_cut_shows_both_sides_and_its_size() -> None:
    old, new = (b"\n".join(b"%s %d" % (word, number) for number in range(2500)) for word in (b"old", b"new"))

    assert {"-old 0", "+new 0"} <= set(changed_lines(old, new))
    assert "Lines removed: 2\u202f500, added: 2\u202f500" in difference(TEXTS, old, new)


@pytest.mark.parametrize("value", ["a\u3000b\u00a0c\n", "a\r\nb\r\n", "a\r\nb\na\nc\rd", "\n\r\n", ""])
def test_text_survives_the_form_unchanged(value: str) -> None:
    sent_by_browser = re.sub("\r\n|\r|\n", "\r\n", value).encode()

    assert is_editable(value.encode())
    assert restore_line_ends(sent_by_browser, value.encode()) == value.encode()


def test_json_keeps_numbers_escapes_and_duplicate_names() -> None:
    value = rb'{"v":1.10,"big":1e400,"x":9,"x":"\u00e9 \",[","list":[0.12345678901234567890999,{}]}'

    assert formatted(value, "json").decode().splitlines() == [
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
    assert 'class="added"' in difference(TEXTS, b'{"a":1}', b'{"a": 1}')
