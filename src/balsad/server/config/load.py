"""Loader of the configuration: command line, environment and file become one ServerConfig.

The result is a value: what to print, what to log and with which logger, and either a configuration, the reason why
there is none, or an exit code. Nothing here prints, logs or ends the process.
Source: etcd server/etcdmain/config.go, server/etcdmain/etcd.go.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, cast

from balsad.base.go.flags import HelpRequested, ParsedLine, UsageError, parse_bool, split_line
from balsad.base.small_files import SETTINGS_BYTES_MAX, read_small_file
from balsad.server.config.build_info import form_note
from balsad.server.config.checks import UNSET_ADVERTISE_URLS, check
from balsad.server.config.environment import read_environment
from balsad.server.config.feature_gates import gated_fields
from balsad.server.config.flag_table import CONFIG_FILE, FLAGS, VERSION
from balsad.server.config.help import FLAGS_HELP, USAGE
from balsad.server.config.log_settings import LogSettings, check_log_settings
from balsad.server.config.notes import Note
from balsad.server.config.server_config import (
    DEFAULT_NAME,
    ConfigError,
    FileValueError,
    ServerConfig,
    TlsConfig,
    cluster_of_name,
)
from balsad.server.config.urls import Url, parse_url
from balsad.server.config.versions import AUTO, LEVEL_3_5, LEVELS, version_lines

if TYPE_CHECKING:
    from balsad.server.config.config_file import Changes

DefaultHost = Callable[[], str]
"""Returns the address by which other machines reach this one. Raises OSError if there is none."""

_IS_BOOL: Final = {name: flag.kind.is_bool for name, flag in FLAGS.items()}
_RAFT_TIMEOUT_S_MIN: Final = 5.0
_ONE_OR_THE_OTHER: Final = ("experimental-warning-unary-request-duration", "warning-unary-request-duration")
"""Pairs of aliases that etcd refuses to accept together. For all other aliases, the last value wins."""
_DEFAULT_NAME_IS_RISKY: Final = (
    "it isn't recommended to use default name, please set a value for --name. "
    "Note that etcd might run into issue when multiple members have the same default name"
)
_CHECKPOINTS_NOT_PERSISTED: Final = (
    "Detected that checkpointing is enabled without persistence. "
    "Consider enabling experimental-enable-lease-checkpoint-persist"
)
_DEFAULTS: Final = ServerConfig()
_DERIVED_DEFAULTS: Final = frozenset(
    ("snapshot_count", "discovery_fallback", "enable_v2", "value_cache_bytes", "backend_batch_interval_s")
)
"""Fields for which `ServerConfig.unset` records that the user has not set them."""
_EMPTY_IS_DEFAULT: Final = [
    "auto_compaction_retention",
    "backend_batch_interval_s",
    "backend_batch_limit",
    "compaction_batch_limit",
    "compaction_sleep_interval_s",
    "initial_cluster_state",
    "max_concurrent_streams",
    "quota_backend_bytes",
    "snapshot_catchup_entries",
    "snapshot_count",
    "v2_deprecation",
    "watch_progress_notify_interval_s",
]
"""Fields for which 0 or an empty text means the default."""


@dataclass(slots=True)
class Loaded:
    """The result of reading the configuration."""

    config: ServerConfig | None = None
    problem: str = ""  # why there is no configuration
    exit_code: int | None = None  # set when the process has nothing more to do
    stdout: str = ""
    stderr: str = ""
    early_notes: list[Note] = field(default_factory=list)  # logged before the logger is set up
    log_settings: LogSettings | None = None  # None: no logger was set up
    notes: list[Note] = field(default_factory=list)  # logged by that logger, before the line `Running: `
    notes_after: list[Note] = field(default_factory=list)  # logged after that line

    @property
    def lacks_advertise_urls(self) -> bool:
        return self.problem == UNSET_ADVERTISE_URLS


def load(arguments: list[str], environ: Mapping[str, str], default_host: DefaultHost) -> Loaded:
    """Load the configuration; `arguments` are those after the program's name."""
    loaded = Loaded()
    try:
        line = split_line(arguments, _IS_BOOL, _check_value)
        level = _last(line, "etcd-level", "") or environ.get(FLAGS["etcd-level"].variable, "")
        if problem := _stage_problem(_last(line, "v2-deprecation", ""), level):
            raise UsageError(f'invalid value "not-yet" for flag -v2-deprecation: {problem}')
    except HelpRequested:
        loaded.exit_code, loaded.stdout, loaded.stderr = 0, FLAGS_HELP, USAGE
        return loaded
    except UsageError as problem:
        loaded.exit_code, loaded.stderr = 2, f"{problem}\n{USAGE}"
        return loaded
    # The server takes no positional arguments.
    if line.words:
        loaded.problem = f"'{line.words[0]}' is not a valid flag"
        return loaded
    if parse_bool(_last(line, VERSION.name, "false")):
        loaded.exit_code, loaded.stdout = 0, version_lines(LEVELS.get(level, LEVEL_3_5))
        loaded.early_notes.append(form_note())
        return loaded
    try:
        path = _last(line, CONFIG_FILE.name, "") or environ.get(CONFIG_FILE.variable, "")
        config = _from_file(path, loaded) if path else _from_line(line, environ, loaded)
    except ConfigError as problem:
        loaded.problem = str(problem)
        return loaded
    except FileValueError as problem:
        loaded.exit_code, loaded.stderr = 1, f"{problem}\n"
        return loaded
    if config is not None:
        if config.enable_lease_checkpoint and not config.enable_lease_checkpoint_persist:
            loaded.notes.append(Note("warn", _CHECKPOINTS_NOT_PERSISTED))
        loaded.config = _fill_derived_settings(config, default_host, loaded)
    return loaded


