"""The syntax of systemd's reports, command lines and environment files. A test compares it with real systemd.

Edits replace single words in the original text, so comments, line breaks and quoting elsewhere are preserved.

A *specifier* is a placeholder such as `%i`. In `ExecStart=`, `$NAME` as a whole word expands to several
arguments, and `${NAME}` to a part of one. The prefix `@` makes the second word argv[0], and `:` turns variables
off.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

# Comment lines may appear between continuation lines.
_DIRECTIVE: Final = re.compile(r"^[ \t]*(\w+)[ \t]*=[ \t]*((?:.*\\\n(?:[ \t]*[#;].*\n)*)*.*)", re.MULTILINE)
"""`NAME=VALUE` in a unit file."""
_CONTINUATION: Final = re.compile(r"\\\n(?:[ \t]*[#;].*\n)*")
_QUOTED: Final = r""""(?:\\[\s\S]|[^"\\])*"?|'(?:\\[\s\S]|[^'\\])*'?"""
_WORD: Final = re.compile(rf"""{_CONTINUATION.pattern}|((?:{_QUOTED}|\\[^\n]|[^ \t\r\n"'\\])+)""")
"""A line continuation, or in group 1 a word with its quotes and escapes."""
_ESCAPE: Final = re.compile(r"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|[0-3][0-7]{2}|.)")
_ESCAPED: Final = dict(zip("abfnrtvs\\\"'", "\a\b\f\n\r\t\v \\\"'", strict=True))
# In an environment file, quotes count only at the start of a value and directly after other quotes.
_VALUE_QUOTED: Final = re.compile(r"""[ \t]*(?:"((?:\\[\s\S]|[^"\\])*)"?|'([^']*)'?)""")
_LINE: Final = re.compile(
    r"[ \t]*(?:[#;](?:\\[\s\S]|[^\r\n])*"
    rf"|(?P<name>[^\s][^=\r\n]*?)[ \t]*=(?P<quoted>(?:{_VALUE_QUOTED.pattern})*)[ \t]*"
    r"(?P<rest>(?:\\[\s\S]|[^\r\n])*)|[^\r\n]*)(?:\r\n|[\r\n]|\Z)"
)
"""One line of an environment file: a comment, an assignment (`name`, `quoted`, `rest`), or anything else."""
PREFIXES: Final = "@-:+!"
"""The characters before a program that change how systemd runs it."""
_PLAIN: Final = re.compile(r"[\w@+=:,./\[\]-]*")


@dataclass(frozen=True, slots=True)
class Span:
    """A value and its position in the text."""

    value: str
    start: int
    end: int


class Report:
    """The output of `systemctl show` for one unit.

    `report[NAME]` is a property's value, or empty. `lines` has each value of a repeated property, and `command` is
    the command line of the last `ExecStart=`.
    """

    def __init__(self, text: str) -> None:
        self.lines: dict[str, list[str]] = defaultdict(list)
        for line in text.split("\n"):
            name, _, value = line.partition("=")
            self.lines[name].append(value)
        commands = re.findall(r"(?ms)^ExecStart=\{ path=.*? ; argv\[\]=(.*?) ; ignore_errors=", text)
        self.command = commands[-1] if commands else ""

    def __getitem__(self, name: str) -> str:
        return " ".join(self.lines[name])


def directives(text: str, name: str) -> list[Span]:
    """The raw values of all `name=` lines, with their continuation lines."""
    return [Span(match[2], *match.span(2)) for match in _DIRECTIVE.finditer(text) if match[1] == name]


def words(text: str) -> list[Span]:
    """The unquoted words of a directive's value."""
    return [
        Span(_unquote(_CONTINUATION.sub(" ", match[1]), _unescape), *match.span(1))
        for match in _WORD.finditer(text)
        if match[1]
    ]


def split_value(text: str) -> list[str]:
    """The arguments that `$NAME` becomes if the variable has this value."""
    raw_words = re.findall(rf"""(?:{_QUOTED}|\\[\s\S]?|[^ \t\r\n"'\\])+""", text)
    return [_unquote(word, lambda part: re.sub(r"(?s)\\(.?)", r"\1", part)) for word in raw_words]


def _unquote(word: str, unescape: Callable[[str], str]) -> str:
    """Remove the quotes from a word, and apply `unescape` to each of its quoted and unquoted parts."""
    parts = re.findall(r"""(?s)"((?:\\.?|[^"\\])*)"?|'((?:\\.?|[^'\\])*)'?|((?:\\.?|[^"'\\])+)""", word)
    return "".join(unescape("".join(part)) for part in parts)


def _unescape(text: str) -> str:
    """Decode C escapes: single letters, and hexadecimal, Unicode and octal codes."""

    def character(match: re.Match[str]) -> str:
        code = match[1]
        if len(code) == 1:
            return _ESCAPED.get(code, match[0])
        return chr(int(code, 8) if code.isdigit() else int(code[1:], 16))

    return _ESCAPE.sub(character, text)


def quote(word: str) -> str:
    """A word of `ExecStart=` that systemd passes on unchanged."""
    return quote_value(word.replace("%", "%%").replace("$", "$$")).replace("\n", "\\n")


