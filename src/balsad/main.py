"""Startup and shutdown of a member: `run(config, env)`.

bind ports --> ask the others --> Member (files, state) --> replay, election, publish --> serve clients --> ... --> end
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import gc
import logging
import os
import signal
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Final

from balsad.base.go.errors import reason as reason_of
from balsad.base.sandbox import with_sandbox_hint
from balsad.server.api.audit.recorder import open_recorder
from balsad.server.api.mount import mount
from balsad.server.api.tracing import open_tracing
from balsad.server.config.budgets import MEMORY_LIMIT_BYTES_MIN, budgets_of
from balsad.server.config.checks import check_bootstrap
from balsad.server.config.resolve import resolve_patiently
from balsad.server.config.server_config import ServerConfig, StartError
from balsad.server.config.start_fields import start_fields
from balsad.server.config.urls import Url
from balsad.server.core.bootstrap import ExistingCluster, is_founding, needs_existing
from balsad.server.core.levels import find_level
from balsad.server.core.log.busy_poll import BusyPoll
from balsad.server.core.member import Member
from balsad.server.core.scrape import copy_sweep_counts
from balsad.server.discovery.find import discovers, find_initial_cluster
from balsad.server.env.cgroup import memory_limit
from balsad.server.env.cycle_sweep import CycleSweep
from balsad.server.env.descriptors import descriptor_limit, raise_descriptor_limit
from balsad.server.env.event_loop import loop_factory
from balsad.server.env.locked_memory import lock_memory
from balsad.server.env.portable import usable_cpus
from balsad.server.env.real import real_env
from balsad.server.env.systemd import notify
from balsad.server.lease.lessor import Lease
from balsad.server.membership.ids import format_id
from balsad.server.membership.versions import IncompatibleVersionError
from balsad.server.mvcc.watcher_group import Watcher
from balsad.server.observe.limit_log import LimitLog
from balsad.server.observe.logs import log_loop_exception
from balsad.server.peer.joining import check_not_bootstrapped, find_cluster
from balsad.server.peer.listener import PeerListener
from balsad.server.peer.member_adapter import MemberPeers
from balsad.server.peer.peer_client import PeerClient
from balsad.server.peer.running_members import warn_of_running
from balsad.server.peer.server import peer_server
from balsad.server.raft.errors import RaftPanic
from balsad.server.raft.messages import Entry
from balsad.server.storage.errors import StorageError
from balsad.server.transport.budget import ClientBudget
from balsad.server.transport.limits import DESCRIPTORS_RESERVED, Limits, Shares, share_descriptors
from balsad.server.transport.ports import bind, listen
from balsad.server.transport.rpc_server import RpcServer
from balsad.server.transport.tls.expiry import export_expiry
from balsad.server.transport.tls.listeners import client_tls
from balsad.server.transport.tls.peer import PeerTls

if TYPE_CHECKING:
    from balsad.server.api.audit.recorder import Recorder
    from balsad.server.api.tracing.calls import Tracing
    from balsad.server.env.protocols import Env
    from balsad.server.transport.tls.server import ServerTls

log = logging.getLogger(__name__)

DRAIN_S: Final = 0.5
"""Grace period for calls in progress. Watches never end by themselves, so with any open a shutdown takes this long."""
RECOMMENDED_REQUEST_BYTES_MAX: Final = 10 << 20
RECOMMENDED_QUOTA_BYTES_MAX: Final = 8 << 30
# The collector checks the objects that puts create twice, for a few milliseconds each, and never again: checking a
# million keys would delay requests noticeably. `CycleSweep` finds the garbage among older objects.
GC_THRESHOLDS: Final = (3_000, 3, 1 << 30)

BoundUrls = list[tuple[Url, socket.socket]]


async def run(
    config: ServerConfig,
    env: Env,
    *,
    owns_process: bool = True,
    ready: Callable[[], None] | None = None,
) -> None:
    """Run one member until cancelled; everything that it starts has ended when it returns.

    `owns_process`: whether it may tune Python's garbage collector, busy-poll and notify systemd. `ready` is called once
    clients are served.

    Raises: StartError, StorageError.
    """
    outcome = _Outcome(config.data_dir)
    config = dataclasses.replace(config, memory_limit_bytes=config.memory_limit_bytes or memory_limit())
    try:
        async with contextlib.AsyncExitStack() as stack:
            # Ports first: a member that cannot be reached must not touch its data.
            servers = _Servers(config, stack)
            if config.memory_mlock:
                _lock_memory()
            recorder, tracing = _open_audit_and_tracing(config, env, stack)
            tls = client_tls(config, env)
            config = find_level(await _find_initial_cluster(config, env), env.disk)
            peer_tls = _start_log(config, env)
            asker = PeerClient(
                peer_tls, dial_timeout_s=config.peer_dial_timeout_s, local_address=config.member_local_address
            )
            existing = await _ask_others(config, env, asker)
            # Only after the requests to the others: members that start a new cluster together would wait for each
            # other.
            servers.let_peers_wait()
            peers = MemberPeers(asker, peer_tls)
            member = Member(
                config,
                env,
                outcome.failed,
                existing=existing,
                peers=peers,
                audit=recorder,
                flush=servers.grpc.flush,
                hang_up=servers.hang_up,
                removed=outcome.removed,
            )
            config = member.config
            servers.open_to_peers(member, peers, peer_tls)
            mount(member, servers.grpc, servers.pages, servers.metrics, recorder, peers.links.append_counts)
            export_expiry(member.metrics, tls, peer_tls.files if peer_tls else None)
            if tracing is not None:
                tracing.trace(servers.grpc, config.level)
            if config.listen_ui_urls:
                _mount_ui(member, servers, stack)
            await stack.enter_async_context(_ended(member, peers, servers))
            await _join_cluster(member, peers, servers, outcome)
            if not outcome.is_removed:
                log.info("ready to serve client requests")
                await servers.serve_clients(tls)
                if owns_process:
                    _take_process(member, stack)
                if ready is not None:
                    ready()
                await outcome.wait()
            # The member was removed from the cluster: shut down as after a cancellation, and return normally.
            raise asyncio.CancelledError
    except asyncio.CancelledError:
        if not outcome.is_removed:
            raise


@contextlib.asynccontextmanager
async def _ended(member: Member, peers: MemberPeers, servers: _Servers) -> AsyncIterator[None]:
    """Stop the member normally when cancelled. After a failure write nothing more, as memory and disk may differ."""
    is_graceful = False
    log_fields = {"name": member.config.name, "data-dir": member.config.data_dir}

    async def shut_down() -> None:
        if is_graceful:
            await servers.drain(DRAIN_S, member.hand_over)
            await member.stop()
        else:
            await servers.drain(0)
            await member.abandon()
        peers.stop()
        servers.peers.close()
        await peers.links.wait_closed()
        if is_graceful:
            log.info("closed etcd server", extra=log_fields)

    try:
        yield
    except asyncio.CancelledError:
        is_graceful = True
        log.info("closing etcd server", extra=log_fields)
        raise
    finally:
        # A removed member is often stopped while it shuts down. That cancellation must not leave its files open.
        shutdown = asyncio.ensure_future(shut_down())
        while not shutdown.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([shutdown])
        shutdown.result()


class _Outcome:
    """Handle a member that ends without being cancelled: by a failure, or by its removal from the cluster."""

    def __init__(self, data_dir: str) -> None:
        loop = asyncio.get_running_loop()
        self._data_dir = data_dir
        self._failed: asyncio.Future[None] = loop.create_future()
        self._removed: asyncio.Future[None] = loop.create_future()
        loop.set_exception_handler(self._on_loop_exception)

    def failed(self, error: BaseException) -> None:
        """Record the member's first fatal error, which `wait` then raises."""
        if isinstance(error, OSError):
            error = StorageError(error.filename or self._data_dir, reason_of(error))
        if not self._failed.done():
            self._failed.set_exception(error)

    def removed(self) -> None:
        if not self._removed.done():
            self._removed.set_result(None)

    @property
    def is_removed(self) -> bool:
        return self._removed.done()

    async def wait(self, *others: asyncio.Future[None]) -> None:
        """Wait until the member is removed, or one of `others` is done. Raises the member's failure."""
        futures = (*others, self._removed, self._failed)
        await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
        for future in futures:
            if future.done():
                await future

    def _on_loop_exception(self, loop: asyncio.AbstractEventLoop, context: Mapping[str, object]) -> None:
        log_loop_exception(loop, context)
        error = context.get("exception")
        if isinstance(error, StorageError):
            # A client's read has found the error.
            self.failed(error)


