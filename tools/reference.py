"""Generates the reference pages of the manual from the code: `make reference`. A test checks that they are current."""

from __future__ import annotations

import ast
import re
import tomllib
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from balsad.balsadm.backup.formats import metrics
from balsad.balsadm.base import problem
from balsad.balsadm.cli.help import flag_row, grouped, own_flags, path_of, usage_of, usual_command
from balsad.balsadm.commands import make_root
from balsad.balsadm.commands.flags import common_flags
from balsad.balsadm.config import keys as config_keys
from balsad.balsadm.survey.situations import RULES
from balsad.balsadm.texts import Texts
from balsad.ctl.command import Command
from balsad.server.config.help import FLAGS_HELP

ROOT: Final = Path(__file__).resolve().parent.parent
SOURCE: Final = ROOT / "src" / "balsad"
DIRECTORY: Final = ROOT / "docs" / "reference"
_NOTICE: Final = "<!-- Generated from the code by `make reference`. Do not edit. -->"
_CHINESE: Final = ROOT / "tools" / "reference.zh.toml"
_SHARED_USES_MIN: Final = 10
"""A flag that means the same in this many commands is described only once."""
_TEXTS: Final = Texts("en")


def pages() -> dict[Path, str]:
    generators = {
        "balsadm": _commands,
        "cluster-file": _cluster_file,
        "server-flags": _server_flags,
        "situation-table": _situations,
        "metrics": _metrics,
        "exit-codes": _exit_codes,
    }
    english = {name: "\n\n".join(blocks()) for name, blocks in generators.items()}
    chinese = {f"{name}.zh": _in_chinese(english[name]) for name in ("cluster-file", "exit-codes")}
    return {DIRECTORY / f"{name}.md": f"{_NOTICE}\n\n{text}\n" for name, text in (english | chinese).items()}


def _in_chinese(page: str) -> str:
    """Translate each heading, paragraph and table cell that is not just code."""
    translations = tomllib.loads(_CHINESE.read_text())

    def translate(text: str) -> str:
        if re.fullmatch(r"|---|(#+ )?`[^`]+`", text):
            return text
        if text not in translations:
            raise LookupError(f"{_CHINESE} has no translation of: {text}")
        return str(translations[text])

    def translate_line(line: str) -> str:
        if line.startswith("| "):
            return "| " + " | ".join(map(translate, line[2:-2].split(" | "))) + " |"
        return translate(line)

    return "\n".join(map(translate_line, page.splitlines()))


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """The first column is set as code."""
    lines = [header, ["---"] * len(header), *([f"`{first}`", *rest] for first, *rest in rows)]
    return "\n".join("| " + " | ".join(_escape(cell) for cell in line) + " |" for line in lines)


def _escape(cell: str) -> str:
    """Keep `|` from ending a cell, and `[A][B]` from becoming a link."""
    return cell.replace("|", "\\|").replace("][", "]\\[")


def _commands() -> Iterator[str]:
    root = make_root()
    yield "# balsadm commands"
    yield _TEXTS("help.balsadm")
    yield _TEXTS("help.value-point")
    yield _TEXTS("help.value-time") + " See [times and durations](times.md)."
    yield "## Global flags"
    yield _table(("Flag", "Description"), (flag_row(flag, root, _TEXTS) for flag in common_flags()))
    groups = {group: list(_runnable(commands)) for group, commands in grouped(root).items()}
    uses = Counter(row for commands in groups.values() for command in commands for row in _flag_rows(command))
    shared = sorted(row for row, count in uses.items() if count >= _SHARED_USES_MIN)
    yield "## Shared flags"
    yield _table(("Flag", "Description"), shared)
    for group, commands in groups.items():
        yield f"## {_TEXTS(f'group.{group}')}"
        for command in commands:
            yield from _command(command, shared)


def _runnable(commands: Iterable[Command]) -> Iterator[Command]:
    for command in commands:
        if command.run:
            yield command
        yield from _runnable(subcommand for subcommand in command.commands if not subcommand.hidden)


def _flag_rows(command: Command) -> list[tuple[str, str]]:
    return [flag_row(flag, command, _TEXTS) for flag in own_flags(command)]


def _command(command: Command, shared: Sequence[tuple[str, str]]) -> Iterator[str]:
    path, rows = path_of(command), _flag_rows(command)
    yield f"### {path}"
    yield f"`balsadm {usage_of(command)}`: {_TEXTS(f'help.{path}')}. {usual_command(command, _TEXTS)}".rstrip()
    if own := [row for row in rows if row not in shared]:
        yield _table(("Flag", "Description"), own)
    if names := [f"`{row[0].strip()}`" for row in rows if row in shared]:
        yield f"[Shared flags](#shared-flags): {', '.join(names)}."
    if example := _TEXTS.first(f"example.{path}"):
        yield f"```sh\n{example}\n```"


