"""`etcd grpc-proxy --experimental-leasing-prefix`: balsad's and etcd's proxies share keys without stale reads."""

from __future__ import annotations

import contextlib
import itertools
import os
import random
import signal
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import V3, connect
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.proxies import Proxy, start_proxy
from tests.kit.processes.servers import Member, Program, balsad, newest, start
from tests.kit.waiting import TIMEOUT_S, WaitTimeout, wait_until

LEASING = "--experimental-leasing-prefix=lease/"
Write = Callable[[V3, bytes], object]


def _txn(v3: V3, key: bytes, *conditions: rpc.Compare) -> None:
    put = rpc.PutRequest(key=key, value=b"new")
    assert v3.txn(rpc.TxnRequest(compare=conditions, success=[rpc.RequestOp(request_put=put)])).succeeded


WRITES: dict[str, tuple[Write, bytes | None]] = {
    "put": (lambda v3, key: v3.put(key, b"new"), b"new"),
    "delete": (lambda v3, key: v3.delete(key), None),
    "delete of a range": (lambda v3, key: v3.delete(key, range_end=key + b"\xff"), None),
    "txn": (lambda v3, key: _txn(v3, key), b"new"),
    "txn with a condition": (
        lambda v3, key: _txn(v3, key, rpc.Compare(target=rpc.Compare.VALUE, key=key, value=b"old")),
        b"new",
    ),
}


def _wait_until(holds: Callable[[], bool], logs: Callable[[], str]) -> None:
    wait_until(holds, logs, timeout_s=TIMEOUT_S, interval_s=0.02)


def _value(v3: V3, key: bytes) -> bytes | None:
    kvs = v3.range(key).kvs
    return kvs[0].value if kvs else None


def _owner_lease(member: V3, key: bytes, namespace: bytes = b"") -> int:
    """The lease ID of the proxy that owns a key, or 0."""
    kvs = member.range(namespace + b"lease/" + key).kvs
    return kvs[0].lease if kvs else 0


@contextlib.contextmanager
def _start_proxies(
    directory: Path, endpoints: str, programs: dict[str, Program], *flags: str
) -> Iterator[dict[str, Proxy]]:
    with contextlib.ExitStack() as stack:
        yield {
            name: stack.enter_context(start_proxy(program, directory, endpoints, LEASING, *flags))
            for name, program in programs.items()
        }


@pytest.mark.real
def test_a_write_is_immediately_visible_through_all_proxies(tmp_path: Path) -> None:
    """Every proxy leases a key, every proxy writes it in every way, and each reads the new value at once."""
    programs = {"balsad": balsad(), "3.7": newest("3.7"), "3.5": newest("3.5")}
    with (
        start(newest("3.7"), tmp_path / "data", "--unsafe-no-fsync") as member,
        connect(member.address) as direct,
        _start_proxies(tmp_path, member.address, programs, "--namespace=ns/") as proxies,
        contextlib.ExitStack() as stack,
    ):
        clients = {name: stack.enter_context(connect(proxy.address)) for name, proxy in proxies.items()}
        for name, client in clients.items():
            first = name.encode()
            _wait_until(
                lambda c=client, k=first: _value(c, k) is None and _owner_lease(direct, k, b"ns/") != 0,
                proxies[name].logs,
            )
        pairs = [pair for pair in itertools.product(clients, clients) if "balsad" in pair]
        for (owner, writer), (kind, (write, written)) in itertools.product(pairs, WRITES.items()):
            key = f"{owner} {writer} {kind}".encode()
            direct.put(b"ns/" + key, b"old")
            assert _value(clients[owner], key) == b"old"
            assert _owner_lease(direct, key, b"ns/"), (key, proxies[owner].logs())
            write(clients[writer], key)
            for name, client in clients.items():
                assert _value(client, key) == written, (name, key)


@pytest.mark.real
def test_leases_that_are_lost(tmp_path: Path) -> None:
    """Writers wait for a killed proxy's lease to expire; a proxy that loses its lease starts over."""
    programs = {"balsad": balsad(), "3.7": newest("3.7")}
    with (
        start(newest("3.7"), tmp_path / "data", "--unsafe-no-fsync") as member,
        connect(member.address) as direct,
        _start_proxies(tmp_path, member.address, programs) as proxies,
        connect(proxies["balsad"].address) as ours,
        connect(proxies["3.7"].address) as theirs,
    ):
        # A key is leased while there is none, and answered while no member does.
        assert _value(ours, b"away") is None
        ours.put(b"away", b"1")
        _wait_until(
            lambda: _value(ours, b"away") == b"1" and _is_served_from_cache(member, ours, b"away"),
            proxies["balsad"].logs,
        )
        # Written behind its back it is late, but not for long.
        direct.put(b"away", b"2")
        _wait_until(lambda: _value(ours, b"away") == b"2", proxies["balsad"].logs)
        # Its lease is revoked: another proxy leases the key, and then ours again.
        lease = _owner_lease(direct, b"away")
        direct.lease_revoke(lease)
        theirs.put(b"away", b"3")
        _wait_until(lambda: _value(ours, b"away") == b"3", proxies["balsad"].logs)
        _wait_until(
            lambda: _value(ours, b"again") is None and _owner_lease(direct, b"again") not in (0, lease), member.logs
        )
        # A proxy is killed while it has a key.
        theirs.put(b"killed", b"1")
        _wait_until(lambda: _value(theirs, b"killed") == b"1" and _owner_lease(direct, b"killed") != 0, member.logs)
        proxies["3.7"].close()
        writing = threading.Thread(target=ours.put, args=(b"killed", b"2"))
        writing.start()
        _wait_until(lambda: direct.range(b"lease/killed").kvs[0].value == b"REVOKE", proxies["balsad"].logs)
        assert _value(ours, b"killed") == b"1"
        direct.lease_revoke(_owner_lease(direct, b"killed"))
        writing.join(TIMEOUT_S)
        assert _value(ours, b"killed") == b"2"
        # Who is told to end gives its keys back.
        os.kill(proxies["balsad"].process.pid, signal.SIGTERM)
        assert proxies["balsad"].process.wait(TIMEOUT_S) == -signal.SIGTERM
        _wait_until(lambda: not direct.range(b"lease/", range_end=b"lease0").kvs, member.logs)