def _by_address(urls: tuple[Url, ...]) -> list[Url]:
    """One URL for each address. An address with http and https becomes http, as plain listeners accept TLS, too."""
    chosen: dict[str, Url] = {}
    for url in urls:
        if url.address not in chosen or not url.is_secure:
            chosen[url.address] = url
    return list(chosen.values())


class _Servers:
    """The servers for clients and other members.

    `grpc` serves the client URLs, `pages` plain HTTP (it is `grpc` without --listen-client-http-urls), `metrics` the
    metrics URLs and `ui` the web UI. They share one client budget.
    """

    peers: PeerListener

    def __init__(self, config: ServerConfig, stack: contextlib.AsyncExitStack) -> None:
        """Bind all ports; `stack` closes them. Clients that connect from now on wait. Raises: StartError."""

        def bind_all(urls: Iterable[Url]) -> BoundUrls:
            return [
                (url, stack.enter_context(bind(url.address, is_unix=url.is_unix, reuse_port=config.socket_reuse_port)))
                for url in urls
            ]

        log.info("configuring peer listeners", extra={"listen-peer-urls": _texts(config.listen_peer_urls)})
        self._peer_ports = bind_all(config.listen_peer_urls)
        log.info("configuring client listeners", extra={"listen-client-urls": _texts(config.listen_client_urls)})
        self._client_ports, self._page_ports, self._metrics_ports, self._ui_ports = (
            [(url, listen(bound)) for url, bound in bind_all(urls)]
            for urls in (
                _by_address(config.listen_client_urls),
                config.listen_client_http_urls,
                config.listen_metrics_urls,
                config.listen_ui_urls,
            )
        )
        self._shares = _share_descriptors()
        limits = _limits(config, self._shares)
        budget = ClientBudget(limits.held_bytes_max, LimitLog())
        self._all = [RpcServer(limits=limits, scheduler=asyncio.get_running_loop(), budget=budget) for _ in range(4)]
        self.grpc, self.pages, self.metrics, self.ui = self._all
        if self._page_ports:
            # With separate URLs for HTTP, client URLs only serve gRPC.
            self.pages.serves_grpc = self.grpc.serves_http = False
        else:
            self.pages = self.grpc

    def let_peers_wait(self) -> None:
        """Let other members connect; they wait for a response until the member serves. Raises: StartError."""
        for _, bound in self._peer_ports:
            listen(bound)

    def open_to_peers(self, member: Member, peers: MemberPeers, tls: PeerTls | None) -> None:
        """Create the listener for other members. It accepts no connection until `serve_peers`."""
        self.peers = peer_server(
            peers.links,
            peers,
            disk=member.env.disk,
            snapshotter=member.booted.snapshotter,
            tls=tls,
            http2=self.grpc.adopt if member.config.level.serves_clients_at_peer_urls else None,
            connections_max=self._shares.peers,
        )

    async def serve_peers(self) -> None:
        for url, bound in self._peer_ports:
            await self.peers.listen_bound(bound, secure=url.is_secure)
            log.info("serving peer traffic", extra={"address": url.address})

    async def serve_clients(self, tls: ServerTls | None) -> None:
        for url, bound in self._client_ports:
            # Clients with certificates use TLS for a loopback address without a scheme.
            await self.grpc.listen_bound(bound, tls if url.is_secure else None, tls)
            _log_serving(url, "grpc" if self._page_ports else "grpc+http")
        for url, bound in self._page_ports:
            await self.pages.listen_bound(bound, tls if url.is_secure else None)
            _log_serving(url, "http")
        for url, bound in self._metrics_ports:
            await self.metrics.listen_bound(bound, tls if url.is_secure else None)
        for url, bound in self._ui_ports:
            await self.ui.listen_bound(bound, tls if url.is_secure else None)
            log.info("serving the web UI", extra={"address": str(url)})

    def hang_up(self) -> None:
        """Drop all connections, with their queued responses."""
        for server in self._all:
            server.abort()
        self.peers.close()

    async def drain(self, grace_s: float, before_end: Callable[[], Awaitable[None]] | None = None) -> None:
        """Accept no more clients, and give gRPC calls in progress `grace_s` seconds.

        `before_end` is passed on to `RpcServer.drain`. A graceful shutdown uses it for `Member.hand_over`.
        """
        for server in self._all:
            for listener in server.listeners:
                listener.close()
        await self.grpc.drain(grace_s, before_end)
        for server in self._all[1:]:
            await server.drain(0)


