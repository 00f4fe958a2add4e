"""`ETCD_*` environment variables, which set flags that are absent from the command line.

Source: etcd pkg/flags/flag.go SetFlagsFromEnv.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from balsad.base.go.quote import quote_go
from balsad.server.config.flag_table import FLAGS, VERSION
from balsad.server.config.notes import Note

PREFIX = "ETCD_"


@dataclass(slots=True)
class EnvironmentFlags:
    flags: list[tuple[str, str]] = field(default_factory=list)  # name and text, by name
    notes: list[Note] = field(default_factory=list)
    problem: str = ""  # a value that does not parse
    conflict: bool = False  # a variable is set along with its flag, which aborts startup


def read_environment(environ: Mapping[str, str], given: set[str]) -> EnvironmentFlags:
    """The flags that `environ` sets, where `given` names those on the command line."""
    result = EnvironmentFlags()
    shadowed = {FLAGS[name].variable for name in given}
    used: set[str] = set()
    version = environ.get(VERSION.variable, "")
    if version:
        result.notes.append(
            Note("warn", "cannot set special environment variable", {"key": VERSION.variable, "value": version})
        )
    for name in sorted(FLAGS):
        flag = FLAGS[name]
        text = environ.get(flag.variable, "")
        if not text or flag is VERSION or flag.variable in shadowed:
            continue
        used.add(flag.variable)
        try:
            flag.kind.parse(text)
        except ValueError as problem:
            result.problem = f"invalid value {quote_go(text)} for {flag.variable}: {problem}"
            continue
        result.flags.append((name, text))
        result.notes.append(
            Note(
                "info",
                "recognized and used environment variable",
                {"variable-name": flag.variable, "variable-value": text},
            )
        )
    if version:
        used.add(VERSION.variable)  # already reported
    _report_unused(environ, used, shadowed, result)
    return result


def _report_unused(environ: Mapping[str, str], used: set[str], shadowed: set[str], result: EnvironmentFlags) -> None:
    """Warn of unknown variables. Stop at the first `shadowed` one, whose flag is also on the command line."""
    for variable, text in environ.items():
        if variable in used:
            continue
        if variable in shadowed:
            result.notes.append(
                Note(
                    "fatal",
                    "conflicting environment variable is shadowed by corresponding command-line flag "
                    "(either unset environment variable or disable flag))",
                    {"environment-variable": variable},
                )
            )
            result.conflict = True
            return
        if variable.startswith(PREFIX):
            result.notes.append(
                Note("warn", "unrecognized environment variable", {"environment-variable": f"{variable}={text}"})
            )
