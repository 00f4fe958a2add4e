"""Odd but legal requests from a seed.

Requests that break etcd by itself go only through balsad members, which must keep them from the log. They are listed in
docs/reference/differences.md, and `test_interop_etcd_bugs.py` reproduces each of them without balsad.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import Any

from balsad.server.proto import rpc_pb2 as rpc

ANCHOR = b"\0"
"""The least key. Random deletes spare it: without any key, etcd's hash changes during a compaction."""
KEYS = (b"\0\0", b"a", b"a\0", b"a/", b"a/1", b"a/2", b"a0", b"b", b"b/1", b"b0", b"c", b"d", b"e", b"f", b"g", b"\xff")
USERS = ("u1", "u2", "u3", "用户")
ROLES = ("r1", "r2", "r3", "角色")
LEASES = (1, 2, 3, 4, -5, 2**63 - 1)
PASSWORD = "password"
FAR_FUTURE = 10**12


@dataclass
class Request:
    method: str
    message: Any
    user: str = "root"
    """Empty: no token."""
    breaks_etcd: bool = False
    value: bytes = b""
    """The value of all its puts, which no other request has."""


@dataclass
class Known:
    """What the last comparison has shown."""

    revision: int = 1
    compacted: int = -1
    has_auth: bool = False
    recreating: set[int] = field(default_factory=set)
    """Revisions that deleted a key and put it again."""
    emptying: set[int] = field(default_factory=set)
    """Revisions that deleted the last key, in a mixed cluster. etcd has two hashes for a compaction to them."""


