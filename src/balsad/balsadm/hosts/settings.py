"""A member's settings, read and edited where they are stored.

    systemd unit or drop-in    flags in `ExecStart=`, variables in `Environment=`
    environment file           `ETCD_*` variables
    static pod manifest        flags in `command` or `args`
    YAML config file           with --config-file, etcd ignores all other flags and variables

Settings are named like flags without the dashes, wherever they are stored. An edit is computed on copies of the files
and then parsed again: if that does not yield exactly the requested settings, it is refused.

A file that a package owns is never changed. A unit is overridden by a drop-in, and an environment or config file is
replaced by an edited copy in /etc/balsad.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache, partial
from typing import Any, Final

import yaml

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts import unit
from balsad.balsadm.hosts.files import FileChange, is_packaged, read_file
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.servers import stopped_manifest
from balsad.base.go.durations import SECOND
from balsad.base.go.flags import parse_bool, parse_seconds
from balsad.server.config.flag_table import FLAGS

Changes = Mapping[str, str | None]
"""New values by setting; None removes a setting."""

_DROP_IN: Final = "/etc/systemd/system/{service}.d/zz-balsadm.conf"
_COPIES: Final = "/etc/balsad"
_CONFIG_FILE: Final = "config-file"
_TLS_KEYS: Final = (
    *("cert-file", "key-file", "client-cert-file", "client-key-file"),
    *("trusted-ca-file", "client-cert-auth", "auto-tls", "skip-client-san-verification"),
)
_SECTIONS: Final = {"client-transport-security": "", "peer-transport-security": "peer-"}
_WITHOUT_KEY: Final = re.compile(
    r"(client|peer)-(crl-file|cert-allowed-.*)|socket-reuse-.*|discovery-(?!srv|fallback|proxy).*"
)
"""Flags for which etcd's config file has no key, or one that depends on the release."""
_WRAPPERS: Final = ("sh", "bash", "docker", "podman", "nerdctl")
_TYPED: Final = re.compile(r"true|false|0|-?[1-9]\d*")
PARSE_ERRORS: Final = (yaml.YAMLError, ValueError, KeyError, IndexError, TypeError, AttributeError)


