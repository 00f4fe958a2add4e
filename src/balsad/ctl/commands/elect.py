"""`etcdctl elect`. Source: etcdctl elect_command.go."""

from __future__ import annotations

from balsad.client.client import Client
from balsad.client.lock_queue import queue_like_etcd
from balsad.ctl.console import EXIT_BAD_ARGS, EXIT_ERROR, Failure
from balsad.ctl.context import Context
from balsad.ctl.go_text import bytes_of
from balsad.ctl.processes import expire, stop_at_signal, unless_interrupted


def run(context: Context, args: list[str]) -> None:
    if len(args) not in (1, 2):
        text = "elect takes one election name argument and an optional proposal argument"
        raise Failure(EXIT_BAD_ARGS, text)
    client = queue_like_etcd(context.client())
    context.settle_layout()
    listen = context.flags.on("listen")
    if len(args) == 1:
        if not listen:
            raise Failure(EXIT_BAD_ARGS, "no proposal argument but -l not set")
        context.call(_observe(context, client, args[0]))
    else:
        if listen:
            raise Failure(EXIT_BAD_ARGS, "proposal given but -l is set")
        context.call(_campaign(context, client, args[0], args[1]))


async def _observe(context: Context, client: Client, name: str) -> None:
    """Print every leader until a signal."""
    session = await client.session().open()
    election = client.election(session, bytes_of(name))

    async def print_leaders() -> None:
        async for response in election.observe():
            context.printer.get(response)
            context.console.flush()

    task = context.loop.create_task(print_leaders())
    stop = stop_at_signal(context.loop, task)
    try:
        await task
    except BaseException:
        if not stop.done():
            raise Failure(EXIT_ERROR, "elect: observer lost") from None


async def _campaign(context: Context, client: Client, name: str, proposal: str) -> None:
    """Lead until a signal."""
    loop = context.loop
    session = await client.session().open()
    election = client.election(session, bytes_of(name))
    stop = await unless_interrupted(loop, election.campaign(bytes_of(proposal)))
    context.printer.get(await client.kv.get(election.key))
    context.console.flush()
    loop.create_task(expire(session, stop, "elect: session expired"))
    await stop
    await election.resign()
