"""Log lines of etcd's client, on standard error."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping

from balsad.base.go.json import quote
from balsad.ctl.console import Console
from balsad.ctl.versions import VERSION


def log(
    console: Console, level: str, caller: str, message: str, fields: Mapping[str, str | int], logger: str = ""
) -> None:
    """One line as zap's production logger writes it."""
    parts = [f'"level":{quote(level)}', f'"ts":"{_now()}"']
    if logger:
        parts.append(f'"logger":{quote(logger)}')
    parts += [f'"caller":{quote(caller)}', f'"msg":{quote(message)}']
    parts += [f"{quote(name)}:{quote(value) if isinstance(value, str) else value}" for name, value in fields.items()]
    console.error("{" + ",".join(parts) + "}")


def _now() -> str:
    """`2026-12-23T19:55:36.896775Z`, in local time."""
    seconds, zone = time.time(), time.strftime("%z")
    zone = "Z" if zone in ("", "+0000") else zone
    stamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(seconds))
    return f"{stamp}.{int(seconds * 1e6) % 1000000:06d}{zone}"


def log_failure(console: Console, client: int, endpoint: str, attempt: int, text: str) -> None:
    """Log a failed attempt of a unary call as etcd's client does, but with the endpoint that failed.

    `client` is a number that stands for the memory address of the Go client, which etcd prints in the target.
    """
    _scheme, mark, rest = endpoint.partition("://")
    target = f"etcd-endpoints://{client:#x}/{rest if mark else endpoint}"
    caller, message = f"v3@v{VERSION}/retry_interceptor.go:66", "retrying of unary invoker failed"
    log(console, "warn", caller, message, {"target": target, "attempt": attempt, "error": text}, "etcd-client")


def unreachable(error: BaseException, endpoint: str) -> str:
    """The error text of Go's gRPC for an endpoint that could not be reached."""
    why = f"transport: {error}"
    if getattr(error, "library", None):  # an ssl.SSLError
        why = reason(error)
    # An error with an errno, such as "connection refused".
    elif reason(error) != str(error):
        address = endpoint.partition("://")[2] or endpoint
        network = "unix" if endpoint.startswith("unix") else "tcp"
        why = f"transport: Error while dialing: dial {network} {address}: connect: {reason(error)}"
    return f'rpc error: code = DeadlineExceeded desc = latest balancer error: connection error: desc = "{why}"'


def reason(error: BaseException) -> str:
    """An error's text: the operating system's, or for TLS that of Go, which names the cause."""
    if getattr(error, "library", None):  # an ssl.SSLError, recognized without importing `ssl`
        from balsad.server.transport.tls.handshake_errors import connection_error

        return connection_error(error)
    number = error.errno if isinstance(error, OSError) else None
    return os.strerror(number).lower() if number is not None and number > 0 else str(error)


def log_offline_work() -> None:
    """Log work on files as etcdutl does."""
    from balsad.server.observe.logs import set_up

    set_up(form="console")
