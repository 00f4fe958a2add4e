"""The permission matrix: the outcome of every call for every kind of caller, with authentication enabled.

Outcomes: `.` executed (or rejected for another reason), `N` no user, `T` invalid token, `D` permission denied.
Lower case stands for the auth store's own message without a status code, as Maintenance returns it.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import grpc

from balsad.server.proto import auth_pb2, health_pb2, v3election_pb2, v3lock_pb2
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.certs.authority import Authority
from tests.kit.clients.auth_calls import ROOT, AuthCalls, connect
from tests.kit.processes.servers import HeldPort, Member, Program, start
from tests.kit.waiting import TIMEOUT_S

ASKERS: Final = ("nobody", "wrong token", "guest", "reader", "writer", "certificate of reader", "root")
KEY: Final = b"k"
READ, WRITE, READWRITE = 0, 1, 2
STREAMS: Final = ("Watch/Watch", "Lease/LeaseKeepAlive", "Maintenance/Snapshot", "KV/RangeStream")
LETTERS: Final = {
    (3, "etcdserver: user name is empty"): "N",
    (16, "etcdserver: invalid auth token"): "T",
    (7, "etcdserver: permission denied"): "D",
    (2, "etcdserver: user name is empty"): "n",
    (2, "etcdserver: invalid auth token"): "t",
    (2, "etcdserver: permission denied"): "d",
    (2, "auth: user name is empty"): "n",
    (2, "auth: invalid auth token"): "t",
    (2, "auth: permission denied"): "d",
}
"""By status code and message."""


def letter(code: int, words: str) -> str:
    return LETTERS.get((code, words), ".")


class Asker:
    """A caller: a channel, and the token that is sent with each call."""

    def __init__(self, calls: AuthCalls, token: str | None) -> None:
        self._calls = calls
        self._metadata = [] if token is None else [("token", token)]

    def ask(self, method: str, request: Any) -> str:
        """Make the call and return the letter of its outcome."""
        path = f"/{method}" if "." in method else f"/etcdserverpb.{method}"
        # A stream may stay open: only its first response is needed.
        stub = self._calls.channel.stream_stream(path, request_serializer=type(request).SerializeToString)
        responses = stub(iter([request]), timeout=TIMEOUT_S, metadata=self._metadata)
        try:
            response = next(responses)
        except StopIteration:
            return "."
        except grpc.RpcError as refusal:
            return letter(refusal.code().value[0], refusal.details() or "")
        finally:
            responses.cancel()
        if method == "Watch/Watch":
            reason = rpc.WatchResponse.FromString(response).cancel_reason
            for (number, text), sign in LETTERS.items():
                if text in reason and number != 2:
                    return sign
        return "."


@contextlib.contextmanager
def askers(program: Program, directory: Path, *flags: str) -> Iterator[tuple[Member, dict[str, Asker], AuthCalls]]:
    """A member with users and roles, all kinds of callers, and a client for root."""
    authority = Authority()
    certificate, key = authority.issue_pem("server")
    (directory / "ca.crt").write_bytes(authority.pem)
    (directory / "server.crt").write_bytes(certificate)
    (directory / "server.key").write_bytes(key)
    flags = (*flags, "--bcrypt-cost=4")
    with start(program, directory / "data", *flags) as member, connect(member.address) as calls:
        for role, kind in (("reads", READ), ("writes", WRITE)):
            calls.add_role(role, auth_pb2.Permission(permType=kind, key=KEY))  # type: ignore[arg-type]
        calls.add_user("guest", "pw")
        calls.add_user("reader", "pw", "reads")
        calls.add_user("writer", "pw", "writes")
        calls.enable()
    secure_port = HeldPort()
    secure = f"127.0.0.1:{secure_port.number}"
    flags += (
        "--client-cert-auth",
        f"--trusted-ca-file={directory}/ca.crt",
        f"--cert-file={directory}/server.crt",
        f"--key-file={directory}/server.key",
        f"--listen-client-urls={member.client_url},https://{secure}",
    )
    with (
        start(program, directory / "data", *flags, like=member) as member,
        connect(member.address) as calls,
        connect(secure, authority.credentials("reader")) as by_certificate,
    ):
        tokens = {name: calls.login(name, "pw") for name in ("guest", "reader", "writer")}
        yield (
            member,
            {
                "nobody": Asker(calls, None),
                "wrong token": Asker(calls, "abcdefghijklmnop.1"),
                **{name: Asker(calls, token) for name, token in tokens.items()},
                "certificate of reader": Asker(by_certificate, None),
                "root": Asker(calls, calls.login(*ROOT)),
            },
            calls,
        )


LEASE, KEYLESS = 77, 78
PUT = rpc.RequestOp(request_put=rpc.PutRequest(key=KEY, value=b"v"))
GET = rpc.RequestOp(request_range=rpc.RangeRequest(key=KEY))
_PERMISSION = auth_pb2.Permission(permType=READ, key=b"x")  # type: ignore[arg-type]

QUESTIONS: Final[dict[str, Any]] = {
    "KV/Range": rpc.RangeRequest(key=KEY),
    "KV/Range serializable": rpc.RangeRequest(key=KEY, serializable=True),
    "KV/RangeStream": rpc.RangeRequest(key=KEY),
    "KV/Put": rpc.PutRequest(key=KEY, value=b"v"),
    "KV/Put prev_kv": rpc.PutRequest(key=KEY, value=b"v", prev_kv=True),
    "KV/DeleteRange": rpc.DeleteRangeRequest(key=KEY),
    "KV/Txn read": rpc.TxnRequest(success=[GET]),
    "KV/Txn write": rpc.TxnRequest(success=[PUT]),
    "KV/Txn compare": rpc.TxnRequest(compare=[rpc.Compare(key=KEY)], success=[PUT]),
    "KV/Txn nested": rpc.TxnRequest(success=[rpc.RequestOp(request_txn=rpc.TxnRequest(success=[PUT]))]),
    "KV/Compact": rpc.CompactionRequest(revision=1),
    "Watch/Watch": rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=KEY)),
    "Lease/LeaseGrant": rpc.LeaseGrantRequest(TTL=3000),
    "Lease/LeaseKeepAlive": rpc.LeaseKeepAliveRequest(ID=LEASE),
    "Lease/LeaseKeepAlive no keys": rpc.LeaseKeepAliveRequest(ID=KEYLESS),
    "Lease/LeaseKeepAlive no lease": rpc.LeaseKeepAliveRequest(ID=5),
    "Lease/LeaseTimeToLive": rpc.LeaseTimeToLiveRequest(ID=LEASE),
    "Lease/LeaseTimeToLive keys": rpc.LeaseTimeToLiveRequest(ID=LEASE, keys=True),
    "Lease/LeaseTimeToLive no lease": rpc.LeaseTimeToLiveRequest(ID=5, keys=True),
    "Lease/LeaseLeases": rpc.LeaseLeasesRequest(),
    "Lease/LeaseRevoke": rpc.LeaseRevokeRequest(ID=LEASE),
    "Lease/LeaseRevoke no lease": rpc.LeaseRevokeRequest(ID=5),
    "Cluster/MemberList": rpc.MemberListRequest(),
    "Cluster/MemberList linearizable": rpc.MemberListRequest(linearizable=True),
    "Cluster/MemberAdd": rpc.MemberAddRequest(peerURLs=["http://"]),
    "Cluster/MemberAdd good": rpc.MemberAddRequest(peerURLs=["http://127.0.0.1:1"], isLearner=True),
    "Cluster/MemberRemove": rpc.MemberRemoveRequest(ID=5),
    "Cluster/MemberUpdate": rpc.MemberUpdateRequest(ID=5, peerURLs=["http://127.0.0.1:1"]),
    "Cluster/MemberPromote": rpc.MemberPromoteRequest(ID=5),
    "Maintenance/Alarm get": rpc.AlarmRequest(),
    "Maintenance/Alarm activate": rpc.AlarmRequest(action=1, memberID=5, alarm=0),  # type: ignore[arg-type]
    "Maintenance/Alarm deactivate": rpc.AlarmRequest(action=2, memberID=5, alarm=1),  # type: ignore[arg-type]
    "Maintenance/Status": rpc.StatusRequest(),
    "Maintenance/Defragment": rpc.DefragmentRequest(),
    "Maintenance/Hash": rpc.HashRequest(),
    "Maintenance/HashKV": rpc.HashKVRequest(),
    "Maintenance/Snapshot": rpc.SnapshotRequest(),
    "Maintenance/MoveLeader": rpc.MoveLeaderRequest(targetID=5),
    "Maintenance/Downgrade": rpc.DowngradeRequest(version="nonsense"),
    "Auth/AuthEnable": rpc.AuthEnableRequest(),
    "Auth/AuthStatus": rpc.AuthStatusRequest(),
    "Auth/Authenticate": rpc.AuthenticateRequest(name="guest", password="pw"),
    "Auth/UserAdd": rpc.AuthUserAddRequest(name="root", password="x"),
    "Auth/UserGet own": rpc.AuthUserGetRequest(name="reader"),
    "Auth/UserGet": rpc.AuthUserGetRequest(name="root"),
    "Auth/UserList": rpc.AuthUserListRequest(),
    "Auth/UserDelete": rpc.AuthUserDeleteRequest(name="nosuch"),
    "Auth/UserChangePassword": rpc.AuthUserChangePasswordRequest(name="nosuch", password="x"),
    "Auth/UserGrantRole": rpc.AuthUserGrantRoleRequest(user="nosuch", role="reads"),
    "Auth/UserRevokeRole": rpc.AuthUserRevokeRoleRequest(name="nosuch", role="reads"),
    "Auth/RoleAdd": rpc.AuthRoleAddRequest(),
    "Auth/RoleGet own": rpc.AuthRoleGetRequest(role="reads"),
    "Auth/RoleGet": rpc.AuthRoleGetRequest(role="nosuch"),
    "Auth/RoleList": rpc.AuthRoleListRequest(),
    "Auth/RoleDelete": rpc.AuthRoleDeleteRequest(role="nosuch"),
    "Auth/RoleGrantPermission": rpc.AuthRoleGrantPermissionRequest(name="nosuch", perm=_PERMISSION),
    "Auth/RoleRevokePermission": rpc.AuthRoleRevokePermissionRequest(role="nosuch", key=b"x"),
    "v3lockpb.Lock/Lock": v3lock_pb2.LockRequest(name=b"lock", lease=KEYLESS),
    "v3lockpb.Lock/Unlock": v3lock_pb2.UnlockRequest(key=KEY),
    "v3electionpb.Election/Campaign": v3election_pb2.CampaignRequest(name=b"election", lease=KEYLESS),
    "v3electionpb.Election/Leader": v3election_pb2.LeaderRequest(name=b"nosuch"),
    "v3electionpb.Election/Proclaim": v3election_pb2.ProclaimRequest(leader=v3election_pb2.LeaderKey(key=KEY)),
    "v3electionpb.Election/Resign": v3election_pb2.ResignRequest(leader=v3election_pb2.LeaderKey(key=KEY)),
    "grpc.health.v1.Health/Check": health_pb2.HealthCheckRequest(),
    # Last: root turns it off.
    "Auth/AuthDisable": rpc.AuthDisableRequest(),
}
"""By method and variant. Each request is harmless if it is executed."""


def prepare(root: AuthCalls, token: str) -> None:
    """Restore what an earlier call may have removed."""
    with contextlib.suppress(grpc.RpcError):
        root.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=KEYLESS, TTL=3000), token)
    with contextlib.suppress(grpc.RpcError):
        root.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=LEASE, TTL=3000), token)
    root.call("KV/Put", rpc.PutRequest(key=KEY, value=b"v", lease=LEASE), token)


def matrix(who: dict[str, Asker], before: Callable[[], None]) -> dict[str, str]:
    """For each request, one letter for each of ASKERS."""
    letters: dict[str, str] = {}
    for name, request in QUESTIONS.items():
        line = ""
        takes = name.startswith(("KV/DeleteRange", "Lease/LeaseRevoke"))
        before()
        for asker in ASKERS:
            line += who[asker].ask(name.partition(" ")[0], request)
            if takes:
                before()
        letters[name] = line
    return letters
