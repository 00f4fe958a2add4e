"""Context of a command of etcdctl: its flags, client, printer and clock.

Flags that were not given are taken from ETCDCTL_* as soon as a client is
needed, not before: `etcdctl version` uses none of them.

The *layout* is the etcd release whose output format is printed; see layouts.py.

Source: etcd etcdctl/ctlv3/command/global.go, pkg/flags/flag.go.
"""

from __future__ import annotations

import os
from collections.abc import Coroutine
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from balsad.ctl.console import (
    EXIT_BAD_ARGS,
    EXIT_BAD_CONNECTION,
    EXIT_BAD_FEATURE,
    EXIT_ERROR,
    Console,
    Exit,
    Failure,
)
from balsad.ctl.flags import STRING, Flag, FlagSet
from balsad.ctl.layouts import Layout

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.client.channel import Channel
    from balsad.client.client import Client
    from balsad.client.grpc_status import Status
    from balsad.client.loops import SmallLoop
    from balsad.ctl.command import Command
    from balsad.ctl.printers.base import Printer

T = TypeVar("T")
_PREFIX = "ETCDCTL_"
_VERSION_TIMEOUT_S = 1.0


class ClientSettings:
    """Settings of the client, from the flags."""

    user = password = token = server_name = ""
    tls: SSLContext | None = None
    dial_timeout_s = keepalive_time_s = keepalive_timeout_s = 0.0

    def __init__(self, endpoints: list[str]) -> None:
        self.endpoints = endpoints


