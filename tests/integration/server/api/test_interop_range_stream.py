"""RangeStream keeps the same contract on balsad at every level and on the newest etcd 3.7."""

from __future__ import annotations

import asyncio
import os
import random
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.client import Client
from balsad.errors import FutureRevError
from balsad.server.proto import auth_pb2
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import AuthCalls
from tests.kit.clients.auth_calls import connect as connect_users
from tests.kit.clients.v3 import V3, connect
from tests.kit.processes.servers import Member, balsad, newest, start
from tests.kit.tiers import sized
from tests.kit.waiting import TIMEOUT_S

RANGE = {"key": b"k", "range_end": b"l"}
KEYS = 25


def chunks(
    channel: grpc.Channel, token: str = "", timeout: float = TIMEOUT_S, **fields: Any
) -> Iterator[rpc.RangeResponse]:
    stub = channel.unary_stream(
        "/etcdserverpb.KV/RangeStream",
        request_serializer=rpc.RangeRequest.SerializeToString,
        response_deserializer=rpc.RangeStreamResponse.FromString,
    )
    metadata = [("token", token)] if token else []
    return (
        response.range_response for response in stub(rpc.RangeRequest(**fields), timeout=timeout, metadata=metadata)
    )


def merged(answers: list[rpc.RangeResponse]) -> rpc.RangeResponse:
    """Merge the chunks as protobuf does, and assert that all but the last contain only key-values."""
    whole = rpc.RangeResponse()
    for response in answers:
        whole.MergeFrom(response)
    for response in answers[:-1]:
        assert response == rpc.RangeResponse(kvs=response.kvs)
        assert response.kvs
    return whole


def refusal(answers: Iterator[rpc.RangeResponse]) -> tuple[str, str | None]:
    with pytest.raises(grpc.RpcError) as refused:
        list(answers)
    return refused.value.code().name, refused.value.details()


@pytest.fixture(scope="module", params=["balsad", "3.7"])
def served(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Member, V3]]:
    who = balsad() if request.param == "balsad" else newest(request.param)
    with start(who, tmp_path_factory.mktemp("stream") / "data") as member, connect(member.address) as client:
        for number in range(KEYS):
            client.put(b"k%02d" % number, b"v%d" % number)
        yield member, client


@pytest.mark.parametrize(
    ("limit", "found", "more"), [(0, 25, False), (25, 25, False), (100, 25, False), (5, 5, True), (10, 10, True)]
)
def test_a_range_comes_in_chunks(served: tuple[Member, V3], limit: int, found: int, more: bool) -> None:
    """The first chunk is small, so that the client can start early."""
    _, client = served

    responses = list(chunks(client.channel, limit=limit, **RANGE))

    whole = merged(responses)
    assert (len(whole.kvs), whole.count, whole.more) == (found, KEYS, more)
    assert len(responses) == 1 if found <= 10 else len(responses) >= 2


@pytest.mark.long
def test_the_chunks_add_up_to_the_range_response(served: tuple[Member, V3]) -> None:
    _, client = served
    rand = random.Random(7)
    client.delete(b"k03")
    client.put(b"k04", b"again")
    client.put(b"k03", b"back")
    newest_revision = client.range(b"k").header.revision

    for _ in range(150):
        fields = {
            "key": rand.choice([b"k", b"k05", b"k1", b"\0", b"z", b"k03"]),
            "range_end": rand.choice([b"", b"l", b"\0", b"k12", b"k04", b"a"]),
            "limit": rand.choice([0, 0, 1, 3, 10, 11, 24, 25, 26, -1]),
            "revision": rand.choice([0, 0, 0, 5, 20, newest_revision - 3, newest_revision - 2, newest_revision]),
            "serializable": rand.random() < 0.5,
            "keys_only": rand.random() < 0.2,
            "count_only": rand.random() < 0.2,
            "sort_order": rand.choice([0, 0, 1]),
        }
        assert merged(list(chunks(client.channel, **fields))) == client.range(**fields), fields


