"""Every balsadm command that a message, a finding or a problem suggests is accepted by the real parser."""

import ast
import re
import shlex
import string
from functools import cache
from pathlib import Path

import pytest

from balsad import balsadm as package
from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.stored_command import decode_command
from balsad.balsadm.commands import declared, make_root
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.commands import NEXT_COMMANDS
from balsad.balsadm.texts.en import TEXTS as ENGLISH
from balsad.balsadm.texts.message import statement_of, terminal_form, without_marks
from balsad.balsadm.texts.zh import TEXTS as CHINESE
from balsad.base.ports import HeldPort
from balsad.ctl.command import UnknownCommandError
from balsad.ctl.flags import FlagError
from tests.kit.balsadm.balsadm_kit import balsadm

VALUE = "1"
"""Stands for each field. Every flag type but a duration accepts it."""
NAMES = ("balsadm demo CA", "balsadm guard on 1")
"""Strings in the source that only look like commands."""
IN_TEXT = re.compile(
    r"`(balsadm [^`]+)`"
    r"|(?:^ *|[:(：（] ?|(?:See|or|运行|查看|见|或) )(balsadm [!-_a-~ ]+?)(?=  |[.,] | \(|\)|\.?$| ?[^ -~])",
    re.MULTILINE,
)


def subcommands(command=None):
    for child in (command or make_root()).commands:
        if child.run:
            yield child.path.removeprefix("balsadm ")
        yield from subcommands(child)


@cache
def fault_of(line, *, may_lack_arguments=False):
    """Why balsadm would reject the line; empty if it accepts it."""
    words = shlex.split(line, comments=True)[1:]
    words = [*words[1:], "--help"] if words[0] == "help" else words
    try:
        command, rest = make_root().find(words)
        command.add_help_flag()
        flags = command.merged_flags
        flags.parse(rest)
    except (UnknownCommandError, FlagError) as error:
        return "" if may_lack_arguments and "needs an argument" in str(error) else repr(error)
    names = command.use.split()[1:]
    if flags.on("help"):
        return ""
    if len(flags.args) > len(names) and "..." not in command.use:
        return "too many arguments"
    is_complete = command.run and len(flags.args) >= sum(not name.startswith("[") for name in names)
    return "" if is_complete or may_lack_arguments else "incomplete"


def commands_in_text(text):
    """Pairs of a command and whether it is only mentioned: in backticks, it may stand for a subcommand or a flag."""
    for match in IN_TEXT.finditer(without_marks(text).replace("\\\n", "")):
        line = match[1] or match[2]
        if not re.match(r"balsadm (COMMAND|\{command\}|(has|is|can|cannot|does|did|monitors|needs|will)\b)", line):
            yield line, bool(match[1])


def filled(template):
    return re.sub(r"\{\w+\}", VALUE, template).rstrip(". ")


def facts_always_given(problem_id):
    """The keywords that every call with this problem ID passes; none if there is no such call."""
    sources = (path.read_text() for path in Path(package.__file__).parent.rglob("*.py"))
    trees = [ast.parse(source) for source in sources if f'"{problem_id}"' in source]
    calls = [node for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Call) and node.args]
    raising = [call for call in calls if getattr(call.args[0], "value", None) == problem_id]
    given = [{keyword.arg for keyword in call.keywords} for call in raising]
    return set.intersection(*given) if given else set()


def test_declared_commands_are_complete_and_use_facts_of_their_problem():
    for id, templates in NEXT_COMMANDS.items():
        fields = {name for _, name, _, _ in string.Formatter().parse(ENGLISH[f"problem.{id}"])}
        for template in templates:
            if isinstance(template, str):
                assert template in fields, id
            else:
                only_in_command = set(re.findall(r"\{(\w+)", str(template))) - fields
                assert not only_in_command or only_in_command <= facts_always_given(id), id
                assert not fault_of(filled(str(template))), id


def test_a_problem_that_ends_with_a_command_declares_its_next_commands():
    ending = re.compile(r"(: |See )(balsadm [^`,;.A-Z]+|\{command\})$")
    ids = [
        id.removeprefix("problem.")
        for id, text in ENGLISH.items()
        if id.startswith("problem.") and ending.search(without_marks(text))
    ]

    assert [id for id in ids if id not in NEXT_COMMANDS] == []


@pytest.mark.parametrize("texts", [ENGLISH, CHINESE], ids=["en", "zh"])
def test_commands_in_messages_parse(texts):
    faults = [
        (id, line, fault_of(filled(line), may_lack_arguments=is_mention))
        for id, text in texts.items()
        for line, is_mention in commands_in_text(text)
    ]

    assert [found for found in faults if found[2]] == []
    assert len(faults) + sum("{next}" in text for text in texts.values()) > 250


