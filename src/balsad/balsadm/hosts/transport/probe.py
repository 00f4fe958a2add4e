"""Asks a host several questions in one round trip.

A probe is a shell script that prints sections. `section KIND NAME` begins one, and `show PATH...` prints each file as a
section of the kind `file`, or `denied` if this user may not read it.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import Command, Script, load_script
from balsad.base.small_files import SETTINGS_BYTES_MAX

_SCRIPT: Final = load_script(__name__, "probe.sh")


class Probe:
    """The sections that a host has printed so far. All calls raise Problem."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.sections: dict[str, dict[str, str]] = defaultdict(dict)
        """The text of each section, by kind and name."""

    def ask(self, *calls: str, is_live: bool = False) -> Probe:
        """Add the sections that these commands print. `is_live` is that of `Machine.read`."""
        # The last section protects the trailing whitespace of the one before it.
        command = Command.of(_SCRIPT.call("begin_probe"), *calls, "section end")
        output = self.machine.read(command, is_live=is_live)
        nonce, _, _ = output.partition("\n")
        for section in output.split(f"\n{nonce} ")[1:]:
            heading, _, text = section.partition("\n")
            kind, _, name = heading.partition(" ")
            self.sections[kind][name] = text
        return self

    def has(self, kind: str, name: str = "") -> bool:
        """Whether the host has printed this section, even an empty one."""
        return name in self.sections[kind]

    def text(self, kind: str, name: str = "") -> str:
        return self.sections[kind].get(name, "").strip()

    def read(self, *paths: str) -> dict[str, str]:
        """The text of those files that can be read. The host is asked only for new paths."""
        known = {"", *self.sections["file"], *self.sections["missing"], *self.sections["denied"]}
        if new := [path for path in paths if path not in known]:
            self.ask(Script().call("show", *new))
        return {path: self.sections["file"][path] for path in paths if path in self.sections["file"]}

    def read_config(self, path: str) -> dict[str, str]:
        """Like `read`, for a server's YAML file. Of a larger file, it fetches just enough for the loader to refuse."""
        if self.has("file", path):
            return self.read(path)
        if path and not any(self.has(kind, path) for kind in ("file-start", "missing", "denied")):
            self.ask(Script().call("show_start", str(SETTINGS_BYTES_MAX + 1), path))
        return {path: self.sections["file-start"][path]} if self.has("file-start", path) else {}
