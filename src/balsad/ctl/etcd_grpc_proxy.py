"""`etcd grpc-proxy start`: a gRPC proxy in front of the members, set up from its flags.

Source: etcd server/etcdmain/grpc_proxy.go.
"""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Coroutine, Sequence
from typing import TYPE_CHECKING, NoReturn

from balsad.base.go.quote import quote_go
from balsad.ctl.command import Command
from balsad.ctl.console import EXIT_ERROR, Console, Exit
from balsad.ctl.etcd_command import GRPC_PROXY, run
from balsad.ctl.etcd_gateway import discovered_endpoints
from balsad.ctl.flags import FlagSet
from balsad.server.env.event_loop import loop_factory
from balsad.server.observe import logs
from balsad.server.observe.logs import get_logger

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.server.proxy.settings import Settings
    from balsad.server.transport.tls.server import ServerTls

_DEFAULT_SEND_BYTES = 2 << 20
_DEFAULT_RECEIVE_BYTES = 0x7FFFFFFF
_DEFAULT_KEEPALIVE_INTERVAL_S = 7200.0
_DEFAULT_KEEPALIVE_TIMEOUT_S = 20.0
_UNLIMITED_STREAMS = 0xFFFFFFFF

_log = get_logger("balsad.main")


def main(arguments: Sequence[str]) -> None:
    """Run `etcd grpc-proxy ...` and end the process."""
    run(GRPC_PROXY, arguments, _start)


def _start(command: Command, console: Console) -> None:
    flags = command.merged_flags
    problem = _problem(flags)
    if problem:
        _fail(console, problem)
    logs.set_up(level="debug" if flags.on("debug") else "info")
    from balsad.server.config.server_config import StartError
    from balsad.server.env.descriptors import raise_descriptor_limit
    from balsad.server.env.heap import keep_freed_memory
    from balsad.server.proxy.serve import serve

    # Each client takes a file descriptor, and there may be thousands.
    raise_descriptor_limit()
    keep_freed_memory()
    try:
        settings = _settings(flags, console)
        with asyncio.Runner(loop_factory=loop_factory()) as runner:
            runner.run(_until_signal(serve(settings)))
    except StartError as error:
        _fail(console, str(error))


async def _until_signal(serving: Coroutine[None, None, None]) -> None:
    """Serve until a signal ends the process, also as the first process of a container."""
    loop = asyncio.get_running_loop()
    task = loop.create_task(serving)
    caught: list[signal.Signals] = []

    def stop(number: signal.Signals) -> None:
        caught.append(number)
        task.cancel()

    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop, number)
    try:
        await task
    except asyncio.CancelledError:
        if not caught:
            raise
        loop.remove_signal_handler(caught[0])
        signal.signal(caught[0], signal.SIG_DFL)
        os.kill(os.getpid(), caught[0])


def _problem(flags: FlagSet) -> str:
    """The error in the combination of flags, if any. Source: checkArgs."""
    prefix, ttl = flags.text("resolver-prefix"), flags.number("resolver-ttl")
    if prefix and ttl < 1:
        return f"invalid resolver-ttl {ttl}"
    if not prefix and ttl > 0:
        return f"invalid resolver-prefix {quote_go(prefix)}"
    if prefix and ttl > 0 and not flags.text("advertise-client-url"):
        return f"invalid advertise-client-url {quote_go('')}"
    if flags.on("auto-tls") and not flags.number("self-signed-cert-validity"):
        return "selfSignedCertValidity is invalid,it should be greater than 0"
    from balsad.server.config.checks import check_tls_versions
    from balsad.server.config.server_config import ConfigError

    low, high = flags.text("tls-min-version"), flags.text("tls-max-version")
    for name, version in (("tls-min-version", low), ("tls-max-version", high)):
        try:
            check_tls_versions(version, "", ())
        except ConfigError as error:
            return f"{name} is invalid: {error}"
    try:
        check_tls_versions(low, high, flags.texts("listen-cipher-suites"))
    except ConfigError as error:
        return str(error)
    return ""


def _fail(console: Console, text: str) -> NoReturn:
    console.error(text)
    raise Exit(EXIT_ERROR)