class Generator:
    def __init__(self, seed: int, line: str) -> None:
        self.random = random.Random(seed)
        self.line = line
        self.known = Known()
        self._count = 0

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def user(self) -> str:
        return self.pick(*USERS * 3, *["root"] * 8, "") if self.known.has_auth else "root"

    # Parts of requests.

    def span(self) -> dict[str, bytes]:
        """One key, or a range that is proper, empty, reversed or open."""
        key, other = self.pick(*KEYS), self.pick(*KEYS)
        if self.chance(0.3):
            return {"key": min(key, other), "range_end": max(key, other)}
        return {"key": key, "range_end": self.pick(b"", b"", b"", other, other, key, key + b"\0", b"\0")}

    def revision(self) -> int:
        known = self.known
        boundary = self.pick(known.compacted, known.revision) + self.pick(-1, 0, 0, 1)
        return self.pick(boundary, boundary, boundary, -2, -1, 1, FAR_FUTURE, self.random.randint(1, known.revision))

    def lease(self) -> int:
        return self.pick(*LEASES, 99)

    def range(self, *, in_write: bool = False) -> rpc.RangeRequest:
        request = rpc.RangeRequest(**self.span())
        if self.chance(0.25 if in_write else 0.6):
            request.revision = self.revision()
        if self.chance(0.4):
            request.limit = self.pick(-1, 0, 1, 2, 100)
            request.count_only = self.chance(0.2)
            request.keys_only = self.chance(0.2)
            request.sort_order, request.sort_target = self.pick(0, 1, 2), self.pick(0, 0, 1, 2, 3, 4)
        if self.chance(0.1):
            bound = self.pick("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision")
            setattr(request, bound, self.revision())
        return request

    def put(self) -> rpc.PutRequest:
        request = rpc.PutRequest(key=self.pick(*KEYS), prev_kv=self.chance(0.2))
        request.ignore_value, request.ignore_lease = self.chance(0.1), self.chance(0.1)
        if self.chance(0.02 if request.ignore_value else 0.95):
            request.value = self._value
        if self.chance(0.02 if request.ignore_lease else 0.25):
            request.lease = self.lease()
        return request

    def delete(self) -> rpc.DeleteRangeRequest:
        return rpc.DeleteRangeRequest(**self.span(), prev_kv=self.chance(0.3))

    def compare(self) -> rpc.Compare:
        compare = rpc.Compare(**self.span(), result=self.pick(0, 1, 2, 3, 3, 9), target=self.pick(0, 1, 2, 3, 4, 9))
        names = ("version", "create_revision", "mod_revision", "value", "lease")
        name = names[compare.target] if compare.target < 5 and self.chance(0.9) else self.pick(*names)
        if name == "value":
            compare.value = self.pick(b"", b"5", self._value)
        else:
            setattr(compare, name, self.pick(0, 0, 1, 2, self.lease() if name == "lease" else self.revision()))
        return compare

    def txn(self, depth: int = 0) -> rpc.TxnRequest:
        return rpc.TxnRequest(
            compare=[self.compare() for _ in range(self.pick(0, 0, 1, 1, 2))],
            success=[self._operation(depth) for _ in range(self.pick(0, 1, 1, 2, 2, 3))],
            failure=[self._operation(depth) for _ in range(self.pick(0, 0, 1, 2))],
        )

    def _operation(self, depth: int) -> rpc.RequestOp:
        kind = self.pick("put", "put", "put", "delete", "range", "txn" if depth < 3 else "put")
        if kind == "put":
            return rpc.RequestOp(request_put=self.put())
        if kind == "delete":
            return rpc.RequestOp(request_delete_range=self.delete())
        if kind == "txn":
            return rpc.RequestOp(request_txn=self.txn(depth + 1))
        request = self.range(in_write=True)
        if self.chance(0.02):
            request.sort_target = 9
        return rpc.RequestOp(request_range=request)

    @property
    def _value(self) -> bytes:
        return b"%d" % self._count

    # Requests.

    def change(self) -> Request:
        """A change of keys or leases, or a compaction."""
        self._count += 1
        user, draw = self.user(), self.random.random()
        if draw < 0.25:
            return Request("KV/Put", self.put(), user, value=self._value)
        if draw < 0.31:
            return Request("KV/DeleteRange", self.delete(), user)
        if draw < 0.37:
            grant = rpc.LeaseGrantRequest(ID=self.pick(*LEASES), TTL=self.pick(10**5, 9 * 10**9, 9 * 10**9 + 1))
            return Request("Lease/LeaseGrant", grant, user)
        if draw < 0.39:
            return Request("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=self.pick(self.lease(), 0)), user)
        if draw < 0.40:
            # A revision of this batch would remove events before they are compared.
            revision = self.revision()
            return self.compaction(FAR_FUTURE if revision > self.known.revision else revision, user)
        txn = self.txn()
        return Request("KV/Txn", txn, user, self._breaks_etcd(txn, user), self._value)

    def compaction(self, revision: int, user: str = "root") -> Request:
        if revision in self.known.emptying:
            revision += 1
        request = rpc.CompactionRequest(revision=revision, physical=self.chance(0.1))
        return Request("KV/Compact", request, user, breaks_etcd=revision == 0 or revision in self.known.recreating)

    def read(self) -> Request:
        if self.chance(0.7):
            return Request("KV/Range", self.range(), self.user())
        txn = rpc.TxnRequest(
            compare=[self.compare() for _ in range(self.pick(1, 2))],
            success=[{"request_range": self.range()}],
            failure=[{"request_range": self.range()} for _ in range(self.pick(0, 2))],
        )
        return Request("KV/Txn", txn, self.user())

    def grant(self, role: str) -> rpc.AuthRoleGrantPermissionRequest:
        permission = {**self.span(), "permType": self.pick(0, 1, 2, 2, 2, 7)}
        if self.chance(0.02):
            permission["key"] = b""
        return rpc.AuthRoleGrantPermissionRequest(name=role, perm=permission)

    def auth_change(self) -> Request:
        """Mostly a grant, so that roles grow beyond the lengths at which etcd's sort changes its method."""
        caller = "root" if self.chance(0.9) else self.user()
        user, role = self.pick(*USERS, *USERS, ""), self.pick(ROLES[0], ROLES[0], *ROLES, *ROLES, "")
        span = self.span()
        if self.chance(0.7):
            return Request("Auth/RoleGrantPermission", self.grant(role), caller)
        if self.chance(0.04):
            if self.chance(0.5):
                return Request("Auth/UserDelete", rpc.AuthUserDeleteRequest(name=user), caller)
            return Request("Auth/RoleDelete", rpc.AuthRoleDeleteRequest(role=self.pick(*ROLES[1:], role)), caller)
        held = self.pick(*ROLES, *ROLES, *ROLES, "missing")
        options = self.pick(*[None] * 10, {}, {"no_password": True})
        method, message = self.pick(
            ("UserAdd", rpc.AuthUserAddRequest(name=user, password=PASSWORD, options=options)),
            ("UserChangePassword", rpc.AuthUserChangePasswordRequest(name=user, password=PASSWORD)),
            ("UserGrantRole", rpc.AuthUserGrantRoleRequest(user=user, role="root" if self.chance(0.02) else held)),
            ("UserRevokeRole", rpc.AuthUserRevokeRoleRequest(name=user, role=self.pick(held, "root"))),
            ("RoleAdd", rpc.AuthRoleAddRequest(name=role)),
            ("RoleRevokePermission", rpc.AuthRoleRevokePermissionRequest(role=role, **span)),
            ("RoleRevokePermission", rpc.AuthRoleRevokePermissionRequest(role=role, key=span["key"])),
        )
        return Request(f"Auth/{method}", message, caller)

    def _breaks_etcd(self, txn: rpc.TxnRequest, user: str) -> bool:
        if self.line == "3.5" and any(operation.request_range.sort_target == 9 for operation in operations_of(txn)):
            return True
        deleted_from = []
        for operation in operations_of(txn):
            put = operation.request_put
            if operation.request_delete_range.range_end == b"\0":
                deleted_from.append(operation.request_delete_range.key)
            elif (put.ignore_value or put.ignore_lease) and any(start <= put.key for start in deleted_from):
                return True
        outer = [*txn.success, *txn.failure]
        ranges = [operation.request_range for operation in outer if operation.HasField("request_range")]
        may_fail = any(request.revision or user != "root" for request in ranges)
        return self.line != "3.7" and may_fail and len(ranges) < len(outer)


def operations_of(txn: rpc.TxnRequest) -> list[rpc.RequestOp]:
    """The operations of all branches, in order, with those of nested txns in their place."""
    operations = []
    for operation in (*txn.success, *txn.failure):
        operations += operations_of(operation.request_txn) if operation.HasField("request_txn") else [operation]
    return operations
