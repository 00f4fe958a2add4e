"""The settings of a systemd unit.

Variables, environment files and the working directory come from systemd. It does not report how arguments are quoted,
so they are split from the text of `ExecStart=`, which `supervisor.py` has compared with systemd's report.
A file that a package owns or another unit reads is not edited, but overridden by a drop-in.

The `_with_*` methods are the edits that `MemberSettings` calls. Each returns changed settings, and raises KeyError
if the edit is not possible.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, Self

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.settings import Changes, MemberSettings, server_arguments
from balsad.balsadm.hosts.supervisors.systemd.readers import is_template_file

UNIT_DIRECTORY: Final = "/etc/systemd/system"
_DROP_IN: Final = UNIT_DIRECTORY + "/{service}.d/zz-balsadm.conf"
_OWN_VARIABLES: Final = UNIT_DIRECTORY + "/{service}.d/zz-balsadm.env"
"""balsadm's own drop-in, and the environment file that it names."""
_SHELLS: Final = ("sh", "bash", "dash")
_LAUNCHERS: Final = ("env", "nice", "ionice", "chrt", "taskset", "numactl")
"""Programs that run the rest of their command line unchanged."""
_PASSES_ARGUMENTS: Final = re.compile(r"(?mi)^(?![ \t]*#).*(\$\{?[@*]|\bargv\b)")
"""A line of a script, other than a comment, that uses its arguments: `exec etcd "$@"`, `${*}`, `sys.argv`."""
_SHELL_PREFIX: Final = re.compile(r"\s*(?:(?!ETCD_)\w+=(?:\$\(nproc\)|`nproc`|[\w.%]*)\s+)*(?:exec\s+)?")
"""What precedes the program in `sh -c`: `GOMAXPROCS=$(nproc) exec `. An assignment to `ETCD_*` is a setting instead."""
_SHELL_VARIABLE: Final = re.compile(r"\$([A-Za-z_]\w*)")
"""`$ETCD_NAME`"""
_SHELL_SYNTAX: Final = re.compile(r"[$`;&|<>()\\\n]")
"""What makes a line more than one plain command: `etcd | tee log`, `etcd --name $(hostname)`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnitSettings(MemberSettings):
    service: str
    unit_paths: tuple[str, ...]
    """The unit file, then its drop-ins in the order in which they apply."""
    specifiers: Mapping[str, str] = field(default_factory=dict)
    """The values that systemd gave the specifiers in `ExecStart=`, by letter."""
    script: str = ""
    """The text of the program, if it is a script."""

    @property
    def exec_start(self) -> tuple[str, unit.Span]:
        """The command line that takes effect, and the file that holds it."""
        return [(path, span) for path in self.unit_paths for span in unit.directives(self.files[path], "ExecStart")][-1]

    @property
    def command(self) -> list[str]:
        """The server's own command line if the unit only passes it through a shell or a launcher such as `nice`."""
        whole = inner = self._whole_command
        if self._uses_shell and whole[1:-1] == ["-c"]:
            text = _SHELL_PREFIX.sub("", whole[2], count=1)
            text = _SHELL_VARIABLE.sub(lambda match: self.environ.get(match[1], ""), text)
            inner = [] if _SHELL_SYNTAX.search(text) else unit.split_value(text)
        if inner and os.path.basename(inner[0]) in _LAUNCHERS:
            while inner and server_arguments(inner) is None and not inner[0].startswith("ETCD_"):
                inner = inner[1:]
        return whole if server_arguments(inner) is None else inner

    @property
    def _whole_command(self) -> list[str]:
        """The words of `ExecStart=` after expansion, including any shell or launcher."""
        return unit.expand(self.exec_start[1].value, self.environ, self.specifiers)

    @property
    def _uses_shell(self) -> bool:
        return os.path.basename(self._whole_command[0]) in _SHELLS

    @property
    def _prefers_variables(self) -> bool:
        return "ETCD_DATA_DIR" in self.environ or (self._uses_shell and self.is_direct)

    def _with_variable(self, name: str, value: str | None) -> Self:
        """Change a variable. One in a file that other units read too is overridden instead."""
        # A script that has `ETCD_NAME=a` overrides the unit. One that has `ETCD_NAME=${ETCD_NAME:-a}` does not.
        if self.has_start_script and re.search(rf"(?m)^[^#\n]*\b{name}=(?!.*\$\{{?{name}\b)", self.script):
            raise KeyError(name)
        holders = [path for path in self.environment_files if name in unit.variables(self.files.get(path, ""))]
        # A script or a container runtime may read the shared file itself.
        files_to_edit = holders if value is None else holders[-1:]
        if self.is_direct and any(map(self.other_readers, files_to_edit)):
            return self._with_own_variable(name, value or "")  # etcd ignores an empty variable
        return MemberSettings._with_variable(self, name, value)

    def _with_own_variable(self, name: str, value: str) -> Self:
        """Set a variable in balsadm's own environment file. Only a later environment file overrides another one."""
        path = _OWN_VARIABLES.format(service=self.service)
        edited = self._with_file(path, unit.set_variable(self.files.get(path, ""), name, value))
        if path in self.environment_files:
            return edited
        edited = edited._with_override(f"EnvironmentFile={path.replace('%', '%%')}\n")
        return replace(edited, environment_files=(*self.environment_files, path))

    def _is_own(self, path: str) -> bool:
        is_template = path in self.unit_paths and is_template_file(self.service, path)
        return not is_template and MemberSettings._is_own(self, path)

    def _with_flag(self, name: str, value: str | None) -> Self:
        """Change a flag in the variable that holds it, or else in `ExecStart=`.

        Raises KeyError if a wrapper hides it.
        """
        if self.has_start_script and not _PASSES_ARGUMENTS.search(self.script):
            raise KeyError(name)
        source = unit.variable_sources(self.exec_start[1].value, self.environ).get(name, "")
        if re.fullmatch(r"\$\w+", source):  # such as Debian's $DAEMON_ARGS
            arguments = unit.set_flag(f"etcd {self.environ[source[1:]]}", name, value, quote=unit.quote_value)
            return self._with_variable(source[1:], arguments.removeprefix("etcd").strip())
        if not self._uses_shell and not self.runs_container:
            return self._with_command(lambda command: unit.set_flag(command, name, value))
        raise KeyError(name)

    def _with_program(self, program: str) -> Self:
        def replace_program(command: str) -> str:
            if self.command != self._whole_command:
                # Only the whole word: `etcd` in `nice etcd --data-dir=/var/lib/etcd` is replaced once.
                return re.sub(rf"(?<![\w/=.-]){re.escape(self.program)}(?![\w/.-])", lambda _: program, command)
            start = len(command) - len(command.lstrip(unit.PREFIXES))
            return command[:start] + unit.quote(program) + command[unit.words(command)[0].end :]

        return self._with_command(replace_program)

    def _with_command(self, edit: Callable[[str], str]) -> Self:
        """Edit `ExecStart=` in its file or, if balsadm may not change that, override it in the drop-in."""
        path, span = self.exec_start
        if not self._is_own(path):
            return self._with_override(f"ExecStart=\nExecStart={edit(span.value)}\n")
        text = self.files[path]
        return self._with_file(path, text[: span.start] + edit(span.value) + text[span.end :])

    def _with_inline_variable(self, name: str, value: str | None) -> Self:
        """Change a variable in the `Environment=` lines that set it, or else override it in the drop-in."""
        environment = {key: text for key, text in {**self.environment, name: value}.items() if text is not None}
        edited = replace(self, environment=environment)
        holders = [path for path in self.unit_paths if unit.has_inline_variable(self.files[path], name)]
        if value is not None:
            holders = holders[-1:] if name in self.environment else []
        if holders and all(map(self._is_own, holders)):
            for path in holders:
                edited = edited._with_file(path, unit.set_inline_variable(self.files[path], name, value))
            return edited
        if value is not None:
            return edited._with_override(unit.inline_variable(name, value))
        if not holders:  # systemd sets it for all units
            raise KeyError(name)
        return edited._with_override(unit.inline_variable(name, ""))  # etcd ignores an empty variable

    def _with_override(self, lines: str) -> Self:
        """Append directives to balsadm's own drop-in."""
        path = _DROP_IN.format(service=self.service)
        main, *drop_ins = dict.fromkeys((*self.unit_paths, path))
        edited = self._with_file(path, unit.ending_in_newline(self.files.get(path, "[Service]\n")) + lines)
        return replace(edited, unit_paths=(main, *sorted(drop_ins, key=os.path.basename)))

    def _refusal(self, changes: Changes, names: str) -> Problem:
        """Explain why an edit has failed: a wrapper hides the flags, or a flag comes from a variable."""
        path, command = self.exec_start
        facts = {"member": self.member, "path": path}
        if not self.config_path:
            if self._uses_shell or self.runs_container or self.has_start_script:
                wrapper = os.path.basename(self._whole_command[0])
                return Problem("settings-behind-wrapper", code=REFUSED, names=names, wrapper=wrapper, **facts)
            sources = unit.variable_sources(command.value, self.environ)
            for name, value in changes.items():
                if name in sources and self.values.get(name) != value:
                    return Problem("setting-in-variable", code=REFUSED, name=name, variable=sources[name], **facts)
        return MemberSettings._refusal(self, changes, names)