def variable_name(setting: str) -> str:
    return "ETCD_" + setting.upper().replace("-", "_")


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberSettings:
    """The files that hold a member's settings. `read_settings` creates it from a host."""

    member: str
    files: Mapping[str, str]
    """The text of each file, by its path on the host."""
    service: str = ""
    unit_paths: tuple[str, ...] = ()
    """The unit file, then its drop-ins in the order in which they apply."""
    manifest: str = ""
    is_packaged: Callable[[str], bool] = field(default=lambda path: False, compare=False)

    @property
    def command(self) -> list[str]:
        """The program and its arguments."""
        if self.manifest:
            container = self._container
            return [str(word) for word in (*container.get("command", ()), *container.get("args", ()))]
        instance = self.service.partition("@")[2].removesuffix(".service")
        return unit.expand(self._exec_start[1].value.lstrip("@-:+!"), self.environ, instance)

    @property
    def environ(self) -> dict[str, str]:
        if self.manifest:
            return {item["name"]: str(item["value"]) for item in self._container.get("env") or () if "value" in item}
        found: dict[str, str] = {}
        for value in self._directive("Environment"):
            found |= dict(word.value.replace("%%", "%").partition("=")[::2] for word in unit.words(value))
        for path in self.environment_paths:
            found |= unit.variables(self.files.get(path, ""))
        return found

    @property
    def flags(self) -> dict[str, str]:
        return {name: value for name, value, _, _ in unit.flags(self.command)}

    @property
    def values(self) -> dict[str, str]:
        """The settings that take effect at the next start."""
        if self.config_path:
            return _config_values(self.files[self.config_path])
        names = {name: name[len("ETCD_") :].lower().replace("_", "-") for name in self.environ}
        return {names[name]: value for name, value in self.environ.items() if name.startswith("ETCD_")} | self.flags

    @property
    def environment_paths(self) -> list[str]:
        instance = self.service.partition("@")[2].removesuffix(".service")
        return [re.sub("%[iI]", instance, value.strip().lstrip("-")) for value in self._directive("EnvironmentFile")]

    @property
    def config_path(self) -> str:
        path = self.flags.get(_CONFIG_FILE) or self.environ.get(variable_name(_CONFIG_FILE), "")
        return self.host_path(path) if path else ""

    @property
    def image(self) -> str:
        return str(self._container.get("image", "")) if self.manifest else ""

    def host_path(self, path: str) -> str:
        """The path on the host of a file that a setting names."""
        if not self.manifest:
            return os.path.join(*["/", *self._directive("WorkingDirectory")[-1:]], path)
        volumes = yaml.safe_load(self.files[self.manifest])["spec"].get("volumes") or ()
        sources = {volume["name"]: volume["hostPath"]["path"] for volume in volumes if "hostPath" in volume}
        mounts = [mount for mount in self._container.get("volumeMounts") or () if mount["name"] in sources]
        for mount in sorted(mounts, key=lambda mount: len(mount["mountPath"]), reverse=True):
            inside = mount["mountPath"].rstrip("/")
            if f"{path}/".startswith(f"{inside}/"):
                return os.path.normpath(f"{sources[mount['name']]}/{mount.get('subPath', '')}/{path[len(inside) :]}")
        return path

    def edit(self, changes: Changes, *, program: str = "", image: str = "") -> tuple[FileChange, ...]:
        """The file changes that result in these settings, program or image. Nothing is written. Raises Problem."""
        return self._edit(changes, program, image).changes()

    def edited(self, changes: Changes) -> MemberSettings:
        """The settings as they would be after an edit. Raises Problem."""
        return self._edit(changes, "", "").settings

    def _edit(self, changes: Changes, program: str, image: str) -> _Editor:
        if self.config_path:
            changes = {name: value and _config_spelling(name, value) for name, value in changes.items()}
        wanted = {name: value for name, value in {**self.values, **changes}.items() if value is not None}
        editor = _Editor(self)
        try:
            for name, value in changes.items():
                is_stray_key = value is None and name in self.values
                if self.config_path and _WITHOUT_KEY.fullmatch(name) and not is_stray_key:
                    raise KeyError(name)
                if self.values.get(name) != value:
                    editor.set(name, value)
            if program:
                editor.set_program(program)
            if image:
                editor.set_image(image)
            edited = editor.settings
            is_exact = (edited.values, edited.command[0]) == (wanted, program or self.command[0])
            # The `${VALUE}` of a replaced flag would stay behind, and etcd would not start.
            is_exact = is_exact and unit.positional(edited.command)[1:] == unit.positional(self.command)[1:]
            # The flags of a shell or a container runtime are not the member's.
            is_exact = is_exact and (
                os.path.basename(self.command[0]) not in _WRAPPERS or edited.command == self.command
            )
        except PARSE_ERRORS:
            is_exact = False
        if not is_exact:
            raise self._refusal(changes, program, image)
        return editor

    def _refusal(self, changes: Changes, program: str, image: str) -> Problem:
        """Why an edit is not possible, as precisely as that is known."""
        refusal = partial(Problem, code=REFUSED, member=self.member)
        names = ", ".join(filter(None, (*changes, program, image)))
        if not self.manifest and not self.config_path:
            path, command = self._exec_start
            if (wrapper := os.path.basename(self.command[0])) in _WRAPPERS:
                return refusal("settings-behind-wrapper", names=names, path=path, wrapper=wrapper)
            sources = unit.variable_sources(command.value, self.environ)
            for name, value in changes.items():
                if name in sources and self.values.get(name) != value:
                    return refusal("setting-in-variable", name=name, variable=sources[name], path=path)
        return refusal("settings-not-editable", names=names, paths=", ".join(self.files))

    @property
    def _container(self) -> dict[str, Any]:
        return dict(yaml.safe_load(self.files[self.manifest])["spec"]["containers"][0])

    @property
    def _exec_start(self) -> tuple[str, unit.Span]:
        """The command line that takes effect, and the file that holds it."""
        return [(path, span) for path in self.unit_paths for span in unit.directives(self.files[path], "ExecStart")][-1]

    def _directive(self, name: str) -> list[str]:
        """The values of a directive that may be repeated; an empty one resets the list."""
        values: list[str] = []
        for path in self.unit_paths:
            for span in unit.directives(self.files[path], name):
                values = [*values, span.value] if span.value.strip() else []
        return values