class Context:
    """One run of one command."""

    def __init__(self, command: Command, console: Console) -> None:
        self.command = command
        self.console = console
        self.flags: FlagSet = command.merged_flags
        self.layout = Layout()
        self._deadline: float | None = None
        self._printer: Printer | None = None
        self.last_client: Client | None = None  # the endpoints that the command uses
        self._credentials: tuple[str, str] | None = None

    # ---- waiting

    @cached_property
    def loop(self) -> SmallLoop:
        """The event loop, made on demand: `version` and `--help` need none."""
        from balsad.client.loops import SmallLoop

        loop = SmallLoop()
        loop.before_wait = self.console.flush
        return loop

    def run(self, call: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine. If there is no timeout, print a message while no server responds."""
        if self._deadline is not None:
            return self.loop.run(call)
        timer = self.loop.call_later(self.flags.seconds("dial-timeout"), self._print_waiting)
        try:
            return self.loop.run(call)
        finally:
            timer.cancel()

    @property
    def channel(self) -> Channel | None:
        """The last client's channel."""
        return self.last_client.channel if self.last_client is not None else None

    def _print_waiting(self) -> None:
        channel = self.channel
        if channel is None or channel.was_ready:
            return
        from balsad.ctl.logs import reason

        why = f" ({reason(channel.last_error)})" if channel.last_error is not None else ""
        where = ", ".join(channel.endpoints)
        self.console.error(f"Still waiting for {where} to respond{why}. Press Ctrl+C to cancel.")

    def call(self, call: Coroutine[Any, Any, T], *, status: int = EXIT_ERROR, text: str = "%s") -> T:
        """Run a coroutine; a refused call ends the command with `status` and `text`."""
        try:
            return self.run(call)
        except Exit:
            raise
        except Exception as error:
            self.check_refusal(error)
            raise Failure(status, text % (error,)) from error

    def check_refusal(self, error: Exception) -> None:
        """Raise `error` again unless it is a RequestError. After a timeout, log why no server was reached."""
        from balsad.client.errors import CallTimeoutError
        from balsad.errors import RequestError

        if not isinstance(error, RequestError):
            raise error
        if isinstance(error, CallTimeoutError) and error.__cause__ is not None:
            from balsad.ctl.logs import log_failure, unreachable

            log_failure(
                self.console, id(self.last_client), error.endpoint, 0, unreachable(error.__cause__, error.endpoint)
            )

    def start_timeout(self) -> None:
        """Start the clock for --command-timeout."""
        self._deadline = self.loop.time() + self.flags.seconds("command-timeout")

    def extend_timeout(self, seconds: float) -> None:
        """Postpone the deadline by the time that the user spent typing.

        Otherwise a write with no time left would be sent, but reported as failed.
        """
        if self._deadline is not None:
            self._deadline += seconds

    @property
    def left(self) -> float:
        """Seconds left of --command-timeout."""
        if self._deadline is None:
            self.start_timeout()
        assert self._deadline is not None
        return max(0.0, self._deadline - self.loop.time())

    # ---- the client

    def client(self) -> Client:
        """A client as the flags describe it, with its token if there is a user."""
        return self.connect(self.settings())

    def settings(self) -> ClientSettings:
        """Read flags and environment; sets the printer too."""
        self.read_environment()
        if self.flags.on("debug"):
            for flag in self.command.inherited_flags.in_order():
                if flag.extra and not flag.changed:
                    continue
                self.console.error(f"{_env_name(flag.name)}={flag.text()}")
        settings = ClientSettings(self.endpoints())
        self.set_times(settings)
        self.check_file_flags()
        self.set_user(settings)
        self.set_printer()
        self.set_tls(settings)
        return settings

    def connection_settings(self) -> ClientSettings:
        """Like `settings`, for a command that has already read the environment and set its printer."""
        settings = ClientSettings(self.endpoints())
        self.set_times(settings)
        self.set_user(settings)
        self.set_tls(settings)
        return settings

    def set_user(self, settings: ClientSettings) -> None:
        """Set the token of --auth-jwt-token, or else the user and password."""
        settings.token = self.flags.text("auth-jwt-token")
        if not settings.token:
            settings.user, settings.password = self.user_and_password()

    def set_times(self, settings: ClientSettings) -> None:
        settings.dial_timeout_s = self.flags.seconds("dial-timeout")
        settings.keepalive_time_s = self.flags.seconds("keepalive-time")
        settings.keepalive_timeout_s = self.flags.seconds("keepalive-timeout")

    def connect(self, settings: ClientSettings, *, either_mode: bool = True) -> Client:
        """A client of these settings; a refused user or an unreachable server ends the command.

        With `either_mode`, a loopback endpoint without a scheme is tried both with and without TLS.
        """
        if not settings.endpoints:
            raise Failure(EXIT_BAD_CONNECTION, "etcdclient: no available endpoints")
        client = self.make_client(settings, either_mode=either_mode)
        if settings.user and settings.password:
            self.call(client.connect(), status=EXIT_BAD_CONNECTION)
        return client

    def make_client(self, settings: ClientSettings, *, either_mode: bool = True) -> Client:
        """A client that has not yet asked for a token."""
        from balsad.client.client import Client

        client = Client(
            settings.endpoints,
            user=settings.user,
            password=settings.password,
            tls=settings.tls,
            dial_timeout_s=settings.dial_timeout_s or None,
            keepalive_time_s=settings.keepalive_time_s,
            keepalive_timeout_s=settings.keepalive_timeout_s,
            loop=self.loop,
            either_mode=either_mode,
            allows_plain=True,
            server_name=settings.server_name,
        )
        client.channel.explains = False
        client.channel.on_failure = self._on_failure
        client.channel.token = settings.token
        client.channel.request_bytes_max = self.flags.number("max-request-bytes")
        client.channel.response_bytes_max = self.flags.number("max-recv-bytes")
        self.last_client = client
        return client

    def _on_failure(self, attempt: int, status: Status, endpoint: str) -> None:
        """Log a failed attempt of a call, as etcdctl does."""
        from balsad.client.errors import RpcError
        from balsad.ctl.logs import log_failure

        log_failure(self.console, id(self.last_client), endpoint, attempt, str(RpcError(status.code, status.text)))

    def endpoints(self) -> list[str]:
        """The endpoints of --endpoints, or those that --discovery-srv finds."""
        domain = self.flags.text("discovery-srv")
        if domain:
            from balsad.ctl.discovery import find_endpoints

            discovered = find_endpoints(
                self.console,
                domain,
                self.flags.text("discovery-srv-name"),
                allow_insecure=self.flags.on("insecure-discovery"),
            )
            if discovered:
                return discovered
        return [endpoint.strip() for endpoint in self.flags.texts("endpoints")]

    def set_tls(self, settings: ClientSettings) -> None:
        """Set TLS; endpoints found by DNS need a certificate of the domain."""
        if not self.flags.on("insecure-discovery"):
            settings.server_name = self.flags.text("discovery-srv")
        settings.tls = self.tls(settings.endpoints)
        if settings.tls is None and settings.server_name:
            settings.tls = make_tls("", "", "", insecure_skip_verify=self.flags.on("insecure-skip-tls-verify"))

    def check_file_flags(self) -> None:
        """Raise Failure if --cert, --key or --cacert was given with an empty value."""
        for name in ("cert", "key", "cacert"):
            if self.flags.flags[name].changed and not self.flags.text(name):
                raise Failure(EXIT_BAD_ARGS, f"empty string is passed to --{name} option")

    def tls(self, endpoints: list[str]) -> SSLContext | None:
        """The TLS context of the flags; None when none of them asks for TLS."""
        cert, key, cacert = (self.flags.text(name) for name in ("cert", "key", "cacert"))
        skip = self.flags.on("insecure-skip-tls-verify")
        wanted = bool(cert or key or cacert) or not self.flags.on("insecure-transport")
        are_all_secure = all(endpoint.lower().startswith(("https:", "unixs:")) for endpoint in endpoints)
        if not wanted and not (skip and are_all_secure):
            return None
        return make_tls(cert, key, cacert, insecure_skip_verify=skip)

    def user_and_password(self) -> tuple[str, str]:
        """User name and password from the flags; a missing password is asked for once."""
        if self._credentials is None:
            user, password = self.flags.text("user"), self.flags.text("password")
            self._credentials = split_user(self, user, password, "Password: ")
        return self._credentials

    # ---- printing

    @property
    def printer(self) -> Printer:
        assert self._printer is not None, "the printer is set with the client"
        return self._printer

    def set_printer(self) -> None:
        """Make the printer that --write-out names."""
        from balsad.ctl.printers import make_printer

        name = self.flags.text("write-out")
        try:
            self.layout = Layout(self.flags.text("layout"), self._server_version)
        except ValueError as error:
            raise Failure(EXIT_BAD_ARGS, error) from error
        self._printer = make_printer(name, self.console, self.flags.on("hex"), self.layout)
        if self._printer is None:
            raise Failure(EXIT_BAD_FEATURE, "unsupported output format")

    def settle_layout(self) -> None:
        """Find out the layout now, as printing within the event loop cannot ask the server."""
        if self.printer.name in ("fields", "json"):
            _ = self.layout.minor

    def _server_version(self) -> str:
        """The server's version; empty if this user may not ask for it."""
        client = self.last_client
        if client is None:
            return ""
        return self.loop.run(server_version(client))

    # ---- environment

    def read_environment(self) -> None:
        """Take flags that were not given from ETCDCTL_*; a flag given twice ends the command."""
        flags = self.command.inherited_flags
        if self.command.name == "watch":
            # Watch reads these two itself; they are listed only so that they are not reported as unknown.
            for name in ("watch-key", "watch-range-end"):
                flags.add(Flag(STRING, name, "", ""))
        read_environment(flags, self.console)


def read_environment(flags: FlagSet, console: Console) -> None:
    """Set flags from the environment. Raises Exit when a variable conflicts with a flag."""
    # `used` has the variables that have set a flag, and `given` those whose flag is on the command line.
    used: set[str] = set()
    given: set[str] = set()
    for flag in flags.in_order():
        name = _env_name(flag.name)
        value = os.environ.get(name, "")
        if flag.changed:
            given.add(name)
        elif value:
            used.add(name)
            try:
                flag.set(value)
            except ValueError:
                # etcdctl continues with the partial result of a failed parse.
                continue
    for name, value in os.environ.items():
        if name in used or not name.startswith(_PREFIX):
            continue
        from balsad.ctl.logs import log

        if name in given:
            log(
                console,
                "fatal",
                "flags/flag.go:85",
                "conflicting environment variable is shadowed by corresponding command-line flag "
                "(either unset environment variable or disable flag))",
                {"environment-variable": name},
            )
            raise Exit(EXIT_ERROR)
        log(
            console,
            "warn",
            "flags/flag.go:93",
            "unrecognized environment variable",
            {"environment-variable": f"{name}={value}"},
        )


async def server_version(client: Client) -> str:
    """The server's release, or "" if it is unknown."""
    from balsad.errors import RequestError

    on_failure, client.channel.on_failure = client.channel.on_failure, None
    try:
        return (await client.maintenance.status(timeout=_VERSION_TIMEOUT_S)).version
    except RequestError:
        return ""
    finally:
        client.channel.on_failure = on_failure


def _env_name(flag_name: str) -> str:
    return _PREFIX + flag_name.replace("-", "_").upper()


def make_tls(cert: str, key: str, cacert: str, *, insecure_skip_verify: bool) -> SSLContext:
    """A TLS context from files; an invalid file ends the command."""
    from balsad.base.tls.client import client_context
    from balsad.base.tls.files import file_error

    try:
        return client_context(cacert=cacert, cert=cert, key=key, insecure_skip_verify=insecure_skip_verify)
    except (OSError, ValueError) as error:
        raise Failure(EXIT_BAD_ARGS, file_error(error)) from error


def split_user(context: Context, user: str, password: str, prompt: str) -> tuple[str, str]:
    """Name and password of `name[:password]`; asks for a password that is missing."""
    if not user:
        return "", ""
    if password:
        return user, password
    name, colon, inline = user.partition(":")
    if colon:
        return name, inline
    from balsad.ctl.password import ask

    asked_at = context.loop.time()
    typed = ask(context.console, prompt)
    context.extend_timeout(context.loop.time() - asked_at)
    return user, typed