# Steps of the start.


def _lock_memory() -> None:
    """Raises: StartError."""
    try:
        lock_memory()
    except OSError as error:
        cure = "--memory-mlock needs 'ulimit -l unlimited', with systemd LimitMEMLOCK=infinity"
        raise StartError(f"mlock error: {reason_of(error)}; {cure}") from None


def _open_audit_and_tracing(
    config: ServerConfig, env: Env, stack: contextlib.AsyncExitStack
) -> tuple[Recorder | None, Tracing | None]:
    """Open the audit log and the trace exporter, if they are configured; `stack` closes them."""
    recorder = open_recorder(config, env.clock)
    if recorder is not None:
        stack.callback(recorder.close)
    tracing = open_tracing(config)
    if tracing is not None:
        stack.callback(tracing.close)
    return recorder, tracing


def _start_log(config: ServerConfig, env: Env) -> PeerTls | None:
    """Log the start; returns the TLS settings for other members."""
    initialized = env.disk.is_dir(config.member_dir)
    _warn_of_sizes(config)
    fields = start_fields(config, member_initialized=initialized, usable_cpus=usable_cpus())
    log.info("starting an etcd server", extra=fields)
    budgets = {f"{name.replace('_', '-')}-bytes": size for name, size in dataclasses.asdict(budgets_of(config)).items()}
    log.info("memory budgets", extra={"memory-limit-bytes": config.memory_limit_bytes, **budgets})
    if config.set_member_local_addr and not config.member_local_address:
        urls = _texts(config.initial_advertise_peer_urls)
        text = "unable to set a member local address due to lack of suitable local addresses"
        log.warning(text, extra={"advertise-peer-urls": urls})
    peer_tls = PeerTls.from_config(config, env)
    if peer_tls is not None and config.discovery_srv and not config.peer_tls.trusted_ca_file:
        # Members found by DNS must have certificates of the requested domain.
        peer_tls.server_name = config.discovery_srv
    return peer_tls


