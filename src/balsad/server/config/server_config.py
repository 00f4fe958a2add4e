"""ServerConfig: all settings of a member, as one frozen value.

Field names are the flags' names with underscores, units last. Zeros that mean "the default" are already replaced.
"""

from __future__ import annotations

import dataclasses
import os.path
from dataclasses import dataclass, field
from typing import Final

from balsad.server.config.urls import Url, format_url_map, is_ip, is_loopback, parse_url, parse_url_map
from balsad.server.config.versions import AUTO, LEVEL_3_5, LEVELS, Level

DEFAULT_NAME: Final = "default"
DEFAULT_PEER_URL: Final = "http://localhost:2380"
DEFAULT_CLIENT_URL: Final = "http://localhost:2379"
DEFAULT_QUOTA_BYTES: Final = 2 * 1024 * 1024 * 1024
NEW: Final = "new"
EXISTING: Final = "existing"
PERIODIC: Final = "periodic"
REVISION: Final = "revision"
LOG_ROTATION: Final = '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'


class ConfigError(Exception):
    """An error in the configuration, with the text that etcd logs."""


class FileValueError(Exception):
    """An invalid value that etcd reports on stderr, without a log line."""


class StartError(Exception):
    """A reason why the member cannot start, with the text that etcd logs.

    `headline` is the fatal line's message, where etcd has one that says more than "discovery failed".
    """

    def __init__(self, text: str, headline: str = "") -> None:
        super().__init__(text)
        self.headline = headline


