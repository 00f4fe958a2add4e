"""Conventions of every balsadm command: texts in both languages, schemas, exit codes, and errors for bad input."""

from __future__ import annotations

import importlib
import json
import pkgutil
import re
import string
from collections.abc import Iterator
from pathlib import Path

import pytest

import balsad
from balsad.balsadm.cli.help import flag_row, own_flags, path_of
from balsad.balsadm.commands import make_root
from balsad.balsadm.commands.flags import common_flags
from balsad.balsadm.output.columns import width
from balsad.balsadm.texts import Texts, en, language_of
from balsad.balsadm.texts.en import TEXTS as ENGLISH
from balsad.balsadm.texts.zh import TEXTS as CHINESE
from balsad.base.ports import HeldPort
from balsad.ctl.command import Command
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(autouse=True)
def own_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    path = tmp_path / "clusters.toml"
    monkeypatch.setenv("BALSAD_CONFIG", str(path))
    monkeypatch.setenv("BALSAD_LANG", "en")
    return path


def commands(root: Command) -> Iterator[Command]:
    yield root
    for below in root.commands:
        yield from commands(below)


def places(text: str) -> set[str]:
    """Without those that only select a singular or a plural, which Chinese does not have."""
    return {name for _, name, spec, _ in string.Formatter().parse(text) if name is not None and "|" not in spec}


def test_both_languages_have_the_same_messages_and_placeholders() -> None:
    assert ENGLISH.keys() == CHINESE.keys()
    assert [name for name in ENGLISH if places(ENGLISH[name]) != places(CHINESE[name])] == []


def test_no_message_suggests_an_etcdctl_command_without_endpoints() -> None:
    """`explain` has no cluster; it follows its `do.` messages with a note on the endpoints."""
    bare = re.compile(r"(?<!=URL )etcdctl (alarm|auth|defrag|del|downgrade|endpoint|get|member|put|role|snapshot|user)")
    names = {name for texts in (ENGLISH, CHINESE) for name, text in texts.items() if bare.search(text)}

    assert {name for name in names if not name.startswith("do.")} == set()


def test_no_message_is_defined_twice() -> None:
    groups = [importlib.import_module(f"{en.__name__}.{module.name}") for module in pkgutil.iter_modules(en.__path__)]

    assert len(ENGLISH) == sum(len(group.TEXTS) for group in groups)


def test_each_command_and_flag_is_explained() -> None:
    root = make_root()
    texts = Texts("en")
    paths = {command.path.partition(" ")[2] for command in commands(root)} - {""}
    assert [path for path in paths if f"help.{path}" not in texts] == []
    unexplained = [
        f"{command.path} --{name}"
        for command in commands(root)
        for name in command.merged_flags.flags
        if not texts.first(f"flag.{command.path.partition(' ')[2]}.{name}", f"flag.{name}")
    ]
    assert unexplained == []


def test_every_declared_function_exists() -> None:
    assert [
        command.path for command in commands(make_root()) if command.run and not pkgutil.resolve_name(command.run)
    ] == []