async def _ask_others(config: ServerConfig, env: Env, asker: PeerClient) -> ExistingCluster | None:
    """Ask the other members whether this one may start; returns the cluster that it joins. Raises: StartError."""
    if is_founding(config, env):
        await asyncio.to_thread(check_bootstrap, config, resolve_patiently)
        await check_not_bootstrapped(config, asker)
    if config.force_new_cluster:
        await warn_of_running(config, env.disk, asker)
    return await find_cluster(config, asker) if needs_existing(config, env) else None


def _mount_ui(member: Member, servers: _Servers, stack: contextlib.AsyncExitStack) -> None:
    """Add the handlers of the web UI; `stack` closes them."""
    from balsad.balsadm.ui.in_member import open_pages

    stack.callback(open_pages(servers.ui, member.config, servers.grpc, member.metrics, member.auth))


async def _join_cluster(member: Member, peers: MemberPeers, servers: _Servers, outcome: _Outcome) -> None:
    """Serve other members and start raft; returns when the member has published its attributes or was removed."""
    await servers.serve_peers()
    if member.config.initial_corrupt_check and not member.booted.is_new:
        await peers.corruption.check_start()
    published: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    _log_urls(member.config, member)
    member.start(lambda: published.set_result(None))
    member.snapshots.begin_purge()  # a member that restarts often never reaches the regular purge
    await outcome.wait(published)


def _take_process(member: Member, stack: contextlib.AsyncExitStack) -> None:
    """Tune a process that only runs this member."""
    # Existing objects live long, so the collector need not check them again.
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    sweep = CycleSweep(records=(Entry, Lease, Watcher))
    sweep.start()
    stack.callback(sweep.stop)
    member.metrics.on_scrape.append(lambda: copy_sweep_counts(member.metrics, sweep))
    if usable_cpus() > 1:
        member.driver.busy_poll = BusyPoll()
    notify()


async def _find_initial_cluster(config: ServerConfig, env: Env) -> ServerConfig:
    """The configuration with the other members, found by discovery if needed. Raises: StartError."""
    if is_founding(config, env) or needs_existing(config, env):
        return await find_initial_cluster(config)
    if discovers(config):
        log.warning(
            "discovery token is ignored since cluster already initialized; valid logs are found",
            extra={"wal-dir": config.wal_dir or os.path.join(config.member_dir, "wal")},
        )
    return config


def _log_urls(config: ServerConfig, member: Member) -> None:
    log.info(
        "now serving peer/client/metrics",
        extra={
            "local-member-id": format_id(member.service.member_id),
            "initial-advertise-peer-urls": _texts(config.initial_advertise_peer_urls),
            "listen-peer-urls": _texts(config.listen_peer_urls),
            "advertise-client-urls": _texts(config.advertise_client_urls),
            "listen-client-urls": _texts(config.listen_client_urls),
            "listen-metrics-urls": _texts(config.listen_metrics_urls),
        },
    )