def _cluster_file() -> Iterator[str]:
    yield "# The cluster file"
    yield (
        "This TOML file lists the clusters that balsadm operates. `balsadm cluster add` creates it, and "
        "[Environment and files](environment.md) says where. An unknown key is an error."
    )
    yield (
        "Commands that edit the file accept headers, dotted keys and inline tables, and verify the new text before "
        "they write it. They preserve comments, encoding, line endings, mode and symbolic links, and on Linux the ACL "
        "and other extended attributes. The file is replaced by an atomic rename, so other hard links to it keep the "
        "old content, and only root can preserve another user's ownership."
    )
    yield (
        "A read-only file is never edited, even by root: the command fails and prints the change to make. "
        "`backup run` only warns that it could not save its target or retention, because the backup itself succeeded."
    )
    yield from _config_table(config_keys.FILE, "")


def _config_table(table: Any, header: str) -> Iterator[str]:
    if isinstance(table, config_keys.Named):
        if isinstance(table.value, config_keys.Key):
            yield from _config_table({table.placeholder: table.value}, header)
        else:
            yield from _config_table(table.value, f"{header}.{table.placeholder}")
        return
    keys = {name: key for name, key in table.items() if isinstance(key, config_keys.Key)}
    yield f"## `[{header[1:]}]`" if header else "## Top level"
    rows = ((name, re.split(r",| \(", key.kind.value)[0], key.description) for name, key in keys.items())
    yield _table(("Key", "Type", "Description"), rows)
    for name, entry in table.items():
        if name not in keys:
            yield from _config_table(entry, f"{header}.{name}")


def _server_flags() -> Iterator[str]:
    yield "# Server flags"
    yield (
        "The server accepts the flags, `ETCD_*` variables and configuration file of etcd 3.5 to 3.7; `etcd --help` "
        "lists them. The flags below exist only in balsad. Each also has a variable: `--etcd-level` is "
        "`ETCD_ETCD_LEVEL`."
    )
    section = FLAGS_HELP.split("Specific to balsad:\n")[1].partition("\n\n")[0] + "\n"
    stanzas = re.findall(r"  (--\S+) '(.*)'\n((?:    .*\n)+)", section)
    rows = ((flag, f"`{default}`" if default else "", " ".join(text.split())) for flag, default, text in stanzas)
    yield _table(("Flag", "Default", "Description"), rows)


def _metrics() -> Iterator[str]:
    yield "# Metrics"
    yield "## Server"
    yield "`/metrics` has etcd's metrics under etcd's names, with [a few differences](differences.md), and these:"
    yield _table(("Metric", "Description"), sorted(_server_metrics()))
    yield "## balsadm"
    yield "The `metrics-file`, for node_exporter's textfile collector, has these gauges for each `cluster`:"
    yield _table(("Metric", "Description"), ((metrics.full_name(name), text) for name, text in metrics.HELP.items()))


def _server_metrics() -> Iterator[tuple[str, str]]:
    """Some are registered only with certain flags, so they are read from the source: a name, then its help text."""
    for path in (SOURCE / "server").rglob("*.py"):
        text = path.read_text()
        if '"balsad_' not in text:
            continue
        for node in ast.walk(ast.parse(text)):
            match node:
                case ast.Call(args=[ast.Constant(str(name)), description, *_]) if name.startswith("balsad_"):
                    yield name, ast.literal_eval(description)


def _situations() -> Iterator[str]:
    yield "# Table of situations"
    yield (
        "The first rule that matches the [survey](situations.md) is the way out. Its ID is `facts.situation.id` of a "
        "finding, and `result.situation` of `recover`."
    )
    for stage, rules in RULES.items():
        yield f"## {stage.value}"
        yield _table(
            ("ID", "Situation", "Way out"), (("`, `".join(rule.ids), rule.when, rule.way_out) for rule in rules)
        )


def _exit_codes() -> Iterator[str]:
    yield "# Exit codes and JSON output"
    yield "`etcd`, `etcdctl` and `etcdutl` use etcd's exit codes. balsadm uses these:"
    yield _table(("Code", "Meaning"), ((str(code), meaning) for code, meaning in problem.EXIT_CODES.items()))
    yield (
        "With `-w json`, a command prints one object with the fields `format`, `command`, `cluster`, `code`, "
        "[`changed`](operations.md#repeating-a-command), `result` and `findings`. "
        "`balsadm COMMAND --schema` prints its JSON Schema. Fields are added but never renamed. Each "
        "finding has a stable `id`, which scripts should use instead of the text of a message. Bytes that are not "
        'UTF-8 appear as `{"base64": "..."}`. Progress messages go to standard error.'
    )


if __name__ == "__main__":
    for page, content in pages().items():
        page.write_text(content)
