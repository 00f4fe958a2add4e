"""The configuration file, YAML or JSON: the same settings as the flags, under the same names.

Durations are integer nanoseconds and URL lists are comma-separated strings; TLS settings are nested groups. As in Go's
JSON decoder, keys are case-insensitive and unknown keys are skipped, but each unknown key causes a warning.
Source: etcd server/embed/config.go configFromFile, sigs.k8s.io/yaml.
"""

from __future__ import annotations

import difflib
import math
import re
from dataclasses import dataclass, field
from typing import Final

from balsad.base.go.durations import SECOND
from balsad.base.typed_text import lookalikes
from balsad.base.yaml_loader import YamlError, YamlLimitError, read_yaml
from balsad.server.config.flag_kinds import (
    DEBUG,
    FALLBACK,
    HOSTS,
    LEVEL,
    ORIGINS,
    PROXY,
    SECONDS,
    URLS,
    Flag,
    Kind,
    Value,
)
from balsad.server.config.flag_table import SETTINGS
from balsad.server.config.server_config import ConfigError, FileValueError

Changes = dict[str, Value]


@dataclass(slots=True)
class ConfigFile:
    """The fields that a file sets, and a warning for each ignored part."""

    changes: Changes = field(default_factory=dict)
    skipped: list[str] = field(default_factory=list)


# etcd has no key for these two and accepts no flags with a file, so its members then have no revocation list.
_WITHOUT_GROUP: Final = ("client_tls.crl_file", "peer_tls.crl_file")


def _in_file(flag: Flag) -> bool:
    """Whether the flag's name is a top-level key of the file. Most TLS flags are keys of a group instead."""
    is_certificate = flag.field.startswith(("client_tls.", "peer_tls."))
    return not is_certificate or flag.field in _WITHOUT_GROUP


_BY_KEY: Final = {flag.name: flag for flag in SETTINGS if _in_file(flag)}

_Keys = dict[str, tuple[str, str]]
"""Field and Go type of each key of a group; a dot refers to a nested group."""

_TLS_KEYS: Final[_Keys] = {
    "cert-file": ("cert_file", "string"),
    "key-file": ("key_file", "string"),
    "client-cert-file": ("client_cert_file", "string"),
    "client-key-file": ("client_key_file", "string"),
    "client-cert-auth": ("client_cert_auth", "bool"),
    "trusted-ca-file": ("trusted_ca_file", "string"),
    "auto-tls": ("auto_tls", "bool"),
    "allowed-cn": ("allowed_cns", "[]string"),
    "allowed-hostname": ("allowed_hostnames", "[]string"),
    "skip-client-san-verification": ("skip_client_san_verification", "bool"),
}
_SOCKET_KEYS: Final[_Keys] = {
    "reuse-port": ("socket_reuse_port", "bool"),
    "reuse-address": ("socket_reuse_address", "bool"),
}
_DISCOVERY_KEYS: Final[_Keys] = {
    "token": ("discovery_token", "string"),
    "client.endpoints": ("discovery_endpoints", "[]string"),
    "client.dial-timeout": ("discovery_dial_timeout_s", "time.Duration"),
    "client.request-timeout": ("discovery_request_timeout_s", "time.Duration"),
    "client.keepalive-time": ("discovery_keepalive_time_s", "time.Duration"),
    "client.keepalive-timeout": ("discovery_keepalive_timeout_s", "time.Duration"),
    "client.secure.cert": ("discovery_cert", "string"),
    "client.secure.key": ("discovery_key", "string"),
    "client.secure.cacert": ("discovery_cacert", "string"),
    "client.secure.insecure-transport": ("discovery_insecure_transport", "bool"),
    "client.secure.insecure-skip-tls-verify": ("discovery_insecure_skip_tls_verify", "bool"),
    "client.auth.username": ("discovery_user", "string"),
    "client.auth.password": ("discovery_password", "string"),
}
_GROUPS: Final[dict[str, tuple[str, str, _Keys]]] = {
    "client-transport-security": ("client_tls.", "securityConfig", _TLS_KEYS),
    "peer-transport-security": ("peer_tls.", "securityConfig", _TLS_KEYS),
    "socket-options": ("", "SocketOpts", _SOCKET_KEYS),
    "socketopts": ("", "SocketOpts", _SOCKET_KEYS),
    "discovery-config": ("", "DiscoveryConfig", _DISCOVERY_KEYS),
}
"""By the name of a group: the prefix of its fields, the Go struct that error messages name, and its keys."""
# The names that etcd's error messages use for keys, where they differ from the key.
_NAMES_IN_ERRORS: Final = {
    "advertise-client-urls": "advertise-peer-urls",
    "proxy": "proxyFlag",
    "discovery-fallback": "discovery-fallback flag",
}
_SIDES: Final = {"client_tls": "client-transport-security", "peer_tls": "peer-transport-security"}
_READ_AS_FLAGS: Final = (URLS, ORIGINS, HOSTS, PROXY, FALLBACK, LEVEL)
"""Kinds whose value is a string in the file, which is then parsed like the flag's argument."""
_VARIABLE: Final = re.compile(r"^(export )?ETCD_[A-Z0-9_]+=", re.MULTILINE)


def read_config(data: bytes) -> ConfigFile:
    """The settings in a configuration file.

    Raises: ConfigError; FileValueError for invalid URLs; YamlLimitError.
    """
    text = data.decode(errors="replace").removeprefix("\ufeff")
    hints = lookalikes(text)
    if _VARIABLE.search(text):
        hints.append("variables such as ETCD_NAME= belong in systemd's EnvironmentFile: --config-file takes YAML")
    try:
        parsed = read_yaml(data)
        file = ConfigFile(skipped=parsed.skipped)
        _read_top(parsed.value, file)
    except YamlLimitError:
        raise
    except YamlError as problem:
        reason = f"error converting YAML to JSON: yaml: {problem}"
        raise ConfigError("; ".join([reason, *hints])) from None
    except ConfigError as problem:
        raise ConfigError("; ".join([str(problem), *hints])) from None
    file.skipped += hints
    return file


