"""Typed or piped input, in the encodings and line endings that editors and Windows produce."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from balsad.base.typed_text import tidy_variables
from balsad.ctl.console import EXIT_INVALID_INPUT, Console, Failure, read_all_stdin
from balsad.ctl.password import read_phrase
from balsad.ctl.typed_lines import TypedLines

TEXT = 'mod("größe") > "0"\n\nput größe 東京\u00a0都\n\n\n'
FORMS: dict[str, Callable[[str], bytes]] = {
    "as it is": str.encode,
    "UTF-8 with a mark": lambda text: text.encode("utf-8-sig"),
    "line ends of Windows": lambda text: text.replace("\n", "\r\n").encode(),
}


def lines_of(data: bytes, monkeypatch: pytest.MonkeyPatch, console: Console) -> list[str]:
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(data)))
    lines = TypedLines(console)
    return [line.rstrip("\r\n") for line in iter(lines.next, None)]


@pytest.mark.parametrize("form", FORMS)
def test_every_encoding_gives_the_same_lines(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert lines_of(FORMS[form](TEXT), monkeypatch, Console()) == TEXT.split("\n")[:-1]


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_wide_encodings_are_refused(encoding: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Failure) as refused:
        lines_of(TEXT.encode(encoding), monkeypatch, Console())

    assert "as UTF-8" in refused.value.text


def test_an_unterminated_line_is_not_a_line(monkeypatch: pytest.MonkeyPatch) -> None:
    assert lines_of(b"a\nb", monkeypatch, Console()) == ["a"]


def test_bytes_of_a_legacy_code_page_stay_and_are_warned_of(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Values may be any bytes, and the real etcdctl takes them."""
    with open(tmp_path / "errors", "wb") as errors:
        (_first, second) = lines_of("\nput a größe\n".encode("cp1252"), monkeypatch, Console(1, errors.fileno()))

    assert os.fsencode(second) == "put a größe".encode("cp1252")
    assert (tmp_path / "errors").read_text() == "Warning: line 2 is not UTF-8: its bytes are used unchanged\n"


@pytest.fixture
def typed() -> Iterator[Callable[[bytes], None]]:
    """Puts bytes on standard input."""
    kept = os.dup(0)

    def type_in(data: bytes) -> None:
        reader, writer = os.pipe()
        os.write(writer, data)
        os.close(writer)
        os.dup2(reader, 0)
        os.close(reader)

    yield type_in
    os.dup2(kept, 0)
    os.close(kept)


@pytest.mark.parametrize(
    "data",
    [
        b"correct horse battery\n",
        b"correct horse battery",
        b"  correct horse battery\r\n",
        "correct horse battery\n".encode("utf-8-sig"),
    ],
)
def test_a_password_is_the_whole_line(data: bytes, typed: Callable[[bytes], None]) -> None:
    typed(data)

    assert read_phrase() == "correct horse battery"


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16", "utf-16-le"])
def test_a_password_in_another_encoding_is_refused(typed: Callable[[bytes], None], encoding: str) -> None:
    typed("größe\n".encode(encoding))

    with pytest.raises(Failure) as refused:
        read_phrase()

    assert refused.value.text == "the password is not UTF-8: save its file as UTF-8"


@pytest.mark.parametrize(
    ("text", "taken"),
    [
        ("http://a:1\r", "http://a:1"),
        ("http://a:1 ", "http://a:1"),
        ("\u00a0http://a:1", "http://a:1"),
        ('"http://a:1"', "http://a:1"),
        ("'http://a:1'", "http://a:1"),
        ('"http://a:1","http://b:1"', '"http://a:1","http://b:1"'),
        ("http://a:1", "http://a:1"),
        ('"', '"'),
        ("http://a:1  # the first", "http://a:1"),
        ("http://a:1\t# the first\r", "http://a:1"),
        ('"http://a:1"  # "the" first', "http://a:1"),
        ('"a # b"', "a # b"),
        ("node #1", "node #1"),
        ("http://a:1/#top", "http://a:1/#top"),
    ],
)
def test_stray_characters_around_a_variable_are_stripped(text: str, taken: str) -> None:
    environ = {"ETCDCTL_ENDPOINTS": text, "OTHER": " \r"}

    changed = tidy_variables(environ, "ETCDCTL_")

    assert environ == {"ETCDCTL_ENDPOINTS": taken, "OTHER": " \r"}
    assert changed == (["ETCDCTL_ENDPOINTS"] if taken != text else [])


def test_only_the_line_ending_is_stripped_from_a_password() -> None:
    environ = {"ETCDCTL_PASSWORD": ' "a" \r', "ETCDCTL_USER": "'root':' b'"}

    tidy_variables(environ, "ETCDCTL_")

    assert environ == {"ETCDCTL_PASSWORD": ' "a" ', "ETCDCTL_USER": "'root':' b'"}


def test_a_byte_order_mark_is_not_part_of_the_first_variable() -> None:
    environ = {"\ufeffETCD_NAME": "a"}

    assert tidy_variables(environ, "ETCD_") == ["ETCD_NAME"]
    assert environ == {"ETCD_NAME": "a"}


def test_a_directory_of_that_very_name_is_meant(tmp_path: Path) -> None:
    """The real etcd makes it, and a member may have been running on it."""
    (tmp_path / "data\r").mkdir()
    environ = {"ETCD_DATA_DIR": str(tmp_path / "data\r"), "ETCD_WAL_DIR": str(tmp_path / "wal\r")}

    tidy_variables(environ, "ETCD_")

    assert environ == {"ETCD_DATA_DIR": str(tmp_path / "data\r"), "ETCD_WAL_DIR": str(tmp_path / "wal")}


@pytest.mark.parametrize("read", [read_all_stdin, lambda: TypedLines(Console()).next()], ids=["put", "txn"])
def test_endless_input_is_refused(read: Callable[[], object], monkeypatch: pytest.MonkeyPatch) -> None:
    with open("/dev/zero") as zeros:
        monkeypatch.setattr(sys, "stdin", zeros)
        with pytest.raises(Failure) as refused:
            read()
    assert refused.value.status == EXIT_INVALID_INPUT