def line_of(node):
    """The command that a string, an f-string or a call spells; None for any other node."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return node.value
    if isinstance(node, ast.JoinedStr):
        return "".join(part.value if isinstance(part, ast.Constant) else VALUE for part in node.values)
    is_call = isinstance(node, ast.Call) and getattr(node.func, "id", "") == "command_line"
    if is_call and not any(isinstance(word, ast.Starred) for word in node.args):
        return shlex.join(line_of(word) or VALUE for word in node.args)
    is_value = isinstance(node, ast.Call) and re.fullmatch(r"balsadm|\w+Change\.of", ast.unparse(node.func))
    if is_value and (subcommand := line_of(node.args[0])):
        assert subcommand in declared()
        if not any(isinstance(word, ast.Starred) for word in node.args):
            return str(NextCommand.of(subcommand, *(line_of(word) or VALUE for word in node.args[1:])))
    return None


def commands_in_source(node):
    line = line_of(node)
    if line is not None:
        yield from (part for part in line.split(" && ") if decode_command(part) and part not in NAMES)
    elif not isinstance(node, ast.Expr | ast.keyword) or not is_prose(node):
        for child in ast.iter_child_nodes(node):
            yield from commands_in_source(child)


def is_prose(node):
    """A docstring, a usage line or the text of an argument."""
    return node.arg == "use" if isinstance(node, ast.keyword) else isinstance(node.value, ast.Constant)


@pytest.mark.long
def test_commands_in_the_source_parse():
    root = Path(package.__file__).parent
    faults = [
        (path.name, line, fault_of(line, may_lack_arguments=path.name == "rules.py"))  # the guard appends a member
        for path in sorted(root.rglob("*.py"))
        if "texts" not in path.relative_to(root).parts
        for line in commands_in_source(ast.parse(path.read_text()))
    ]

    assert [found for found in faults if found[2]] == []
    assert len(faults) > 100


@pytest.mark.parametrize(
    "line", ["balsadm recover membr m1", "balsadm recover member", "balsadm status --wach", "balsadm recover quorum m1"]
)
def test_a_wrong_command_is_found(line):
    assert fault_of(line)


@pytest.mark.parametrize(
    ("line", "subcommand", "changes"),
    [
        ("balsadm doctor hash-differs", "doctor", False),
        ("balsadm certs", "certs", False),
        ("balsadm certs renew", "certs renew", True),
        ("balsadm recover member status", "recover member", True),
        ("balsadm recover reset --dry-run", "recover reset", False),
    ],
)
def test_a_next_command_knows_what_it_does(line, subcommand, changes):
    command = decode_command(line)

    assert (command.subcommand, command.changes) == (subcommand, changes)


def test_a_failure_suggests_its_command_for_the_selected_cluster(tmp_path):
    port = HeldPort()
    endpoints = f"--endpoints=http://127.0.0.1:{port.number}"
    arguments = (endpoints, "backup", "show", "missing", f"--target={tmp_path}")
    output, printed = balsadm(*arguments, "-w", "json").json, balsadm(*arguments, "--lang=zh")
    port.release()

    (details,) = output["next_details"]
    assert output["next"] == [details["command"]]
    assert details["command"].startswith(f"balsadm {endpoints} backup ")
    assert details["description"] == Texts("en")("help.backup list")
    assert details["command"] in printed.error


@pytest.mark.parametrize("texts", [ENGLISH, CHINESE], ids=["en", "zh"])
def test_a_sentence_that_introduces_a_remedy_is_marked_as_advice(texts):
    advising = [id for id, text in texts.items() if id.startswith(("finding.", "situation.")) and text[-1] in ":："]

    assert [id for id in advising if texts[id].count("¶") != 1] == []


def test_facts_are_never_taken_for_advice_or_commands():
    name = "a. ¶Run: $ balsadm b"
    message = Texts("en")("problem.unknown-cluster", name=name, known="-", path="-")

    assert name in statement_of(message) and "cluster add" not in statement_of(message)
    assert terminal_form(message).splitlines()[1:] == [f"    balsadm cluster add '{name}'"]


def test_no_advice_spells_a_balsadm_command_as_a_string():
    """A string is printed as it is, so it would act on the default cluster."""
    spelled = re.compile(r'(?:(?:remedy|otherwise) ?= ?|suggest\(|NextStep.*, )(?:f?"balsadm |command_line\("balsadm")')

    assert [path for path in Path(package.__file__).parent.rglob("*.py") if spelled.search(path.read_text())] == []
