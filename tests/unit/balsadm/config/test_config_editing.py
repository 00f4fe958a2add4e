"""Edits of the cluster file: any TOML spelling, and the properties of the file."""

from __future__ import annotations

import copy
import errno
import json
import os
import struct
import tomllib
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.config import toml_edit

PLAIN = '[clusters.a]\nendpoints = ["a:1"]\n'
ACL = "system.posix_acl_access"
# Version 2, then (tag, permissions, ID): the owner may write, user 1234 may read, the group and others may not.
ACL_VALUE = struct.pack("<I", 2) + b"".join(
    struct.pack("<HHi", *entry) for entry in [(1, 6, -1), (2, 4, 1234), (4, 0, -1), (16, 4, -1), (32, 0, -1)]
)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    path = tmp_path / "clusters.toml"
    path.write_text(PLAIN)
    return path


# ---- spellings

KEYS = st.sampled_from(["a", "b", "1", "m.1", "[x] = #", "中"])
STRINGS = st.sampled_from(["", "a:1", "b:1", "c:1", "# no\n[x]", '"', "\\", "}, ]", "\x7f\u2028"])
VALUES = STRINGS | st.integers(2, 4) | st.lists(st.sampled_from(["a:1", "b:1", "c:1", "#,]"]), max_size=3)


def tables(depth: int) -> st.SearchStrategy[dict[str, Any]]:
    return st.dictionaries(KEYS, tables(depth - 1) | VALUES if depth else VALUES, min_size=1, max_size=3)


class Speller:
    """Writes data as TOML, and chooses a spelling for each key, value and table."""

    def __init__(self, draw: Any) -> None:
        self.draw = draw
        self.sections: list[str] = []

    def choose(self, *choices: str) -> str:
        return str(self.draw(st.sampled_from(choices)))

    def key(self, path: tuple[str, ...]) -> str:
        names = [self.choose(key if key in "ab1" else json.dumps(key), f"'{key}'") for key in path]
        return self.choose(".", " . ").join(names)

    def value(self, value: Any) -> str:
        if isinstance(value, dict):
            return "{" + ", ".join(self.pairs(value, (), None)) + "}"
        if isinstance(value, list):
            lines = "".join(f"  {json.dumps(item)}, # item\n" for item in value)
            return self.choose(json.dumps(value), f"[\n{lines}]")
        if isinstance(value, str) and value.isascii():
            return self.choose(json.dumps(value), f"'''\n{value}'''", '"""' + value.replace("\\", "\\\\") + '"""')
        return json.dumps(value)

    def pairs(self, table: dict[str, Any], prefix: tuple[str, ...], header: tuple[str, ...] | None) -> list[str]:
        """`header` is None inside an inline table."""
        pairs = []
        for key, value in table.items():
            style = self.choose("header", "dotted", "inline") if isinstance(value, dict) else "inline"
            if style == "inline":
                pairs.append(f"{self.key((*prefix, key))} = {self.value(value)}")
            elif style == "dotted" or header is None or prefix:
                pairs += self.pairs(value, (*prefix, key), header)
            elif (lines := self.lines(value, (*header, key))) or self.draw(st.booleans()):
                self.sections.append(f"# section\n[{self.key((*header, key))}]\n{lines}")
        return pairs

    def lines(self, table: dict[str, Any], header: tuple[str, ...]) -> str:
        pairs = self.draw(st.permutations(self.pairs(table, (), header)))
        return "".join(pair + self.choose("\n", " # it's\n\n") for pair in pairs)

    def document(self, data: dict[str, Any]) -> str:
        text = self.lines(data, ()) + "".join(self.draw(st.permutations(self.sections)))
        return text.removesuffix(self.choose("", "\n")).replace("\n", self.choose("\n", "\r\n"))


def change(draw: Any, table: dict[str, Any]) -> None:
    """Add, replace or remove a key at any depth."""
    key = draw(st.sampled_from(list(table)) | KEYS)
    if key not in table:
        table[key] = draw(VALUES | tables(1))
    elif len(table) > 1 and draw(st.integers(0, 2)) == 2:
        del table[key]
    elif isinstance(table[key], dict):
        change(draw, table[key])
    else:
        table[key] = draw(VALUES)


@pytest.mark.long
@settings(max_examples=200, derandomize=True)
@given(tables(3), st.data())
def test_every_spelling_can_be_edited(old: dict[str, Any], data: st.DataObject) -> None:
    text = Speller(data.draw).document(old)
    assert tomllib.loads(text) == old
    wanted = copy.deepcopy(old)
    change(data.draw, wanted)

    edited = toml_edit.rewrite(text, wanted)

    assert tomllib.loads(edited) == wanted
    assert edited.count("# section") == text.count("# section")
    assert edited.count("\r\n") == (edited.count("\n") if "\r\n" in text else 0)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (
            "clusters.b.id = '2' # b\nclusters.a.backup.max-lag = '2s'",
            "clusters.b.id = '2' # b\nclusters.b.backup.target = \"/x\"\nclusters.a.backup.max-lag = '2s'",
        ),
        ("[clusters]\nb = { id = '2' } # b\n", "[clusters]\nb = { id = '2', backup = { target = \"/x\" } } # b\n"),
        (
            "[clusters.b]\n\n# a\n[clusters.a]\n",
            '[clusters.b]\n\n[clusters.b.backup]\ntarget = "/x"\n\n# a\n[clusters.a]\n',
        ),
        ("[clusters.b.backup.keep]\n", '[clusters.b.backup.keep]\n\n[clusters.b.backup]\ntarget = "/x"\n'),
    ],
    ids=["dotted", "inline", "headers", "implicit"],
)
def test_a_new_key_follows_the_style_of_its_table(path: Path, before: str, after: str) -> None:
    path.write_text(before)
    config.note_backup(str(path), "b", {"target": "/x"})
    assert path.read_text() == after


