"""The server's flag table, built from the names in the help text and the fields and types of ServerConfig.

    --experimental-corrupt-check-time    corrupt_check_time_s: float    a duration, in seconds
    --peer-cert-file                     peer_tls.cert_file: str        a text

So a new flag is a field in `server_config.py` and a stanza in `help.py`. `_FIELDS` and `_KINDS` have the exceptions.

Source: etcd server/etcdmain/config.go and server/embed/config.go of 3.4 to 3.7.
"""

from __future__ import annotations

import re
from dataclasses import fields
from typing import Final

from balsad.server.config.flag_kinds import (
    BOOL,
    CLUSTER_STATE,
    DEBUG,
    FALLBACK,
    HOSTS,
    IGNORED,
    INT,
    LEVEL,
    LIST,
    ORIGINS,
    PROXY,
    SECONDS,
    SET,
    TEXT,
    UINT,
    UINT32,
    URLS,
    V2_DEPRECATION,
    Flag,
    Kind,
)
from balsad.server.config.help import FLAGS_HELP
from balsad.server.config.server_config import ServerConfig, TlsConfig

_UNITS: Final = ("", "_s", "_ms", "_years")
_FIELDS: Final = {
    "client-cert-allowed-hostname": "client_tls.allowed_hostnames",
    "client-crl-file": "client_tls.crl_file",
    "debug": "log_level",
    "experimental-compact-hash-check-enabled": "compact_hash_check",
    "experimental-snapshot-catch-up-entries": "snapshot_catchup_entries",
    "log-output": "log_outputs",
    "peer-cert-allowed-cn": "peer_tls.allowed_cns",
    "peer-cert-allowed-hostname": "peer_tls.allowed_hostnames",
}
"""Fields that do not have the name of their flag."""

_BY_TYPE: Final = {
    "bool": BOOL,
    "float": SECONDS,
    "int": UINT,
    "str": TEXT,
    "tuple[Url, ...]": URLS,
    "tuple[str, ...]": LIST,
}
_KINDS: Final = {
    "backend_batch_limit": INT,
    "compaction_batch_limit": INT,
    "cors": ORIGINS,
    "discovery_endpoints": SET,
    "discovery_fallback": FALLBACK,
    "distributed_tracing_sampling_rate": INT,
    "etcd_level": LEVEL,
    "host_whitelist": HOSTS,
    "initial_cluster_state": CLUSTER_STATE,
    "log_outputs": SET,
    "max_concurrent_streams": UINT32,
    "max_learners": INT,
    "proxy": PROXY,
    "quota_backend_bytes": INT,
    "v2_deprecation": V2_DEPRECATION,
}
"""Kinds of fields that do not follow from their type."""

_TYPES: Final = {field.name: str(field.type) for field in fields(ServerConfig)} | {
    f"{side}.{field.name}": str(field.type) for side in ("client_tls", "peer_tls") for field in fields(TlsConfig)
}


def _field_name(name: str) -> str:
    """The field that a flag sets: its name, possibly without `experimental-`, with a unit, or in a TlsConfig."""
    if name in _FIELDS:
        return _FIELDS[name]
    whole = name.replace("-", "_")
    plain = whole.removeprefix("experimental_")
    candidates = [whole, *(plain + unit for unit in _UNITS), f"client_tls.{plain}"]
    candidates.append(f"peer_tls.{plain.removeprefix('peer_')}")
    return next(candidate for candidate in candidates if candidate in _TYPES)


def _setting(name: str, kind: Kind | None = None) -> Flag:
    target = _field_name(name)
    return Flag(name, kind or _KINDS.get(target) or _BY_TYPE[_TYPES[target]], target)


CONFIG_FILE: Final = Flag("config-file", TEXT)
VERSION: Final = Flag("version", BOOL)

SETTINGS: Final = (
    *map(_setting, re.findall(r"(?m)^  --(\S+)", FLAGS_HELP)),
    # Accepted for compatibility; no help lists them.
    *map(_setting, ("experimental-backend-bbolt-freelist-type", "log-output")),
    _setting("debug", DEBUG),
)
"""The flags that set a field."""

_IGNORED: Final = (
    "cluster-active-size cluster-remove-delay cluster-sync-interval config force log-package-levels max-result-buffer "
    "max-retry-attempts next-cluster-version-compatible peer-heartbeat-interval peer-election-timeout retry-interval "
    "snapshot v vv test.coverprofile test.outputdir"
)

FLAGS: Final = {
    flag.name: flag for flag in (*SETTINGS, *(Flag(name, IGNORED) for name in _IGNORED.split()), CONFIG_FILE, VERSION)
}
"""All flags by name."""
