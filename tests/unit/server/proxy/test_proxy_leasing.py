"""Leasing on virtual time: reads stay linearizable when messages are delayed or lost."""

from __future__ import annotations

import asyncio
import random
import selectors
from collections.abc import AsyncIterator, Callable
from types import SimpleNamespace
from typing import Any

import pytest

from balsad.client.grpc_status import OK, UNAVAILABLE, Status
from balsad.errors import LeaseNotFoundError, UnknownError
from balsad.server.proto import kv_pb2, rpc_pb2
from balsad.server.proxy.leasing import Leasing
from balsad.server.proxy.namespace import Namespace

KEYS = [b"ns/k%d" % number for number in range(4)]
DELAY_S = 0.02


class VirtualLoop(asyncio.SelectorEventLoop):
    """Its clock jumps to whatever comes next."""

    def __init__(self) -> None:
        self.now = 0.0
        super().__init__(_Jumps(self))

    def time(self) -> float:
        return self.now


class _Jumps(selectors.SelectSelector):
    def __init__(self, loop: VirtualLoop) -> None:
        super().__init__()
        self._loop = loop

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "nothing is left to happen"
        self._loop.now += max(timeout, 0.0)
        return []


class Store:
    """Keys, leases and history, by etcd's rules as far as leasing needs them."""

    def __init__(self, loop: VirtualLoop) -> None:
        self.loop = loop
        self.revision = 1
        self.kvs: dict[bytes, kv_pb2.KeyValue] = {}
        self.history: list[tuple[int, bytes, bytes | None]] = []
        self.events: list[Any] = []
        self.leases: dict[int, float] = {}

    def range(self, key: bytes, end: bytes) -> list[kv_pb2.KeyValue]:
        if not end:
            return [self.kvs[key]] if key in self.kvs else []
        return [self.kvs[each] for each in sorted(self.kvs) if each >= key and (end == b"\0" or each < end)]

    def values(self, key: bytes, first: int, last: int) -> set[bytes | None]:
        """What a key was from one revision to another."""
        held: set[bytes | None] = {None}
        for revision, changed, value in self.history:
            if changed == key and revision <= last:
                held = {value} if revision <= first else held | {value}
        return held

    def expire(self) -> None:
        for lease in [lease for lease, until in self.leases.items() if until < self.loop.now]:
            self.revoke(lease)

    def revoke(self, lease: int) -> None:
        del self.leases[lease]
        self.revision += 1
        for key in [key for key, pair in self.kvs.items() if pair.lease == lease]:
            self._delete(key)

    def txn(self, request: rpc_pb2.TxnRequest) -> rpc_pb2.TxnResponse:
        self.expire()
        before = self.revision
        self.revision += 1
        response = self._txn(request)
        if not self.events or self.events[-1].kv.mod_revision != self.revision:
            self.revision = before
        response.header.revision = self.revision
        return response

    def _txn(self, request: rpc_pb2.TxnRequest) -> rpc_pb2.TxnResponse:
        succeeded = all(self._holds(compare) for compare in request.compare)
        response = rpc_pb2.TxnResponse(succeeded=succeeded)
        for operation in request.success if succeeded else request.failure:
            kind = operation.WhichOneof("request")
            if kind == "request_range":
                asked = operation.request_range
                pairs = self.range(asked.key, asked.range_end)
                response.responses.add(response_range=rpc_pb2.RangeResponse(kvs=pairs, count=len(pairs)))
            elif kind == "request_txn":
                response.responses.add(response_txn=self._txn(operation.request_txn))
            elif kind == "request_put":
                self._put(operation.request_put)
                response.responses.add(response_put=rpc_pb2.PutResponse())
            else:
                gone = operation.request_delete_range
                keys = [pair.key for pair in self.range(gone.key, gone.range_end)]
                for key in keys:
                    self._delete(key)
                response.responses.add(response_delete_range=rpc_pb2.DeleteRangeResponse(deleted=len(keys)))
        return response

    def _holds(self, compare: rpc_pb2.Compare) -> bool:
        pairs = self.range(compare.key, compare.range_end) or [kv_pb2.KeyValue()]
        if compare.target == compare.LEASE:
            return all(pair.lease == compare.lease for pair in pairs)
        assert compare.target == compare.CREATE
        if compare.result == compare.LESS:
            return all(pair.create_revision < compare.create_revision for pair in pairs)
        return all(pair.create_revision == compare.create_revision for pair in pairs)

    def _put(self, put: rpc_pb2.PutRequest) -> None:
        old = self.kvs.get(put.key)
        lease = old.lease if put.ignore_lease and old is not None else put.lease
        assert not lease or lease in self.leases
        created = self.revision if old is None else old.create_revision
        pair = kv_pb2.KeyValue(
            key=put.key, value=put.value, lease=lease, create_revision=created, mod_revision=self.revision
        )
        self.kvs[put.key] = pair
        self._happened(kv_pb2.Event.PUT, pair)

    def _delete(self, key: bytes) -> None:
        del self.kvs[key]
        self._happened(kv_pb2.Event.DELETE, kv_pb2.KeyValue(key=key, mod_revision=self.revision))

    def _happened(self, kind: int, pair: kv_pb2.KeyValue) -> None:
        self.events.append(SimpleNamespace(type=kind, kv=pair, DELETE=kv_pb2.Event.DELETE))
        value = pair.value if kind == kv_pb2.Event.PUT else None
        self.history.append((self.revision, pair.key, value))