def _read_top(loaded: object, file: ConfigFile) -> None:
    if loaded is None:
        file.skipped.append("the file is empty: all settings have their defaults")
        return
    if not isinstance(loaded, dict):
        raise _mismatch(_json_type(loaded), "value of type embed.configYAML")
    for key in sorted(loaded, key=str):
        _read_key(str(key), loaded[key], file)


def _read_key(key: str, value: object, file: ConfigFile) -> None:
    """Add the settings of one top-level key to `file`, or a warning if the key is unknown."""
    name = key.lower()
    if name in _GROUPS:
        if value is not None:
            _read_group(value, _GROUPS[name], (name,), file)
        return
    flag = _BY_KEY.get(name)
    if flag is None:
        file.skipped.append(f"{key} is not a valid key{_unknown_key_hint(name)}")
        return
    if value is None:
        return
    if flag.kind is LEVEL and isinstance(value, float):
        value = str(value)  # `etcd-level: 3.6`, without quotes, is a number to YAML
    decoded = _decode(value, flag.kind.go_type, f"struct field configYAML.{name} of type {flag.kind.go_type}")
    converted = _convert_value(name, flag.kind, decoded)
    if converted is not None:
        file.changes[flag.field] = converted


def _unknown_key_hint(name: str) -> str:
    """A hint to append to the warning about an unknown key: where it belongs, or a similar key. May be empty."""
    groups = [group for group, (_, _, keys) in _GROUPS.items() if name in keys]
    if groups:
        return f": it belongs below {' or '.join(groups)}"
    for flag in SETTINGS:
        if flag.name == name and "." in flag.field:
            side, _, of_side = flag.field.partition(".")
            key = next((key for key, (target, _) in _TLS_KEYS.items() if target == of_side), "")
            return f": it is {key} below {_SIDES[side]}"
    close = difflib.get_close_matches(name.replace("_", "-"), [*_BY_KEY, *_GROUPS, *_TLS_KEYS], n=1, cutoff=0.8)
    return f": did you mean {close[0]}?" if close else ""


def _read_group(value: object, group: tuple[str, str, _Keys], path: tuple[str, ...], file: ConfigFile) -> None:
    """The settings of a group, which may be nested; `path` is its location in the file."""
    prefix, struct, keys = group
    if not isinstance(value, dict):
        raise _mismatch(_json_type(value), f"struct field configYAML.{'.'.join(path)} of type embed.{struct}")
    for inner in sorted(value, key=str):
        below = (*path, str(inner).lower())
        name = ".".join(below[1:])
        is_subgroup = any(key.startswith(f"{name}.") for key in keys)
        if is_subgroup:
            if value[inner] is not None:
                _read_group(value[inner], group, below, file)
        elif name not in keys:
            close = difflib.get_close_matches(name.replace("_", "-"), keys, n=1, cutoff=0.7)
            remedy = f": did you mean {close[0]}?" if close else ""
            if name in _BY_KEY:
                remedy = ": it belongs to the top level"
            file.skipped.append(f"{inner} is not a key of {'.'.join(path)}{remedy}")
        elif value[inner] is not None:
            field_name, go_type = keys[name]
            decoded = _decode(value[inner], go_type, f"struct field {struct}.{'.'.join(below)} of type {go_type}")
            if go_type == "time.Duration":
                assert isinstance(decoded, int)
                decoded /= SECOND
            file.changes[prefix + field_name] = decoded


def _convert_value(name: str, kind: Kind, decoded: Value) -> Value | None:
    """Convert a value from the file to the field's value; None keeps the default."""
    if kind is SECONDS:
        assert isinstance(decoded, int)
        return decoded / SECOND
    if kind is DEBUG:
        return "debug" if decoded else None
    if kind not in _READ_AS_FLAGS:
        return decoded
    assert isinstance(decoded, str)
    if not decoded:
        return None
    try:
        return kind.parse(decoded)
    except ValueError as problem:
        raise FileValueError(f"unexpected error setting up {_NAMES_IN_ERRORS.get(name, name)}: {problem}") from None


_LIMITS: Final = {
    "int": (-(1 << 63), (1 << 63) - 1),
    "uint": (0, (1 << 64) - 1),
    "uint32": (0, (1 << 32) - 1),
    "time.Duration": (-(1 << 63), (1 << 63) - 1),
}


def _decode(value: object, go_type: str, where: str) -> Value:
    """The value, if Go's JSON decoder accepts it as `go_type`. Raises: ConfigError, which names the field `where`."""
    if go_type == "bool" and isinstance(value, bool):
        return value
    if go_type == "string" and isinstance(value, str):
        return value
    if go_type == "[]string" and isinstance(value, list):
        for item in value:
            if not isinstance(item, str):
                raise _mismatch(_json_type(item), where.replace("[]string", "string"))
        return tuple(value)
    if go_type in _LIMITS and isinstance(value, (int, float)) and not isinstance(value, bool):
        low, high = _LIMITS[go_type]
        if math.isfinite(value) and int(value) == value and low <= value <= high:
            return int(value)
        raise _mismatch(f"number {value}", where)
    raise _mismatch(_json_type(value), where)


def _json_type(value: object) -> str:
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, (int, float)):
        return "number"
    if isinstance(value, list):
        return "array"
    return "object" if isinstance(value, dict) else "string"


def _mismatch(actual: str, where: str) -> ConfigError:
    return ConfigError(f"error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {actual} into Go {where}")