@pytest.mark.parametrize("language", ["en", "zh"])
def test_the_short_help_fits_one_screen_and_names_every_command(language: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    text = balsadm("--help", "--lang", language).out

    assert len(text.splitlines()) < 24, "the prompt needs a line"
    assert re.findall(r"^  (\S+)", text, re.MULTILINE)[:4] == ["doctor", "recover", "protect", "restore"]
    assert {command.name for command in make_root().commands} <= set(re.findall(r"[a-z0-9-]+", text))


def test_a_command_names_the_one_that_includes_it() -> None:
    assert "`balsadm protect`" in balsadm("backup", "schedule", "--help").out
    assert "`balsadm recover`" in balsadm("recover", "quorum", "--help").out


@pytest.mark.parametrize(
    ("flag", "environ", "language"),
    [
        ("zh", {"LANG": "en_US.UTF-8"}, "zh"),
        ("", {"BALSAD_LANG": "zh", "LC_ALL": "C"}, "zh"),
        ("", {"LC_ALL": "C.UTF-8", "LANG": "zh_CN.UTF-8"}, "en"),
        ("", {"LANG": "zh_CN.UTF-8"}, "zh"),
        ("", {"LANG": "fr_FR.UTF-8"}, "en"),
        ("", {}, "en"),
    ],
)
def test_the_first_configured_language_is_used(flag: str, environ: dict[str, str], language: str) -> None:
    assert language_of(flag, environ) == language


@pytest.mark.parametrize(
    ("args", "said"),
    [
        (["staus"], "Unknown command `staus` for `balsadm`. Did you mean `balsadm status`?"),
        (["cluster", "lst"], "Unknown command `lst` for `balsadm cluster`. Did you mean `balsadm cluster list`?"),
        (["status", "--endpint=x"], "unknown flag: --endpint. Did you mean --endpoints?"),
        (["cluster", "add"], "Wrong number of arguments. Usage: balsadm cluster add NAME"),
        (["status", "-w", "yaml"], "Unknown output format `yaml`. Use simple, json or table."),
        (["-C", "nowhere", "status"], "Unknown cluster `nowhere`. Saved clusters: -. "),
    ],
)
def test_a_wrong_command_line_gets_one_sentence_and_exit_code_2(args: list[str], said: str) -> None:
    answer = balsadm(*args)

    assert answer.error.startswith(said)
    assert (answer.code, answer.out, answer.error.count("\n")) == (2, "", 1)


def test_help_names_every_command_in_either_language() -> None:
    english, chinese = balsadm("help", "--all"), balsadm("help", "--all", "--lang=zh")

    assert (english.code, chinese.code) == (0, 0)
    for answer in (english, chinese):
        assert "cluster add NAME" in answer.out
    assert "Check health\n" in english.out
    assert "健康检查\n" in chinese.out


@pytest.mark.parametrize(
    "args",
    [["--lang", "zh", "help"], ["--lang=zh", "help"], ["-w", "json", "help", "--lang", "zh"], ["help", "--lang=zh"]],
)
def test_help_is_accepted_after_flags(args: list[str]) -> None:
    answer = balsadm(*args)

    assert (answer.code, answer.error) == (0, "")
    assert "健康检查" in answer.out


def test_command_help_is_accepted_after_flags() -> None:
    assert balsadm("-C", "prod", "help", "status").out == balsadm("help", "status").out != ""


@pytest.mark.parametrize("args", [["version"], ["--version"], ["--lang", "zh", "version"]])
def test_version_names_the_release(args: list[str]) -> None:
    assert balsadm(*args).out.startswith(f"balsadm {balsad.__version__} ")


def test_a_schema_can_be_printed() -> None:
    schema = json.loads(balsadm("cluster", "list", "--schema").out)

    assert schema["title"] == "balsadm cluster list"
    assert schema["properties"]["result"]["properties"]["clusters"]["type"] == "array"


def test_json_output_identifies_errors_by_id() -> None:
    answer = balsadm("-w", "json", "cluster", "show", "prod")

    assert answer.code == answer.json["code"] == 2
    assert answer.json["findings"][0]["id"] == "unknown-cluster"
    assert answer.json["findings"][0]["facts"]["name"] == "prod"


@pytest.mark.long
def test_members_that_refuse_connections_are_not_waited_for() -> None:
    """Else this would take an hour."""
    port = HeldPort()
    answer = balsadm("status", "--endpoints", f"127.0.0.1:{port.number}", "--command-timeout=1h", "--dial-timeout=1ms")
    port.release()

    assert answer.code == 1
    assert f"Cannot connect to 127.0.0.1:{port.number}: connection refused" in answer.error


@pytest.mark.parametrize("language", ["en", "zh"])
def test_help_fits_the_terminal(language: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "64")
    for command in commands(make_root()):
        text = balsadm(*command.path.split()[1:], "--help", "--lang", language).out
        example = Texts(language).first(f"example.{command.path.partition(' ')[2]}")  # It must remain pasteable.
        assert [line for line in text.replace(example, "").splitlines() if width(line) > 64] == []


@pytest.mark.parametrize("language", ["en", "zh"])
def test_every_command_has_a_summary_and_an_example(language: str) -> None:
    texts = Texts(language)
    for command in commands(make_root()):
        if command.parent and command.run and not command.hidden:
            path = path_of(command)
            assert texts.first(f"help.{path}"), path
            assert f"balsadm {path}" in texts.first(f"example.{path}"), path


def test_every_flag_has_a_description_and_a_specific_value_name() -> None:
    for command in commands(make_root()):
        for flag in own_flags(command) if command.parent else common_flags():
            name, description = flag_row(flag, command, Texts("en"))
            assert description, (command.path, name)
            assert name.split()[-1] not in ("VALUE", "VALUE,..."), (command.path, name)


def test_the_help_shows_a_comma_only_if_it_separates_values() -> None:
    for command in commands(make_root()):
        for flag in own_flags(command):
            name, _ = flag_row(flag, command, Texts("en"))
            if name.endswith(",..."):
                flag.set("a,b")
                assert flag.value[-2:] == ["a", "b"], (command.path, name)
