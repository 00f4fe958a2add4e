"""Programs that embed the web pages keep their own texts."""

from __future__ import annotations

from importlib import import_module

from balsad.balsadm.texts import Texts
from tests.kit.fakes.wire import RawHttp1

ui = import_module("balsad.ui")


def test_a_site_uses_the_supplied_words() -> None:
    class Words(dict):
        language = "en"

        def __call__(self, text_id, /, **places):
            return self[text_id]

    client, words = RawHttp1(), Words({"ui.other-host": "custom text"})
    client.toy.server.http = ui.Site(title="t", cookie="c", tabs=(), words=lambda request: words).handle

    assert client.send(b"GET / HTTP/1.1\r\nHost: other.example\r\n\r\n").endswith(b"custom text\n")


def test_a_note_may_be_a_text() -> None:
    for opened in (ui.Opened(None, "a {text}", "5"), ui.Opened(None, note="a {text}", when="5")):
        assert (opened.note, opened.when) == ("a {text}", "5")
        assert [note.written(Texts("zh")) for note in opened.notes] == ["a {text}"]
