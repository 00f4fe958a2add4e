"""`etcdctl member`. Source: etcdctl member_command.go."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from balsad.base.go.numbers import parse_uint
from balsad.base.go.quote import quote_go
from balsad.client.loops import sleep
from balsad.ctl.commands.get import is_serializable
from balsad.ctl.commands.members import list_members as list_all_members
from balsad.ctl.console import EXIT_BAD_ARGS, EXIT_ERROR, Failure, expect
from balsad.ctl.context import Context

T = TypeVar("T")
_CONNECTED_S = 6.0
"""How long a change is retried without --command-timeout: see `_change`."""
_PAUSE_S = 0.5


def add(context: Context, args: list[str]) -> None:
    if not args:
        raise Failure(EXIT_BAD_ARGS, "member name not provided")
    if len(args) > 1:
        hints = [f", did you mean --peer-urls={arg}" for arg in args if arg.lower().startswith("http")]
        raise Failure(EXIT_BAD_ARGS, "too many arguments" + "".join(hints))
    name = args[0]
    peer_urls = context.flags.text("peer-urls")
    if not peer_urls:
        raise Failure(EXIT_BAD_ARGS, "member peer urls not provided")
    context.start_timeout()
    client = context.client()
    urls = _checked_urls(peer_urls)
    is_learner = context.flags.on("learner")
    response = _change(context, lambda left: client.cluster.add(urls, is_learner=is_learner, timeout=left))
    context.printer.member_add(response)
    if context.printer.name == "simple":
        cluster = ",".join(
            f"{name if member.ID == response.member.ID else member.name}={url}"
            for member in response.members
            for url in member.peerURLs
        )
        context.console.print("")
        context.console.print(f"ETCD_NAME={quote_go(name)}")
        context.console.print(f"ETCD_INITIAL_CLUSTER={quote_go(cluster)}")
        context.console.print(f"ETCD_INITIAL_ADVERTISE_PEER_URLS={quote_go(peer_urls)}")
        context.console.print('ETCD_INITIAL_CLUSTER_STATE="existing"')


def _change(context: Context, ask: Callable[[float], Coroutine[Any, Any, T]]) -> T:
    """Request a change of the members; repeat it while the cluster may just have started.

    For its first seconds a healthy cluster refuses it like an unhealthy one: members count as connected once they have
    been so for 5 s.

    `ask` sends the request, with the timeout in seconds that it is given.
    """
    from balsad.errors import UnhealthyError

    is_timed = context.flags.flags["command-timeout"].changed
    give_up = context.loop.time() + (context.left if is_timed else _CONNECTED_S)

    async def ask_patiently() -> T:
        has_reported = False
        while True:
            try:
                return await ask(context.left)
            except UnhealthyError:
                if context.loop.time() >= give_up:
                    raise
            if not has_reported:
                has_reported = True
                if context.channel is not None:
                    # Report it only once.
                    context.channel.on_failure = None
                context.console.error(
                    "The cluster is unhealthy, or started less than 5 s ago. Retrying for a few seconds."
                )
            await sleep(context.loop, _PAUSE_S)
            if not is_timed:
                context.start_timeout()

    return context.call(ask_patiently())


def remove(context: Context, args: list[str]) -> None:
    member_id = _member_id(args)
    context.start_timeout()
    client = context.client()
    response = _change(context, lambda left: client.cluster.remove(member_id, timeout=left))
    text = f"Member {member_id:16x} removed from cluster {response.header.cluster_id:16x}"
    context.printer.sentence(text, response)


def update(context: Context, args: list[str]) -> None:
    member_id = _member_id(args)
    peer_urls = context.flags.text("peer-urls")
    if not peer_urls:
        raise Failure(EXIT_BAD_ARGS, "member peer urls not provided")
    context.start_timeout()
    client = context.client()
    urls = _checked_urls(peer_urls)
    response = context.call(client.cluster.update(member_id, urls, timeout=context.left))
    text = f"Member {member_id:16x} updated in cluster {response.header.cluster_id:16x}"
    context.printer.sentence(text, response)


def list_members(context: Context, args: list[str]) -> None:
    is_local = is_serializable(context.flags)
    context.start_timeout()
    client = context.client()
    if context.flags.flags["consistency"].changed:
        response = client.cluster.members(linearizable=not is_local, timeout=context.left)
    else:
        response = list_all_members(context, client)
    context.printer.member_list(context.call(response))


def promote(context: Context, args: list[str]) -> None:
    member_id = _member_id(args)
    context.start_timeout()
    client = context.client()
    response = context.call(client.cluster.promote(member_id, timeout=context.left))
    text = f"Member {member_id:16x} promoted in cluster {response.header.cluster_id:16x}"
    context.printer.sentence(text, response)


def _member_id(args: list[str]) -> int:
    expect(args, 1, "member ID is not provided")
    try:
        return parse_uint(args[0], 16)
    except ValueError as error:
        raise Failure(EXIT_BAD_ARGS, f"bad member ID arg ({error}), expecting ID in Hex") from error


def _checked_urls(text: str) -> list[str]:
    """The URLs, checked as the server does."""
    from balsad.server.config.urls import parse_url

    urls = text.split(",")
    for url in urls:
        try:
            parse_url(url.strip())
        except ValueError as error:
            raise Failure(EXIT_ERROR, error) from error
    return urls
