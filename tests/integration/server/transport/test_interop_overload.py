"""A seeded overload for three members with 512 MiB each, which must delay requests and fail none.

With BALSAD_SOAK=1 there are more seeds and three times the load. With `-s`, the outcomes and peak memory are printed.
"""

from __future__ import annotations

import base64
import contextlib
import json
import random
import socket
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import V3, connect
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.fakes import wire
from tests.kit.processes.cgroups import memory_group, peak_memory
from tests.kit.processes.servers import Member, balsad, fetch
from tests.kit.tiers import sized

SCALE = sized(1, full=3)
LIMIT_MIB = 512
KEYS = 60
VALUE = bytes(700_000)
TIMEOUT_S = 600.0
NAMES = ("m0", "m1", "m2")
# The members share the machine with the load, which must not cause elections. The election timeout also sets the
# request timeout, to its maximum of 105 s: a busy machine needs over 30 s for the admitted writes, and only a lost one
# may time out.
FLAGS = ("--heartbeat-interval=100", "--election-timeout=50000", f"--quota-backend-bytes={8 << 30}")


def listing(rnd: random.Random) -> rpc.RangeRequest:
    """The limits differ, so that the readers cannot share one response."""
    return rpc.RangeRequest(key=b"large/", range_end=b"large0", limit=KEYS + rnd.randrange(10_000))


def is_complete(response: rpc.RangeResponse) -> bool:
    return [kv.value == VALUE for kv in response.kvs] == [True] * KEYS


def burst(v3: V3, method: str, requests: list) -> list[str]:
    stub = v3.channel.unary_unary(f"/etcdserverpb.{method}", type(requests[0]).SerializeToString, len)
    calls = [stub.future(request, timeout=TIMEOUT_S) for request in requests]
    return ["ok" if call.exception() is None else call.details() for call in calls]


def read(member: Member, request: rpc.RangeRequest) -> list[str]:
    with connect(member.address) as v3:
        assert is_complete(v3.call("KV/Range", request, rpc.RangeResponse, TIMEOUT_S))
    return ["ok"]


def read_slowly(member: Member, request: rpc.RangeRequest) -> list[str]:
    """Take 16 KiB every half second for twelve seconds, and then the rest."""
    block = wire.stateless_block(wire.request_fields("/etcdserverpb.KV/Range"))
    with socket.create_connection(("127.0.0.1", member.client_port.number), TIMEOUT_S) as connection:
        connection.sendall(
            wire.PREFACE
            + wire.settings()
            + wire.window_update(0, 1 << 30)
            + wire.frame(wire.HEADERS, wire.END_HEADERS, 1, block)
            + wire.frame(wire.DATA, wire.END_STREAM, 1, wire.message(request.SerializeToString()))
        )
        for increment in [16 << 10] * 24 + [1 << 30]:
            time.sleep(0.5)
            connection.sendall(wire.window_update(1, increment))
        frames = []
        with connection.makefile("rb") as reader:
            while not frames or not (frames[-1].kind == wire.HEADERS and frames[-1].flags & wire.END_STREAM):
                head = reader.read(9)
                assert head, "the connection was closed"
                frames += wire.read_frames(head + reader.read(int.from_bytes(head[:3], "big")))
    response = wire.read_answers(frames)[1]
    assert response.status or is_complete(rpc.RangeResponse.FromString(response.messages[0]))
    return [response.text if response.status else "ok"]


def use_gateway(member: Member, method: str, **fields: bytes) -> list[str]:
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()}).encode()
    status, data, _ = fetch(f"{member.client_url}/v3/kv/{method}", "POST", body, timeout_s=TIMEOUT_S)
    assert status != 200 or method != "range" or len(json.loads(data)["kvs"]) == KEYS
    return ["ok" if status == 200 else data.decode()]


def operate(v3: V3, lease_id: int, compacts: bool) -> list[str]:
    """The calls that diagnose or relieve an overload, on a connection that also carries a burst.

    They pass the queue of delayed requests, but those that need Raft still wait for the writes admitted before them.
    """
    renew = v3.channel.stream_stream(
        "/etcdserverpb.Lease/LeaseKeepAlive",
        rpc.LeaseKeepAliveRequest.SerializeToString,
        rpc.LeaseKeepAliveResponse.FromString,
    )
    for _ in range(3):
        time.sleep(1)
        v3.status()
        v3.alarm(rpc.AlarmRequest())
        v3.range(b"small")
        v3.lease_grant(lease_id, 600)
        renewals = renew(iter([rpc.LeaseKeepAliveRequest(ID=lease_id)]), timeout=TIMEOUT_S)
        assert [renewal.TTL for renewal in renewals] == [600]
        v3.lease_revoke(lease_id)
        if compacts:
            v3.compact(v3.put(b"large/00", VALUE).header.revision, physical=False)
    return ["ok"]


def overload(members: Cluster, seed: int) -> Counter[tuple[str, str]]:
    """The number of requests by kind and outcome."""
    rnd, leader, jobs = random.Random(seed), members.leader(), []
    with contextlib.ExitStack() as stack:
        for number, name in enumerate(sorted(NAMES, key=leader.__ne__)):
            member, role = members.members[name], "leader" if name == leader else "follower"
            v3 = stack.enter_context(connect(member.address, timeout_s=TIMEOUT_S))
            for key in range(number, KEYS, len(NAMES)):
                v3.put(b"large/%02d" % key, VALUE)
            for size, count in ((100, 500), (15_000, 1000), (700_000, 100)):
                puts = [rpc.PutRequest(key=rnd.randbytes(2), value=bytes(size)) for _ in range(count * SCALE)]
                jobs.append((f"put of {size} on a {role}", partial(burst, v3, "KV/Put", puts)))
            gets = [rpc.RangeRequest(key=b"large/%02d" % rnd.randrange(KEYS)) for _ in range(100 * SCALE)]
            jobs.append(("get", partial(burst, v3, "KV/Range", gets)))
            jobs.append((f"operations on a {role}", partial(operate, v3, number + 1, name == leader)))
        member = members.members[rnd.choice(NAMES)]
        for _ in range(8 * SCALE):
            jobs.append(("listing", partial(read, member, listing(rnd))))
            jobs.append(("slow listing", partial(read_slowly, member, listing(rnd))))
            jobs += [("JSON put", partial(use_gateway, member, "put", key=b"json", value=VALUE))] * 2
        jobs += [("JSON listing", partial(use_gateway, member, "range", key=b"large/", range_end=b"large0"))] * SCALE
        rnd.shuffle(jobs)
        with ThreadPoolExecutor(len(jobs)) as threads:
            futures = [(kind, threads.submit(job)) for kind, job in jobs]
    outcomes: Counter[tuple[str, str]] = Counter()
    for kind, future in futures:
        error = future.exception()
        results = [error.details()] if isinstance(error, grpc.RpcError) else future.result()
        outcomes.update((kind, result) for result in results)
    print(dict(sorted(outcomes.items())))
    return outcomes


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", range(1, SCALE + 1))
def test_every_request_succeeds_within_the_memory_limit(tmp_path: Path, seed: int) -> None:
    with contextlib.ExitStack() as stack:
        groups = {name: stack.enter_context(memory_group(LIMIT_MIB << 20)) for name in NAMES}
        programs = {name: group.confine(balsad()) for name, group in groups.items()}
        with cluster(tmp_path, programs, *FLAGS) as members, peak_memory(list(groups.values())):
            outcomes = overload(members, seed)

    assert {outcome for _, outcome in outcomes} == {"ok"}, outcomes