def quote_value(text: str) -> str:
    """Unquoted where possible: docker's --env-file, which kubespray uses, keeps quotes as part of the value."""
    return text if _PLAIN.fullmatch(text) else _double_quoted(text)


def _double_quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def reported_words(command: str) -> list[str]:
    """The words of `ExecStart=` that systemd reports as `argv[]`, before it replaces specifiers."""
    first, *rest = (word.value for word in words(command))
    program = first.lstrip(PREFIXES)
    return rest if "@" in first.removesuffix(program) else [program, *rest]


def learn_specifiers(command: str, reported: str) -> dict[str, str] | None:
    """The values of a command line's specifiers, from systemd's report of it. None if the two do not match."""
    # Turn the command into a regular expression with a named group for each specifier, and match the report.
    pattern = ""
    for part in re.split(r"(%[%a-zA-Z])", " ".join(reported_words(command))):
        if not re.fullmatch("%[a-zA-Z]", part):
            pattern += "%%?" if part == "%%" else re.escape(part)  # systemd 219 reports specifiers as they are
        elif f"(?P<{part[1]}>" in pattern:
            pattern += f"(?P={part[1]})"
        else:
            pattern += rf"(?P<{part[1]}>\S*)"
    match = re.fullmatch(pattern, reported)
    return None if match is None else match.groupdict()


def expand(command: str, environ: Mapping[str, str], specifiers: Mapping[str, str]) -> list[str]:
    """The program and its arguments, after systemd has replaced specifiers and variables."""
    values = {**specifiers, "%": "%"}
    first, *rest = (re.sub("%(.)", lambda match: values.get(match[1], match[0]), word.value) for word in words(command))
    program = first.lstrip(PREFIXES)
    prefixes = first.removesuffix(program)
    arguments = [program]
    if "@" in prefixes:  # the next word is argv[0]
        rest = rest[1:]
    expands_variables = ":" not in prefixes
    for word in rest:
        arguments += _expand_word(word, environ) if expands_variables else [word]
    return arguments


def _expand_word(word: str, environ: Mapping[str, str]) -> list[str]:
    """Replace the variables in one word: `$NAME` by any number of arguments, `${NAME}` by its value, `$$` by `$`."""
    if re.match(r"\$(?![{$])", word):
        return split_value(environ.get(word[1:], ""))
    return [re.sub(r"\$\{([^}:]*)\}|\$\$", lambda match: "$" if match[1] is None else environ.get(match[1], ""), word)]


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
            arguments = ["etcd", previous, *_expand_word(word, environ)]
            sources |= {name: word for name, _, _, last in flags(arguments) if last > 1}
        previous = word
    return sources


def set_flag(command: str, name: str, value: str | None, *, quote: Callable[[str], str] = quote) -> str:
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
    """The variables of an environment file. `export NAME=VALUE` sets nothing."""
    return dict(_parse_variables(text))


@lru_cache(maxsize=32)  # each access to a setting reads the file again
def _parse_variables(text: str) -> dict[str, str]:
    values = {}
    for line in _LINE.finditer(text):
        if re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", line["name"] or ""):
            parts = _VALUE_QUOTED.findall(line["quoted"])
            quoted = (single + re.sub(r'\\(?:(["\\`$])|\n)', r"\1", double) for double, single in parts)
            values[line["name"]] = "".join(quoted) + re.sub(r"\\(?:[\r\n]|(.?))|[ \t]+\Z", r"\1", line["rest"])
    return values


def set_variable(text: str, name: str, value: str | None) -> str:
    """Replace, append or (with None) remove a variable in an environment file."""
    line = "" if value is None else f"{name}={quote_value(value)}\n"
    if name in variables(text):
        return _LINE.sub(lambda match: line if match["name"] == name else match[0], text)
    return ending_in_newline(text) + line if line else text


def has_inline_variable(text: str, name: str) -> bool:
    return set_inline_variable(text, name, None) != text


def inline_variable(name: str, value: str) -> str:
    """The line of a unit that sets a variable."""
    return f"Environment={_assignment(name, value)}\n"


def _assignment(name: str, value: str) -> str:
    """Return `"NAME=VALUE"`, quoted and escaped as one word of an `Environment=` line."""
    return _double_quoted(f"{name}={value}".replace("%", "%%")).replace("\n", "\\n")


def set_inline_variable(text: str, name: str, value: str | None) -> str:
    """Replace or (with None) remove a variable in the `Environment=` lines of a unit."""
    for directive in reversed(directives(text, "Environment")):
        spans = words(directive.value)
        for span in reversed(spans):
            if span.value.partition("=")[0] != name:
                continue
            start, end = directive.start + span.start, directive.start + span.end
            if value is not None:
                text = text[:start] + _assignment(name, value) + text[end:]
            elif len(spans) > 1:
                text = text[:start] + text[end:]
            else:  # an empty `Environment=` would reset all other variables
                text = text[: text.rfind("\n", 0, directive.start) + 1] + text[directive.end + 1 :]
    return text


def ending_in_newline(text: str) -> str:
    return text if not text or text.endswith("\n") else text + "\n"
