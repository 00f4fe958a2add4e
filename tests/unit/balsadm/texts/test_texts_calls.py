"""Every message that the source names exists, and receives all of its fields.

The source is searched for the calls in `PREFIXES`. A call is checked if its ID is a literal, or a choice between
literals. Its fields are checked unless it passes `**fields`. Both languages have the same fields, as
test_cli_conventions.py checks.
"""

import ast
import re
import string
from pathlib import Path

import pytest

from balsad import balsadm
from balsad.balsadm.survey.logs.member_log import ADVISES_REPAIR
from balsad.balsadm.texts.commands import NEXT_COMMANDS
from balsad.balsadm.texts.en import TEXTS

PREFIXES = {
    **dict.fromkeys(("Problem", "os_errors_as", "unknown"), "problem."),
    **dict.fromkeys(("say", "say_in", "note", "Note", "progress", "text", "texts", "_texts", "_text"), ""),
    **dict.fromkeys(("say_detail", "note_detail", "note_once", "add_note", "status"), ""),
    **dict.fromkeys(("ConsentMissing", "LocalCopyDamaged", "BackupNotPermitted", "SnapshotDamaged"), "problem."),
    **dict.fromkeys(("find", "Finding"), "finding."),
}
SUPPLIED = {
    "os_errors_as": {"reason"},
    "unknown": {"name", "known"},
    "find": {"about"},
    "Finding": {"about"},
}
"""Fields that the called function adds."""
OBSTACLES = {"problem.kubelet-stopped", "problem.unit-not-reloaded"}
"""hosts/inspection.py adds `host` and `member` to these when it raises them."""


def fields_of(text_id):
    commands = NEXT_COMMANDS.get(text_id.removeprefix("problem."), ())
    template = " ".join([TEXTS[text_id], *map(str, commands)])
    names = {name for _, name, _, _ in string.Formatter().parse(template) if name}
    names -= set(("next", "other_next")[: len(commands)])
    return {name.partition(".")[0].partition("[")[0] for name in names} - {"etcdctl", "etcdctl_as_root"}


def literals(node):
    if isinstance(node, ast.IfExp):
        return literals(node.body) + literals(node.orelse)
    return [node.value] if isinstance(node, ast.Constant) and isinstance(node.value, str) else []


def keys_of(node):
    """The keys of a dict literal; None for any other expression."""
    if node is None:
        return set()
    if isinstance(node, ast.Dict) and all(key is not None and literals(key) for key in node.keys):
        return {key.value for key in node.keys}
    return None


def parse_call(call):
    """The called name, the IDs that the call may name, and its fields or None if they are not known."""
    name = getattr(call.func, "id", None) or getattr(call.func, "attr", None)
    receiver = ast.unparse(call.func.value) if isinstance(call.func, ast.Attribute) else ""
    keywords = {keyword.arg: keyword.value for keyword in call.keywords}
    if (receiver, name) == ("NextStep", "of"):
        return "Note", literals(call.args[0]), None if None in keywords else {"command", *keywords}
    if name not in PREFIXES or (name == "find" and not receiver.endswith("output")):
        return name, [], None
    if name == "Finding":
        return name, literals(keywords.get("id")), keys_of(keywords.get("facts"))
    arguments = call.args[1:] if name == "say_in" else call.args
    ids = literals(arguments[0]) if arguments else []
    if not PREFIXES[name]:  # `text` is also a method of flags and forms, whose names have no dot
        ids = [id for id in ids if "." in id or name in ("say", "say_in", "note", "Note", "progress")]
    if name == "Note":
        return name, ids, keys_of(arguments[1] if arguments[1:] else keywords.get("facts"))
    return name, ids, None if None in keywords else set(keywords) - ({"code"} if PREFIXES[name] else set())


def find_faults(source):
    """For each message in the source, its line and what is wrong with it, which is empty if nothing is."""
    for call in ast.walk(ast.parse(source)):
        if not isinstance(call, ast.Call):
            continue
        name, ids, fields = parse_call(call)
        for id in ids:
            candidates = [PREFIXES[name] + id]
            if PREFIXES[name] == "finding.":
                if any(text_id.startswith(f"finding.{id}.") for text_id in TEXTS) and (not fields or "state" in fields):
                    continue  # its state selects the text at run time
                candidates.append(f"problem.{id}")
            text_id = next((candidate for candidate in candidates if candidate in TEXTS), None)
            if text_id in OBSTACLES:
                fields |= {"host", "member"}
            if text_id is None:
                yield call.lineno, f"there is no message {candidates[0]}"
            elif fields is not None and (missing := fields_of(text_id) - fields - SUPPLIED.get(name, set())):
                yield call.lineno, f"{text_id} lacks {', '.join(sorted(missing))}"
            else:
                yield call.lineno, ""


def test_every_named_message_exists_and_receives_its_fields():
    root = Path(balsadm.__file__).parent
    checked = [
        (f"{path.relative_to(root)}:{line}", fault)
        for path in sorted(root.rglob("*.py"))
        if "texts" not in path.relative_to(root).parts
        for line, fault in find_faults(path.read_text())
    ]

    assert [f"{place}: {fault}" for place, fault in checked if fault] == []
    assert len(checked) > 1000


def test_the_advice_that_names_a_repair_is_declared():
    advice = {id.removeprefix("do."): text for id, text in TEXTS.items() if id.startswith("do.")}

    assert {
        id for id, text in advice.items() if re.search(r"balsadm (recover|restore|member)\b", text)
    } == ADVISES_REPAIR


@pytest.mark.parametrize(
    ("source", "fault"),
    [
        ('Problem("no-such-id")', "there is no message problem.no-such-id"),
        ('Problem("no-key", code=1, key=key, revision=1)', "problem.no-key lacks quoted"),
        ('output.say("du.more" if many else "du.total", count=1)', "du.total lacks keys, revision, size"),
        ('Note("du.more", {})', "du.more lacks count"),
        ('Finding(id="no-such-id", remedy="")', "there is no message finding.no-such-id"),
    ],
)
def test_a_wrong_call_is_found(source, fault):
    assert [found for _, found in find_faults(source) if found] == [fault]
