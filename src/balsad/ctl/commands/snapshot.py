"""`etcdctl snapshot save`; `status` and `restore` are etcdutl's. Source: etcdctl snapshot_command.go."""

from __future__ import annotations

import os
import stat
import time

from balsad.base.go.durations import format_seconds
from balsad.base.go.errors import reason
from balsad.base.go.sizes import humanize_bytes
from balsad.client.client import Client
from balsad.client.errors import CallTimeoutError, RpcError
from balsad.ctl.commands import utl_snapshot
from balsad.ctl.console import EXIT_INTERRUPTED, Console, Failure, expect
from balsad.ctl.context import Context
from balsad.ctl.logs import log
from balsad.ctl.versions import VERSION
from balsad.errors import RequestError, status_text

# A db is a whole number of sectors, and the server appends its SHA-256.
_HASH_SIZE = 32
_SECTOR = 512


def save(context: Context, args: list[str]) -> None:
    expect(args, 1, "snapshot save expects one argument")
    settings = context.settings()
    if len(settings.endpoints) != 1:
        listed = " ".join(settings.endpoints)
        text = f"snapshot must be requested to one selected node, not multiple [{listed}]"
        raise Failure(EXIT_INTERRUPTED, text)
    path = args[0]
    if path.startswith("/dev/") and os.path.isfile(path):
        # /dev/stdout is a link to the file that it was redirected to.
        path = os.path.realpath(path)
    # A pipe or device is written directly; a regular file appears only when it is complete.
    is_stream = os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path)
    part = path if is_stream else path + ".part"
    client = context.make_client(settings)
    if settings.user and settings.password:
        context.call(client.connect(), status=EXIT_INTERRUPTED)
    try:
        file = os.open(part, os.O_WRONLY if is_stream else os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    except OSError as error:
        text = f"could not open {part} (open {part}: {reason(error)})"
        raise Failure(EXIT_INTERRUPTED, text) from error
    console = context.console
    try:
        if not is_stream:
            _info(console, 65, "created temporary db file", path=part)
        version = _fetch_into(context, client, file, part, settings.endpoints[0])
        if not is_stream:
            try:
                os.rename(part, path)
            except OSError as error:
                text = f"could not rename {part} to {path} (rename {part} {path}: {reason(error)})"
                raise Failure(EXIT_INTERRUPTED, text) from error
        _info(console, 97, "saved", path=path)
    finally:
        if not is_stream and os.path.exists(part):
            os.unlink(part)
    if is_stream:
        # It may be standard output.
        return
    console.print(f"Snapshot saved at {path}")
    if version:
        # Servers report their version from 3.6 on.
        console.print(f"Server version {version}")


def _fetch_into(context: Context, client: Client, file: int, path: str, endpoint: str) -> str:
    """Write a snapshot into an open file, sync and close it; returns the server's version."""
    console = context.console
    began = time.monotonic()
    # Without --command-timeout a snapshot has no time limit.
    timeout = context.flags.seconds("command-timeout") if context.flags.flags["command-timeout"].changed else None

    def log_opened() -> None:
        log(console, "info", f"v3@v{VERSION}/maintenance.go:212", "opened snapshot stream; downloading", {}, "client")
        _info(console, 73, "fetching snapshot", endpoint=endpoint)

    async def fetch() -> tuple[int, str]:
        size, version, opened = 0, "", False
        try:
            async for response in client.maintenance.snapshot(timeout=timeout):
                if not opened:
                    opened = True
                    log_opened()
                version = response.version
                size += len(response.blob)
                view = memoryview(response.blob)
                while view:
                    view = view[os.write(file, view) :]
        except RequestError as error:
            if not opened and not isinstance(error, CallTimeoutError):
                log_opened()
            raise
        log(console, "info", f"v3@v{VERSION}/maintenance.go:220", "completed snapshot read; closing", {}, "client")
        return size, version

    try:
        try:
            size, version = context.run(fetch())
        except RequestError as error:
            raise _refusal(context, error) from error
        if size % _SECTOR != _HASH_SIZE:
            raise Failure(EXIT_INTERRUPTED, f"sha256 checksum not found [bytes: {size}]")
        if stat.S_ISREG(os.fstat(file).st_mode):
            os.fsync(file)
    except OSError as error:
        raise Failure(EXIT_INTERRUPTED, f"write {path}: {reason(error)}") from error
    finally:
        os.close(file)
    took_s = time.monotonic() - began
    fields = {"took": _humanize_time(took_s)}
    if context.layout.minor >= 6:
        fields = {"took": format_seconds(took_s), "etcd-version": version}
    _info(console, 88, "fetched snapshot", endpoint=endpoint, size=humanize_bytes(size), **fields)
    return version


def _refusal(context: Context, error: RequestError) -> Failure:
    """The error when a server refuses the snapshot, or none can be reached."""
    context.check_refusal(error)
    if isinstance(error, CallTimeoutError):
        return Failure(EXIT_INTERRUPTED, error)
    status = str(error) if isinstance(error, RpcError) else status_text(int(error.code), error.text)
    message = "failed to receive from snapshot stream; closing"
    log(context.console, "warn", f"v3@v{VERSION}/maintenance.go:222", message, {"error": status}, "client")
    return Failure(EXIT_INTERRUPTED, status if context.layout.minor >= 6 else error)


def _info(console: Console, line: int, message: str, **fields: str) -> None:
    """Log as etcdctl does. `line` is the line of its Go source that it names as the caller."""
    log(console, "info", f"snapshot/v3_snapshot.go:{line}", message, fields)


def _humanize_time(seconds: float) -> str:
    """A duration before now, as go-humanize writes it."""
    whole = int(seconds)
    if whole < 1:
        return "now"
    if whole < 2:
        return "1 second ago"
    if whole < 60:
        return f"{whole} seconds ago"
    minutes = whole // 60
    return "1 minute ago" if minutes < 2 else f"{minutes} minutes ago"


def status(context: Context, args: list[str]) -> None:
    context.console.error("Deprecated: Use `etcdutl snapshot status` instead.\n")
    utl_snapshot.status(context, args)


def restore(context: Context, args: list[str]) -> None:
    context.console.error("Deprecated: Use `etcdutl snapshot restore` instead.\n")
    utl_snapshot.restore(context, args)