@pytest.mark.parametrize("target", ["KEY", "VERSION", "CREATE", "MOD", "VALUE"])
def test_a_sort_target_without_an_order_sorts_a_chunk(served: tuple[Member, V3], target: str) -> None:
    _, client = served
    fields = {"key": b"k05", "range_end": b"k15", "sort_target": target}

    assert merged(list(chunks(client.channel, **fields))) == client.range(**fields)


@pytest.mark.parametrize(
    ("fields", "status"),
    [
        ({}, ("INVALID_ARGUMENT", "etcdserver: key is not provided")),
        ({"key": b"k", "sort_order": 7}, ("INVALID_ARGUMENT", "etcdserver: invalid sort option")),
        ({"key": b"k", "sort_target": 9}, ("INVALID_ARGUMENT", "etcdserver: invalid sort option")),
        ({"key": b"k", "sort_order": 2}, ("UNIMPLEMENTED", "RangeStream does not support custom sort orders")),
        (
            {"key": b"k", "sort_order": 1, "sort_target": 3},
            ("UNIMPLEMENTED", "RangeStream does not support custom sort orders"),
        ),
        ({"key": b"k", "min_mod_revision": 3}, ("UNIMPLEMENTED", "RangeStream does not support revision filters")),
        ({"key": b"k", "max_create_revision": 3}, ("UNIMPLEMENTED", "RangeStream does not support revision filters")),
        ({"key": b"k", "revision": 999}, ("OUT_OF_RANGE", "etcdserver: mvcc: required revision is a future revision")),
    ],
)
def test_invalid_range_streams_are_refused(
    served: tuple[Member, V3], fields: dict[str, Any], status: tuple[str, str]
) -> None:
    _, client = served

    assert refusal(chunks(client.channel, **fields)) == status


def test_large_values_with_concurrent_writes(served: tuple[Member, V3]) -> None:
    _, client = served
    for number in range(12):
        client.put(b"large%02d" % number, bytes(1_400_000))
    before = client.range(b"a").header.revision

    responses = chunks(client.channel, key=b"large", range_end=b"largf")
    first = next(responses)
    client.put(b"large05", b"changed")
    client.put(b"large99", b"new")
    client.delete(b"large11")
    whole = merged([first, *responses])

    assert [len(kv.value) for kv in whole.kvs] == [1_400_000] * 12
    assert (whole.header.revision, whole.count) == (before, 12)
    client.delete(b"large", range_end=b"largf")


@pytest.mark.long
@pytest.mark.parametrize("name", ["balsad", "3.7"])
def test_a_compaction_past_its_revision_ends_a_stream(name: str, tmp_path: Path) -> None:
    program = balsad() if name == "balsad" else newest(name)
    compacted = ("OUT_OF_RANGE", "etcdserver: mvcc: required revision has been compacted")
    with start(program, tmp_path / "data") as member, connect(member.address) as client, slow_channel(member) as slow:
        for number in range(40):
            client.put(b"old%02d" % number, bytes(1_400_000))
        responses = chunks(slow, key=b"old", range_end=b"ole")
        next(responses)
        client.compact(client.put(b"x", b"").header.revision)

        assert refusal(responses) == compacted
        assert refusal(chunks(client.channel, key=b"old", revision=4)) == compacted


def test_the_python_client_streams(served: tuple[Member, V3]) -> None:
    member, _ = served

    async def scenario() -> None:
        async with Client([member.client_url]) as client:
            parts = [part async for part in client.kv.get_stream("k", prefix=True, timeout=TIMEOUT_S)]
            assert len(parts) >= 2
            assert [kv.key for part in parts for kv in part.kvs] == [b"k%02d" % number for number in range(KEYS)]
            assert (parts[-1].count, parts[0].count, parts[0].header.revision) == (KEYS, 0, 0)
            async for part in client.kv.get_stream("k", prefix=True):
                assert part.kvs
                break
            with pytest.raises(FutureRevError):
                [part async for part in client.kv.get_stream("k", revision=9999)]

    asyncio.run(scenario())


