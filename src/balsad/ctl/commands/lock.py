"""`etcdctl lock`. Source: etcdctl lock_command.go."""

from __future__ import annotations

import os

from balsad.client.client import Client
from balsad.client.lock_queue import queue_like_etcd
from balsad.ctl.console import EXIT_BAD_ARGS, EXIT_ERROR, Failure
from balsad.ctl.context import Context
from balsad.ctl.go_text import bytes_of, text_of
from balsad.ctl.processes import ProcessError, expire, run_process, unless_interrupted


def run(context: Context, args: list[str]) -> None:
    if not args:
        raise Failure(EXIT_BAD_ARGS, "lock takes a lock name argument and an optional command to execute")
    client = queue_like_etcd(context.client())
    context.settle_layout()
    context.call(_hold(context, client, args[0], args[1:]))


async def _hold(context: Context, client: Client, name: str, command: list[str]) -> None:
    """Hold the lock while the command runs, or until a signal."""
    loop = context.loop
    session = await client.session(ttl_s=context.flags.number("ttl") or 60).open()
    lock = client.lock(session, bytes_of(name))
    stop = await unless_interrupted(loop, lock.acquire())
    if command:
        # What is already in the environment wins, as in etcdctl.
        env = {"ETCD_LOCK_KEY": text_of(lock.key), "ETCD_LOCK_REV": str(lock.header.revision), **os.environ}
        failed: ProcessError | None = None
        try:
            await run_process(loop, command, env)
        except ProcessError as error:
            failed = error
        await lock.release()
        if failed is not None:
            raise Failure(failed.status & 255, failed)
        return
    held = await client.kv.get(lock.key)
    if not held.kvs:
        raise Failure(EXIT_ERROR, "lock lost on init")
    context.printer.get(held)
    context.console.flush()
    loop.create_task(expire(session, stop, "session expired"))
    await stop
    await lock.release()
