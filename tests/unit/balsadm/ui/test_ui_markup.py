"""HTML escaping: no key or value can produce an element."""

from __future__ import annotations

from html.parser import HTMLParser

import pytest
from hypothesis import given
from hypothesis import strategies as st

from balsad.balsadm.ui.markup import Query, hidden, key_text, link, shown, tag


class Elements(HTMLParser):
    """Which elements and attributes a text has."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.found: list[tuple[str, dict[str, str | None]]] = []
        self.feed(text)

    def handle_starttag(self, name: str, attributes: list[tuple[str, str | None]]) -> None:
        self.found.append((name, dict(attributes)))


NASTY = st.one_of(
    st.binary(),
    st.text().map(lambda text: text.encode("utf-8", "surrogatepass")),
    st.lists(st.sampled_from([b"<script>", b"</a>", b'"', b"'", b"&lt;", b"\xff", b"\n", b"\xe2\x80\xae", b">"])).map(
        b"".join
    ),
)


@pytest.mark.long
@given(NASTY)
def test_ui_markup_of_a_key_has_only_its_own_elements(key: bytes) -> None:
    found = Elements(tag("a", key_text(key), href=link("/key", key=key), title=key.decode(errors="replace"))).found

    assert [name for name, _ in found if name != "span"] == ["a", "bdi"]
    assert set(found[0][1]) == {"href", "title"}
    assert all(attributes == {"class": "code-point"} for name, attributes in found if name == "span")


@given(NASTY)
def test_ui_markup_urls_and_forms_round_trip_a_key(key: bytes) -> None:
    address = link("/key", key=key, at="2h")
    assert address.isascii()
    assert Query(address.partition("?")[2]).data("key") == key

    field = Elements(hidden("key", key)).found[0][1]
    assert Query(f"{field['name']}={field['value']}").data("key") == key


def test_ui_markup_escapes_bidirectional_control_characters() -> None:
    assert "\u202e" not in shown("a\u202egnp.exe".encode())
    assert "\\u202e" in shown("a\u202egnp.exe".encode())
    assert "\\xff" in shown(b"\xff")


def test_ui_markup_parses_browser_input() -> None:
    query = Query("prefix=%2Fa+b%2B&at=+7+&broken-hex=zz&empty=")

    assert query.data("prefix") == b"/a b+"
    assert query.number("at") == 7
    assert query.data("broken") == query.data("empty") == query.data("none") == b""
    assert Query("at=99999999999999999999").number("at") == Query("at=%C2%B2").number("at") == 0
