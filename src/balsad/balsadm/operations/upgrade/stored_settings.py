"""Checks whether a running member would start with the settings that are now in its files.

A manual edit takes effect at the next start, and a restart that fails on it has no previous files to restore. An error
is reported only if it is certain. Whatever systemd, kubelet or a start script resolves at startup is assumed to be
valid.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import are_missing
from balsad.balsadm.hosts.model import unit
from balsad.balsadm.hosts.model.config_file import key_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.model.settings import (
    PARSE_ERRORS,
    Changes,
    MemberSettings,
    server_arguments,
    variable_name,
)
from balsad.balsadm.hosts.programs import config_keys, flag_error
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.upgrade.translation import find_unsupported
from balsad.base.yaml_loader import YamlLimitError
from balsad.server.config.checks import check
from balsad.server.config.config_file import read_config
from balsad.server.config.flag_table import FLAGS
from balsad.server.config.log_settings import check_log_settings
from balsad.server.config.server_config import ConfigError, FileValueError, ServerConfig

_UNRESOLVED: Final = re.compile(r"[%$]")
"""Marks a specifier or a variable, whose value is known only at the start."""
_PREPARES_START: Final = re.compile(
    r"(?m)^\s*((ExecStartPre|Bind\w*Paths|Root(Directory|Image)|UnsetEnvironment|LoadCredential\w*)\s*=|initContainers:)"
)
"""With these, the member may see other files and variables than its host shows."""
_VALIDATED: Final = (
    *("heartbeat-interval", "election-timeout", "auto-compaction-mode", "log-level"),
    *("listen-client-urls", "listen-peer-urls"),
)
"""Settings to which every etcd release applies the same rules as balsad."""
_TLS_FILES: Final = ("cert-file", "key-file", "trusted-ca-file")


def check_stored_settings(member: Installation, changes: Changes, release: Release) -> None:
    """Raises Problem if the member's settings are invalid, unless `changes` correct them."""
    settings = member.stored
    if member.server is None or settings is None or not settings.is_direct:
        return
    if not supervisor_of(member.host).starts_stored_settings:
        return
    stored = _StartCheck(member.host, member.server, settings, release)
    stored.check_config_syntax()
    stored.check_config_keys(changes)
    try:
        stored.run()
    except Problem as problem:
        if not changes or problem.code != REFUSED:
            raise
        # The stored settings are invalid, but the requested changes may correct them.
        replace(stored, settings=settings.edited(changes)).run()


