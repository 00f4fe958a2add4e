"""A change to a user, role or token takes effect on the next request."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from balsad.server.api.v3 import register_services
from balsad.server.auth.passwords import encode_hash, hash_password, new_salt
from balsad.server.config.server_config import TlsConfig
from balsad.server.proto import auth_pb2
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.transport.rpc_server import RpcServer
from tests.kit.clusters.server_kit import Running, in_loop, running, until
from tests.kit.fakes.wire import RawClient

OK = (0, "")
DENIED = (7, "etcdserver: permission denied")
NOBODYS = (16, "etcdserver: invalid auth token")
OLD = (3, "etcdserver: revision of auth store is old")
HASHED = encode_hash(hash_password(b"pw", new_salt(bytes(16), 4)))

GET = rpc.RequestOp(request_range=rpc.RangeRequest(key=b"k"))
PUT = rpc.RequestOp(request_put=rpc.PutRequest(key=b"k", value=b"v"))
REQUESTS: dict[str, tuple[str, Any]] = {
    "get": ("Range", rpc.RangeRequest(key=b"k")),
    "range": ("Range", rpc.RangeRequest(key=b"k", range_end=b"l")),
    "txn that reads": ("Txn", rpc.TxnRequest(success=[GET])),
    "put": ("Put", rpc.PutRequest(key=b"k", value=b"v")),
    "txn that writes": ("Txn", rpc.TxnRequest(success=[PUT, GET])),
}


class Served:
    """A member with root and `u`, whose role `r` may use the keys from k to l, and a client of it."""

    def __init__(self, harness: Running, *, certificate: str = "") -> None:
        self.harness = harness
        auth = self.auth = harness.member.auth
        for name in ("root", "u"):
            auth.add_user(name, hashed_password=HASHED)
        auth.grant_role("root", "root")
        auth.add_role("r")
        auth.grant_permission("r", auth_pb2.Permission(permType=2, key=b"k", range_end=b"l"))  # type: ignore[arg-type]
        auth.grant_role("u", "r")
        auth.enable()
        now = harness.clock.now
        token = auth.authenticate("u", prefix="p" * 16, index=1, now=now, unix_now=0.0)
        self.extra = () if certificate else (("token", token),)
        self.server = RpcServer(scheduler=asyncio.get_running_loop())
        register_services(self.server, harness.member.service)
        place: Any = SimpleNamespace(server=self.server, loop=SimpleNamespace(turn=lambda: None))
        self.client = RawClient(place, secure=bool(certificate), peer_name=certificate).open()

    def send(self, name: str) -> int:
        method, request = REQUESTS[name]
        return self.client.call(f"/etcdserverpb.KV/{method}", request.SerializeToString(), extra=self.extra)

    async def ended(self, stream_id: int) -> tuple[int, str]:
        await until(lambda: stream_id in self.client.answers and self.client.answers[stream_id].ended, "an answer")
        fields = dict(self.client.answers[stream_id].headers[-1])
        return int(fields["grpc-status"]), fields.get("grpc-message", "")

    async def ask(self, name: str) -> tuple[int, str]:
        return await self.ended(self.send(name))

    def answered_at_once(self) -> int:
        return sum(method.fast_responded for method in self.server.methods)


def revoke_role(served: Served) -> None:
    served.auth.revoke_role("u", "r")


def revoke_permission(served: Served) -> None:
    served.auth.revoke_permission("r", b"k", b"l")


def delete_role(served: Served) -> None:
    served.auth.delete_role("r")


def delete_user(served: Served) -> None:
    served.auth.delete_user("u")


def change_password(served: Served) -> None:
    served.auth.change_password("u", hashed_password=HASHED)


def wait_for_its_end(served: Served) -> None:
    served.harness.clock.now += 302.0


def disable(served: Served) -> None:
    served.auth.disable()


def enable_again(served: Served) -> None:
    served.auth.disable()
    served.auth.enable()


def add_another(served: Served) -> None:
    served.auth.add_role("another")


@pytest.mark.parametrize("name", REQUESTS)
@pytest.mark.parametrize(
    ("change", "by_token", "by_certificate"),
    [
        (revoke_role, DENIED, DENIED),
        (revoke_permission, DENIED, DENIED),
        (delete_role, DENIED, DENIED),
        (delete_user, NOBODYS, DENIED),
        (change_password, NOBODYS, OK),
        (wait_for_its_end, NOBODYS, OK),
        (disable, OK, OK),
        (enable_again, NOBODYS, OK),
        (add_another, OK, OK),
    ],
)
def test_an_auth_change_applies_to_the_next_request(
    tmp_path: Path,
    name: str,
    change: Callable[[Served], None],
    by_token: tuple[int, str],
    by_certificate: tuple[int, str],
) -> None:
    async def scenario(certificate: str, expected: tuple[int, str]) -> None:
        tls = TlsConfig(client_cert_auth=bool(certificate))
        async with running(tmp_path / (certificate or "token"), client_tls=tls) as harness:
            served = Served(harness, certificate=certificate)
            assert [await served.ask(name) for _ in range(3)] == [OK] * 3
            # Who was known already was answered without a look at the token.
            assert served.answered_at_once() == (0 if name in ("put", "txn that writes") else 2)
            change(served)
            assert [await served.ask(name) for _ in range(2)] == [expected] * 2

    in_loop(scenario("", by_token))
    in_loop(scenario("u", by_certificate))


@pytest.mark.parametrize("name", ["put", "txn that writes"])
def test_write_permission_is_checked_again_at_apply(tmp_path: Path, name: str) -> None:
    """etcd authApplierV3: a request with an older auth revision is refused, whatever has changed."""

    async def scenario() -> None:
        async with running(tmp_path) as harness:
            served = Served(harness)
            assert await served.ask(name) == OK
            revision = harness.member.store.current_revision
            in_flight = served.send(name)
            served.auth.add_role("another")
            assert await served.ended(in_flight) == OLD
            assert harness.member.store.current_revision == revision
            assert await served.ask(name) == OK

    in_loop(scenario())


def test_a_batch_of_puts_skips_the_denied_ones(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as harness:
            served = Served(harness)
            counts = harness.member.applier.counts
            before = counts.puts, counts.put_bytes
            keys = (b"k1", b"x", b"k2", b"y", b"k3")
            puts = [rpc.PutRequest(key=key, value=b"v").SerializeToString() for key in keys]
            asked = [served.client.call("/etcdserverpb.KV/Put", raw, extra=served.extra) for raw in puts]
            results = [await served.ended(stream_id) for stream_id in asked]
            assert results == [OK, DENIED, OK, DENIED, OK]
            assert harness.member.store.current_revision == 4
            assert (counts.puts - before[0], counts.put_bytes - before[1]) == (3, 9)

    in_loop(scenario())
