"""The interceptor and the KV service: the fast paths return the same bytes as the general paths."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from balsad.errors import (
    DuplicateKeyError,
    EmptyKeyError,
    InternalError,
    LeaseProvidedError,
    NoLeaderError,
    RequestError,
    TooManyOpsError,
    ValueProvidedError,
)
from balsad.server.api.concurrency.services import register_concurrency
from balsad.server.api.gateway.dialects import Dialect, GatewayV1, GatewayV2
from balsad.server.api.gateway.go_scan import GoJsonError
from balsad.server.api.gateway.handlers import _read_messages
from balsad.server.api.gateway.routes import ROUTES
from balsad.server.api.v3 import register_services
from balsad.server.api.v3.interceptor import Interceptor, decode
from balsad.server.api.v3.kv import KvApi
from balsad.server.core.kv.checks import check_operation, check_txn
from balsad.server.core.kv.requests import put_of, txn_of
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.transport.methods import Headers
from balsad.server.transport.rpc_server import RpcServer
from tests.kit.clusters.server_kit import Running, in_loop, new_call, running
from tests.kit.fakes.bolt_disks import MappingDisk


class Api:
    def __init__(self, harness: Running) -> None:
        self.harness = harness
        self.interceptor = Interceptor(harness.member.service)
        self.kv = KvApi(harness.member.service, self.interceptor)
        self.known = headers()
        self.interceptor.admit(self.known)

    async def ask(self, method: str, raw: bytes, **metadata: bytes) -> tuple[tuple[int, str], list[bytes]]:
        call = new_call(**metadata)
        try:
            getattr(self.kv, method)(call.given, raw)
        except RequestError as error:  # which the transport makes the call's status
            call.given.fail(error.code, error.text)
        await self.harness.answer(call)
        assert call.status is not None
        return call.status, call.messages

    def at_once(self, raw: bytes) -> list[bytes]:
        """What the short way says: nothing where it leaves that to the long one."""
        response = self.kv.range_now(self.known, None, raw)
        return [] if response is None else [response]


def headers(**metadata: bytes) -> Headers:
    return Headers("", "", {name.encode(): value for name, value in metadata.items()}, [])


ranges = st.builds(
    rpc.RangeRequest,
    key=st.sampled_from([b"", b"a", b"b", b"none", b"k" * 127, b"k" * 128]),
    range_end=st.sampled_from([b"", b"", b"", b"\0", b"b"]),
    serializable=st.booleans(),
    limit=st.sampled_from([0, 0, 1]),
    revision=st.sampled_from([0, 0, 0, 2, 99]),
    keys_only=st.booleans(),
    count_only=st.booleans(),
)


@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(
    requests=st.lists(ranges, min_size=1, max_size=8), tail=st.sampled_from([b"", b"\x38\x01", b"\x38\x00", b"\x08"])
)
def test_the_range_fast_path_matches_the_general_path(requests: list[rpc.RangeRequest], tail: bytes) -> None:
    async def scenario() -> None:
        async with running("/d", disk=new_disk()) as harness:
            api = Api(harness)
            for key in (b"a", b"b", b"k" * 127, b"k" * 128):
                await api.ask("put", rpc.PutRequest(key=key, value=key * 2).SerializeToString())
            for request in requests:
                for raw in (request.SerializeToString(), request.SerializeToString() + tail):
                    # What is refused is left to the long way. An unknown field in front has the request decoded.
                    decoded = (await api.ask("range", b"\xf8\x07\x01" + raw))[1]
                    assert api.at_once(raw) == decoded == (await api.ask("range", raw))[1], raw

    in_loop(scenario())


def new_disk() -> MappingDisk:
    disk = MappingDisk()
    disk.makedirs("/d")
    return disk


def test_the_fast_path_is_used_only_if_no_other_member_is_needed(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            api = Api(harness)
            raw = rpc.RangeRequest(key=b"a").SerializeToString()
            assert api.at_once(raw)
            harness.member.proposals.reads_are_local = False
            assert not api.at_once(raw)
            harness.member.proposals.reads_are_local = True
            # A header block is admitted once before it goes the short way.
            assert api.kv.range_now(headers(), None, raw) is None

    in_loop(scenario())


@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(
    puts=st.lists(
        st.builds(
            rpc.PutRequest,
            key=st.sampled_from([b"a", b"b", b"k" * 127, b"k" * 128]),
            value=st.sampled_from([b"", b"v", bytes(127), bytes(128), bytes(20_000)]),
        ),
        min_size=1,
        max_size=6,
    )
)
def test_the_put_fast_path_matches_the_general_path(puts: list[rpc.PutRequest]) -> None:
    """An unknown field at the end sends a request the long way; it changes nothing else."""

    async def scenario(tail: bytes) -> None:
        async with running("/d", disk=new_disk()) as harness:
            api = Api(harness)
            answers.append([await api.ask("put", put.SerializeToString() + tail) for put in puts])
            hashes.append(harness.member.store.hash_by_revision(0).hash)

    answers: list[Any] = []
    hashes: list[int] = []
    in_loop(scenario(b""))
    in_loop(scenario(b"\x78\x01"))

    assert answers[0] == answers[1]
    assert hashes[0] == hashes[1]


@pytest.mark.parametrize("dialect", [GatewayV1(), GatewayV2()])
def test_a_txn_that_is_nested_too_deep_is_refused_with_the_limit(tmp_path: Path, dialect: Dialect) -> None:
    def encoded(depth: int, value: bytes) -> bytes:
        put = b'{"success":[{"requestPut":{"key":"YQ==","value":"%b"}}]}' % value
        body = b'{"failure":[{"requestTxn":' * depth + put + b"}]}" * depth
        return _read_messages(body, ROUTES["/v3/kv/txn"], dialect)[0]

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            api = Api(harness)
            for value in (b"", b"AAAA" * 10_000):
                assert (await api.ask("txn", encoded(48, value)))[0] == (0, "")
                for depth in (49, 50, 99):
                    status, _ = await api.ask("txn", encoded(depth, value))
                    assert status[0] == 13
                    assert status[1].endswith("txns are nested too deep (more than 48 levels)")

    in_loop(scenario())
    with pytest.raises(GoJsonError, match="exceeded max depth"):
        encoded(101, b"")


def test_malformed_request_bytes(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            api = Api(harness)
            for method in ("range", "put", "delete_range", "txn", "compact"):
                status, messages = await api.ask(method, b"\x0a\x05ab")
                assert status[0] == 13
                assert status[1].startswith("grpc: error unmarshalling request: ")
                assert messages == []
            assert harness.member.driver.waiting == {}

    in_loop(scenario())
    with pytest.raises(InternalError):
        decode(rpc.PutRequest, b"\xff")


def test_a_require_leader_request_is_refused_without_a_leader(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            interceptor = Api(harness).interceptor
            strict, easy = headers(hasleader=b"true"), headers(hasleader=b"false")
            interceptor.admit(strict)
            harness.member.driver.leader = 0
            interceptor.admit(easy)
            with pytest.raises(NoLeaderError):
                interceptor.admit(strict)
            harness.member.driver.leader = harness.member.service.member_id

    in_loop(scenario())


def test_no_method_serves_a_client_that_requires_a_leader_without_one(tmp_path: Path) -> None:
    """Nor do locks, elections and health: gRPC clients choose a member by its health."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            server = RpcServer(scheduler=asyncio.get_running_loop())
            register_concurrency(server, register_services(server, harness.member.service).interceptor)
            harness.member.driver.leader = 0
            served = []
            for method in server.methods:
                call = new_call(hasleader=b"true").given
                try:
                    if method.factory is not None:
                        method.factory(call)
                    else:
                        method.handler(call, b"")
                except NoLeaderError:
                    continue
                served.append(method.path)
            assert len(server.methods) > 40
            assert served == []
            harness.member.driver.leader = harness.member.service.member_id

    in_loop(scenario())


