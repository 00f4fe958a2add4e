"""A member inside this process, without a port. Programs import `open_member` from `balsad.embed`.

It is the same member and gRPC services as in a normal server, without listeners or peers. `api.loopback` connects the
client.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Final

from balsad.client import Client
from balsad.server.api.concurrency.services import register_concurrency
from balsad.server.api.loopback import Loopback, LoopbackChannel
from balsad.server.api.v3 import register_services
from balsad.server.config.server_config import ServerConfig
from balsad.server.config.urls import parse_urls
from balsad.server.core.member import Member
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.mvcc.restore import temporary_store
from balsad.server.mvcc.store import Store
from balsad.server.transport.limits import Limits
from balsad.server.transport.rpc_server import RpcServer

# The peer URL in the member list; nothing listens there.
PEER_URL: Final = "http://127.0.0.1:2380"
NO_QUOTA: Final = -1


@asynccontextmanager
async def open_member(
    data_dir: str,
    *,
    name: str = "default",
    expires: bool = False,
    sync: bool = False,
    stands_alone: bool = False,
    disk: Disk | None = None,
    inspect: Callable[[Store], object] | None = None,
) -> AsyncIterator[Client]:
    """Run the only member of a cluster on `data_dir`, which is created if it is missing, and return a client of it.

    expires: whether leases expire. Programs that only read the data must not cause keys to be deleted.
    sync: whether writes wait for the disk; without it a power cut may lose them.
    stands_alone: whether the data is from a cluster with more members, which are removed first.
    disk: replaces the operating system's.
    inspect: gets the store, once the member has applied its log.

    Raises: StartError, StorageError, also while the client is in use.
    """
    urls = parse_urls([PEER_URL])
    config = ServerConfig(
        name=name,
        data_dir=data_dir,
        initial_cluster=f"{name}={PEER_URL}",
        initial_advertise_peer_urls=urls,
        listen_peer_urls=urls,
        unsafe_no_fsync=not sync,
        quota_backend_bytes=NO_QUOTA,
        force_new_cluster=stands_alone,
        value_cache_bytes=16 << 20,
    )
    loop = asyncio.get_running_loop()
    ready: asyncio.Future[None] = loop.create_future()
    broken: list[BaseException] = []
    client: Client | None = None

    def failed(error: BaseException) -> None:
        broken.append(error)
        if not ready.done():
            ready.set_exception(error)
        if client is not None:
            # Otherwise calls in progress would wait forever.
            client.channel.close()

    with temporary_store():
        server = RpcServer(limits=Limits(), scheduler=loop)
        env = real_env() if disk is None else replace(real_env(), disk=disk)
        member = Member(config, env, failed, flush=server.flush, expires=expires)
        register_services(server, member.service)
        register_concurrency(server)
        try:
            member.start(lambda: None if ready.done() else ready.set_result(None))
            await ready
            if inspect is not None:
                inspect(member.store)
            client = Client(channel=LoopbackChannel(Loopback(server)))
            try:
                yield client
            except Exception as error:
                if broken:
                    raise broken[0] from error
                raise
            await client.close()
        finally:
            await server.drain(0)
            await (member.abandon() if broken else member.stop())
