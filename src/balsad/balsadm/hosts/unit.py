"""The syntax of systemd units and environment files, as far as editing a member's settings needs it.

Edits replace single words in the original text, so comments, line breaks and quoting elsewhere are preserved.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final

# Comment lines may appear between continuation lines.
_DIRECTIVE: Final = re.compile(r"^[ \t]*(\w+)[ \t]*=[ \t]*((?:.*\\\n(?:[ \t]*[#;].*\n)*)*.*)", re.MULTILINE)
_WORD: Final = re.compile(r"""\n[ \t]*[#;].*|((?:"(?:\\.|[^"\\])*"|'[^']*'|\\[^\n]|[^\s"'\\])+)""")
_ASSIGNMENT: Final = re.compile(
    r"""^[ \t]*(?:export[ \t]+)?(\w+)=("(?:\\.|[^"\\])*"|'[^']*'|(?:.*\\\n)*.*)[ \t]*\n?""", re.MULTILINE
)
_PLAIN: Final = re.compile(r"[\w@+=:,./\[\]-]*")


@dataclass(frozen=True, slots=True)
class Span:
    """A value and its position in the text."""

    value: str
    start: int
    end: int


def directives(text: str, name: str) -> list[Span]:
    """The raw values of all `name=` lines, with their continuation lines."""
    return [Span(match[2], *match.span(2)) for match in _DIRECTIVE.finditer(text) if match[1] == name]


def words(text: str) -> list[Span]:
    """The unquoted words of a directive's value."""
    return [Span("".join(shlex.split(match[1])), *match.span(1)) for match in _WORD.finditer(text) if match[1]]


def quote(word: str) -> str:
    """A word of `ExecStart=` that systemd passes on unchanged."""
    word = word.replace("%", "%%").replace("$", "$$")
    return word if _PLAIN.fullmatch(word) else _double_quoted(word)


def _double_quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def expand(command: str, environ: Mapping[str, str], instance: str) -> list[str]:
    """The arguments of a command line after systemd has replaced variables and the instance name."""
    specifiers = {"%%": "%", "%i": instance, "%I": instance, "$$": "$"}

    def replacement(match: re.Match[str]) -> str:
        return environ.get(match[1], "") if match[1] else specifiers[match[0]]

    arguments = []
    for word in words(command):
        if re.fullmatch(r"\$\w+", word.value):
            arguments += [part.value for part in words(environ.get(word.value[1:], ""))]
        else:
            arguments.append(re.sub(r"\$\{(\w+)\}|%[%iI]|\$\$", replacement, word.value))
    return arguments


def flags(arguments: list[str]) -> Iterator[tuple[str, str, int, int]]:
    """Name, value, and the indexes of the first and last argument of each flag."""
    for index, argument in enumerate(arguments):
        if index == 0 or not argument.startswith("-"):
            continue
        name, equals, value = argument.lstrip("-").partition("=")
        if equals:
            yield name, value, index, index
        elif index + 1 < len(arguments) and not arguments[index + 1].startswith(("-", "$")):
            yield name, arguments[index + 1], index, index + 1
        else:
            yield name, "true", index, index


def positional(arguments: list[str]) -> list[str]:
    """The arguments that belong to no flag, including the program."""
    used = {index for _, _, first, last in flags(arguments) for index in (first, last)}
    return [argument for index, argument in enumerate(arguments) if index not in used]


def variable_sources(command: str, environ: Mapping[str, str]) -> dict[str, str]:
    """By flag: the `$VARIABLE` in a command line that contains the flag, or that follows it as its value."""
    sources: dict[str, str] = {}
    previous = ""
    for word in (span.value for span in words(command)):
        if re.fullmatch(r"\$\w+|\$\{\w+\}", word):
            arguments = ["etcd", previous, *expand(word, environ, "")]
            sources |= {name: word for name, _, _, last in flags(arguments) if last > 1}
        previous = word
    return sources


def set_flag(command: str, name: str, value: str | None) -> str:
    """Replace, append or (with None) remove a flag in the raw value of `ExecStart=`."""
    spans = words(command)
    found = [(first, last) for flag, _, first, last in flags([span.value for span in spans]) if flag == name]
    word = quote(f"--{name}={value}")
    if not found and value is not None:
        indent = re.search(r"\\\n([ \t]*)", command)
        separator = f" \\\n{indent[1]}" if indent else " "
        return command[: spans[-1].end] + separator + word + command[spans[-1].end :]
    for first, last in reversed(found):
        if value is None:
            command = command[: spans[first - 1].end] + command[spans[last].end :]
        else:
            command = command[: spans[first].start] + word + command[spans[last].end :]
    return command


def variables(text: str) -> dict[str, str]:
    """The variables of an environment file."""
    found = {}
    for name, raw in _ASSIGNMENT.findall(text):
        is_quoted = raw[:1] in ("'", '"')
        found[name] = "".join(word.value for word in words(raw)) if is_quoted else raw.replace("\\\n", "").strip()
    return found


def set_variable(text: str, name: str, value: str | None) -> str:
    """Replace, append or (with None) remove a variable in an environment file."""
    # Unquoted where possible: docker's --env-file, which kubespray uses, keeps quotes as part of the value.
    line = "" if value is None else f"{name}={value if _PLAIN.fullmatch(value) else _double_quoted(value)}\n"
    if name in variables(text):
        return _ASSIGNMENT.sub(lambda match: line if match[1] == name else match[0], text)
    return ending_in_newline(text) + line if line else text


def set_inline_variable(text: str, name: str, value: str | None) -> str:
    """Replace or (with None) remove a variable in the `Environment=` lines of a unit."""
    for directive in reversed(directives(text, "Environment")):
        spans = words(directive.value)
        for span in reversed(spans):
            if span.value.partition("=")[0] != name:
                continue
            start, end = directive.start + span.start, directive.start + span.end
            if value is not None:
                text = text[:start] + _double_quoted(f"{name}={value}".replace("%", "%%")) + text[end:]
            elif len(spans) > 1:
                text = text[:start] + text[end:]
            else:  # an empty `Environment=` would reset all other variables
                text = text[: text.rfind("\n", 0, directive.start) + 1] + text[directive.end + 1 :]
    return text


def ending_in_newline(text: str) -> str:
    return text if not text or text.endswith("\n") else text + "\n"