class Link:
    """One proxy's way to the store, in the parts that `Leasing` uses: the members, and a client of them."""

    def __init__(self, store: Store, chance: random.Random) -> None:
        self.store = store
        self.chance = chance
        self.is_cut = False
        self.loop = store.loop
        self.kv = self.lease = self
        self.watch = SimpleNamespace(watch=self._watch)

    # As the members.

    def ask(self, path: str, metadata: object, message: bytes, done: Callable[[Status, bytes], None]) -> None:
        def arrive() -> None:
            if path.endswith("Txn"):
                response: Any = self.store.txn(rpc_pb2.TxnRequest.FromString(message))
            else:
                asked = rpc_pb2.RangeRequest.FromString(message)
                response = rpc_pb2.RangeResponse(kvs=self.store.range(asked.key, asked.range_end))
                response.header.revision = self.store.revision
            if fate >= 0.04:
                self._later(lambda: done(Status(OK, ""), response.SerializeToString()))

        fate = 1.0 if not self.is_cut else 0.0
        fate *= self.chance.random() if self.chance.random() < 0.5 else 1.0
        if fate >= 0.02 or not self.is_cut:
            # Of those without an answer some are carried out long after their clients were told.
            self.loop.call_later(self.chance.random() * (DELAY_S if fate >= 0.04 else 4.0), arrive)
        if fate < 0.04:
            self._later(lambda: done(Status(UNAVAILABLE, "lost"), b""))

    def pass_on(self, call: Any, message: bytes, done: Callable[[Status, bytes], None]) -> None:
        self.ask(call.headers.path, (), message, done)

    def when_ready(self, begin: object, fail: object) -> None:
        """No watch of data: nobody writes at the store itself."""

    def _later(self, call: Callable[[], None]) -> None:
        self.loop.call_later(self.chance.random() * DELAY_S, call)

    # As a client, for the session.

    async def _reach(self) -> None:
        await asyncio.sleep(self.chance.random() * DELAY_S)
        if self.is_cut:
            raise UnknownError("cut off")
        self.store.expire()

    async def get(self, *_: object, **__: object) -> None:
        await self._reach()

    async def grant(self, ttl_s: int, **_: object) -> Any:
        await self._reach()
        lease = len(self.store.history) * 1000 + len(self.store.leases) + self.chance.randrange(900) + 1
        self.store.leases[lease] = self.loop.now + ttl_s
        return SimpleNamespace(ID=lease, TTL=ttl_s, header=SimpleNamespace(revision=self.store.revision))

    async def keep_alive_once(self, lease: int, **_: object) -> Any:
        await self._reach()
        if lease not in self.store.leases:
            raise LeaseNotFoundError
        self.store.leases[lease] = self.loop.now + 60
        return SimpleNamespace(TTL=60)

    async def revoke(self, lease: int, **_: object) -> None:
        await self._reach()
        if lease in self.store.leases:
            self.store.revoke(lease)

    def _watch(self, start: bytes, *, revision: int, **_: object) -> Any:
        async def events() -> AsyncIterator[Any]:
            place = 0
            while True:
                await asyncio.sleep(self.chance.random() * DELAY_S * 5)
                if self.is_cut:
                    continue
                new, place = self.store.events[place:], len(self.store.events)
                matching = [each for each in new if each.kv.key.startswith(start) and each.kv.mod_revision >= revision]
                if matching:
                    yield SimpleNamespace(events=matching)

        watcher = events()
        return _Watcher(watcher)