def read_settings(host: MemberHost) -> MemberSettings:
    """Read the settings of a member that runs as a systemd unit or a static pod. Raises Problem."""
    settings = read_unparsed_settings(host)
    try:
        _ = settings.values
    except PARSE_ERRORS as error:
        raise _unreadable(host) from error
    return settings


def read_unparsed_settings(host: MemberHost) -> MemberSettings:
    """`read_settings`, except that the YAML config file may be invalid, or missing from `files`. Raises Problem."""
    machine = host.machine
    files: dict[str, str] = {}

    def load(*paths: str) -> None:
        files.update({path: text for path in paths if (text := read_file(machine, path)) is not None})

    settings = MemberSettings(member=host.name, files=files, is_packaged=cache(partial(is_packaged, machine)))
    if host.manifest:
        files[host.manifest] = (
            read_file(machine, host.manifest) or read_file(machine, stopped_manifest(host.manifest)) or ""
        )
        settings = replace(settings, manifest=host.manifest)
    else:
        service = host.service.removesuffix(".service") + ".service"
        listed = machine.run(f"systemctl cat {shlex.quote(service)} 2> /dev/null | sed -n 's|^# /|/|p'")
        shown = machine.run(f"systemctl show -p FragmentPath -p DropInPaths {shlex.quote(service)} 2> /dev/null || :")
        known = set(re.split(r"[\s=]", shown))  # a comment in a unit may look like the heading of a file
        load(*(path for path in listed.splitlines() if path in known))
        settings = replace(settings, service=service, unit_paths=tuple(files))
    try:
        load(*settings.environment_paths)
        load(*filter(None, [settings.config_path]))
    except PARSE_ERRORS as error:
        raise _unreadable(host) from error
    return settings


def _unreadable(host: MemberHost) -> Problem:
    source = host.manifest or host.service
    return Problem("settings-unreadable", code=REFUSED, member=host.name, host=host.place, source=source)