def test_client_versions_are_counted_with_a_bound(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            interceptor = Interceptor(harness.member.service)
            same = Headers("", "", {b"client-api-version": b"3.5.1"}, [])
            for _ in range(3):
                interceptor.admit(same)
            for number in range(500):
                interceptor.admit(Headers("", "", {b"client-api-version": b"9.%d\xff" % number}, []))
            assert interceptor.client_requests[("unary", "3.5.1")].value == 3
            assert len(interceptor.client_requests) <= 65
            assert sum(counter.value for counter in interceptor.client_requests.values()) == 503

    in_loop(scenario())


# Checks


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (rpc.PutRequest(), EmptyKeyError),
        (rpc.PutRequest(key=b"a", ignore_value=True, value=b"1"), ValueProvidedError),
        (rpc.PutRequest(key=b"a", ignore_lease=True, lease=1), LeaseProvidedError),
    ],
)
def test_puts_with_conflicting_options(request_: rpc.PutRequest, error: type[Exception]) -> None:
    with pytest.raises(error):
        check_operation(put_of(request_))


def put(key: bytes) -> rpc.RequestOp:
    return rpc.RequestOp(request_put=rpc.PutRequest(key=key))


def delete(key: bytes, end: bytes = b"") -> rpc.RequestOp:
    return rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=key, range_end=end))


