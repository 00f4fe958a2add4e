"""etcd's YAML config file: the key of each flag, and edits that preserve comments and layout.

etcd silently ignores a key that it does not know, so a setting is written only under a key that it reads.
Source: the `json` tags in etcd's server/embed/config.go.
"""

from __future__ import annotations

import json
import re
import textwrap
from contextlib import suppress
from typing import Any, Final

import yaml

from balsad.balsadm.base.shell import quote
from balsad.balsadm.hosts.model.unit import ending_in_newline
from balsad.base.go.durations import SECOND
from balsad.base.go.flags import parse_bool, parse_seconds
from balsad.base.yaml_loader import YamlError, compose_yaml, load_yaml
from balsad.server.config.flag_table import FLAGS

_CLIENT, _PEER = "client-transport-security", "peer-transport-security"
_TLS_KEYS: Final = (
    *("cert-file", "key-file", "client-cert-file", "client-key-file"),
    *("trusted-ca-file", "client-cert-auth", "auto-tls"),
)
_KEYS: Final = {
    **{key: (_CLIENT, key) for key in _TLS_KEYS},
    **{f"peer-{key}": (_PEER, key) for key in _TLS_KEYS},
    "client-cert-allowed-hostname": (_CLIENT, "allowed-hostname"),
    "peer-cert-allowed-cn": (_PEER, "allowed-cn"),
    "peer-cert-allowed-hostname": (_PEER, "allowed-hostname"),
    "peer-skip-client-san-verification": (_PEER, "skip-client-san-verification"),
    "experimental-snapshot-catchup-entries": ("", "experimental-snapshot-catch-up-entries"),
}
"""The section and key of the flags whose key is not their name."""
_SETTINGS: Final = {key: name for name, key in _KEYS.items()}
_WITHOUT_KEY: Final = re.compile(
    r"(client|peer)-crl-file|socket-reuse-.*|discovery-(?!srv|fallback|proxy).*|raft-(read|write)-timeout"
)
"""Flags that have no key, or one that depends on the release."""
_TYPED: Final = re.compile(r"true|false|0|-?[1-9]\d*")
"""Booleans and integers, which are written without quotes."""


def has_key(setting: str) -> bool:
    """Whether a flag can be set in the config file."""
    return not _WITHOUT_KEY.fullmatch(setting)


def key_of(setting: str) -> tuple[str, str]:
    """The section, which is empty for the top level, and the key."""
    return _KEYS.get(setting, ("", setting))


def read_values(text: str) -> dict[str, str]:
    """The settings by flag name. A flag's name in place of its key sets nothing."""

    def as_flag(value: object) -> str:
        if isinstance(value, list):
            return ",".join(map(str, value))
        return str(value).lower() if isinstance(value, bool) else str(value)

    entries: dict[str, object] = {}
    for key, value in (load_yaml(text.replace("\t", " ")) or {}).items():
        if key in (_CLIENT, _PEER):
            entries |= {_SETTINGS[key, name]: item for name, item in (value or {}).items() if (key, name) in _SETTINGS}
        elif key not in _KEYS:
            entries[_SETTINGS.get(("", key), str(key))] = value
    return {name: as_flag(value) for name, value in entries.items() if value is not None}


def describe_parse_error(path: str, error: Exception, reason: str = "not a valid pod") -> dict[str, Any]:
    """The facts for a message about a YAML file. They quote nothing of it, because it may hold secrets."""
    line = 1
    if isinstance(error, YamlError):
        line, reason = error.line or 1, error.reason
    return {"path": path, "line": line, "reason": reason, "command": f"cat -n {quote(path)}"}


def yaml_entry(mapping: Any, key: str) -> tuple[Any, Any]:
    """The key node and value node of an entry. Raises IndexError without one."""
    return [(name, value) for name, value in mapping.value if name.value == key][-1]


def yaml_scalar(value: str) -> str:
    """Write a string as YAML, with quotes unless it reads back unchanged without them."""
    is_plain = re.fullmatch(r"[\w./-][\w@+=:,./-]*[\w/]", value) and load_yaml(value) == value
    return value if is_plain else json.dumps(value)


