"""Authentication in a mixed cluster of balsad and etcd: a token from one member is immediately valid on all."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Any

import pytest

from balsad.server.proto import auth_pb2
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import AuthCalls, connect
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.processes.servers import balsad, real

READWRITE: Any = 2
DENIED = ("PERMISSION_DENIED", "etcdserver: permission denied")
NO_LEARNER = ("FAILED_PRECONDITION", "etcdserver: can only promote a learner member")
ROUNDS = 12


def addresses(made: Cluster) -> list[str]:
    return [member.address for member in made.members.values()]


@pytest.mark.long
@pytest.mark.real
@pytest.mark.parametrize("leader", ["ours", "theirs"])
def test_a_token_is_immediately_valid_on_every_member(leader: str, tmp_path: Path) -> None:
    """A member that has not applied the login yet delays the request until it has."""
    programs = {"ours": balsad(), "theirs": real(recent=True), "another": balsad()}
    with cluster(tmp_path, programs, "--bcrypt-cost=4") as members, contextlib.ExitStack() as opened:
        members.make_leader(leader)
        sides: list[AuthCalls] = [opened.enter_context(connect(address)) for address in addresses(members)]
        sides[0].add_role("r", auth_pb2.Permission(permType=READWRITE, key=b"a"))
        sides[1].add_user("u", "pw", "r")
        sides[2].enable()

        for number in range(ROUNDS):
            token = sides[number % 3].login("u", "pw")
            for side in sides:
                assert side.outcome("KV/Range", rpc.RangeRequest(key=b"a", serializable=True), token).header.revision
                assert side.outcome("KV/Put", rpc.PutRequest(key=b"a", value=b"%d" % number), token).header.revision
                assert side.outcome("KV/Put", rpc.PutRequest(key=b"b"), token) == DENIED
                txn = rpc.TxnRequest(success=[rpc.RequestOp(request_put=rpc.PutRequest(key=b"b"))])
                assert side.outcome("KV/Txn", txn, token) == DENIED
                assert not side.watch(rpc.WatchCreateRequest(key=b"a"), token).canceled

        # A password change on one member invalidates the user's tokens on every member.
        root = sides[1].login("root", "rpw")
        request = rpc.AuthUserChangePasswordRequest(name="u", password="new")
        sides[0].call("Auth/UserChangePassword", request, root)
        sides[1].login("u", "new")
        for side in sides:
            # This call goes through the log, so the member has applied the change when it responds.
            status = side.call("Auth/AuthStatus", rpc.AuthStatusRequest(), root)
            assert (status.enabled, status.authRevision) == (True, 8)
            assert side.outcome("KV/Range", rpc.RangeRequest(key=b"a"), token) == (
                "UNAUTHENTICATED",
                "etcdserver: invalid auth token",
            )
            # A follower forwards this request to the leader, which also authenticates the user.
            voter = rpc.MemberPromoteRequest(ID=status.header.member_id)
            assert side.outcome("Cluster/MemberPromote", voter, root) == NO_LEARNER

        # Leases expire although only root may revoke them, and all members end with the same data.
        side = sides[2]
        side.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=7, TTL=5), root)
        side.call("KV/Put", rpc.PutRequest(key=b"leased", lease=7), root)
        members.until(
            "the lease ran out", lambda: side.call("KV/Range", rpc.RangeRequest(key=b"leased"), root).count == 0
        )
        revision = side.call("KV/Put", rpc.PutRequest(key=b"end"), root).header.revision
        hash_kv = rpc.HashKVRequest(revision=revision)
        members.until(
            "equal HashKV",
            lambda: len({calls.call("Maintenance/HashKV", hash_kv, root).hash for calls in sides}) == 1,
        )