def nest(*success: rpc.RequestOp, failure: tuple[rpc.RequestOp, ...] = ()) -> rpc.RequestOp:
    return rpc.RequestOp(request_txn=rpc.TxnRequest(success=success, failure=failure))


def test_nested_txns_share_the_remaining_operation_limit() -> None:
    deep = nest()
    for _ in range(4):
        deep = nest(deep)
    check_txn(txn_of(rpc.TxnRequest(success=[deep])), 5)
    with pytest.raises(TooManyOpsError):
        check_txn(txn_of(rpc.TxnRequest(success=[deep])), 4)


def test_a_txn_with_many_operations_is_validated() -> None:
    """With --max-txn-ops as high: 20,000 puts and a nest 40 deep."""
    check_txn(txn_of(rpc.TxnRequest(success=[put(b"%d" % number) for number in range(20_000)])), 20_000)
    deep = nest(put(b"a"))
    for _ in range(40):
        deep = nest(deep)
    check_txn(txn_of(rpc.TxnRequest(success=[deep])), 128)
    with pytest.raises(DuplicateKeyError):
        check_txn(txn_of(rpc.TxnRequest(success=[deep, put(b"a")])), 128)


@pytest.mark.parametrize(
    "operations",
    [
        [put(b"a"), put(b"a")],
        [nest(put(b"a")), put(b"a")],
        [nest(put(b"a")), nest(put(b"a"))],
        [nest(failure=(put(b"a"),)), nest(put(b"a"))],
        [put(b"a"), delete(b"a")],
        [delete(b"a", b"c"), put(b"b")],
        [nest(delete(b"a", b"c")), put(b"b")],
        [delete(b"a", b"c"), nest(put(b"b"))],
        [nest(delete(b"a")), nest(put(b"a"))],
    ],
)
def test_duplicate_keys_in_a_txn_are_rejected(operations: list[rpc.RequestOp]) -> None:
    with pytest.raises(DuplicateKeyError):
        check_txn(txn_of(rpc.TxnRequest(success=operations)), 128)
    with pytest.raises(DuplicateKeyError):
        check_txn(txn_of(rpc.TxnRequest(failure=operations)), 128)


@pytest.mark.parametrize(
    "operations",
    [
        [put(b"a"), put(b"b")],
        [nest(put(b"a"), failure=(put(b"a"),))],
        [delete(b"a"), delete(b"a", b"c")],
        [delete(b"a", b"c"), put(b"c")],
        [delete(b"b", b"a"), put(b"a")],
        [delete(b"a", b"\0"), put(b"b")],
        [nest(put(b"a")), nest(delete(b"a"))],  # etcd looks only back
    ],
)
def test_apparent_duplicate_keys_are_accepted(operations: list[rpc.RequestOp]) -> None:
    check_txn(txn_of(rpc.TxnRequest(success=operations)), 128)


def test_txn_branches_are_validated_separately() -> None:
    check_txn(txn_of(rpc.TxnRequest(success=[put(b"a")], failure=[put(b"a")])), 128)