@dataclass(frozen=True, slots=True)
class _StartCheck:
    """The checks of one member's stored `settings`. Each raises Problem. `running` is its present process."""

    host: MemberHost
    running: EtcdServer
    settings: MemberSettings
    release: Release

    def check_config_syntax(self) -> None:
        """Refuse a YAML file that is missing or cannot be parsed. No edit can correct these errors."""
        path = self.settings.config_path
        if not path or _UNRESOLVED.search(path):
            return
        if path not in self.settings.files:
            self._require_path("config-file", path)
        elif (error := self._config_error()).startswith("error converting YAML"):
            raise self._invalid(error, path)

    def check_config_keys(self, changes: Changes) -> None:
        """Refuse a change whose YAML key the member's program does not read: some keys are newer than their flags.

        etcd's program file contains a Go struct tag for each key that it reads.
        """
        path, names = self.settings.config_path, [name for name, value in changes.items() if value is not None]
        if not path or not names or self.release.balsad:
            return
        program = f"/proc/{self.running.pid}/exe" if supervisor_of(self.host).runs_image else self.settings.program
        keys = config_keys(machine_of(self.host), program)
        are_keys_known = "data-dir" in keys  # every release reads this one
        for name in names:
            if are_keys_known and key_of(name)[1] not in keys:
                raise Problem("setting-without-key", code=REFUSED, member=self.host.name, name=name, path=path)

    def run(self) -> None:
        """Check the flags, then the YAML file or the variables, then the server's rules, and last the paths."""
        self._check_flags()
        if self.settings.config_path:
            if error := self._config_error():
                raise self._invalid(error, self.settings.config_path)
            try:
                values = self.settings.values
            except PARSE_ERRORS:  # the file is elsewhere, or etcd accepts YAML that PyYAML does not
                return
        else:
            self._check_variables()
            values = self.settings.values
        self._check_rules(values)
        self._check_paths(values)

    def _config_error(self) -> str:
        """Return why the release would reject the YAML file; empty if it would not."""
        text = self.settings.files.get(self.settings.config_path, "")
        # Unlike PyYAML, etcd accepts tabs in JSON and within a line.
        is_json = text.lstrip().startswith("{")
        is_indented_with_tabs = re.search(r"(?m)^ *\t\s*?[^\s#]", text)
        if is_json or not is_indented_with_tabs:
            text = text.replace("\t", " ")
        try:
            read_config(text.encode(errors="replace"))
        except YamlLimitError as error:
            return f"error converting YAML to JSON: yaml: {error}"
        except (ConfigError, FileValueError) as error:
            keys = dict.fromkeys(re.findall(r"(?m)^([\w-]+):", text), "")
            # A release ignores a key that it does not know, whatever its value.
            if not any(setting.name in str(error) for setting in find_unsupported(keys, self.release)):
                return str(error)
        return ""

    def _check_flags(self) -> None:
        """Check the command line: with the member's own etcd program if that can be run, else by balsad's flags."""
        command = self._command
        literal_flags = []
        for name, value, first, last in unit.flags(command):  # `first` and `last` are positions in `command`
            is_bool = name in FLAGS and FLAGS[name].kind.is_bool
            lacks_value = first == last and "=" not in command[first] and not is_bool
            is_literal = bool(value) and not _UNRESOLVED.search(value)
            if is_bool and first != last and is_literal:
                raise self._invalid(f"'{value}' is not a valid flag: write --{name}={value}")
            # The value may come from a variable that only systemd or kubelet knows.
            if is_literal and not (lacks_value and name in self.running.flags):
                literal_flags.append((name, value, command[first : last + 1]))
        for word in unit.positional(command)[1:]:
            if word and not _UNRESOLVED.search(word):
                raise self._invalid(f"'{word}' is not a valid flag")
        if supervisor_of(self.host).runs_image or self.release.balsad:
            for name, value, _ in literal_flags:
                if name not in FLAGS and name not in self.running.flags:
                    raise self._invalid(f"flag provided but not defined: -{name}")
                self._check_value(name, value, f"flag -{name}")
            return
        words = [word for name, _, words in literal_flags if name != "version" for word in words]
        if error := flag_error(machine_of(self.host), command[0], words):
            raise self._invalid(error)

    def _check_variables(self) -> None:
        """Refuse an ETCD_* variable that has an invalid value, or whose setting is also given as a flag."""
        environ, flags = self.settings.environ, self.settings.flags
        values = {name: environ[variable_name(name)] for name in FLAGS if environ.get(variable_name(name))}
        values.pop("version", None)
        for setting in find_unsupported(values, self.release):  # only a warning in the member's log
            del values[setting.name]
        for name, value in values.items():
            if name in flags and not self._prepares_start:
                raise self._invalid(f"{variable_name(name)} conflicts with the flag --{name}: remove one of them")
            if not _UNRESOLVED.search(value):
                self._check_value(name, value, variable_name(name))

    def _check_value(self, name: str, value: str, spelled: str) -> None:
        """Parse a value, unless the member already runs with it. `spelled` names the setting in the message."""
        if name in FLAGS and self.running.flags.get(name) != value:
            try:
                FLAGS[name].kind.parse(value)
            except ValueError as error:
                raise self._invalid(f'invalid value "{value}" for {spelled}: {error}') from error

    def _check_rules(self, values: Mapping[str, str]) -> None:
        """Apply the server's own validation to the _VALIDATED settings."""
        fields: dict[str, Any] = {}
        for name in _VALIDATED:
            if name not in values or (name == "log-level" and self.release.series < (3, 5)):
                continue
            if values[name] and not _UNRESOLVED.search(values[name]):
                with suppress(ValueError):  # reporting that is left to the checks of flags and variables
                    fields[FLAGS[name].field] = FLAGS[name].kind.parse(values[name])
            if FLAGS[name].field not in fields and name in ("heartbeat-interval", "election-timeout"):
                return  # each limits the other, and the default must not stand in for an unknown value
        config = replace(ServerConfig(), **fields)
        try:
            check(config)
            check_log_settings(config)
        except ConfigError as error:
            raise self._invalid(str(error), self.settings.config_path) from error

    def _check_paths(self, values: Mapping[str, str]) -> None:
        if data_dir := values.get("data-dir"):
            self._require_path("data-dir", f"{data_dir.rstrip('/')}/member")
        for prefix, urls in (("", "listen-client-urls"), ("peer-", "listen-peer-urls")):
            if "https://" in values.get(urls, ""):
                for name in _TLS_FILES:
                    self._require_path(prefix + name, values.get(prefix + name, ""))

    def _require_path(self, name: str, path: str) -> None:
        """A path counts as missing only if neither the host nor the running process has it."""
        if not os.path.isabs(path) or _UNRESOLVED.search(path) or self._prepares_start or not self.running.pid:
            return
        paths = [self.settings.host_path(path), f"/proc/{self.running.pid}/root{path}"]
        if are_missing(machine_of(self.host), paths):
            raise Problem("restart-path-missing", code=REFUSED, name=name, path=path, **self._location())

    @property
    def _command(self) -> list[str]:
        """The command line, without the interpreter of `python -m balsad`."""
        return [self.settings.program, *(server_arguments(self.settings.command) or ())]

    @property
    def _prepares_start(self) -> bool:
        return any(_PREPARES_START.search(text) for text in self.settings.files.values())

    def _invalid(self, reason: str, path: str = "") -> Problem:
        return Problem("restart-settings-invalid", code=REFUSED, reason=reason, **self._location(path))

    def _location(self, path: str = "") -> dict[str, Any]:
        return {"member": self.host.name, "host": self.host.place, "paths": path or ", ".join(self.settings.files)}
