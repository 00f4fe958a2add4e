"""A server's settings: flags, `ETCD_*` variables, or the YAML file of --config-file, which replaces both.

Settings are named like flags without the dashes, wherever they are stored. An edit is computed on copies of the files
and then read again: if that does not yield exactly the requested settings, it is refused.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final, Self

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model import config_file, unit
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.base.yaml_loader import YamlError

Changes = Mapping[str, str | None]
"""New values by setting; None removes a setting."""

PARSE_ERRORS: Final = (YamlError, ValueError, KeyError, IndexError, TypeError, AttributeError)
SERVER_NAME: Final = re.compile(r"(etcd|balsad)([-_.]?v?\d[\w.-]*|[-_.](bin|real))?")
_PREFIX: Final = "ETCD_"


def variable_name(setting: str) -> str:
    return _PREFIX + setting.upper().replace("-", "_")


def server_arguments(command: Sequence[str]) -> list[str] | None:
    """The flags of a server's command line; None for any other program."""
    words = list(command)
    if words and os.path.basename(words[0]).startswith("python"):
        words = words[1:]
        while words and words[0].startswith("-"):
            words = words[1:]
    if not words or not SERVER_NAME.fullmatch(os.path.basename(words[0])):
        return None
    # `etcd gateway` and `etcd grpc-proxy` have no data.
    arguments = words[1:]
    has_subcommand = bool(arguments) and not arguments[0].startswith("-")
    return None if has_subcommand else arguments


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettings:
    """A server's command line, variables and settings files, as an immutable value. Each edit returns a copy.

    This class edits environment files and the config file. A subclass for each supervisor edits the command line and
    the supervisor's own definition, by overriding the last four methods.
    """

    member: str = ""
    arguments: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    environment_files: tuple[str, ...] = ()
    """They override `environment`, and later ones override earlier ones."""
    unset: tuple[str, ...] = ()
    """`NAME` or `NAME=VALUE` of the variables that are removed last."""
    directory: str = "/"
    """The working directory, against which relative paths are resolved."""
    mounts: Mapping[str, str] = field(default_factory=dict)
    """The host's directory for each directory of a container."""
    image: str = ""
    files: Mapping[str, str] = field(default_factory=dict)
    """The text of each file that holds settings, by its path on the host."""
    has_start_script: bool = False
    """Whether the program is a script, which may add settings of its own."""
    from_wrapper: frozenset[str] = frozenset()
    """The settings that the running process has in addition, because the start script sets them."""
    is_packaged: Callable[[str], bool] = field(default=lambda path: False, compare=False)
    """Whether a package update would overwrite a file. Such a file is never edited."""
    other_readers: Callable[[str], Sequence[str]] = field(default=lambda path: (), compare=False)
    """The other services that read a file. Such a file is never edited."""

    @property
    def command(self) -> list[str]:
        """The program and its arguments."""
        return list(self.arguments)

    @property
    def program(self) -> str:
        return self.command[0]

    @property
    def is_direct(self) -> bool:
        """Whether the command starts the server itself, so that these are all of its settings."""
        return server_arguments(self.command) is not None and not self.has_start_script

    @property
    def runs_container(self) -> bool:
        return os.path.basename(self.program) in ("docker", "podman", "nerdctl", "docker-compose", "podman-compose")

    @property
    def environ(self) -> dict[str, str]:
        """The effective variables: `environment`, overridden by the environment files, without those in `unset`."""
        variables = dict(self.environment)
        for path in self.environment_files:
            variables |= unit.variables(self.files.get(path, ""))
        return {name: value for name, value in variables.items() if {name, f"{name}={value}"}.isdisjoint(self.unset)}

    @property
    def flags(self) -> dict[str, str]:
        """The server's flags by name. Those of a shell or a container runtime are left out."""
        command = self.command
        arguments = server_arguments(command)
        if arguments is None:
            arguments = command[1:] if self.has_start_script and not self.runs_container else []
        return {name: value for name, value, _, _ in unit.flags(["", *arguments])}

    @property
    def given(self) -> dict[str, str]:
        """The settings from flags and variables, without those of the config file. etcd ignores an empty variable."""
        variables = {name: value for name, value in self.environ.items() if name.startswith(_PREFIX) and value}
        return {name[len(_PREFIX) :].lower().replace("_", "-"): value for name, value in variables.items()} | self.flags

    @property
    def config_path(self) -> str:
        path = self.given.get("config-file")
        return self.host_path(path) if path else ""

    @property
    def values(self) -> dict[str, str]:
        """The effective settings. Raises one of PARSE_ERRORS if the config file is missing or invalid."""
        path = self.config_path
        return config_file.read_values(self.files[path]) if path else self.given

    @property
    def ignored(self) -> list[str]:
        """The flags and variables that would have an effect without the config file."""
        try:
            values = self.values
        except PARSE_ERRORS:
            return []
        names = (name for name, value in self.given.items() if name != "config-file" and values.get(name) != value)
        return sorted(f"--{name}" if name in self.flags else variable_name(name) for name in names)

    def host_path(self, path: str) -> str:
        """The path on the host of a file that a setting names."""
        return self.mounted_path(path) or os.path.normpath(os.path.join(self.directory, path))

    def mounted_path(self, path: str) -> str | None:
        """The host's path for a path in a container; None if it is on none of the `mounts`."""
        path = os.path.normpath(os.path.join(self.directory, path))
        for inside in sorted(self.mounts, key=len, reverse=True):
            if f"{path}/".startswith(f"{inside}/"):
                return os.path.normpath(self.mounts[inside] + path[len(inside) :])
        return None

    def edit(self, changes: Changes, *, program: str = "", image: str = "") -> tuple[FileChange, ...]:
        """The file changes that result in these settings, program or image. Nothing is written. Raises Problem."""
        old, new = self.files, self.edited(changes, program=program, image=image).files
        return tuple(FileChange.between(path, old.get(path), new[path]) for path in new if new[path] != old.get(path))

    def edited(self, changes: Changes, *, program: str = "", image: str = "") -> Self:
        """The settings as they would be after an edit. Raises Problem."""
        if self.config_path:
            changes = {name: value and config_file.spell_value(name, value) for name, value in changes.items()}
        with suppress(*PARSE_ERRORS):
            edited = self
            for name, value in changes.items():
                self._require_key(name, value)
                is_set_by_script = not self.from_wrapper.isdisjoint((name, "config-file"))
                if not self.config_path and is_set_by_script:
                    raise KeyError(name)
                if edited.values.get(name) != value:
                    edited = edited._with_setting(name, value)
            edited = edited._with_program(program) if program else edited
            edited = edited._with_image(image) if image else edited
            if self._is_exact(edited, changes) and edited.program == (program or self.program):
                return edited
        raise self._refusal(changes, ", ".join(filter(None, (*changes, program, image))))

    def missing(self, changes: Changes) -> list[str]:
        """The settings that lack the value which `changes` gives them. Removals are ignored."""
        wanted = {name: value for name, value in changes.items() if value}
        if self.config_path:
            wanted = {name: config_file.spell_value(name, value) for name, value in wanted.items()}
        try:
            return [name for name, value in wanted.items() if self.values.get(name) != value]
        except PARSE_ERRORS:
            return list(wanted)

    def _is_exact(self, edited: Self, changes: Changes) -> bool:
        """Whether an edit has made exactly these changes, and no other."""
        wanted = {name: value for name, value in {**self.values, **changes}.items() if value}
        actual = {name: value for name, value in edited.values.items() if value}
        # The `${VALUE}` of a replaced flag would stay behind, and etcd would not start.
        return actual == wanted and unit.positional(edited.command)[1:] == unit.positional(self.command)[1:]

    def _require_key(self, name: str, value: str | None) -> None:
        """Refuse a setting for which the member's config file has no key."""
        if self.config_path and not config_file.has_key(name) and (value is not None or name not in self.values):
            raise Problem("setting-without-key", code=REFUSED, member=self.member, name=name, path=self.config_path)

    def _refusal(self, changes: Changes, names: str) -> Problem:
        """Return the Problem for an edit that is not possible. `names` lists what was to be changed."""
        if not self.files:
            return Problem("settings-without-file", code=REFUSED, member=self.member, names=names)
        paths = ", ".join(self.files)
        return Problem("settings-not-editable", code=REFUSED, member=self.member, names=names, paths=paths)

    # The following methods raise one of PARSE_ERRORS if the edit is not possible.

    @property
    def _prefers_variables(self) -> bool:
        """Whether a new setting becomes a variable rather than a flag. It follows the style of `data-dir`."""
        return variable_name("data-dir") in self.environ

    def _with_setting(self, name: str, value: str | None) -> Self:
        """Change a setting where it is stored: in the config file, as a flag or as a variable."""
        if path := self.config_path:
            return self._with_file(path, config_file.set_value(self.files[path], name, value))
        # etcd refuses to start if a setting is both a flag and a variable.
        if not self.environ.get(variable_name(name)) and (name in self.flags or not self._prefers_variables):
            return self._with_flag(name, value)
        edited = self._with_variable(variable_name(name), value)
        return edited if edited.flags.get(name, value) == value else edited._with_flag(name, value)

    def _with_variable(self, name: str, value: str | None) -> Self:
        """Change a variable in the environment files or, if that is not enough, in the supervisor's own definition."""
        present = [path for path in self.environment_files if path in self.files]
        holders = [path for path in present if name in unit.variables(self.files[path])]
        if value is not None:
            editable = [path for path in present if _PREFIX in self.files[path] and self._is_own(path)]
            # Other units may share a file that has no settings of etcd, such as /etc/environment.
            holders = holders[-1:] or editable[-1:]
        edited = self
        for path in holders:
            edited = edited._with_file(path, unit.set_variable(self.files[path], name, value))
        return edited if edited.environ.get(name) == value else edited._with_inline_variable(name, value)

    def _is_own(self, path: str) -> bool:
        """Whether balsadm may edit a file: no package owns it, and no other service reads it."""
        return not self.is_packaged(path) and not self.other_readers(path)

    def _with_file(self, path: str, text: str) -> Self:
        """Return a copy with this text in a file. Raises Problem for a shared file, KeyError for a package's."""
        if readers := self.other_readers(path):
            services = ", ".join(readers)
            raise Problem("settings-shared", code=REFUSED, member=self.member, path=path, services=services)
        if self.is_packaged(path):
            raise KeyError(path)
        return replace(self, files={**self.files, path: text})

    def _with_inline_variable(self, name: str, value: str | None) -> Self:
        """Change a variable in the supervisor's own definition, such as a unit or a manifest."""
        raise KeyError(name)

    def _with_flag(self, name: str, value: str | None) -> Self:
        """Change a flag on the command line."""
        raise KeyError(name)

    def _with_program(self, program: str) -> Self:
        raise KeyError(program)

    def _with_image(self, image: str) -> Self:
        raise KeyError(image)
