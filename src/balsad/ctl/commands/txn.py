"""`etcdctl txn`: compares, a blank line, success requests, a blank line, failure requests, a blank line.

    mod("key1") > "0"

    put key1 "overwrote key1"

    put key1 created-key1
    get --prefix key

Source: etcdctl txn_command.go, util.go.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NoReturn

from balsad.base.go.numbers import parse_int
from balsad.base.go.quote import quote_go
from balsad.base.go.strings import SPACES, trim_space
from balsad.base.typed_text import lookalikes_of
from balsad.client.kv import Operation, compare
from balsad.client.messages import Compare
from balsad.ctl.command import Command, execute
from balsad.ctl.console import EXIT_BAD_ARGS, EXIT_BAD_CONNECTION, EXIT_INVALID_INPUT, EXIT_OK, Console, Failure, expect
from balsad.ctl.context import Context
from balsad.ctl.go_text import bytes_of, unquote
from balsad.ctl.typed_lines import TypedLines

# As in Go's regular expressions, only these characters separate words; a no-break space does not.
_WORD: Final = re.compile(r""""(?:[^"\\]|\\.)*+"|'[^']*'|[^'"\t\n\f\r ][^\t\n\f\r ]*[^'"\t\n\f\r ]?""")
_TARGETS: Final = {
    "ver": "version",
    "version": "version",
    "c": "create_revision",
    "create": "create_revision",
    "m": "mod_revision",
    "mod": "mod_revision",
    "val": "value",
    "value": "value",
    "lease": "lease",
}


def run(context: Context, args: list[str]) -> None:
    expect(args, 0, "txn command does not accept argument")
    client = context.client()
    interactive = context.flags.on("interactive")
    _prompt(context.console, interactive, "compares:")
    lines = TypedLines(context.console)
    compares = [parse_compare(line) for line in _section(lines, "compares", interactive)]
    _prompt(context.console, interactive, "success requests (get, put, del):")
    success = [parse_request(context.console, line) for line in _section(lines, "success requests", interactive)]
    _prompt(context.console, interactive, "failure requests (get, put, del):")
    failure = [parse_request(context.console, line) for line in _section(lines, "failure requests", interactive)]
    context.printer.txn(context.call(client.kv.txn(compares, success, failure)))


def _prompt(console: Console, interactive: bool, text: str) -> None:
    if interactive:
        console.print(text)
        console.flush()


def _section(lines: TypedLines, what: str, interactive: bool) -> Iterator[str]:
    """The lines up to the next blank one: each as soon as it is typed, or all once they are within the limits."""
    read = _until_blank(lines)
    for line in read if interactive else list(read):
        if line is None:
            raise Failure(EXIT_INVALID_INPUT, f"EOF: the {what} end with a blank line, which is missing")
        yield line


def _until_blank(lines: TypedLines) -> Iterator[str | None]:
    """Yield the trimmed lines up to the next blank one, and then None if the input has ended instead."""
    while (line := lines.next()) is not None:
        if not (line := trim_space(line)):
            return
        yield line
    yield None


def split_words(line: str) -> list[str]:
    """Split a line into words. Whitespace within single or double quotes is preserved."""
    words: list[str] = _WORD.findall(line)
    for number, word in enumerate(words):
        if word[0] == "'":
            # etcdctl truncates the word at the number of words minus one, not at its last character; here the quotes
            # are removed.
            words[number] = word[1:-1]
        elif word[0] == '"':
            try:
                words[number] = unquote(word)
            except ValueError as error:
                raise Failure(EXIT_INVALID_INPUT, error) from error
    return words


def parse_request(console: Console, line: str) -> Operation:
    """A line such as `put key value`. Raises Failure."""
    words = split_words(line)
    if len(words) < 2:
        raise Failure(EXIT_INVALID_INPUT, f"invalid txn compare request: {line}{_hint(line)}")
    from balsad.ctl.commands import delete, get, put
    from balsad.ctl.etcdctl_tree import make_commands
    from balsad.ctl.usage import cobra_usage

    operations: list[Operation] = []

    def take(command: Command, _console: Console, args: list[str]) -> None:
        if command.name == "put" and len(args) == 1 and not command.merged_flags.on("ignore-value"):
            # `put` alone would read the value from standard input, where the next lines of the txn are.
            raise Failure(EXIT_BAD_ARGS, put.NEEDS)
        module = {"put": put, "get": get, "del": delete}[command.name]
        operations.append(module.request_of(command.merged_flags, args))

    # The line is parsed like a command line of etcdctl, but `take` builds the request instead of sending it.
    root = Command("", commands=make_commands("put", "get", "del"))
    status = execute(root, console, words, cobra_usage, take, silent=True)
    if status != EXIT_OK or not operations:
        raise Failure(EXIT_INVALID_INPUT, f"invalid txn request: {line}{_hint(line)}")
    return operations[0]


def _hint(line: str) -> str:
    """A hint on a refused line: invisible characters and the like."""
    hint = lookalikes_of(line)
    return f"; it has {hint}" if hint else ""


def parse_compare(line: str) -> Compare:
    """A line such as `mod("key") > "0"`. Raises Failure."""
    target, parenthesis, rest = line.partition("(")
    if not parenthesis:
        raise Failure(EXIT_INVALID_INPUT, f"malformed comparison: {line}")
    scan = _Scan(rest)
    key, result, value = scan.compare_parts()
    if scan.found != 3:
        got = f"got {target}({quote_go(key)}) {result} {quote_go(value)}"
        raise Failure(EXIT_INVALID_INPUT, f"malformed comparison: {line}; {got}{_hint(line)}")
    if scan.rest:
        # etcdctl drops it: `val("a") = "1" && ver("b") = "2"` would compare `a` alone.
        raise Failure(
            EXIT_INVALID_INPUT,
            f"malformed comparison: {line}; {quote_go(scan.rest)} is unexpected: put each comparison on its own line",
        )
    name = _TARGETS.get(target)
    if name is None:
        raise Failure(EXIT_INVALID_INPUT, f"malformed comparison: {line} (unknown target {target})")
    if result not in ("=", "!=", ">", "<"):
        # Here etcdctl ends with a panic of this text.
        raise Failure(EXIT_BAD_CONNECTION, "Unknown result op")
    if name == "value":
        return compare(bytes_of(key), name, result, bytes_of(value))
    try:
        number = parse_int(value, 16 if name == "lease" else 10)
    except ValueError:
        raise Failure(EXIT_INVALID_INPUT, f"invalid txn compare request: {line}") from None
    return compare(bytes_of(key), name, result, number)


class _Scan:
    """Go's Sscanf of `%q) %s %q`: how many parts were found before the first mismatch."""

    def __init__(self, text: str) -> None:
        self._text = text
        self.found = 0

    def compare_parts(self) -> tuple[str, str, str]:
        """Return the key, the operator and the value; those that were not found are empty. It sets `found`."""
        parts = ["", "", ""]
        try:
            parts[0] = self._quoted()
            self.found = 1
            if not self._text.startswith(")"):
                self._stop()
            self._text = self._text[1:]
            self._blank()
            parts[1] = self._word()
            self.found = 2
            self._blank()
            parts[2] = self._quoted()
            self.found = 3
        except ValueError:
            pass
        return parts[0], parts[1], parts[2]

    @property
    def rest(self) -> str:
        """The text after the last part."""
        return trim_space(self._text)

    def _stop(self) -> NoReturn:
        raise ValueError("the input does not match")

    def _blank(self) -> None:
        """Consume the whitespace between two parts. Raises ValueError if another character comes next."""
        if self._text and self._text[0] not in SPACES:
            self._stop()
        self._text = self._text.lstrip(SPACES)

    def _word(self) -> str:
        size = next((number for number, char in enumerate(self._text) if char in SPACES), len(self._text))
        if not size:
            self._stop()
        word, self._text = self._text[:size], self._text[size:]
        return word

    def _quoted(self) -> str:
        """Consume a Go string in double quotes or backquotes, and return its value. Raises ValueError."""
        text = self._text = self._text.lstrip(SPACES)
        match = re.match(r'"(?:[^"\\]|\\.)*+"|`[^`]*`', text, re.DOTALL)
        if match is None:
            self._stop()
        self._text = text[match.end() :]
        return unquote(match.group())