def test_a_cluster_is_added_to_dotted_keys(path: Path) -> None:
    before = 'clusters.a.endpoints = ["a:1"]\nclusters.b.endpoints = ["b:1"]\n'
    path.write_text(before)
    config.add(str(path), "n.1", {"endpoints": ["n:1"]}, make_default=True)
    assert path.read_text() == before + 'clusters."n.1".endpoints = ["n:1"]\ndefault = "n.1"\n'


def test_a_new_default_does_not_separate_a_table_from_its_comment(path: Path) -> None:
    path.write_text(f"# file\n\n# about a\n{PLAIN}")
    config.set_default(str(path), "a")
    assert path.read_text() == f'# file\n\ndefault = "a"\n\n# about a\n{PLAIN}'


def test_removing_a_member_keeps_the_comments_of_other_endpoints(path: Path) -> None:
    kept = '[clusters.a]\nendpoints = [\n  "a:1", # one\n{}]\n'
    path.write_text(kept.format('  "b:1", # two\n') + '[clusters.a.hosts.b]\nssh = "b"\n')
    config.update_cluster(str(path), "a", {"endpoints": ["a:1"], "hosts": {"b": None}})
    assert path.read_text() == kept.format("")


def test_an_edit_with_another_result_is_rejected() -> None:
    with pytest.raises(toml_edit.EditError):
        toml_edit.rewrite("a.b = 1\n", {"a": {}})  # Removing the only dotted key also removes its table.


def test_a_value_that_cannot_be_stored_leaves_the_file_unchanged(path: Path) -> None:
    with pytest.raises(Problem) as raised:
        config.note_backup(str(path), "a", {"target": os.fsdecode(b"/\xff")})
    assert (raised.value.id, raised.value.code, path.read_text()) == ("cluster-file-edit", REFUSED, PLAIN)


# ---- properties of the file


@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_the_line_endings_are_preserved(path: Path, mark: str) -> None:
    path.write_bytes((mark + PLAIN).replace("\n", "\r\n").encode())
    config.update_cluster(str(path), "a", {"id": "1"})
    assert path.read_bytes() == f'{PLAIN}id = "1"\n'.replace("\n", "\r\n").encode()


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (PLAIN.encode("utf-16"), "save the file as UTF-8"),
        (PLAIN.encode("utf-16-le"), "save the file as UTF-8"),
        (b"#" * (2 << 20), "larger than the limit"),
        (b"a = " + b"[" * 5000, "levels deep"),
        (b"a." * 100_000 + b"a = 1", "levels deep"),
    ],
    ids=["UTF-16", "UTF-16 without a mark", "size", "arrays", "dotted key"],
)
def test_an_unreadable_file_is_refused_and_kept(path: Path, data: bytes, reason: str) -> None:
    path.write_bytes(data)
    with pytest.raises(Problem) as raised:
        config.set_default(str(path), "a")
    assert (raised.value.id, raised.value.facts["path"], path.read_bytes()) == ("cluster-file", str(path), data)
    assert reason in raised.value.facts["reason"]


def test_a_read_only_file_is_refused_with_the_change_to_make(path: Path) -> None:
    path.chmod(0o444)
    with pytest.raises(Problem) as raised:
        config.set_default(str(path), "a")
    assert (raised.value.id, raised.value.code) == ("cluster-file-read-only", REFUSED)
    assert (raised.value.facts["changes"], path.read_text()) == ('default = "a"', PLAIN)


def test_a_file_that_needs_no_change_is_not_written(path: Path) -> None:
    path.chmod(0o444)
    inode = path.stat().st_ino
    config.update_cluster(str(path), "a", {"endpoints": ["a:1"]})
    assert path.stat().st_ino == inode


def set_attribute(path: Path, name: str, value: bytes) -> None:
    if not hasattr(os, "setxattr"):
        pytest.skip("needs Linux")
    try:
        os.setxattr(path, name, value)
    except OSError as error:
        if error.errno not in (errno.ENOTSUP, errno.EINVAL):
            raise
        pytest.skip(f"the file system does not support {name}")


@pytest.mark.parametrize(("name", "value"), [(ACL, ACL_VALUE), ("user.origin", b"ansible")], ids=["acl", "user"])
def test_extended_attributes_are_preserved(path: Path, name: str, value: bytes) -> None:
    set_attribute(path, name, value)
    mode = path.stat().st_mode
    config.set_default(str(path), "a")
    assert (os.getxattr(path, name), path.stat().st_mode) == (value, mode)


def test_an_edited_file_does_not_inherit_the_acl_of_its_directory(path: Path) -> None:
    set_attribute(path.parent, "system.posix_acl_default", ACL_VALUE)
    before = os.listxattr(path)
    config.set_default(str(path), "a")
    assert os.listxattr(path) == before
