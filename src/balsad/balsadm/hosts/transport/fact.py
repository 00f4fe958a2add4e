"""`Fact`: one question to a host, as a script that only reads and a pure parser of its output.

A *round* asks several facts in one call. Each runs in a subshell with a frame of its own, as connection.py describes
it, so that one which fails does not affect the others. A library that several facts need is sent once.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from balsad.balsadm.hosts.transport.connection import FRAME, Completed
from balsad.balsadm.hosts.transport.script import Command

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Fact(Generic[T]):
    script: str
    parse: Callable[[str], T]
    is_volatile: bool = False
    """Whether it changes by itself, as a process's state does. Its answer is then used only once."""
    identity: str = ""
    """What makes two facts the same, if their scripts have random parts."""

    @property
    def key(self) -> str:
        return self.identity or self.script


def ask_together(facts: Sequence[Fact[object]]) -> Fact[list[Completed]]:
    """Return the round that asks all these facts. Its parser returns the outcome of each, in their order."""
    boundary = secrets.token_hex(12)
    variables: dict[str, str] = {}
    calls = []
    for fact in facts:
        parts = fact.script.parts if isinstance(fact.script, Command) else (fact.script,)
        script = "\n".join(f"${variables.setdefault(part, f'round_part_{len(variables)}')}" for part in parts)
        calls.append(f'call_without_input {boundary} "{script}"')
    assignments = (f"{name}={shlex.quote(text)}" for text, name in variables.items())

    def parse(output: str) -> list[Completed]:
        # A frame has four parts: nothing, the output, the errors and the exit code.
        parts = [part.strip() for part in output.split(f"\n{boundary}\n")]
        return [Completed(int(parts[at + 3]), parts[at + 1], parts[at + 2]) for at in range(0, 4 * len(facts), 4)]

    return Fact("\n".join([FRAME.text, *assignments, "echo begin", *calls, "echo end"]), parse, is_volatile=True)