def _log_serving(url: Url, traffic: str) -> None:
    how = "securely" if url.is_secure else "insecurely; this is strongly discouraged!"
    log.info("serving client traffic " + how, extra={"traffic": traffic, "address": url.address})


def _texts(urls: tuple[Url, ...]) -> list[str]:
    return [str(url) for url in urls]


def _warn_of_sizes(config: ServerConfig) -> None:
    if 0 < config.memory_limit_bytes < MEMORY_LIMIT_BYTES_MIN:
        log.warning(
            "memory limit is too low for a member; --memory-limit-bytes is in bytes",
            extra={"memory-limit-bytes": config.memory_limit_bytes, "minimum-bytes": MEMORY_LIMIT_BYTES_MIN},
        )
    if config.max_request_bytes > RECOMMENDED_REQUEST_BYTES_MAX:
        log.warning(
            "exceeded recommended request limit",
            extra={
                "max-request-bytes": config.max_request_bytes,
                "recommended-request-bytes": RECOMMENDED_REQUEST_BYTES_MAX,
            },
        )
    if config.quota_backend_bytes > RECOMMENDED_QUOTA_BYTES_MAX:
        log.warning(
            "quota exceeds the maximum value",
            extra={
                "quota-size-bytes": config.quota_backend_bytes,
                "quota-maximum-size-bytes": RECOMMENDED_QUOTA_BYTES_MAX,
            },
        )


def _share_descriptors() -> Shares:
    """Divide the file descriptors. Raises: StartError. Source: embed configureClientListeners."""
    limit = descriptor_limit()
    if limit <= DESCRIPTORS_RESERVED:
        raise StartError(
            "file descriptor limit of etcd process is too low; please set higher: "
            f"limit {limit}, recommended-limit {DESCRIPTORS_RESERVED}"
        )
    return share_descriptors(limit)


def _limits(config: ServerConfig, shares: Shares) -> Limits:
    """Derive the limits of the client servers from the configuration and the share of file descriptors."""
    message_bytes_max = config.max_request_bytes + 512 * 1024
    # A smaller budget would close connections with a single request of the permitted size.
    budget = max(budgets_of(config).clients, 4 * message_bytes_max)
    return Limits(
        connections_max=shares.clients,
        message_bytes_max=message_bytes_max,
        held_bytes_max=budget,
        crowd_bytes=budget // 16,
        behind_bytes=budget // 4,
        streams_max=config.max_concurrent_streams,
        ping_interval_s_min=config.grpc_keepalive_min_time_s,
        keepalive_time_s=config.grpc_keepalive_interval_s,
        keepalive_timeout_s=config.grpc_keepalive_timeout_s,
    )


# The process.


def serve(config: ServerConfig) -> int:
    """Run a member until a signal or a failure ends it; returns the exit code."""
    raise_descriptor_limit()
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        return runner.run(_serve(config))


def serve_proxy(config: ServerConfig) -> int:
    """Run the HTTP proxy until a signal ends it. Raises: StartError."""
    from balsad.server.proxy.v2_serve import serve_v2

    raise_descriptor_limit()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    env = real_env()
    with asyncio.Runner(loop_factory=loop_factory()) as runner:
        runner.run(serve_v2(config, env, client_tls(config, env)))
    return 0


async def _serve(config: ServerConfig) -> int:
    """Run the member until it ends, and return the exit code. After a signal, end the process by that signal."""
    loop = asyncio.get_running_loop()
    running = asyncio.ensure_future(run(config, real_env()))
    caught: list[signal.Signals] = []

    def stop(number: signal.Signals) -> None:
        log.info("received signal; shutting down", extra={"signal": (signal.strsignal(number) or str(number)).lower()})
        caught.append(number)
        running.cancel()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop, number)
    try:
        await running
    except asyncio.CancelledError:
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.remove_signal_handler(number)
        if os.getpid() == 1:
            # The first process of a container cannot end itself by a signal.
            return 0
        # Let the parent process see the signal.
        signal.signal(caught[0], signal.SIG_DFL)
        os.kill(os.getpid(), caught[0])
    except (StorageError, RaftPanic, AssertionError, IncompatibleVersionError) as error:
        reason = with_sandbox_hint(str(error)) if isinstance(error, StorageError) else error
        log.critical("the member cannot continue", extra={"error": reason})
        return 1
    return 0
