"""Client workloads. Each is a coroutine that has its own random source and records the responses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from balsad.server.proto import rpc_pb2
from sim.client import Client
from sim.history import DONE, REFUSED, Compaction, LeaseStep, Operation
from sim.requests import (
    MOD,
    PATHS,
    VALUE,
    VERSION,
    Compare,
    Delete,
    KeyValue,
    Put,
    PutResult,
    Range,
    RangeResult,
    Request,
    Txn,
    TxnResult,
    decode,
    encode,
    prefix_end,
)
from sim.rpc import OK, is_refusal

if TYPE_CHECKING:
    import random

    from google.protobuf.message import Message

    from sim.machine import Machine
    from sim.world import World

# The keys: written one by one, two that are written together, and those that are attached to leases.
SINGLES: Final = tuple(b"k/%d" % number for number in range(6))
PAIR: Final = (b"p/left", b"p/right")
LEASED: Final = tuple(b"l/%d" % number for number in range(8))
PREFIXES: Final = (b"k/", b"p/", b"l/")


class Workload:
    """Sends requests and records them with their responses."""

    def __init__(self, world: World, client: Client, rnd: random.Random) -> None:
        self.world = world
        self.client = client
        self.random = rnd
        self.home: Machine = rnd.choice(world.present())

    def target(self) -> Machine:
        """The member to ask: mostly the same; sometimes, and after its removal, another one."""
        if not self.home.is_serving or self.home.is_removed or self.random.random() < 0.02:
            self.home = self.random.choice(self.world.present())
        return self.home

    async def live(self) -> None:
        """Send requests until the run is over."""

    async def do(self, request: Request, machine: Machine | None = None) -> Operation:
        """Send a request, by default to `target`, and record it with its outcome in the history."""
        machine = machine or self.target()
        history = self.world.history
        operation = Operation(len(history.operations), self.client.name, machine.name, request, self.client.now)
        history.operations.append(operation)
        response = await self.client.ask(machine, PATHS[type(request)], encode(request), self.world.plan.timeout_s)
        self.world.note("answer", operation.number, response.code, response.message)
        if response.code == OK:
            operation.returned = self.client.now
            operation.outcome = DONE
            operation.revision, operation.result = decode(request, response.message)
        else:
            operation.error = response.text
            if is_refusal(response.code, response.text):
                operation.returned = self.client.now
                operation.outcome = REFUSED
        return operation


class KeyWorkload(Workload):
    """Reads and writes keys."""

    def __init__(self, world: World, client: Client, rnd: random.Random) -> None:
        super().__init__(world, client, rnd)
        self._known: dict[bytes, KeyValue | None] = {}
        self._written = 0
        self._last_revision = 1

    def _value(self) -> bytes:
        """A value to put. It is unique unless it is empty, so that the checker can tell which put a read has seen."""
        self._written += 1
        mark = b"%s:%d" % (self.client.name.encode(), self._written)
        roll = self.random.random()
        if roll < 0.02:
            return b""
        if roll < 0.12:
            return mark + b"." * self.random.choice((600, 3000, 9000))
        return mark

    def _request(self) -> Request:
        rnd = self.random
        key = rnd.choice(SINGLES[: self.world.plan.keys])
        roll = rnd.random()
        if roll < 0.28:
            return Put(key, self._value(), wants_previous=rnd.random() < 0.3)
        if roll < 0.50:
            return Range(key)
        if roll < 0.57:
            directory = rnd.choice(PREFIXES)
            return Range(directory, prefix_end(directory))
        if roll < 0.62:
            return Range(key, serializable=True)
        if roll < 0.65:
            directory = rnd.choice(PREFIXES)
            return Range(directory, prefix_end(directory), serializable=True)
        if roll < 0.68:
            past = max(1, self._last_revision - rnd.randrange(20))
            return Range(b"k/", b"k0", revision=past, serializable=rnd.random() < 0.5)
        if roll < 0.74:
            return Delete(key, wants_previous=rnd.random() < 0.5)
        if roll < 0.76:
            return Delete(b"k/", b"k/3", wants_previous=True)
        if roll < 0.88:
            return self._compare_and_swap(key)
        if roll < 0.96:
            return self._both()
        return Txn((), (Range(PAIR[0]), Range(PAIR[1]), Range(key)))

    def _compare_and_swap(self, key: bytes) -> Txn:
        """A put on condition that the key has not changed since this client read it."""
        known = self._known.get(key)
        compare = Compare(key, MOD, known.mod if known is not None else 0)
        if known is not None and self.random.random() < 0.3:
            compare = Compare(key, VALUE, known.value)
        elif known is None and self.random.random() < 0.5:
            compare = Compare(key, VERSION, 0)
        return Txn((compare,), (Put(key, self._value()), Range(key)), (Range(key),))

    def _both(self) -> Txn:
        """Write both keys of a pair in one transaction."""
        left, right = PAIR
        value = self._value()
        known = self._known.get(left)
        if self.random.random() < 0.2:
            return Txn((), (Delete(left), Put(right, value, wants_previous=True)))
        if known is not None and self.random.random() < 0.5:
            return Txn(
                (Compare(left, MOD, known.mod),),
                (Put(left, value), Put(right, value)),
                (Range(b"p/", b"p0"),),
            )
        return Txn((), (Put(left, value, wants_previous=True), Put(right, value)))

    def _learn(self, operation: Operation) -> None:
        """Remember the revision and the keys that a response has shown, for later compares."""
        self._last_revision = max(self._last_revision, operation.revision)
        request, result = operation.request, operation.result
        results = result.results if isinstance(result, TxnResult) else (result,)
        requests: tuple[Request, ...] = (request,)
        if isinstance(request, Txn):
            assert isinstance(result, TxnResult)
            requests = request.success if result.succeeded else request.failure
        for op_request, op_result in zip(requests, results, strict=True):
            if isinstance(op_result, RangeResult) and isinstance(op_request, Range) and not op_request.revision:
                if not op_request.end:
                    self._known[op_request.key] = op_result.kvs[0] if op_result.kvs else None
                for kv in op_result.kvs:
                    self._known[kv.key] = kv
            elif isinstance(op_result, PutResult) and isinstance(op_request, Put):
                self._known.pop(op_request.key, None)

    async def live(self) -> None:
        world = self.world
        while not world.is_over:
            await self.client.sleep(self.random.expovariate(1.0 / world.plan.think_s))
            if world.is_over:
                return
            if self.random.random() < world.plan.compact_chance:
                await self._compact()
                continue
            operation = await self.do(self._request())
            if operation.outcome == DONE:
                self._learn(operation)
            else:
                self.home = self.random.choice(world.present())

    async def _compact(self) -> None:
        revision = self._last_revision - self.random.randrange(12)
        if revision < 2:
            return
        compaction = Compaction(revision, self.client.now)
        self.world.history.compactions.append(compaction)
        request = rpc_pb2.CompactionRequest(revision=revision, physical=self.random.random() < 0.3)
        response = await self.client.ask(
            self.target(), "/etcdserverpb.KV/Compact", request.SerializeToString(), self.world.plan.timeout_s
        )
        self.world.note("compacted", revision, response.code)
        if response.code == OK or is_refusal(response.code):
            compaction.returned = self.client.now
            compaction.outcome = DONE if response.code == OK else REFUSED


class ReadWorkload(Workload):
    """Reads keys, from the same member as long as it responds."""

    async def live(self) -> None:
        world, rnd = self.world, self.random
        while not world.is_over:
            await self.client.sleep(rnd.expovariate(1.0 / world.plan.think_s))
            if world.is_over:
                return
            key = rnd.choice(SINGLES[: world.plan.keys])
            request = Range(key) if rnd.random() < 0.8 else Range(b"k/", b"k0")
            if (await self.do(request)).outcome != DONE:
                self.home = rnd.choice(world.present())


class LeaseWorkload(Workload):
    """Uses leases: grants them, attaches keys, renews them for a while, then revokes them or lets them expire."""

    async def live(self) -> None:
        world, rnd = self.world, self.random
        number = 0
        while not world.is_over:
            await self.client.sleep(rnd.expovariate(1.0))
            number += 1
            lease = int(self.client.name[1:]) * 1_000_000 + number
            ttl = rnd.randint(1, 5)
            if world.is_over or (await self._ask("grant", lease, ttl)).outcome != DONE:
                continue
            for key in rnd.sample(LEASED, rnd.randint(1, 3)):
                await self.do(Put(key, b"%s:%d" % (self.client.name.encode(), number), lease))
            # Like a keep-alive stream, some clients stay with a member for as long as it responds.
            stream_to = world.leader() if rnd.random() < 0.6 else None
            for _ in range(rnd.choice((0, 0, 1, 2, 5, 10))):
                await self.client.sleep(rnd.uniform(0.2, 0.9) * max(2, ttl))
                if world.is_over:
                    break
                if rnd.random() < 0.2:
                    await self._ask("ask", lease, machine=stream_to)
                if (await self._ask("renew", lease, machine=stream_to)).outcome != DONE:
                    break
            if rnd.random() < 0.3:
                await self._ask("revoke", lease)

    async def _ask(self, kind: str, lease: int, ttl: int = 0, machine: Machine | None = None) -> LeaseStep:
        """Grant, revoke, renew or look up a lease, and record it."""
        requests: dict[str, tuple[str, Message, Any]] = {
            "grant": ("LeaseGrant", rpc_pb2.LeaseGrantRequest(ID=lease, TTL=ttl), rpc_pb2.LeaseGrantResponse),
            "revoke": ("LeaseRevoke", rpc_pb2.LeaseRevokeRequest(ID=lease), rpc_pb2.LeaseRevokeResponse),
            "renew": ("LeaseKeepAlive", rpc_pb2.LeaseKeepAliveRequest(ID=lease), rpc_pb2.LeaseKeepAliveResponse),
            "ask": (
                "LeaseTimeToLive",
                rpc_pb2.LeaseTimeToLiveRequest(ID=lease, keys=True),
                rpc_pb2.LeaseTimeToLiveResponse,
            ),
        }
        method, request, response_type = requests[kind]
        is_change = kind in ("grant", "revoke")
        if machine is None and not is_change and self.random.random() < 0.5:
            machine = self.world.leader()
        machine = machine or self.target()
        step = LeaseStep(kind, lease, self.client.name, machine.name, self.client.now, ttl)
        self.world.history.leases.append(step)
        reply = await self.client.ask(
            machine,
            "/etcdserverpb.Lease/" + method,
            request.SerializeToString(),
            self.world.plan.timeout_s,
            is_stream=kind == "renew",
        )
        self.world.note(
            {"grant": "granted", "revoke": "revoked", "renew": "renewed", "ask": "asked"}[kind],
            lease,
            reply.code,
            reply.message,
        )
        if reply.code == OK and reply.message:
            response = response_type.FromString(reply.message)
            step.returned, step.outcome = self.client.now, DONE
            step.revision = response.header.revision
            if kind != "revoke":
                step.reported_ttl = response.TTL
            if kind == "ask":
                # An expired lease that is not revoked yet has no remaining TTL; a nonexistent one has no granted TTL.
                step.is_known = response.grantedTTL > 0
                step.keys = tuple(response.keys)
        elif is_change and is_refusal(reply.code):
            step.returned, step.outcome = self.client.now, REFUSED
        return step