def _stage_problem(stage: str, level: str) -> str:
    """The error for this value of `--v2-deprecation` at a level that was set; empty if it is valid."""
    lacks_v2 = level in LEVELS and not LEVELS[level].has_v2
    return 'invalid value "not-yet"' if stage == "not-yet" and lacks_v2 else ""


def _check_value(name: str, text: str) -> None:
    """Validate the argument of one flag. Raises: ValueError."""
    FLAGS[name].kind.parse(text)
    if name == "feature-gates":
        try:
            gated_fields(text)
        except ConfigError as problem:
            raise ValueError(str(problem)) from None


def _last(line: ParsedLine, name: str, default: str) -> str:
    """The last value of a flag on the command line."""
    texts = [text for flag, text in line.flags if flag == name]
    return texts[-1] if texts else default


def _from_file(path: str, loaded: Loaded) -> ServerConfig:
    """Return the configuration in a file, and add its notes and log settings to `loaded`. Raises: ConfigError."""
    try:
        data = read_small_file(path, SETTINGS_BYTES_MAX)
    except OSError as problem:
        reason = (problem.strerror or str(problem)).lower()
        raise ConfigError(f"open {path}: {reason}") from None
    # Import YAML lazily: few members use a configuration file.
    from balsad.base.yaml_loader import YamlLimitError
    from balsad.server.config.config_file import read_config

    try:
        config_file = read_config(data)
    except YamlLimitError as problem:
        raise ConfigError(f"{path}: {problem}") from None
    loaded.notes += [
        Note("warn", "part of the configuration file is ignored", {"path": path, "reason": sentence})
        for sentence in config_file.skipped
    ]
    changes = _with_gates(config_file.changes)
    settings = check_log_settings(_assemble(changes))
    config = _build(changes, cluster_given="initial_cluster" in changes)
    check(config)
    loaded.log_settings = settings
    loaded.notes.append(
        Note(
            "info",
            "loaded server configuration, other configuration command line flags and environment variables "
            "will be ignored if provided",
            {"path": path},
        )
    )
    return config


def _from_line(line: ParsedLine, environ: Mapping[str, str], loaded: Loaded) -> ServerConfig | None:
    """The configuration from flags and environment; None if a variable conflicts with a flag. Raises: ConfigError."""
    environment = read_environment(environ, {name for name, _ in line.flags})
    loaded.early_notes.extend(environment.notes)
    if environment.conflict:
        loaded.exit_code = 1
        return None
    if environment.problem:
        raise ConfigError(environment.problem)
    flags = line.flags + environment.flags
    given = {name for name, _ in flags}
    if given.issuperset(_ONE_OR_THE_OTHER):
        raise ConfigError(
            f"both --{' and --'.join(_ONE_OR_THE_OTHER)} flags are set. Use only --{_ONE_OR_THE_OTHER[1]}"
        )
    changes: Changes = {}
    for name, text in flags:
        flag = FLAGS[name]
        value = flag.kind.parse(text)
        if value is not None and flag.field:
            changes[flag.field] = value
    for name in ("raft-read-timeout", "raft-write-timeout"):
        _raise_to_minimum(FLAGS[name].field, name, changes, loaded)
    if problem := _stage_problem(str(changes.get("v2_deprecation", "")), str(changes.get("etcd_level", ""))):
        raise ConfigError(f'invalid value "not-yet" for {FLAGS["v2-deprecation"].variable}: {problem}')
    changes = _with_gates(changes)
    loaded.log_settings = check_log_settings(_assemble(changes))
    config = _build(changes, cluster_given="initial-cluster" in given)
    lacks_advertise_urls = (
        "listen-client-urls" in given and "advertise-client-urls" not in given and not _may_be_proxy(config)
    )
    check(config, advertise_unset=lacks_advertise_urls)
    return config


def _raise_to_minimum(field_name: str, name: str, changes: Changes, loaded: Loaded) -> None:
    value = changes.get(field_name, _RAFT_TIMEOUT_S_MIN)
    assert isinstance(value, float)
    if value < _RAFT_TIMEOUT_S_MIN:
        changes[field_name] = _RAFT_TIMEOUT_S_MIN
        loaded.early_notes.append(Note("info", f"{name} increased to minimum value: 5s"))


