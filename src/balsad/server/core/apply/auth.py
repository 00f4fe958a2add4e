"""Applies requests about users and roles, and checks the permission of all other entries.

Every member checks permission again when it applies an entry, by the name and the auth
revision in the entry's header: the permissions at that position in the log apply.

Source: etcd server/etcdserver/apply_auth.go.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final

from balsad.base.slices import checkpoint
from balsad.errors import RequestError
from balsad.server.auth.identity import Identity
from balsad.server.auth.store import ROOT
from balsad.server.config.versions import LEVEL_3_5, Level
from balsad.server.core.kv.requests import DELETE, GET, KEEP, PUT, RANGE, TXN, Operation, Txn
from balsad.server.proto import auth_pb2, raft_internal_pb2, rpc_pb2

if TYPE_CHECKING:
    from google.protobuf.message import Message

    from balsad.server.auth.store import AuthStore
    from balsad.server.env.protocols import Clock
    from balsad.server.lease.lessor import Lease, Lessor

EVERYTHING: Final = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, range_end=b"\0")
"""The permission of the role root, regardless of what was granted to it."""

log = logging.getLogger(__name__)


class AuthApplier:
    def __init__(self, store: AuthStore, lessor: Lessor, clock: Clock, level: Level = LEVEL_3_5) -> None:
        """`clock` only determines how long a token lives on this member; it decides nothing about the store.

        Neither does `level`, which affects only the responses.
        """
        self._level = level
        self.store = store
        self._lessor = lessor
        self._clock = clock
        # The handlers of requests that need the role root. They return None for an empty response.
        self._requests: dict[str, Callable[[Any], Message | None]] = {
            "auth_enable": self._enable,
            "auth_disable": self._disable,
            "auth_status": self._status,
            "auth_user_add": self._add_user,
            "auth_user_delete": self._delete_user,
            "auth_user_change_password": self._change_password,
            "auth_user_grant_role": self._grant_role,
            "auth_user_revoke_role": self._revoke_role,
            "auth_user_list": self._list_users,
            "auth_role_add": self._add_role,
            "auth_role_delete": self._delete_role,
            "auth_role_grant_permission": self._grant_permission,
            "auth_role_revoke_permission": self._revoke_permission,
            "auth_role_list": self._list_roles,
        }

    # Permission for keys. All methods raise RequestError, and none while authentication is off.

    def check_txn(self, who: Identity, txn: Txn) -> None:
        for _, _, key, _, _, range_end in txn.compares:
            self.store.check_range(who, key, range_end)
        for branch in (txn.success, txn.failure):
            for operation in branch:
                self.check_operation(who, operation)

    def check_operation(self, who: Identity, operation: Operation) -> None:
        """Refuse a put, get, range, delete or nested txn for which the user lacks permission.

        A range end of b"" means the single key. Asking for the previous value also needs permission to read.
        """
        kind, key, end, _, lease, wants_previous, request = operation
        if kind == PUT or kind == KEEP:  # noqa: SIM109 - a tuple would be built each time
            self.store.check_put(who, key)
            if lease:
                # A user who attaches a key to a lease must be allowed to revoke that lease.
                self.check_renewal(who, lease)
            if wants_previous:
                self.store.check_range(who, key, b"")
        elif kind == TXN:
            checkpoint()
            self.check_txn(who, request)
        elif kind == GET:
            self.store.check_range(who, key, b"")
        elif kind == RANGE:
            self.store.check_range(who, key, request.range_end)
        elif kind == DELETE:
            self.store.check_delete_range(who, key, end)
            if wants_previous:
                self.store.check_range(who, key, end)

    def may_read_ranges(self, who: Identity, txn: Txn) -> bool:
        """Whether the ranges of the txn, without nested ones, are certain to be permitted when it is applied."""
        store = self.store
        if not store.enabled:
            return True  # if it is enabled by then, every member refuses the writes, which have no user
        try:
            grants = store.grants(who)
        except RequestError:
            return False
        if grants is None or who.revision != store.revision:
            return False
        if not grants.is_root:
            for kind, key, _, _, _, _, request in txn.success + txn.failure:
                if kind == GET and not grants.may_read(key, b""):
                    return False
                if kind == RANGE and not grants.may_read(key, request.range_end):
                    return False
        return True

    def check_revoke(self, who: Identity, request: rpc_pb2.LeaseRevokeRequest) -> None:
        self.check_renewal(who, request.ID)

    def check_renewal(self, who: Identity, lease_id: int) -> None:
        """Refuse to renew or revoke a lease for a user who may not write all its keys."""
        lease = self._lessor.lookup(lease_id) if lease_id else None
        if lease is not None and not self.store.is_admin(who):
            for key in lease.keys:
                self.store.check_put(who, key)

    def check_leases(self, who: Identity, leases: Iterable[Lease]) -> None:
        """Refuse to show leases to a user who may not read all their keys."""
        store = self.store
        store.check_user(who)
        if store.is_admin(who):
            return
        for lease in leases:
            for key in lease.keys:
                store.check_range(who, key, b"")

    # Users and roles.

    def apply(self, field: str, request: Any, who: Identity, *, index: int) -> bytes | None:
        """Apply a request of the Auth service; `field` is its name in InternalRaftRequest, `index` its log index.

        Returns the response without its header, or None if the request belongs to another service.
        Raises: RequestError.
        """
        handler = self._requests.get(field)
        if handler is not None:
            if field != "auth_status" or not self._level.exposes_auth_status:
                self.store.check_admin(who)
            response = handler(request)
            return b"" if response is None else response.SerializeToString()
        if field == "authenticate":
            return self._authenticate(request, index).SerializeToString()
        if field == "auth_user_get":
            return self._get_user(request, who).SerializeToString()
        if field == "auth_role_get":
            return self._get_role(request, who).SerializeToString()
        return None

    def _enable(self, request: rpc_pb2.AuthEnableRequest) -> None:
        if self.store.enable():
            log.info("enabled authentication")
        else:
            log.info("authentication is already enabled; ignored auth enable request")

    def _disable(self, request: rpc_pb2.AuthDisableRequest) -> None:
        if self.store.disable():
            log.info("disabled authentication")

    def _status(self, request: rpc_pb2.AuthStatusRequest) -> Message:
        return rpc_pb2.AuthStatusResponse(enabled=self.store.enabled, authRevision=self.store.revision)

    def _authenticate(self, request: raft_internal_pb2.InternalAuthenticateRequest, index: int) -> Message:
        clock = self._clock
        token = self.store.authenticate(
            request.name, prefix=request.simple_token, index=index, now=clock.monotonic(), unix_now=clock.time()
        )
        return rpc_pb2.AuthenticateResponse(token=token)

    def _add_user(self, request: rpc_pb2.AuthUserAddRequest) -> None:
        self.store.add_user(
            request.name,
            password=request.password,
            hashed_password=request.hashedPassword,
            options=request.options if request.HasField("options") else None,
        )
        log.info("added a user", extra={"user-name": request.name})

    def _delete_user(self, request: rpc_pb2.AuthUserDeleteRequest) -> None:
        roles = self.store.delete_user(request.name)
        log.info("deleted a user", extra={"user-name": request.name, "user-roles": roles})

    def _change_password(self, request: rpc_pb2.AuthUserChangePasswordRequest) -> None:
        roles = self.store.change_password(
            request.name, password=request.password, hashed_password=request.hashedPassword
        )
        log.info("changed a password of a user", extra={"user-name": request.name, "user-roles": roles})

    def _grant_role(self, request: rpc_pb2.AuthUserGrantRoleRequest) -> None:
        is_new = self.store.grant_role(request.user, request.role)
        fields = {"user-name": request.user, "user-roles": self.store.user_roles(request.user)}
        if is_new:
            log.info("granted a role to a user", extra={**fields, "added-role-name": request.role})
        else:
            log.warning("ignored grant role request to a user", extra={**fields, "duplicate-role-name": request.role})

    def _revoke_role(self, request: rpc_pb2.AuthUserRevokeRoleRequest) -> None:
        self.store.revoke_role(request.name, request.role)
        roles = self.store.user_roles(request.name)
        changed = {"user-name": request.name, "new-user-roles": roles, "revoked-role-name": request.role}
        log.info("revoked a role from a user", extra=changed)

    def _get_user(self, request: rpc_pb2.AuthUserGetRequest, who: Identity) -> Message:
        if request.name != who.username:
            self.store.check_admin(who)
        return rpc_pb2.AuthUserGetResponse(roles=self.store.user_roles(request.name))

    def _list_users(self, request: rpc_pb2.AuthUserListRequest) -> Message:
        return rpc_pb2.AuthUserListResponse(users=self.store.user_names())

    def _add_role(self, request: rpc_pb2.AuthRoleAddRequest) -> None:
        self.store.add_role(request.name)
        log.info("created a role", extra={"role-name": request.name})

    def _delete_role(self, request: rpc_pb2.AuthRoleDeleteRequest) -> None:
        self.store.delete_role(request.role)
        log.info("deleted a role", extra={"role-name": request.role})

    def _grant_permission(self, request: rpc_pb2.AuthRoleGrantPermissionRequest) -> None:
        permission = request.perm if request.HasField("perm") else None
        self.store.grant_permission(request.name, permission)
        kind: int = request.perm.permType
        names = auth_pb2.Permission.Type.DESCRIPTOR.values_by_number
        log.info(
            "granted/updated a permission to a user",
            extra={"user-name": request.name, "permission-name": names[kind].name if kind in names else ""},
        )

    def _revoke_permission(self, request: rpc_pb2.AuthRoleRevokePermissionRequest) -> None:
        self.store.revoke_permission(request.role, request.key, request.range_end)
        log.info(
            "revoked a permission on range",
            extra={
                "role-name": request.role,
                "key": request.key.decode("utf-8", "replace"),
                "range-end": request.range_end.decode("utf-8", "replace"),
            },
        )

    def _get_role(self, request: rpc_pb2.AuthRoleGetRequest, who: Identity) -> Message:
        if not self.store.has_role(who.username, request.role):
            self.store.check_admin(who)
        permissions = self.store.role_permissions(request.role)
        # `has_new_errors` stands for level 3.6 or later.
        if request.role == ROOT and self._level.has_new_errors:
            permissions = [EVERYTHING]
        return rpc_pb2.AuthRoleGetResponse(perm=permissions)

    def _list_roles(self, request: rpc_pb2.AuthRoleListRequest) -> Message:
        return rpc_pb2.AuthRoleListResponse(roles=self.store.role_names())