def slow_channel(member: Member) -> grpc.Channel:
    """Without a larger window for fast networks: it does not have all of a long answer before that is read."""
    options = [("grpc.enable_http_proxy", 0), ("grpc.http2.bdp_probe", 0), ("grpc.max_receive_message_length", -1)]
    return grpc.insecure_channel(member.address, options)


def anonymous_kb(member: Member) -> int:
    """Memory that is the member's own, not pages of its db file."""
    status = Path(f"/proc/{member.process.pid}/status").read_text()
    return int(status.split("RssAnon:")[1].split()[0])


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.long
def test_memory_stays_flat_however_large_the_range(tmp_path: Path) -> None:
    """After a restart no value is in memory: 100 MB are read from the file. BALSAD_SOAK: 100,000 objects of 2 kB."""
    count, size = sized((5000, 20_000), full=(100_000, 2000))
    with start(balsad(), tmp_path / "data") as member, connect(member.address) as client:
        for first in range(0, count, 50):
            puts = [rpc.PutRequest(key=b"k%06d" % (first + at), value=os.urandom(size)) for at in range(50)]
            client.txn(rpc.TxnRequest(success=[rpc.RequestOp(request_put=put) for put in puts]))
    with start(balsad(), tmp_path / "data", like=member) as member, connect(member.address) as client:
        counted = client.range(**RANGE, count_only=True).count
        before = peak_kb = anonymous_kb(member)
        # One that reads, and some that do not.
        idle = [chunks(client.channel, **RANGE) for _ in range(3)]
        for responses in idle:
            next(responses)
        keys = 0
        for response in chunks(client.channel, timeout=120, **RANGE):
            keys += len(response.kvs)
            peak_kb = max(peak_kb, anonymous_kb(member))

    assert (counted, keys) == (count, count)
    assert peak_kb - before < 64 << 10


@pytest.mark.long
@pytest.mark.parametrize("name", ["balsad", "3.7"])
def test_range_stream_permissions(name: str, tmp_path: Path) -> None:
    who = balsad() if name == "balsad" else newest(name)
    with start(who, tmp_path / "data", "--bcrypt-cost=4") as member, connect_users(member.address) as calls:
        calls.add_role("r", auth_pb2.Permission(permType=0, key=b"k", range_end=b"l"))  # type: ignore[arg-type]
        calls.add_user("u", "pw", "r")
        calls.enable()
        token = calls.login("u", "pw")

        assert merged(list(chunks(calls.channel, token, **RANGE))).count == 0
        assert refusal(chunks(calls.channel, token, key=b"k", range_end=b"\0"))[0] == "PERMISSION_DENIED"
        assert refusal(chunks(calls.channel, **RANGE)) == ("INVALID_ARGUMENT", "etcdserver: user name is empty")
        assert refusal(chunks(calls.channel, "x.1", **RANGE)) == ("UNAUTHENTICATED", "etcdserver: invalid auth token")
        with slow_channel(member) as slow:
            change_users_meanwhile(calls, slow, token)


def change_users_meanwhile(calls: AuthCalls, channel: grpc.Channel, token: str) -> None:
    """If the auth store changes during a stream, the stream delivers all keys and then ends with an error."""
    root = calls.login("root", "rpw")
    for number in range(40):
        calls.call("KV/Put", rpc.PutRequest(key=b"k%02d" % number, value=bytes(1_400_000)), root)
    responses = chunks(channel, token, **RANGE)
    next(responses)
    calls.call("Auth/RoleAdd", rpc.AuthRoleAddRequest(name="another"), root)

    keys = []
    with pytest.raises(grpc.RpcError) as refused:
        for response in responses:
            keys += [kv.key for kv in response.kvs]
    assert (refused.value.code().name, refused.value.details()) == (
        "INVALID_ARGUMENT",
        "etcdserver: revision of auth store is old",
    )
    assert keys[-1] == b"k39"