def _settings(flags: FlagSet, console: Console) -> Settings:
    """Build the proxy's settings from the flags, with its TLS contexts and endpoints. Raises: StartError."""
    from balsad.server.proxy.settings import Settings

    client_tls, scrape_tls = _client_tls(flags)
    tls = _server_tls(flags)
    endpoints = discovered_endpoints(flags, console, flags.text("cacert")) or flags.texts("endpoints")
    return Settings(
        listen_address=flags.text("listen-addr"),
        endpoints=tuple(endpoint.strip() for endpoint in endpoints),
        advertise_client_url=flags.text("advertise-client-url"),
        resolver_prefix=flags.text("resolver-prefix"),
        resolver_ttl_s=flags.number("resolver-ttl"),
        namespace=flags.text("namespace").encode("utf-8", "surrogateescape"),
        metrics_url=flags.text("metrics-addr"),
        # As in etcd's client, zero or less selects the default limit.
        send_bytes_max=flags.number("max-send-bytes") if flags.number("max-send-bytes") > 0 else _DEFAULT_SEND_BYTES,
        receive_bytes_max=flags.number("max-recv-bytes")
        if flags.number("max-recv-bytes") > 0
        else _DEFAULT_RECEIVE_BYTES,
        keepalive_min_time_s=flags.seconds("grpc-keepalive-min-time"),
        keepalive_interval_s=flags.seconds("grpc-keepalive-interval") or _DEFAULT_KEEPALIVE_INTERVAL_S,
        keepalive_timeout_s=flags.seconds("grpc-keepalive-timeout") or _DEFAULT_KEEPALIVE_TIMEOUT_S,
        tls=tls,
        client_tls=client_tls,
        scrape_tls=scrape_tls,
        proxy_tls=_own_client_tls(tls, flags.on("auto-tls")),
        streams_max=flags.number("max-concurrent-streams") or _UNLIMITED_STREAMS,
        member_keepalive_time_s=flags.seconds("dial-keepalive-time"),
        member_keepalive_timeout_s=flags.seconds("dial-keepalive-timeout") or _DEFAULT_KEEPALIVE_TIMEOUT_S,
        pings_idle_members=flags.on("permit-without-stream"),
        sync_interval_s=flags.seconds("endpoints-auto-sync-interval"),
        enable_pprof=flags.on("enable-pprof"),
        is_ordered=flags.on("experimental-serializable-ordering"),
        leasing_prefix=flags.text("experimental-leasing-prefix").encode("utf-8", "surrogateescape"),
    )


def _client_tls(flags: FlagSet) -> tuple[SSLContext | None, SSLContext | None]:
    """TLS contexts towards members: for gRPC and for HTTP."""
    ca, cert, key = flags.text("cacert"), flags.text("cert"), flags.text("key")
    skips = flags.on("insecure-skip-tls-verify")
    if not (ca or cert or key or skips):
        return None, None
    if skips:
        _log.warning(
            "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server TLS "
            "certificates. This option should be enabled only for testing purposes."
        )
    context = _context(ca, cert, key, skips, is_nameless=True)
    http_context = _context(ca, cert, key, skips)
    http_context.set_alpn_protocols(["http/1.1"])
    return context, http_context


def _context(ca: str, cert: str, key: str, skips: bool = False, *, is_nameless: bool = False) -> SSLContext:
    """A client context. `skips`: servers are not verified. `is_nameless`: `cert` must have no common name.

    Raises: StartError.
    """
    from balsad.base.tls.files import file_error
    from balsad.client.tls import client_context
    from balsad.server.config.server_config import StartError

    try:
        context = client_context(cacert=ca, cert=cert, key=key, insecure_skip_verify=skips)
        if cert and is_nameless:
            _check_nameless(cert)
    except (OSError, ValueError) as error:
        raise StartError(file_error(error)) from None
    return context


def _check_nameless(cert: str) -> None:
    """Refuse a certificate with a common name: members would take all clients for that user. Raises: StartError."""
    from balsad.base.tls.certificate import Certificate
    from balsad.base.tls.files import certificates_of
    from balsad.base.tls.names import common_name
    from balsad.server.config.server_config import StartError

    name = common_name(Certificate(certificates_of(cert)[0]).names)
    if name:
        raise StartError(f"cert has non empty Common Name ({name}): {cert}")


def _server_tls(flags: FlagSet) -> ServerTls | None:
    """The TLS context towards clients. Raises: StartError."""
    from balsad.server.config.checks import check_cipher_suites
    from balsad.server.config.server_config import StartError
    from balsad.server.transport.tls.revocation import RevocationList
    from balsad.server.transport.tls.server import ServerTls, why_unusable
    from balsad.server.transport.tls.suites import VERSIONS

    ca, cert, key = flags.text("trusted-ca-file"), flags.text("cert-file"), flags.text("key-file")
    if not (ca or cert or key):
        if not flags.on("auto-tls"):
            return None
        from balsad.server.env.real import real_env
        from balsad.server.transport.tls.self_signed import self_signed

        env = real_env()
        host = flags.text("listen-addr").rpartition(":")[0].strip("[]")
        directory = os.path.join(flags.text("data-dir"), "fixtures", "proxy")
        years = flags.number("self-signed-cert-validity")
        cert, key = self_signed(env.disk, env.clock.time(), directory, [host], years)
    revoked = flags.text("client-crl-file")
    if revoked and not os.path.exists(revoked):
        raise StartError(f"open {revoked}: no such file or directory")
    revocations = RevocationList(revoked) if revoked else None
    suites = tuple(flags.texts("listen-cipher-suites"))
    check_cipher_suites(suites)
    tls = ServerTls(
        cert_file=cert,
        key_file=key,
        trusted_ca_file=ca,
        revocations=revocations,
        min_version=VERSIONS[flags.text("tls-min-version") or "TLS1.2"],
        max_version=VERSIONS.get(flags.text("tls-max-version")),
        cipher_suites=suites,
    )
    unusable = why_unusable(tls)
    if unusable:
        raise StartError(unusable)
    _log.info("gRPC proxy server TLS", extra={"cert": cert, "key": key, "trusted-ca": ca})
    return tls


def _own_client_tls(tls: ServerTls | None, is_self_signed: bool) -> SSLContext | None:
    """The TLS context of the proxy as a client of itself."""
    if tls is None:
        return None
    return _context(tls.trusted_ca_file, tls.cert_file, tls.key_file, is_self_signed)
