"""The gRPC services v3lockpb.Lock and v3electionpb.Election.

A call may wait for a long time for a lock, so each call is a task, which ends with it.

Each task runs the Python client's own `Lock` or `Election`, over a loopback connection to this member.

Source: etcd server/etcdserver/api/v3lock/lock.go, v3election/election.go.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from google.protobuf.message import Message

from balsad.client import Client, codec
from balsad.client.election import Election, observe
from balsad.client.lock import Lock
from balsad.client.lock_queue import queue_like_etcd
from balsad.client.messages import KeyValue, ResponseHeader
from balsad.client.rpc_stream import RpcStream
from balsad.client.session import TTL_S_DEFAULT, Session
from balsad.errors import Code, EmptyKeyError, RequestError, UnknownError
from balsad.server.api.loopback import Loopback, LoopbackChannel, client_of, release_waiter
from balsad.server.api.v3.interceptor import Interceptor, decode
from balsad.server.core.access import GATEWAY_MARK
from balsad.server.proto import kv_pb2, v3election_pb2, v3lock_pb2
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.transport.call import Call
from balsad.server.transport.protocols import StreamHandler
from balsad.server.transport.rpc_server import RpcServer

RequestT = TypeVar("RequestT", bound=Message)


class MissingLeaderKeyError(UnknownError):
    message = '"leader" field must be provided'


class NoElectionLeaderError(UnknownError):
    message = "election: no leader"


def register_concurrency(server: RpcServer, interceptor: Interceptor | None = None) -> None:
    """Register both services on `server`. `interceptor` checks their calls like those of other services."""
    tasks = _Tasks(server, interceptor)
    tasks.unary("/v3lockpb.Lock/Lock", v3lock_pb2.LockRequest, _lock)
    tasks.unary("/v3lockpb.Lock/Unlock", v3lock_pb2.UnlockRequest, _unlock)
    tasks.unary("/v3electionpb.Election/Campaign", v3election_pb2.CampaignRequest, _campaign)
    tasks.unary("/v3electionpb.Election/Proclaim", v3election_pb2.ProclaimRequest, _proclaim)
    tasks.unary("/v3electionpb.Election/Leader", v3election_pb2.LeaderRequest, _leader)
    tasks.unary("/v3electionpb.Election/Resign", v3election_pb2.ResignRequest, _resign)
    server.stream("/v3electionpb.Election/Observe", tasks.observe)


class _Tasks:
    """Starts the tasks. The server keeps them, and waits for them when it stops."""

    def __init__(self, server: RpcServer, interceptor: Interceptor | None) -> None:
        self.server = server
        self._interceptor = interceptor

    def unary(self, path: str, kind: type[RequestT], work: Callable[[Client, RequestT], Awaitable[Message]]) -> None:
        """Register a unary method. For each call, a task runs `work` with the request of class `kind`, and responds."""

        def handle(call: Call, raw: bytes) -> None:
            if self._interceptor is not None:
                self._interceptor.admit(call.headers)
            request = decode(kind, raw)

            async def respond(client: Client) -> None:
                response = await work(client, request)
                call.respond(response.SerializeToString())

            self.start(call, respond)

        self.server.unary(path, handle, is_indirect=True)

    def observe(self, call: Call) -> StreamHandler:
        """Return the handler of a new Observe stream."""
        if self._interceptor is None:
            return _Observing(call, self)
        return self._interceptor.open_stream(call, lambda: _Observing(call, self))

    def start(self, call: Call, work: Callable[[Client], Awaitable[None]]) -> Callable[[], None]:
        """Run `work` for `call` until it is done or the client cancels the call. Returns a function that cancels it."""
        client = _client_for(call, self.server)

        async def run() -> None:
            try:
                await work(client)
            except RequestError as error:
                # In etcd the internal client has dropped the code by then; Go recognizes only this one error by itself.
                is_late = error.text == "context deadline exceeded"
                call.fail(Code.DEADLINE_EXCEEDED if is_late else Code.UNKNOWN, error.text)
            finally:
                await client.close()

        task = asyncio.ensure_future(run())
        self.server.call_tasks.add(task)
        task.add_done_callback(self.server.call_tasks.discard)

        def give_up() -> None:
            task.cancel()

        call.on_cancel = give_up
        return give_up


class _CallChannel(LoopbackChannel):
    """The channel of one call. Once it opens a watch, the call waits for another client and not for this member."""

    def __init__(self, call: Call, loopback: Loopback, token: str) -> None:
        super().__init__(loopback, token)
        self._served_call = call

    async def stream(self, path: str, *, deadline: float | None = None, require_leader: bool = False) -> RpcStream:
        release_waiter(self._served_call)
        return await super().stream(path, deadline=deadline, require_leader=require_leader)


def _client_for(call: Call, server: RpcServer) -> Client:
    """A client for one call, on its own connection, so that calls do not share a watch stream. Close it afterwards."""
    metadata = call.headers.metadata
    token = metadata.get(b"token") or metadata.get(b"authorization") or b""
    # A gateway presents its own certificate, which must not authenticate the user behind it.
    certificate_name = "" if GATEWAY_MARK in metadata else call.peer_name
    loopback = Loopback(server, certificate_name, client_of(call)[0], is_inner=True)
    channel = _CallChannel(call, loopback, token.decode("utf-8", "surrogateescape"))
    # The member's wait for a quorum has timed out. The caller decides whether to retry.
    channel.attempts_max = 1
    channel.holds_writes = False
    return queue_like_etcd(Client(channel=channel))


async def _orphan_session(client: Client, lease_id: int) -> Session:
    """A session with a given lease, which its owner keeps alive; for id 0 with a new lease of a minute.

    Source: etcd v3lock/lock.go, v3election/election.go: NewSession, then Orphan.
    """
    session = Session(client)
    session.lease_id = lease_id or (await client.lease.grant(TTL_S_DEFAULT)).ID
    return session


def _header(header: ResponseHeader) -> rpc.ResponseHeader:
    return rpc.ResponseHeader.FromString(codec.encode(header))


def _key_value(kv: KeyValue) -> kv_pb2.KeyValue:
    return kv_pb2.KeyValue.FromString(codec.encode(kv))


async def _lock(client: Client, request: v3lock_pb2.LockRequest) -> Message:
    lock = Lock(await _orphan_session(client, request.lease), request.name)
    await lock.acquire()
    return v3lock_pb2.LockResponse(header=_header(lock.header), key=lock.key)


async def _unlock(client: Client, request: v3lock_pb2.UnlockRequest) -> Message:
    response = await client.kv.delete(request.key)
    return v3lock_pb2.UnlockResponse(header=_header(response.header))


async def _campaign(client: Client, request: v3election_pb2.CampaignRequest) -> Message:
    session = await _orphan_session(client, request.lease)
    election = Election(session, request.name)
    await election.campaign(request.value)
    return v3election_pb2.CampaignResponse(
        header=_header(election.header),
        leader=v3election_pb2.LeaderKey(
            name=request.name, key=election.key, rev=election.revision, lease=session.lease_id
        ),
    )


async def _resumed(client: Client, request: v3election_pb2.ProclaimRequest | v3election_pb2.ResignRequest) -> Election:
    """The election that the leader key in the request belongs to. Raises RequestError."""
    if not request.HasField("leader"):
        raise MissingLeaderKeyError
    leader = request.leader
    election = Election(await _orphan_session(client, leader.lease), leader.name)
    if not leader.key:
        raise EmptyKeyError
    election.key = leader.key
    election.revision = leader.rev
    return election


async def _proclaim(client: Client, request: v3election_pb2.ProclaimRequest) -> Message:
    election = await _resumed(client, request)
    await election.proclaim(request.value)
    return v3election_pb2.ProclaimResponse(header=_header(election.header))


async def _resign(client: Client, request: v3election_pb2.ResignRequest) -> Message:
    election = await _resumed(client, request)
    await election.resign()
    return v3election_pb2.ResignResponse(header=_header(election.header))


async def _leader(client: Client, request: v3election_pb2.LeaderRequest) -> Message:
    response = await client.kv.get(
        request.name + b"/",
        prefix=True,
        limit=1,
        sort_order=rpc.RangeRequest.ASCEND,
        sort_target=rpc.RangeRequest.CREATE,
    )
    if not response.kvs:
        raise NoElectionLeaderError
    return v3election_pb2.LeaderResponse(header=_header(response.header), kv=_key_value(response.kvs[0]))


class _Observing:
    """The `StreamHandler` of Observe: a stream of leaders. The client's first message names the election."""

    def __init__(self, call: Call, tasks: _Tasks) -> None:
        self._call = call
        self._tasks = tasks
        self._cancel_task: Callable[[], None] | None = None

    def on_message(self, raw: bytes) -> None:
        if self._cancel_task is not None:
            return
        name = decode(v3election_pb2.LeaderRequest, raw).name
        call = self._call

        async def send_leaders(client: Client) -> None:
            async for leader in observe(client, name):
                response = v3election_pb2.LeaderResponse(header=_header(leader.header), kv=_key_value(leader.kvs[0]))
                call.send(response.SerializeToString())

        self._cancel_task = self._tasks.start(call, send_leaders)
        call.on_cancel = None

    def on_half_close(self) -> None:
        """Nothing to do: the request has only one message."""

    def on_cancel(self) -> None:
        """Also called when the member ends the stream for lack of a leader."""
        if self._cancel_task is not None:
            self._cancel_task()