class _Editor:
    """Applies edits to copies of the files."""

    def __init__(self, original: MemberSettings) -> None:
        self._original = original
        self._files = dict(original.files)
        self._templates: dict[str, str] = {}
        self.settings = replace(original, files=self._files)

    def changes(self) -> tuple[FileChange, ...]:
        """New files come first, because the others refer to them."""
        old = self._original.files
        changes = []
        for path, text in self._files.items():
            template = self._templates.get(path, "")
            if text != old.get(path):
                changes.append(FileChange.between(path, old.get(template or path), text, template=template))
        return tuple(sorted(changes, key=lambda change: not change.template))

    def set(self, name: str, value: str | None) -> None:
        settings = self.settings
        if settings.config_path and name != _CONFIG_FILE:
            path = settings.config_path
            if self._is_packaged(path):
                path = self._copy(path)
                self.set(_CONFIG_FILE, path)
            self._files[path] = _set_config_value(self._files[path], name, value)
            return
        # etcd refuses to start if a setting is both a flag and a variable.
        is_variable = variable_name(name) in settings.environ
        prefers_variables = variable_name("data-dir") in settings.environ and not settings.manifest
        if is_variable or (prefers_variables and name not in settings.flags):
            self._set_variable(variable_name(name), value)
        if (not is_variable and not prefers_variables) or self.settings.flags.get(name, value) != value:
            self._set_flag(name, value)

    def set_program(self, program: str) -> None:
        if self.settings.manifest:
            self._replace_in_manifest(self._container_node("command").value[0], program)
            return

        def with_program(command: str) -> str:
            first = unit.words(command)[0]
            start = len(command) - len(command.lstrip("@-:+!"))
            return command[:start] + unit.quote(program) + command[first.end :]

        self._edit_command(with_program)

    def set_image(self, image: str) -> None:
        self._replace_in_manifest(self._container_node("image"), image)

    def _set_flag(self, name: str, value: str | None) -> None:
        if not self.settings.manifest:
            self._edit_command(lambda command: unit.set_flag(command, name, value))
            return
        keys = [key for key in ("command", "args") if self.settings._container.get(key)]
        nodes = [node for key in keys for node in self._container_node(key).value]
        found = [(i, j) for flag, _, i, j in unit.flags([node.value for node in nodes]) if flag == name]
        text, word = self._files[self.settings.manifest], _yaml_scalar(f"--{name}={value}")
        if found and value is not None:
            start, end = nodes[found[-1][0]].start_mark.index, nodes[found[-1][1]].end_mark.index
        elif found:
            start, end, word = nodes[found[-1][0] - 1].end_mark.index, nodes[found[-1][1]].end_mark.index, ""
        else:
            start = end = nodes[-1].end_mark.index
            line = text[text.rfind("\n", 0, start) + 1 : nodes[-1].start_mark.index]
            word = (
                f", {json.dumps(f'--{name}={value}')}"
                if self._container_node(keys[-1]).flow_style
                else f"\n{line}{word}"
            )
        self._files[self.settings.manifest] = text[:start] + word + text[end:]

    def _container_node(self, key: str) -> Any:
        pod = yaml.compose(self._files[self.settings.manifest])
        return _entry(_entry(_entry(pod, "spec")[1], "containers")[1].value[0], key)[1]

    def _replace_in_manifest(self, node: Any, value: str) -> None:
        text = self._files[self.settings.manifest]
        start, end = node.start_mark.index, node.end_mark.index
        self._files[self.settings.manifest] = text[:start] + _yaml_scalar(value) + text[end:]

    def _edit_command(self, edit: Callable[[str], str]) -> None:
        path, span = self.settings._exec_start
        if self._is_packaged(path):
            self._override(f"ExecStart=\nExecStart={edit(span.value)}\n")
        else:
            text = self._files[path]
            self._files[path] = text[: span.start] + edit(span.value) + text[span.end :]

    def _set_variable(self, name: str, value: str | None) -> None:
        settings = self.settings
        present = [path for path in settings.environment_paths if path in self._files]
        holders = [path for path in present if name in unit.variables(self._files[path])]
        if name not in settings.environ:
            holders = present[-1:]
        for path in holders:
            if self._is_packaged(path):
                copy = self._copy(path)
                listed = [item.replace(path, copy) for item in self.settings._directive("EnvironmentFile")]
                self._override("".join(f"EnvironmentFile={item}\n" for item in ("", *listed)))
                path = copy
            self._files[path] = unit.set_variable(self._files[path], name, value)
        if holders and value is not None:
            return
        for path in settings.unit_paths:
            if not self._is_packaged(path):
                self._files[path] = unit.set_inline_variable(self._files[path], name, value)
        if self.settings.environ.get(name) != value:
            self._override_inline_variable(name, value)

    def _override_inline_variable(self, name: str, value: str | None) -> None:
        if value is not None:
            self._override(unit.set_inline_variable(f"Environment={name}=\n", name, value))
            return
        lines = "".join(f"Environment={item}\n" for item in self.settings._directive("Environment"))
        self._override("Environment=\n" + unit.set_inline_variable(lines, name, None))

    def _override(self, lines: str) -> None:
        """Append directives to balsadm's own drop-in."""
        path = _DROP_IN.format(service=self.settings.service)
        self._files[path] = unit.ending_in_newline(self._files.get(path, "[Service]\n")) + lines
        if path not in self.settings.unit_paths:
            main, *drop_ins = (*self.settings.unit_paths, path)
            self.settings = replace(self.settings, unit_paths=(main, *sorted(drop_ins, key=os.path.basename)))

    def _copy(self, path: str) -> str:
        copy = f"{_COPIES}/{self.settings.service.removesuffix('.service')}{path.replace('/', '-')}"
        self._files[copy], self._templates[copy] = self._files[path], path
        return copy

    def _is_packaged(self, path: str) -> bool:
        return path in self._original.files and self._original.is_packaged(path)