def _may_be_proxy(config: ServerConfig) -> bool:
    return config.proxy != "off" or (config.discovery != "" and config.discovery_fallback == "proxy")


def _with_gates(changes: Changes) -> Changes:
    """The changes plus the fields that --feature-gates sets. A field's own flag takes precedence."""
    gates = changes.get("feature_gates", "")
    assert isinstance(gates, str)
    return {**gated_fields(gates), **changes} if gates else changes


def _build(changes: Changes, *, cluster_given: bool) -> ServerConfig:
    """The configuration with `changes` in it, with zeros replaced by their defaults."""
    changes = {name: value for name, value in changes.items() if value or name not in _EMPTY_IS_DEFAULT}
    config = _assemble(changes)
    if config.grpc_keepalive_interval_s <= 0 or config.grpc_keepalive_timeout_s <= 0:
        # As in etcd, if either keepalive setting is not positive, both revert to their defaults.
        config = dataclasses.replace(
            config,
            grpc_keepalive_interval_s=_DEFAULTS.grpc_keepalive_interval_s,
            grpc_keepalive_timeout_s=_DEFAULTS.grpc_keepalive_timeout_s,
        )
    config = dataclasses.replace(config, unset=_DERIVED_DEFAULTS - changes.keys())
    if config.etcd_level != AUTO:
        config = config.at_level(config.level)
    discovers = config.discovery or config.discovery_srv or config.discovery_srv_name or config.discovery_endpoints
    return dataclasses.replace(
        config,
        initial_cluster="" if discovers and not cluster_given else config.initial_cluster,
        # v2 is served by default. Setting its deprecation stage overrides that default.
        enable_v2=config.enable_v2 and ("enable_v2" in changes or config.v2_deprecation == "not-yet"),
    )


def _assemble(changes: Changes) -> ServerConfig:
    """The default configuration with these fields set; `client_tls.X` and `peer_tls.X` are fields of a TlsConfig."""
    sides: dict[str, dict[str, object]] = {"client_tls": {}, "peer_tls": {}}
    fields: dict[str, object] = {}
    for name, value in changes.items():
        side, dot, inner = name.partition(".")
        if dot:
            sides[side][inner] = value
        else:
            fields[name] = value
    # The tests of the flag table check the set of fields, and that each flag's values fit its field.
    for side, values in sides.items():
        fields[side] = dataclasses.replace(TlsConfig(), **cast(dict[str, str], values))  # type: ignore[arg-type]
    fields.setdefault("data_dir", "")
    return dataclasses.replace(_DEFAULTS, **cast(dict[str, str], fields))  # type: ignore[arg-type]


def _fill_derived_settings(config: ServerConfig, default_host: DefaultHost, loaded: Loaded) -> ServerConfig:
    """Fill in settings that follow from others: advertised URLs, the cluster of one member, the data dir.

    Source: Config.UpdateDefaultClusterFromName.
    """
    peers, clients = config.initial_advertise_peer_urls, config.advertise_client_urls
    host, problem = "", ""
    try:
        host = default_host()
    except OSError as reason:
        problem = str(reason)
    is_host_advertised = False
    if host:
        for_peers = _advertise_host(host, peers, _DEFAULTS.initial_advertise_peer_urls, config.listen_peer_urls)
        for_clients = _advertise_host(host, clients, _DEFAULTS.advertise_client_urls, config.listen_client_urls)
        is_host_advertised = for_peers != peers or for_clients != clients
        peers, clients = for_peers, for_clients
    cluster = config.initial_cluster
    if config.name != DEFAULT_NAME and cluster == _DEFAULTS.initial_cluster:
        cluster = cluster_of_name(config.name, peers)
    if is_host_advertised:
        loaded.notes_after.append(Note("info", "detected default host for advertise", {"host": host}))
    if problem:
        loaded.notes_after.append(Note("info", "failed to detect default host", {"error": problem}))
    if config.name == DEFAULT_NAME and config.level.minor >= 6:
        loaded.notes.append(Note("warn", _DEFAULT_NAME_IS_RISKY, {"name": DEFAULT_NAME}))
    data_dir = config.data_dir
    if not data_dir:
        data_dir = f"{config.name}.etcd"
        loaded.notes_after.append(Note("warn", "'data-dir' was empty; using default", {"data-dir": data_dir}))
    return dataclasses.replace(
        config,
        initial_advertise_peer_urls=peers,
        advertise_client_urls=clients,
        initial_cluster=cluster,
        data_dir=data_dir,
    )


def _advertise_host(
    host: str, advertised: tuple[Url, ...], default: tuple[Url, ...], listened: tuple[Url, ...]
) -> tuple[Url, ...]:
    """The advertised URLs, with `host` in place of localhost if the listener is open to all addresses."""
    if advertised != default or not listened or listened[0].host != "0.0.0.0":
        return advertised
    return (parse_url(f"{advertised[0].scheme}://{host}:{listened[0].port}"),)
