"""Asks a host several questions in one round trip.

A probe is a shell script that prints sections. `section KIND NAME` begins one, and `show PATH...` prints each file as a
section of the kind `file`, or `denied` if this user may not read it.
"""

from __future__ import annotations

import secrets
import shlex
from collections import defaultdict
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.machine import Machine

_FUNCTIONS: Final = """
section() { printf '\\n%s %s %s\\n' "$boundary" "$1" "${2:-}"; }
is_denied() {
    nearest=$1
    while [ ! -e "$nearest" ]; do
        case $nearest in ?*/*) nearest=${nearest%/*} ;; *) return 1 ;; esac
    done
    if [ -d "$nearest" ]; then [ ! -x "$nearest" ]; else [ ! -r "$nearest" ]; fi
}
show() {
    for shown; do
        if is_denied "$shown"; then section denied "$shown"
        elif [ -f "$shown" ]; then section file "$shown"; cat "$shown"
        else section missing "$shown"; fi
    done
}
"""


class Probe:
    """The sections that a host has printed so far. All calls raise Problem."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.sections: dict[str, dict[str, str]] = defaultdict(dict)
        """The text of each section, by kind and name."""

    def ask(self, *scripts: str) -> Probe:
        boundary = secrets.token_hex(12)
        body = "\n".join(scripts)
        script = f"boundary={boundary}{_FUNCTIONS}echo begin\n{{\n{body}\n}} 2> /dev/null\nsection end"
        sections = self.machine.run(script).split(f"\n{boundary} ")[1:]
        if not sections:  # which would look like a host without any server
            raise Problem("host-ran-nothing", host=self.machine.place, member=self.machine.member)
        for section in sections:
            heading, _, text = section.partition("\n")
            kind, _, name = heading.partition(" ")
            self.sections[kind][name] = text
        return self

    def text(self, kind: str, name: str = "") -> str:
        return self.sections[kind].get(name, "").strip()

    def read(self, *paths: str) -> dict[str, str]:
        """The text of those files that can be read. The host is asked only for new paths."""
        known = {"", *self.sections["file"], *self.sections["missing"], *self.sections["denied"]}
        if new := [path for path in paths if path not in known]:
            self.ask(f"show {shlex.join(new)}")
        return {path: self.sections["file"][path] for path in paths if path in self.sections["file"]}