# ---- YAML


def _entry(mapping: Any, key: str) -> tuple[Any, Any]:
    """The key node and value node of an entry. Raises IndexError without one."""
    return [(name, value) for name, value in mapping.value if name.value == key][-1]


def _yaml_scalar(value: str) -> str:
    is_plain = re.fullmatch(r"[\w./-][\w@+=:,./-]*[\w/]", value) and yaml.safe_load(value) == value
    return value if is_plain else json.dumps(value)


def _config_values(text: str) -> dict[str, str]:
    def as_flag(value: object) -> str:
        if isinstance(value, list):
            return ",".join(map(str, value))
        return str(value).lower() if isinstance(value, bool) else str(value)

    values: dict[str, str] = {}
    for key, value in (yaml.safe_load(text) or {}).items():
        if key in _SECTIONS:
            inner = value or {}
            values |= {_SECTIONS[key] + name: as_flag(item) for name, item in inner.items() if item is not None}
        elif value is not None:
            values[key] = as_flag(value)
    return values


def _go_type(name: str) -> str:
    return FLAGS[name].kind.go_type if name in FLAGS else ""


def _config_spelling(name: str, value: str) -> str:
    """A flag's value as a config file needs it: durations are nanoseconds there, and booleans have one spelling."""
    with suppress(ValueError):  # the server reports an invalid value
        if _go_type(name) == "time.Duration" and not value.isdigit():
            return str(round(parse_seconds(value) * SECOND))
        if _go_type(name) == "bool":
            return str(parse_bool(value)).lower()
    return value


def _config_scalar(name: str, value: str) -> str:
    if _go_type(name) == "[]string":
        return json.dumps(value.split(",") if value else [])
    return value if _go_type(name) != "string" and _TYPED.fullmatch(value) else _yaml_scalar(value)


def _set_config_value(text: str, name: str, value: str | None) -> str:
    text = unit.ending_in_newline(text)
    mapping: Any = yaml.compose(text)
    key, section = name, ""
    if name.removeprefix("peer-") in _TLS_KEYS:
        key = name.removeprefix("peer-")
        section = "client-transport-security" if key == name else "peer-transport-security"
    scalar = "" if value is None else _config_scalar(name, value)
    if section:
        if section not in (yaml.safe_load(text) or {}):
            return f"{text}{section}:\n  {key}: {scalar}\n"
        mapping = _entry(mapping, section)[1]
    if all(item.value != key for item, _ in mapping.value):
        first = mapping.value[0][0].start_mark
        at = first.index - first.column if section else len(text)
        return f"{text[:at]}{' ' * first.column}{key}: {scalar}\n{text[at:]}"
    key_node, node = _entry(mapping, key)
    if isinstance(node, yaml.SequenceNode):
        scalar = json.dumps((value or "").split(","))
        node = node if node.flow_style else node.value[-1]
    elif node.tag.endswith(":str") and value is not None and not _go_type(name):
        scalar = _yaml_scalar(value)
    end = node.end_mark.index
    if value is None:
        return text[: key_node.start_mark.index - key_node.start_mark.column] + text[text.index("\n", end) + 1 :]
    return f"{text[: key_node.end_mark.index]}: {scalar}{text[end:]}"
