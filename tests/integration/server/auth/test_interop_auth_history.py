"""The same random requests of the same users get identical responses from balsad and real etcd.

Not compared are the requests that 3.5.1 allows without permission, unlike later releases and balsad: operations of a
nested txn, previous values and leases of puts within a txn, the key names of a lease, and open-ended watches.
"""

from __future__ import annotations

import os
import random
from pathlib import Path
from typing import Any

import pytest

from balsad.server.proto import auth_pb2
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import AuthCalls, connect
from tests.kit.processes.servers import balsad, newest, start
from tests.kit.processes.variants import soak_except

STEPS = int(os.environ.get("AUTH_HISTORY_STEPS", "250"))
SEEDS = range(int(os.environ.get("AUTH_HISTORY_SEEDS", "2")))

NAMES = ("root", "u", "v", "w", "")
ROLES = ("root", "r", "s", "")
KEYS = (b"a", b"b", b"c", b"d", b"\0", b"ab")
ENDS = (b"", b"", b"b", b"c", b"e", b"\0")
PASSWORDS = ("pw", "rpw", "", "x" * 72)
LEASES = (1, 2, 77)


class Story:
    """Draws requests."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.lease = 1000

    def pick(self, values: Any) -> Any:
        return self.random.choice(values)

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def key_range(self) -> dict[str, bytes]:
        """A key alone, or a range that is not empty: about those 3.5.1's tree is of more than one mind."""
        key, end = self.pick(KEYS), self.pick(ENDS)
        return {"key": key, "range_end": end if end == b"\0" or end > key else b""}

    def put(self, *, in_txn: bool) -> rpc.PutRequest:
        request = rpc.PutRequest(key=self.pick(KEYS), value=self.pick((b"1", b"2", b"")))
        if not in_txn:
            request.prev_kv = self.chance(0.3)
            request.lease = self.pick(LEASES) if self.chance(0.3) else 0
        return request

    def operation(self) -> rpc.RequestOp:
        kind = self.random.randrange(3)
        if kind == 0:
            return rpc.RequestOp(request_range=rpc.RangeRequest(**self.key_range()))
        if kind == 1:
            return rpc.RequestOp(request_put=self.put(in_txn=True))
        delete = rpc.DeleteRangeRequest(**self.key_range(), prev_kv=self.chance(0.5))
        return rpc.RequestOp(request_delete_range=delete)

    def txn(self) -> rpc.TxnRequest:
        return rpc.TxnRequest(
            compare=[
                rpc.Compare(key=self.pick(KEYS), target=0, version=0, range_end=self.pick((b"", b"e")))  # type: ignore[arg-type]
                for _ in range(self.random.randrange(2))
            ],
            success=[self.operation() for _ in range(self.random.randrange(3))],
            failure=[self.operation() for _ in range(self.random.randrange(2))],
        )

    def permission(self) -> auth_pb2.Permission:
        permission = auth_pb2.Permission(permType=self.random.randrange(3), **self.key_range())  # type: ignore[arg-type]
        if self.chance(0.1):
            permission.key, permission.range_end = self.pick(((b"", b""), (b"", b"z"), (b"e", b"a"), (b"", b"\0")))
        return permission

    def request(self) -> tuple[str, Any]:
        chosen = self.random.random()
        if chosen < 0.4:
            return self.about_keys()
        if chosen < 0.5:
            return self.about_leases()
        if chosen < 0.6:
            return self.about_the_member()
        return self.about_users()

    def about_keys(self) -> tuple[str, Any]:
        return self.pick(
            (
                ("KV/Range", rpc.RangeRequest(**self.key_range(), serializable=self.chance(0.5))),
                ("KV/Put", self.put(in_txn=False)),
                ("KV/Put", rpc.PutRequest(key=self.pick(KEYS), value=b"plain")),
                ("KV/DeleteRange", rpc.DeleteRangeRequest(**self.key_range(), prev_kv=self.chance(0.3))),
                ("KV/Txn", self.txn()),
                ("KV/Compact", rpc.CompactionRequest(revision=self.random.randrange(1, 40))),
            )
        )

    def about_leases(self) -> tuple[str, Any]:
        return self.pick(
            (
                ("Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=self.pick(LEASES), TTL=5000)),
                ("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=self.pick(LEASES))),
                ("Lease/LeaseLeases", rpc.LeaseLeasesRequest()),
            )
        )

    def about_the_member(self) -> tuple[str, Any]:
        return self.pick(
            (
                ("Maintenance/Defragment", rpc.DefragmentRequest()),
                ("Maintenance/HashKV", rpc.HashKVRequest()),
                ("Maintenance/Alarm", rpc.AlarmRequest()),
                ("Cluster/MemberAdd", rpc.MemberAddRequest(peerURLs=["junk"])),
                ("Cluster/MemberPromote", rpc.MemberPromoteRequest(ID=77)),
                ("Cluster/MemberUpdate", rpc.MemberUpdateRequest(ID=77, peerURLs=["http://127.0.0.1:9"])),
            )
        )

    def about_users(self) -> tuple[str, Any]:
        name, role, password = self.pick(NAMES), self.pick(ROLES), self.pick(PASSWORDS)
        options = auth_pb2.UserAddOptions(no_password=True) if self.chance(0.2) else None
        return self.pick(
            (
                ("Auth/AuthEnable", rpc.AuthEnableRequest()),
                ("Auth/AuthEnable", rpc.AuthEnableRequest()),
                ("Auth/AuthStatus", rpc.AuthStatusRequest()),
                ("Auth/AuthDisable", rpc.AuthDisableRequest()),
                ("Auth/Authenticate", rpc.AuthenticateRequest(name=name, password=password)),
                ("Auth/UserAdd", rpc.AuthUserAddRequest(name=name, password=password, options=options)),
                ("Auth/UserAdd", rpc.AuthUserAddRequest(name=name, password=password)),
                ("Auth/UserGet", rpc.AuthUserGetRequest(name=name)),
                ("Auth/UserList", rpc.AuthUserListRequest()),
                ("Auth/UserDelete", rpc.AuthUserDeleteRequest(name=name)),
                ("Auth/UserChangePassword", rpc.AuthUserChangePasswordRequest(name=name, password=password)),
                ("Auth/UserGrantRole", rpc.AuthUserGrantRoleRequest(user=name, role=role)),
                ("Auth/UserGrantRole", rpc.AuthUserGrantRoleRequest(user=name, role=role)),
                ("Auth/UserRevokeRole", rpc.AuthUserRevokeRoleRequest(name=name, role=role)),
                ("Auth/RoleAdd", rpc.AuthRoleAddRequest(name=role)),
                ("Auth/RoleGet", rpc.AuthRoleGetRequest(role=role)),
                ("Auth/RoleList", rpc.AuthRoleListRequest()),
                ("Auth/RoleDelete", rpc.AuthRoleDeleteRequest(role=role)),
                ("Auth/RoleGrantPermission", rpc.AuthRoleGrantPermissionRequest(name=role, perm=self.permission())),
                ("Auth/RoleGrantPermission", rpc.AuthRoleGrantPermissionRequest(name=role, perm=self.permission())),
                ("Auth/RoleGrantPermission", rpc.AuthRoleGrantPermissionRequest(name=role)),
                ("Auth/RoleRevokePermission", rpc.AuthRoleRevokePermissionRequest(role=role, **self.key_range())),
            )
        )


def log_in(sides: list[AuthCalls], tokens: list[dict[str, str]], name: str) -> None:
    """Give both sides a new token of the user, if one of the passwords fits."""
    for password in PASSWORDS:
        request = rpc.AuthenticateRequest(name=name, password=password)
        outcomes = [side.outcome("Auth/Authenticate", request) for side in sides]
        assert outcomes[0] == outcomes[1]
        if not isinstance(outcomes[0], tuple):
            for side, held in zip(sides, tokens, strict=True):
                held[name] = side.login(name, password)
            return


@pytest.mark.long
@pytest.mark.real
@pytest.mark.parametrize("seed", soak_except(0, SEEDS))
def test_balsad_and_etcd_respond_alike_for_every_user(seed: int, tmp_path: Path) -> None:
    story = Story(seed)
    with (
        start(balsad(), tmp_path / "ours", "--bcrypt-cost=4") as ours,
        start(newest("3.5"), tmp_path / "theirs", "--bcrypt-cost=4") as theirs,
        connect(ours.address) as our_calls,
        connect(theirs.address) as their_calls,
    ):
        sides = [our_calls, their_calls]
        for side in sides:
            side.enable()
            root = side.login("root", "rpw")
            side.add_role("r", auth_pb2.Permission(permType=2, key=b"a", range_end=b"c"), token=root)  # type: ignore[arg-type]
            side.add_user("u", "pw", "r", token=root)
            side.add_user("v", "pw", token=root)
        tokens: list[dict[str, str]] = [{}, {}]
        past: list[str] = []
        enabled = True
        for step in range(STEPS):
            name = story.pick(("root", "root", "root", "u", "u", "v", "w", "", "junk"))
            if enabled and name in NAMES and name and (name not in tokens[0] or story.chance(0.2)):
                log_in(sides, tokens, name)
            method, request = story.request()
            # With authentication off 3.5.1 still refuses a token it does not know; there nobody shows one.
            shown = [held.get(name, "abcdefghijklmnop.1") if name and enabled else None for held in tokens]
            outcomes = [side.outcome(method, request, token) for side, token in zip(sides, shown, strict=True)]
            past.append(f"{step} {name or 'nobody'}: {method} {str(request).strip()!r} -> {str(outcomes[1]).strip()!r}")
            assert outcomes[0] == outcomes[1], "\n".join(past[-12:])
            refused = isinstance(outcomes[0], tuple)
            if refused and outcomes[0][0] == "UNAUTHENTICATED":
                for held in tokens:
                    held.pop(name, None)
            if method in ("Auth/AuthEnable", "Auth/AuthDisable") and not refused:
                enabled = method == "Auth/AuthEnable"