def _is_served_from_cache(member: Member, v3: V3, key: bytes) -> bool:
    os.kill(member.process.pid, signal.SIGSTOP)
    try:
        v3.call("KV/Range", rpc.RangeRequest(key=key), rpc.RangeResponse, timeout=2)
    except grpc.RpcError:
        return False
    finally:
        os.kill(member.process.pid, signal.SIGCONT)
    return True


class _Key:
    """What was written to a key, in order: a number, or its deletion."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.is_there = [False]
        self.acknowledged = 0

    def may_be(self, value: bytes | None, floor: int) -> bool:
        """Whether a read that began when `floor` was acknowledged may see this."""
        return int(value) >= floor if value is not None else not all(self.is_there[floor:])


@pytest.mark.soak
def test_no_read_is_older_than_an_acknowledged_write(tmp_path: Path) -> None:
    """Writers and readers at proxies of all kinds, while members are killed and come back."""
    programs = {"one": balsad(), "two": balsad(), "3.7": newest("3.7"), "3.5": newest("3.5")}
    members = {"m1": newest("3.7"), "m2": balsad(), "m3": newest("3.7")}
    keys = {b"k%d" % number: _Key() for number in range(6)}
    late: list[object] = []
    reads = dict.fromkeys(programs, 0)
    writes = dict.fromkeys(programs, 0)
    is_over = threading.Event()

    def write(addresses: dict[str, str], seed: int) -> None:
        choose = random.Random(seed)
        clients = {name: V3(address) for name, address in addresses.items()}
        while not is_over.is_set():
            name = choose.choice(list(clients))
            kind = choose.choice(["put", "put", "txn", "delete", "range"])
            names = {"txn": choose.sample(sorted(keys), 2), "range": sorted(keys)[:3]}.get(kind)
            chosen = {key: keys[key] for key in sorted(names or [choose.choice(sorted(keys))])}
            with contextlib.ExitStack() as stack:
                for key in chosen.values():
                    stack.enter_context(key.lock)
                    key.is_there.append(kind in ("put", "txn"))
                numbers = {name: len(key.is_there) - 1 for name, key in chosen.items()}
                try:
                    _write(clients[name], kind, numbers)
                except grpc.RpcError:
                    # The failed write may still be applied: wait, so that it does not overwrite the next one.
                    time.sleep(1)
                    continue
                writes[name] += 1
                for key, number in numbers.items():
                    chosen[key].acknowledged = number
            is_over.wait(choose.choice([0, 0, 0.01, 3]))

    def read(name: str, address: str, seed: int) -> None:
        choose = random.Random(seed)
        with connect(address) as v3:
            while not is_over.is_set():
                chosen = choose.choice(sorted(keys))
                floor = keys[chosen].acknowledged
                with contextlib.suppress(grpc.RpcError):
                    value = _value(v3, chosen)
                    reads[name] += 1
                    if not keys[chosen].may_be(value, floor):
                        late.append((name, chosen, value, floor, keys[chosen].is_there[floor:]))

    with cluster(tmp_path, members) as running:
        endpoints = ",".join(seat.client_url for seat in running.seats)
        with _start_proxies(tmp_path, endpoints, programs) as proxies:
            addresses = {name: proxy.address for name, proxy in proxies.items()}
            threads = [threading.Thread(target=write, args=(addresses, seed)) for seed in range(3)]
            threads += [threading.Thread(target=read, args=(*item, 7)) for item in addresses.items()]
            for thread in threads:
                thread.start()
            for name, program in members.items():
                running.members[name].kill()
                is_over.wait(5)
                running.start(name, program)
                running.wait_healthy(name)
                is_over.wait(5)
            with contextlib.suppress(WaitTimeout):  # the counts are checked below, once the threads have ended
                wait_until(lambda: min(writes.values()) > 10, timeout_s=180)
            is_over.set()
            for thread in threads:
                thread.join()
    assert not late
    assert min(*reads.values(), *writes.values()) > 10, (reads, writes)


def _write(v3: V3, kind: str, numbers: dict[bytes, int]) -> None:
    first = next(iter(numbers))
    if kind == "put":
        v3.put(first, b"%d" % numbers[first])
    elif kind == "delete":
        v3.delete(first)
    elif kind == "range":
        v3.delete(first, range_end=b"k3")
    else:
        puts = [rpc.PutRequest(key=key, value=b"%d" % number) for key, number in numbers.items()]
        v3.txn(rpc.TxnRequest(success=[rpc.RequestOp(request_put=put) for put in puts]))
