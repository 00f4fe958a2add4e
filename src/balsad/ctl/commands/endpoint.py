"""`etcdctl endpoint health`, `status` and `hashkv`. Source: etcdctl ep_command.go."""

from __future__ import annotations

import time
from collections.abc import Callable, Coroutine
from copy import copy
from typing import Any, TypeVar

from balsad.base.go.durations import format_duration
from balsad.client import messages as m
from balsad.client.client import Client
from balsad.ctl.commands.members import cluster_endpoints
from balsad.ctl.console import EXIT_ERROR, Exit, Failure
from balsad.ctl.context import ClientSettings, Context, server_version
from balsad.ctl.printers.base import Health

T = TypeVar("T")
_ALARMS = {m.ALARM_NOSPACE: "NOSPACE ", m.ALARM_CORRUPT: "CORRUPT "}


def health(context: Context, args: list[str]) -> None:
    context.read_environment()
    context.set_printer()
    context.check_file_flags()
    base = context.connection_settings()
    healths: list[Health] = []
    tasks = []
    for endpoint in cluster_endpoints(context):
        settings = copy(base)
        settings.endpoints = [endpoint]
        tasks.append(context.loop.create_task(_ask_health(context, settings, healths)))
    for task in tasks:
        context.loop.run(task)
    context.printer.endpoint_health(healths)
    if any(result.error for result in healths):
        raise Failure(EXIT_ERROR, "unhealthy cluster")


async def _ask_health(context: Context, settings: ClientSettings, healths: list[Health]) -> None:
    """Read a key, which needs consensus. Then ask for alarms."""
    from balsad.errors import PermissionDeniedError, RequestError

    endpoint = settings.endpoints[0]
    client = context.make_client(settings)
    try:
        if settings.user and settings.password:
            try:
                await client.connect()
            except RequestError as error:
                healths.append(Health(endpoint, is_healthy=False, error=str(error)))
                return
        timeout = context.flags.seconds("command-timeout")
        began = time.perf_counter_ns()
        deadline = context.loop.time() + timeout
        error_text = ""
        try:
            await client.kv.get("health", timeout=timeout)
        except PermissionDeniedError:
            # The refusal went through consensus too.
            pass
        except RequestError as error:
            error_text = str(error)
            context.check_refusal(error)
        took = format_duration(time.perf_counter_ns() - began)
        if not error_text:
            error_text = await _active_alarms(client, max(0.0, deadline - context.loop.time()))
        healths.append(Health(endpoint, is_healthy=not error_text, took=took, error=error_text))
        if not error_text and context.printer.name == "table":
            # Done while the client is open: the table layout depends on the server's release.
            context.layout.learn([await server_version(client)])
    finally:
        await client.close()


async def _active_alarms(client: Client, timeout: float) -> str:
    from balsad.errors import RequestError

    try:
        alarms = (await client.maintenance.alarms(timeout=timeout)).alarms
    except RequestError:
        return "Unable to fetch the alarm list"
    if not alarms:
        return ""
    return "Active Alarm(s): " + "".join(_ALARMS.get(alarm.alarm, "UNKNOWN ") for alarm in alarms)


def _ask_each(
    context: Context, what: str, ask: Callable[[Client], Coroutine[Any, Any, T]]
) -> tuple[list[tuple[str, T]], Exception | None]:
    """The response of each endpoint, and the last error; all errors are printed."""
    client = context.client()
    results: list[tuple[str, T]] = []
    failure: Exception | None = None
    for endpoint in cluster_endpoints(context):
        endpoint_client = client.only(endpoint)
        context.start_timeout()
        try:
            results.append((endpoint, context.loop.run(ask(endpoint_client))))
        except Exception as error:
            context.check_refusal(error)
            failure = error
            context.console.error(f"Failed to get the {what} of endpoint {endpoint} ({error})")
        context.call(endpoint_client.close())
    return results, failure


def status(context: Context, args: list[str]) -> None:
    results, failure = _ask_each(
        context, "status", lambda endpoint_client: endpoint_client.maintenance.status(timeout=context.left)
    )
    context.printer.endpoint_status(results)
    if failure is not None:
        raise Exit(EXIT_ERROR)


def hashkv(context: Context, args: list[str]) -> None:
    revision = context.flags.number("rev")
    results, failure = _ask_each(
        context, "hash", lambda endpoint_client: endpoint_client.maintenance.hash_kv(revision, timeout=context.left)
    )
    context.printer.endpoint_hash_kv(results)
    if failure is not None:
        raise Failure(EXIT_ERROR, failure)
