"""Configuration validation, in etcd's order and with its error messages.

Source: etcd server/embed/config.go Validate, server/embed/etcd.go.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final

from balsad.base.go.cipher_suites import CIPHER_SUITES, TLS13_SUITES
from balsad.base.go.durations import HOUR, format_seconds, parse_duration
from balsad.base.go.quote import quote_go
from balsad.server.config.initial_cluster import check_founder, check_joiner
from balsad.server.config.server_config import EXISTING, NEW, PERIODIC, REVISION, ConfigError, ServerConfig, StartError
from balsad.server.config.urls import Url, is_ip, is_loopback

ELECTION_MS_MAX: Final = 50_000
SAMPLING_RATE_MAX: Final = 1_000_000
UNSET_ADVERTISE_URLS: Final = "--advertise-client-urls is required when --listen-client-urls is set explicitly"

_TLS_VERSIONS: Final = {"": 0, "TLS1.2": 0x0303, "TLS1.3": 0x0304}
_STAGES_WITHOUT_V2: Final = ("write-only", "write-only-skip-check", "write-only-drop-data", "gone")


def check(config: ServerConfig, *, advertise_unset: bool = False) -> None:
    """Check the configuration by itself, before anything is opened.

    `advertise_unset`: --listen-client-urls was given without --advertise-client-urls. Raises: ConfigError.
    """
    for urls in (
        config.listen_peer_urls,
        config.listen_client_urls,
        config.listen_client_http_urls,
        config.listen_metrics_urls,
        config.listen_ui_urls,
    ):
        _check_bind(urls)
    _check_ui_urls(config.listen_ui_urls)
    _check_advertised("--initial-advertise-peer-urls", config.initial_advertise_peer_urls)
    if not advertise_unset:
        _check_advertised("--advertise-client-urls", config.advertise_client_urls)
    _check_bootstrap_flags(config)
    _check_timing(config.heartbeat_interval_ms, config.election_timeout_ms)
    if advertise_unset:
        raise ConfigError(UNSET_ADVERTISE_URLS)
    if config.auto_compaction_mode not in ("", PERIODIC, REVISION):
        raise ConfigError(f"unknown auto-compaction-mode {quote_go(config.auto_compaction_mode)}")
    if config.enable_lease_checkpoint_persist and not config.enable_lease_checkpoint:
        raise ConfigError(
            "setting experimental-enable-lease-checkpoint-persist requires experimental-enable-lease-checkpoint"
        )
    if config.compact_hash_check_time_s <= 0:
        interval = format_seconds(config.compact_hash_check_time_s)
        raise ConfigError(f"--experimental-compact-hash-check-time must be >0 (set to {interval})")
    if config.enable_distributed_tracing:
        _check_tracing(config)
    check_tls_versions(config.tls_min_version, config.tls_max_version, config.cipher_suites)


def _check_ui_urls(urls: tuple[Url, ...]) -> None:
    for url in urls:
        if url.is_unix:
            raise ConfigError(f"--listen-ui-urls accepts only http and https URLs ({url})")
        if not url.is_secure and not is_loopback(url.host):
            raise ConfigError(f"--listen-ui-urls exposes all keys, so a non-local address requires https: {url}")


def _check_bootstrap_flags(config: ServerConfig) -> None:
    """Check that the flags name at most one source of the initial cluster, and that it is complete."""
    if config.initial_cluster_state not in (NEW, EXISTING):
        raise ConfigError(f"unexpected clusterState {quote_go(config.initial_cluster_state)}")
    bootstraps = (config.discovery, config.initial_cluster, config.discovery_srv, config.discovery_endpoints)
    if sum(1 for bootstrap in bootstraps if bootstrap) > 1:
        raise ConfigError(
            "multiple discovery or bootstrap flags are set. "
            'Choose one of "initial-cluster", "discovery" or "discovery-srv"'
        )
    v3_discovery_settings = (
        config.discovery_endpoints,
        config.discovery_token,
        config.discovery_cert,
        config.discovery_key,
        config.discovery_cacert,
        config.discovery_user,
        config.discovery_password,
    )
    if config.discovery_proxy and any(v3_discovery_settings):
        raise ConfigError(
            "both v2 discovery settings (discovery, discovery-proxy) and v3 discovery settings (discovery-token, "
            "discovery-endpoints, discovery-cert, discovery-key, discovery-cacert, discovery-user, "
            "discovery-password) are set"
        )
    if bool(config.discovery_token) != bool(config.discovery_endpoints):
        raise ConfigError("both --discovery-token and --discovery-endpoints must be set")
    if not all(config.discovery_endpoints):
        raise ConfigError("--discovery-endpoints must not contain empty endpoints")


def _check_tracing(config: ServerConfig) -> None:
    rate = config.distributed_tracing_sampling_rate
    if not 0 <= rate <= SAMPLING_RATE_MAX:
        limit = "positive" if rate < 0 else f"less than {SAMPLING_RATE_MAX}"
        # The misspelling is etcd's.
        raise ConfigError(f"distributed tracing configurition is not valid: (tracing sampling rate must be {limit})")
    if not config.distributed_tracing_address:
        raise ConfigError("--distributed-tracing-address is empty: set it to the HOST:PORT of a collector")


def _check_bind(urls: tuple[Url, ...]) -> None:
    for url in urls:
        if not url.is_unix and url.host != "localhost" and not is_ip(url.host):
            raise ConfigError(f"expected IP in URL for binding ({url})")


def _check_advertised(flag: str, urls: tuple[Url, ...]) -> None:
    for url in urls:
        if not url.host:
            listed = quote_go(",".join(map(str, urls)))
            raise ConfigError(f'{flag} {listed} must be "host:port" (unexpected empty host ({url}))')


def _check_timing(heartbeat_ms: int, election_ms: int) -> None:
    if heartbeat_ms == 0:
        raise ConfigError(f"--heartbeat-interval must be >0 (set to {heartbeat_ms}ms)")
    if election_ms == 0:
        raise ConfigError(f"--election-timeout must be >0 (set to {election_ms}ms)")
    if 5 * heartbeat_ms > election_ms:
        raise ConfigError(
            f"--election-timeout[{election_ms}ms] should be at least as 5 times as "
            f"--heartbeat-interval[{heartbeat_ms}ms]"
        )
    if election_ms > ELECTION_MS_MAX:
        raise ConfigError(
            f"--election-timeout[{election_ms}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
        )


def _tls_version(text: str) -> int:
    if text not in _TLS_VERSIONS:
        raise ConfigError(f"unexpected TLS version {quote_go(text)} (must be one of: TLS1.2, TLS1.3)")
    return _TLS_VERSIONS[text]


def check_tls_versions(min_version: str, max_version: str, cipher_suites: Sequence[str]) -> None:
    """Check that these settings fit each other; an empty version is the default. Raises: ConfigError."""
    low, high = _tls_version(min_version), _tls_version(max_version)
    if high and low > high:
        raise ConfigError(f"min version ({min_version}) is greater than max version ({max_version})")
    if low == _TLS_VERSIONS["TLS1.3"] and cipher_suites:
        raise ConfigError("cipher suites cannot be configured when only TLS1.3 is enabled")


def check_cipher_suites(names: Sequence[str]) -> None:
    """Raises: StartError."""
    for suite in names:
        if suite not in CIPHER_SUITES and suite not in TLS13_SUITES:
            raise StartError(f"unexpected TLS cipher suite {quote_go(suite)}")


def check_start(config: ServerConfig) -> None:
    """Checks that etcd does when it opens its listeners. Raises: StartError."""
    check_cipher_suites(config.cipher_suites)
    if config.client_tls.is_empty and not config.client_tls.auto_tls:
        for url in (*config.listen_client_urls, *config.listen_client_http_urls):
            if url.is_secure:
                raise StartError(
                    f"TLS key/cert (--cert-file, --key-file) must be provided for client url {url} with HTTPS scheme"
                )
    taken = {url.address for url in config.listen_client_urls}
    for url in config.listen_client_http_urls:
        if url.address in taken:
            raise StartError(
                f"cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {url}"
            )
    compaction_retention(config.auto_compaction_mode, config.auto_compaction_retention)
    if config.enable_v2 and config.v2_deprecation in _STAGES_WITHOUT_V2:
        raise StartError(f"--enable-v2 and --v2-deprecation={config.v2_deprecation} are mutually exclusive")


def compaction_retention(mode: str, retention: str) -> int:
    """Nanoseconds to keep (periodic) or revisions to keep (revision); 0 means no automatic compaction.

    Raises: StartError. Source: parseCompactionRetention.
    """
    if re.fullmatch(r"\+?[0-9]+", retention) and int(retention) < 1 << 63:
        if mode == REVISION:
            return int(retention)
        return int(retention) * HOUR if mode == PERIODIC else 0
    try:
        # In revision mode etcd interprets a duration's nanoseconds as a number of revisions.
        return parse_duration(retention or "0")
    except ValueError as problem:
        raise StartError(f"error parsing CompactionRetention: {problem}") from None


def check_bootstrap(config: ServerConfig, resolve: Callable[[str], str]) -> None:
    """Check the initial cluster of a member that bootstraps a new cluster; see `check_founder`. Raises: StartError."""
    try:
        check_founder(config.name, config.initial_advertise_peer_urls, config.initial_cluster_urls(), resolve)
    except ValueError as problem:
        raise StartError(str(problem)) from None


def check_join(config: ServerConfig) -> None:
    """Check the initial cluster of a member that joins an existing cluster. Raises: StartError."""
    try:
        check_joiner(config.name, config.initial_cluster_urls())
    except ValueError as problem:
        raise StartError(str(problem)) from None
    if config.discovery:
        raise StartError("discovery URL should not be set when joining existing initial cluster")