def _go_type(name: str) -> str:
    """Return the Go type of one of etcd's flags; empty for an unknown flag."""
    return FLAGS[name].kind.go_type if name in FLAGS else ""


def spell_value(name: str, value: str) -> str:
    """A flag's value as a config file needs it: durations are nanoseconds there, and booleans have one spelling."""
    with suppress(ValueError):  # the server reports an invalid value
        if _go_type(name) == "time.Duration" and not value.isdigit():
            return str(round(parse_seconds(value) * SECOND))
        if _go_type(name) == "bool":
            return str(parse_bool(value)).lower()
    return value


def _config_scalar(name: str, value: str) -> str:
    """Write a flag's value as YAML of the type that etcd expects for it."""
    if _go_type(name) == "[]string" or "-allowed-" in name:
        return json.dumps(value.split(",") if value else [])
    return value if _go_type(name) != "string" and _TYPED.fullmatch(value) else yaml_scalar(value)


def set_value(text: str, name: str, value: str | None) -> str:
    """Replace, add or (with None) remove a setting in the first document.

    The text is edited at the positions of PyYAML's nodes. "Flow style" is YAML in braces, such as JSON.
    """
    text = ending_in_newline(text)
    mapping: Any = compose_yaml(text.replace("\t", " "))
    section, key = key_of(name)
    scalar = "" if value is None else _config_scalar(name, value)
    if mapping.flow_style and scalar:  # JSON stays JSON
        scalar = json.dumps(load_yaml(scalar))

    # Enter the setting's section, and create that if necessary.
    if section:
        if not _has_entry(mapping, section):
            entries = f' {{"{key}": {scalar}}}' if mapping.flow_style else f"\n  {key}: {scalar}"
            return _add_entry(text, mapping, section, entries)
        section_node, mapping = yaml_entry(mapping, section)
        if mapping.value == "":  # the section has no entry yet
            at = text.index("\n", section_node.end_mark.index)
            return f"{text[:at]}\n{' ' * section_node.start_mark.column}  {key}: {scalar}{text[at:]}"
    if not _has_entry(mapping, key):
        return _add_entry(text, mapping, key, f" {scalar}")

    # The key exists. Keep the type of its value: a list, or a string.
    key_node, node = yaml_entry(mapping, key)
    if isinstance(node, yaml.SequenceNode):
        scalar = json.dumps((value or "").split(","))
        node = node if node.flow_style else node.value[-1]
    elif node.tag.endswith(":str") and value is not None and not _go_type(name):
        scalar = yaml_scalar(value)
    start, end = key_node.start_mark, node.end_mark.index
    if value is not None:
        return f"{text[: key_node.end_mark.index]}: {scalar}{text[end:]}"

    # Remove the entry: its lines or, in flow style, the entry and one adjacent comma.
    if not mapping.flow_style:
        return text[: start.index - start.column] + text[text.index("\n", end) + 1 :]
    if comma := re.match(r"\s*,\s*", text[end:]):
        return text[: start.index] + text[end + comma.end() :]
    return re.sub(r",\s*\Z", "", text[: start.index]) + text[end:]


def _has_entry(mapping: Any, key: str) -> bool:
    return any(name.value == key for name, _ in mapping.value)


def _add_entry(text: str, mapping: Any, key: str, after_colon: str) -> str:
    """Insert a new key into a mapping node. `after_colon` is the text of its value, with the leading whitespace."""
    if mapping.flow_style:
        at, separator = mapping.start_mark.index + 1, ", " if mapping.value else ""
        return f'{text[:at]}"{key}":{after_colon}{separator}{text[at:]}'
    first = mapping.value[0][0].start_mark
    # The end of a section lies after the comments of the next key.
    at = first.index - first.column if first.column else mapping.end_mark.index
    return text[:at] + textwrap.indent(f"{key}:{after_colon}\n", " " * first.column) + text[at:]