class _Watcher:
    def __init__(self, events: AsyncIterator[Any]) -> None:
        self._events = events

    def __aiter__(self) -> AsyncIterator[Any]:
        return self._events

    def cancel(self) -> None:
        pass


async def _ask(proxy: Leasing, kind: str, request: Any) -> tuple[Status, bytes]:
    headers = SimpleNamespace(path=f"/etcdserverpb.KV/{kind}", metadata={})
    call: Any = SimpleNamespace(headers=headers, closed=False, deadline=None)
    future: asyncio.Future[tuple[Status, bytes]] = asyncio.get_running_loop().create_future()
    proxy.pass_on(call, request.SerializeToString(), lambda status, data: future.set_result((status, data)))
    return await future


def _write(chance: random.Random, number: int) -> tuple[str, Any]:
    key, value = chance.choice(KEYS), b"%d" % number
    puts = [rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=each, value=value)) for each in KEYS[:2]]
    some = [rpc_pb2.Compare(target=rpc_pb2.Compare.LEASE, key=key)] * chance.randrange(2)
    return chance.choice(
        [
            ("Put", rpc_pb2.PutRequest(key=key, value=value)),
            ("Put", rpc_pb2.PutRequest(key=key, value=value)),
            ("DeleteRange", rpc_pb2.DeleteRangeRequest(key=key)),
            ("DeleteRange", rpc_pb2.DeleteRangeRequest(key=KEYS[1], range_end=KEYS[3])),
            ("Txn", rpc_pb2.TxnRequest(compare=some, success=puts)),
        ]
    )


async def _live(store: Store, chance: random.Random) -> tuple[int, int]:
    """How many reads there were, and how many of them asked nobody."""
    links = [Link(store, chance) for _ in range(3)]
    proxies = [Leasing(link, link, Namespace(b"ns/"), b"lease/") for link in links]  # type: ignore[arg-type]
    for proxy in proxies:
        proxy.start()
    reads = alone = 0

    async def write() -> None:
        for number in range(40):
            await _ask(chance.choice(proxies), *_write(chance, number))
            await asyncio.sleep(chance.choice([0, 0.01, 1, 5, 10]))

    async def read(proxy: Leasing) -> None:
        nonlocal reads, alone
        while not all(writer.done() for writer in writers):
            key = chance.choice(KEYS)
            begun, began = store.revision, store.loop.now
            status, response = await _ask(proxy, "Range", rpc_pb2.RangeRequest(key=key))
            if status.code == OK:
                kvs = rpc_pb2.RangeResponse.FromString(response).kvs
                assert (kvs[0].value if kvs else None) in store.values(key, begun, store.revision)
                reads += 1
                alone += store.loop.now == began
            await asyncio.sleep(chance.choice([0.001, 0.01, 0.1]))

    async def cut() -> None:
        while True:
            await asyncio.sleep(chance.random() * 60)
            link = chance.choice(links)
            link.is_cut = True
            await asyncio.sleep(chance.choice([0.1, 10, 100]))
            link.is_cut = False

    writers = [asyncio.create_task(write()) for _ in range(2)]
    cutting = asyncio.create_task(cut())
    await asyncio.gather(*writers, *[read(proxy) for proxy in proxies])
    cutting.cancel()
    for proxy in proxies:
        await proxy.close()
    return reads, alone


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 3])
def test_reads_are_never_stale(seed: int) -> None:
    loop = VirtualLoop()
    try:
        reads, alone = loop.run_until_complete(_live(Store(loop), random.Random(seed)))
    finally:
        loop.close()
    assert alone > reads / 10 > 10
