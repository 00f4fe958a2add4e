"""What a host's script writes is on disk when it returns. tests/e2e/operator/test_operator_power.py cuts the power.

A function that writes must call one of `DURABLE` after its last write. If what it writes need not survive, the comment
above it says why, after the words "Not synced:".
"""

import re
from pathlib import Path

import pytest

import balsad

SCRIPTS = sorted(Path(balsad.__file__).parent.rglob("*.sh"))
DURABLE = re.compile(r"\b(persist|rename_durably|remove_durably|make_directory)\b")
_COMMAND = r"(?:^|[;&|({!]|\b(?:then|do|else|if|exec)\b|\))\s*"
WRITE = re.compile(
    rf"{_COMMAND}(?:mv|cp|ln|rm|rmdir|mkdir|install|touch|tee|truncate|fallocate|chown|chgrp|chmod|chcon|setfacl"
    r"|useradd|sed -i|tar -x\w*|systemctl (?:enable|disable|mask|unmask))\s"
    r"|\bof=|\s-out\s|>>? ?(?!/dev/)[\"$/.\w]",
    re.MULTILINE,
)
_FUNCTION = re.compile(r"(?m)^((?:#.*\n)*)(\w+)\(\) [{(](.*[})]$|\n(?s:.*?)^[})])")
_NO_COMMAND = re.compile(r"""(\\.|"(?:\\.|[^"\\])*")|'[^']*'|(?<!\S)#.*""")


def commands(text):
    """Without comments, awk programs, and the text of messages. A trap only removes temporary files."""
    return _NO_COMMAND.sub(lambda match: re.sub("[<>]", "", match[1] or ""), text)


def unsynced(script):
    """The names of the functions that write without syncing, and "" if commands outside functions do."""
    parts = [*_FUNCTION.findall(script), ("", "", _FUNCTION.sub("", script))]
    names = []
    for comment, name, body in parts:
        after_last_sync = DURABLE.split(commands(body))[-1]
        if WRITE.search(after_last_sync) and "Not synced:" not in comment:
            names.append(name)
    return names


def test_each_function_syncs_after_its_last_write():
    assert len(SCRIPTS) > 20
    assert {path.name: names for path in SCRIPTS if (names := unsynced(path.read_text()))} == {}


def test_only_one_script_runs_sync():
    callers = [path.name for path in SCRIPTS if re.search(rf"(?m){_COMMAND}sync\b", commands(path.read_text()))]

    assert callers == ["persist.sh"]


@pytest.mark.parametrize(
    ("script", "names"),
    [
        ('f() { mv "$1" "$2"; }', ["f"]),
        ('f() {\n    persist "$1"\n    if true; then mv "$1" "$2"; fi\n}', ["f"]),
        ('f() (\n    echo "it\'s" > "$1"\n)', ["f"]),
        ('f() { cat >> "$1"; }\ng() { dd of="$1"; }', ["f", "g"]),
        ('f() { case $1 in a) rm "$1" ;; esac; }', ["f"]),
        ('cp "$1" "$2"', [""]),
        ('f() { mv "$1" "$2" && persist "$2"; }', []),
        ('# Not synced: it is a log.\nf() { : > "$1"; }', []),
        ("f() { awk '$1 > 2' \"$1\" 2> /dev/null >&2; }", []),
    ],
)
def test_the_check_finds_a_write_that_is_not_synced(script, names):
    assert unsynced(script) == names