class ClusterFullError(StartError):
    """The new cluster is complete without this member, which becomes its proxy by `--discovery-fallback`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsConfig:
    """Certificates and their checks, for clients or for peers."""

    cert_file: str = ""
    key_file: str = ""
    client_cert_file: str = ""  # presented to other servers in place of cert_file
    client_key_file: str = ""
    client_cert_auth: bool = False
    trusted_ca_file: str = ""
    crl_file: str = ""
    allowed_cns: tuple[str, ...] = ()
    allowed_hostnames: tuple[str, ...] = ()
    skip_client_san_verification: bool = False
    auto_tls: bool = False

    @property
    def is_empty(self) -> bool:
        return not self.cert_file and not self.key_file

    @property
    def is_generated(self) -> bool:
        """Whether the member creates its own certificate. As in etcd, all other settings here then have no effect."""
        return self.auto_tls and self.is_empty

    @property
    def authenticates_clients(self) -> bool:
        return self.client_cert_auth and not self.is_generated


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerConfig:
    # the release of etcd
    etcd_level: str = AUTO  # or the name of a level
    found_level: str = ""  # the level that `auto` resolved to
    unset: frozenset[str] = field(default=frozenset(), compare=False)  # fields left to a derived default

    # the member
    name: str = DEFAULT_NAME
    data_dir: str = "default.etcd"
    wal_dir: str = ""
    snapshot_count: int = 100_000
    snapshot_catchup_entries: int = 5_000
    heartbeat_interval_ms: int = 100
    election_timeout_ms: int = 1_000
    initial_election_tick_advance: bool = True
    listen_peer_urls: tuple[Url, ...] = (parse_url(DEFAULT_PEER_URL),)
    listen_client_urls: tuple[Url, ...] = (parse_url(DEFAULT_CLIENT_URL),)
    listen_client_http_urls: tuple[Url, ...] = ()
    listen_metrics_urls: tuple[Url, ...] = ()
    listen_ui_urls: tuple[Url, ...] = ()
    max_snapshots: int = 5  # 0: keep all
    max_wals: int = 5  # 0: keep all
    quota_backend_bytes: int = DEFAULT_QUOTA_BYTES  # negative: no quota
    backend_bbolt_freelist_type: str = "map"
    backend_batch_interval_s: float = 0.1
    backend_batch_limit: int = 10_000
    max_txn_ops: int = 128
    max_request_bytes: int = 1_572_864
    max_concurrent_streams: int = 0xFFFF_FFFF
    grpc_keepalive_min_time_s: float = 5.0
    grpc_keepalive_interval_s: float = 7_200.0
    grpc_keepalive_timeout_s: float = 20.0
    socket_reuse_port: bool = False
    socket_reuse_address: bool = False
    raft_read_timeout_s: float = 5.0
    raft_write_timeout_s: float = 5.0
    set_member_local_addr: bool = False

    # the cluster
    initial_advertise_peer_urls: tuple[Url, ...] = (parse_url(DEFAULT_PEER_URL),)
    initial_cluster: str = f"{DEFAULT_NAME}={DEFAULT_PEER_URL}"
    initial_cluster_state: str = NEW
    initial_cluster_token: str = "etcd-cluster"
    advertise_client_urls: tuple[Url, ...] = (parse_url(DEFAULT_CLIENT_URL),)
    discovery: str = ""
    discovery_fallback: str = "proxy"
    discovery_proxy: str = ""
    discovery_srv: str = ""
    discovery_srv_name: str = ""
    discovery_endpoints: tuple[str, ...] = ()
    discovery_token: str = ""
    discovery_dial_timeout_s: float = 2.0
    discovery_request_timeout_s: float = 5.0
    discovery_keepalive_time_s: float = 2.0
    discovery_keepalive_timeout_s: float = 6.0
    discovery_insecure_transport: bool = True
    discovery_insecure_skip_tls_verify: bool = False
    discovery_cert: str = ""
    discovery_key: str = ""
    discovery_cacert: str = ""
    discovery_user: str = ""
    discovery_password: str = field(default="", repr=False)
    strict_reconfig_check: bool = True
    pre_vote: bool = True
    max_learners: int = 1
    auto_compaction_retention: str = "0"
    auto_compaction_mode: str = PERIODIC
    # etcd has it off since 3.4. Here it is on, for compatibility with clients that use /v2/keys without a flag.
    enable_v2: bool = True
    v2_deprecation: str = "not-yet"

    # security
    client_tls: TlsConfig = TlsConfig()
    peer_tls: TlsConfig = TlsConfig()
    self_signed_cert_validity_years: int = 1
    cipher_suites: tuple[str, ...] = ()  # Go's names
    tls_min_version: str = "TLS1.2"
    tls_max_version: str = ""  # empty: the newest
    cors: tuple[str, ...] = ("*",)
    host_whitelist: tuple[str, ...] = ("*",)
    auth_token: str = "simple"
    bcrypt_cost: int = 10
    auth_token_ttl_s: int = 300

    # monitoring
    enable_pprof: bool = False
    metrics: str = "basic"
    enable_grpc_gateway: bool = True
    logger: str = "zap"
    log_outputs: tuple[str, ...] = ("default",)
    log_level: str = "info"
    log_format: str = "json"
    enable_log_rotation: bool = False
    log_rotation_config_json: str = LOG_ROTATION
    enable_distributed_tracing: bool = False
    distributed_tracing_address: str = "localhost:4317"
    distributed_tracing_service_name: str = "etcd"
    distributed_tracing_instance_id: str = ""
    distributed_tracing_sampling_rate: int = 0
    audit_log_path: str = ""  # empty: none
    audit_log_reads: bool = False
    audit_log_max_size_mb: int = 100
    audit_log_max_backups: int = 10  # 0: all
    audit_log_compress: bool = False

    # checks and housekeeping
    initial_corrupt_check: bool = False
    corrupt_check_time_s: float = 0.0  # 0: never
    compact_hash_check: bool = False
    compact_hash_check_time_s: float = 60.0
    enable_lease_checkpoint: bool = False
    enable_lease_checkpoint_persist: bool = False
    compaction_batch_limit: int = 1_000
    compaction_sleep_interval_s: float = 0.01
    watch_progress_notify_interval_s: float = 600.0
    warning_apply_duration_s: float = 0.1
    warning_unary_request_duration_s: float = 0.3
    downgrade_check_time_s: float = 5.0
    bootstrap_defrag_threshold_megabytes: int = 0  # 0: never
    memory_mlock: bool = False
    value_cache_bytes: int = 256 << 20  # of values of current revisions in memory; 0: none
    txn_mode_write_with_shared_buffer: bool = True
    stop_grpc_service_on_defrag: bool = False
    fast_lease_keep_alive: bool = True
    feature_gates: str = ""
    experimental_enable_v2v3: str = ""
    unsafe_no_fsync: bool = False
    force_new_cluster: bool = False

    # the v2 proxy
    proxy: str = "off"
    proxy_failure_wait_ms: int = 5_000
    proxy_refresh_interval_ms: int = 30_000
    proxy_dial_timeout_ms: int = 1_000
    proxy_write_timeout_ms: int = 5_000
    proxy_read_timeout_ms: int = 0

    # memory budgets
    memory_limit_bytes: int = 0  # 0: that of the cgroup, if any
    raft_log_budget_bytes: int = 0  # this and the next two: 0 for a default, see budgets.py
    backend_budget_bytes: int = 0
    client_budget_bytes: int = 0
    # Add new fields here, at the end: the positions of the others are part of the released interface.

    @property
    def level(self) -> Level:
        """The member's level: the etcd release whose protocol and behaviour it emulates."""
        if self.etcd_level == AUTO:
            return LEVELS[self.found_level or LEVEL_3_5.name]
        return LEVELS[self.etcd_level]

    def at_level(self, level: Level) -> ServerConfig:
        """This configuration at another level, with that level's defaults."""
        return dataclasses.replace(
            self,
            found_level=level.name,
            snapshot_count=level.snapshot_count if "snapshot_count" in self.unset else self.snapshot_count,
            discovery_fallback=(
                level.discovery_fallback if "discovery_fallback" in self.unset else self.discovery_fallback
            ),
        )

    @property
    def refuses_v2_content(self) -> bool:
        """Whether the member refuses to start if the v2 tree contains anything but membership data."""
        if self.v2_deprecation == "write-only-skip-check":
            return False
        return not self.level.has_v2 or self.v2_deprecation != "not-yet"

    @property
    def serves_v2(self) -> bool:
        return self.enable_v2 and self.level.has_v2

    @property
    def misses_v2(self) -> bool:
        """Whether v2 was explicitly enabled at a level that does not support it."""
        return self.enable_v2 and "enable_v2" not in self.unset and not self.level.has_v2

    @property
    def election_ticks(self) -> int:
        """Number of heartbeat intervals without a leader after which an election begins."""
        return self.election_timeout_ms // self.heartbeat_interval_ms

    @property
    def tick_s(self) -> float:
        return self.heartbeat_interval_ms / 1000

    @property
    def election_timeout_s(self) -> float:
        """The election timeout as raft applies it: a whole number of ticks."""
        return self.election_ticks * self.heartbeat_interval_ms / 1000

    @property
    def request_timeout_s(self) -> float:
        """Timeout of requests: 5 s for queues and disks, and two elections. Source: ServerConfig.ReqTimeout."""
        return 5.0 + 2 * self.election_timeout_s

    @property
    def peer_dial_timeout_s(self) -> float:
        return 1.0 + self.election_timeout_s

    @property
    def min_lease_ttl_s(self) -> int:
        """The minimum lease TTL, which outlasts an election: 3/2 election timeouts, rounded up to whole seconds."""
        ticks_ms = (3 * self.election_ticks) // 2 * self.heartbeat_interval_ms
        return -(-ticks_ms // 1000)

    @property
    def is_new_cluster(self) -> bool:
        return self.initial_cluster_state == NEW

    @property
    def member_local_address(self) -> str:
        """The source address of connections to other members; empty leaves the choice to the system."""
        if not self.set_member_local_addr:
            return ""
        hosts = [url.host for url in self.initial_advertise_peer_urls if is_ip(url.host)]
        return next((host for host in hosts if not is_loopback(host) and host not in ("0.0.0.0", "::")), "")

    @property
    def member_dir(self) -> str:
        return os.path.join(self.data_dir, "member")

    @property
    def extensive_metrics(self) -> bool:
        return self.metrics == "extensive"

    def initial_cluster_urls(self) -> dict[str, tuple[Url, ...]]:
        """Peer URLs of each member of the initial cluster, by name.

        Raises: StartError.
        """
        try:
            return parse_url_map(self.initial_cluster)
        except ValueError as problem:
            raise StartError(f"error setting up initial cluster: {problem}") from None

    def allows_origin(self, origin: str) -> bool:
        """Whether a page from `origin` may read our responses."""
        return not self.cors or "*" in self.cors or origin in self.cors

    def allows_host(self, host: str) -> bool:
        """Whether a plain HTTP request may name `host`."""
        return not self.host_whitelist or "*" in self.host_whitelist or host in self.host_whitelist


def cluster_of_name(name: str, urls: tuple[Url, ...]) -> str:
    """The initial cluster that consists of only this member."""
    return format_url_map({name or DEFAULT_NAME: urls})
