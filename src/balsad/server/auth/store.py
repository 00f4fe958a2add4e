"""Auth store: users with their roles, roles with their permissions, and whether authentication is on.

    off --enable (root exists and has role root)--> on --disable--> off

The auth revision, from 1, grows by one with every change of users or roles and
with disable. An entry whose user has an older revision than the store is refused,
as the user's permissions may have changed.

    auth       authEnabled: one byte, 1 or 0; authRevision: u64, big-endian
    authUsers  name -> authpb.User
    authRoles  name -> authpb.Role

Source: etcd server/auth/store.go of 3.5.1.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from typing import Final, TypeVar

from google.protobuf.message import DecodeError

from balsad.base.wire import WireError
from balsad.errors import (
    AuthFailedError,
    AuthNotEnabledError,
    AuthOldRevisionError,
    InvalidAuthMgmtError,
    InvalidAuthTokenError,
    PermissionDeniedError,
    PermissionNotGivenError,
    PermissionNotGrantedError,
    RequestError,
    RoleAlreadyExistError,
    RoleEmptyError,
    RoleNotFoundError,
    RoleNotGrantedError,
    RootRoleNotExistError,
    RootUserNotExistError,
    UnknownError,
    UserAlreadyExistError,
    UserEmptyError,
    UserNotFoundError,
)
from balsad.server.auth.identity import Identity
from balsad.server.auth.passwords import COST_DEFAULT, SALT_BYTES, decode_hash, hash_password, new_salt
from balsad.server.auth.permissions import Grants, insert_permission, is_empty_range
from balsad.server.auth.tokens import Tokens
from balsad.server.auth.users import User, decode_user, encode_name
from balsad.server.proto import auth_pb2
from balsad.server.storage import schema
from balsad.server.storage.buckets import NamedBuckets
from balsad.server.storage.errors import StorageError

ROOT: Final = "root"
"""The name of the user, and of the role, that may do everything."""

NO_PASSWORD_USER: Final = "auth: authentication failed, password was given for no password user"
_ROOT_ROLE: Final = ROOT.encode()
_NAME_BYTES_MAX: Final = 32768  # of a key in a bbolt file

RowT = TypeVar("RowT")


class AuthStore:
    """The store. A refusal is raised as a RequestError, and changes nothing."""

    def __init__(
        self, backend: NamedBuckets, tokens: Tokens, *, bcrypt_cost: int = COST_DEFAULT, orders_by_end: bool = False
    ) -> None:
        """`orders_by_end`: see `GrantTree`."""
        self._orders_by_end = orders_by_end
        self.tokens = tokens
        self.bcrypt_cost = bcrypt_cost
        self.enabled = False
        self.revision = 0
        self._backend = backend
        # Cache of merged permissions by user; every change clears it.
        self._grants: dict[str, Grants] = {}
        # Most requests come from the same user as the one before.
        self._last_user: Identity | None = None
        self._last_grants: Grants | None = None

    def recover(self) -> None:
        """Read the state from the backend, also after that was replaced. Raises: StorageError."""
        backend = self._backend
        for bucket in (schema.AUTH, schema.AUTH_USERS, schema.AUTH_ROLES):
            backend.create_bucket(bucket)
        stored = backend.get(schema.AUTH, schema.AUTH_REVISION)
        if stored is not None and len(stored) != 8:
            raise StorageError(backend.path, f"bucket auth, authRevision: expected 8 bytes, found {len(stored)}")
        self.revision = int.from_bytes(stored or b"", "big")
        self._forget_grants()
        if self.revision == 0:
            self._next_revision()
        self._switch(backend.get(schema.AUTH, schema.AUTH_ENABLED) == b"\x01")

    # On and off.

    def enable(self) -> bool:
        """Switch authentication on; False if it was on already.

        Raises: RootUserNotExistError, RootRoleNotExistError.
        """
        if self.enabled:
            return False
        root = self._user(ROOT)
        if root is None:
            raise RootUserNotExistError
        if _ROOT_ROLE not in root.roles:
            raise RootRoleNotExistError
        self._backend.put(schema.AUTH, schema.AUTH_ENABLED, b"\x01")
        self._switch(enabled=True)
        return True

    def disable(self) -> bool:
        """Switch authentication off, and drop all tokens; False if it was off already."""
        if not self.enabled:
            return False
        self._backend.put(schema.AUTH, schema.AUTH_ENABLED, b"\x00")
        self._next_revision()
        self._switch(enabled=False)
        return True

    def _switch(self, enabled: bool) -> None:
        self.enabled = enabled
        self._forget_grants()
        if enabled:
            self.tokens.enable()
        else:
            self.tokens.disable()

    # Users.

    def add_user(
        self,
        name: str,
        *,
        password: str = "",
        hashed_password: str = "",
        options: auth_pb2.UserAddOptions | None = None,
    ) -> None:
        """Add a user. A plain `password` only comes from the log of an etcd before 3.5.

        Raises: UserEmptyError, InvalidAuthMgmtError, UserAlreadyExistError, UnknownError.
        """
        if not name:
            raise UserEmptyError
        self.check_new_name(name)
        if self._user(name) is not None:
            raise UserAlreadyExistError
        # Write the options even if they are empty, as etcd does: their two bytes are on disk.
        user = User(encode_name(name), options=auth_pb2.UserAddOptions() if options is None else options)
        if not user.has_no_password:
            user.password = self._chosen_password(name, password, hashed_password)
        self._put_user(user)
        self._next_revision()

    def delete_user(self, name: str) -> list[str]:
        """Delete a user; returns the roles that it had. Raises: InvalidAuthMgmtError, UserNotFoundError."""
        if self.enabled and name == ROOT:
            raise InvalidAuthMgmtError
        user = self._existing_user(name)
        self._backend.delete(schema.AUTH_USERS, encode_name(name))
        self._next_revision()
        self.tokens.invalidate_user(name)
        return list(map(_text, user.roles))

    def change_password(self, name: str, *, password: str = "", hashed_password: str = "") -> list[str]:
        """Change a password; returns the user's roles. Raises: UserNotFoundError, UnknownError."""
        user = self._existing_user(name)
        if user.has_no_password:
            user.password = b""
        else:
            user.password = self._chosen_password(name, password, hashed_password)
        self._put_user(user)
        self._next_revision()
        self.tokens.invalidate_user(name)
        return list(map(_text, user.roles))

    def _chosen_password(self, name: str, password: str, hashed_password: str) -> bytes:
        """The password hash to store for a request. Raises: UnknownError if `hashed_password` is not base64."""
        if password and not hashed_password:
            # An entry of an older etcd has the plain password, which each member hashes with the same salt.
            seed = hashlib.sha256(encode_name(name) + self.revision.to_bytes(8, "big")).digest()
            plain = password.encode("utf-8", "surrogateescape")
            return hash_password(plain, new_salt(seed[:SALT_BYTES], self.bcrypt_cost))
        hashed = decode_hash(hashed_password)
        if hashed is None:
            raise UnknownError(NO_PASSWORD_USER)
        return hashed

    def grant_role(self, name: str, role: str) -> bool:
        """Grant a role; False if the user has it already. Raises: UserNotFoundError, RoleNotFoundError."""
        user = self._existing_user(name)
        # The role root need not exist to be granted.
        if role != ROOT and self._role(role) is None:
            raise RoleNotFoundError
        if encode_name(role) in user.roles:
            return False
        user.roles = sorted([*user.roles, encode_name(role)])
        self._put_user(user)
        self._next_revision()
        return True

    def revoke_role(self, name: str, role: str) -> None:
        """Revoke a role. Raises: InvalidAuthMgmtError, UserNotFoundError, RoleNotGrantedError."""
        if self.enabled and name == ROOT and role == ROOT:
            raise InvalidAuthMgmtError
        user = self._existing_user(name)
        if not _drop_role(user, role):
            raise RoleNotGrantedError
        self._put_user(user)
        self._next_revision()

    def user_roles(self, name: str) -> list[str]:
        """The roles of a user. Raises: UserNotFoundError."""
        return list(map(_text, self._existing_user(name).roles))

    def user_names(self) -> list[str]:
        return [_text(user.name) for user in self._all(schema.AUTH_USERS, decode_user)]

    # Roles.

    def add_role(self, name: str) -> None:
        """Add a role. Raises: RoleEmptyError, InvalidAuthMgmtError, RoleAlreadyExistError."""
        if not name:
            raise RoleEmptyError
        self.check_new_name(name)
        if self._role(name) is not None:
            raise RoleAlreadyExistError
        self._put_role(auth_pb2.Role(name=encode_name(name)))
        self._next_revision()

    def delete_role(self, name: str) -> None:
        """Delete a role, also from all users. Raises: InvalidAuthMgmtError, RoleNotFoundError."""
        if self.enabled and name == ROOT:
            raise InvalidAuthMgmtError
        self._existing_role(name)
        self._backend.delete(schema.AUTH_ROLES, encode_name(name))
        for user in self._all(schema.AUTH_USERS, decode_user):
            if _drop_role(user, name):
                self._put_user(user)
        self._next_revision()

    def grant_permission(self, name: str, permission: auth_pb2.Permission | None) -> None:
        """Grant a permission to a role. Raises: PermissionNotGivenError, InvalidAuthMgmtError, RoleNotFoundError."""
        if permission is None:
            raise PermissionNotGivenError
        if is_empty_range(permission.key, permission.range_end):
            raise InvalidAuthMgmtError
        role = self._existing_role(name)
        new = auth_pb2.Permission(permType=permission.permType, key=permission.key, range_end=permission.range_end)
        permissions = list(role.keyPermission)
        insert_permission(permissions, new)
        self._put_role(auth_pb2.Role(name=role.name, keyPermission=permissions))
        self._next_revision()

    def revoke_permission(self, name: str, key: bytes, range_end: bytes) -> None:
        """Revoke a permission of a role. Raises: RoleNotFoundError, PermissionNotGrantedError."""
        role = self._existing_role(name)
        kept = [
            permission
            for permission in role.keyPermission
            if permission.key != key or permission.range_end != range_end
        ]
        if len(kept) == len(role.keyPermission):
            raise PermissionNotGrantedError
        self._put_role(auth_pb2.Role(name=role.name, keyPermission=kept))
        self._next_revision()

    def role_permissions(self, name: str) -> list[auth_pb2.Permission]:
        """The permissions of a role. Raises: RoleNotFoundError."""
        return list(self._existing_role(name).keyPermission)

    def role_names(self) -> list[str]:
        return [_text(role.name) for role in self._all(schema.AUTH_ROLES, auth_pb2.Role.FromString)]

    # Login.

    def password_of(self, name: str) -> tuple[bytes, int]:
        """The user's password hash, and the auth revision at which it is valid.

        Raises: AuthNotEnabledError, AuthFailedError, UnknownError.
        """
        if not self.enabled:
            raise AuthNotEnabledError
        user = self._user(name)
        if user is None:
            raise AuthFailedError
        if user.has_no_password:
            raise UnknownError(NO_PASSWORD_USER)
        return user.password, self.revision

    def authenticate(self, name: str, *, prefix: str, index: int, now: float, unix_now: float) -> str:
        """Make the token for a login whose password was checked by the member that proposed it.

        Raises: AuthNotEnabledError, AuthFailedError, UnknownError.
        """
        if not self.enabled:
            raise AuthNotEnabledError
        user = self._user(name)
        if user is None or user.has_no_password:
            raise AuthFailedError
        return self.tokens.assign(name, self.revision, prefix=prefix, index=index, now=now, unix_now=unix_now)

    def identify(self, token: str, *, now: float, unix_now: float) -> Identity:
        """The user of a token. Raises: InvalidAuthTokenError."""
        identity = self.tokens.identify(token, self.revision, now=now, unix_now=unix_now)
        if identity is None:
            raise InvalidAuthTokenError
        return identity

    # Permission checks.

    def check_put(self, who: Identity, key: bytes) -> None:
        """Refuse a put without permission.

        Like the methods below, raises: UserEmptyError, AuthOldRevisionError, PermissionDeniedError.
        """
        grants = self.grants(who)
        if grants is not None and not grants.may_write(key, b""):
            raise PermissionDeniedError

    def check_range(self, who: Identity, key: bytes, end: bytes) -> None:
        grants = self.grants(who)
        if grants is not None and not grants.may_read(key, end):
            raise PermissionDeniedError

    def check_delete_range(self, who: Identity, key: bytes, end: bytes) -> None:
        grants = self.grants(who)
        if grants is not None and not grants.may_write(key, end):
            raise PermissionDeniedError

    def grants(self, who: Identity) -> Grants | None:
        """The permissions of a user; None while authentication is off.

        Raises: UserEmptyError, AuthOldRevisionError, PermissionDeniedError.
        """
        if who is self._last_user:
            return self._last_grants
        if not self.enabled:
            return None
        if who.revision == 0:
            raise UserEmptyError
        if who.revision < self.revision:
            raise AuthOldRevisionError
        grants = self._grants_of(who.username)
        if grants is None:
            raise PermissionDeniedError
        self._last_user, self._last_grants = who, grants
        return grants

    def check_user(self, who: Identity) -> None:
        """Refuse a request without a user. Raises: UserEmptyError."""
        if self.enabled and who.revision == 0:
            raise UserEmptyError

    def check_admin(self, who: Identity) -> None:
        """Refuse a user without the role root. Raises: UserEmptyError, UserNotFoundError, PermissionDeniedError."""
        if not self.enabled:
            return
        if not who.username:
            raise UserEmptyError
        grants = self._grants_of(who.username)
        if grants is None:
            raise UserNotFoundError
        if not grants.is_root:
            raise PermissionDeniedError

    def is_admin(self, who: Identity) -> bool:
        """Whether `check_admin` accepts the user."""
        try:
            self.check_admin(who)
        except RequestError:
            return False
        return True

    def has_role(self, name: str, role: str) -> bool:
        user = self._user(name)
        return user is not None and encode_name(role) in user.roles

    def _grants_of(self, name: str) -> Grants | None:
        grants = self._grants.get(name)
        if grants is None and (user := self._user(name)) is not None:
            roles = [self._get(schema.AUTH_ROLES, role, auth_pb2.Role.FromString) for role in user.roles]
            permissions = [permission for role in roles if role is not None for permission in role.keyPermission]
            grants = Grants(permissions, is_root=_ROOT_ROLE in user.roles, orders_by_end=self._orders_by_end)
            self._grants[name] = grants
        return grants

    def _forget_grants(self) -> None:
        self._grants.clear()
        self._last_user = None

    def check_new_name(self, name: str) -> None:
        """Refuse the name of a user or role that is too long for a key of the db. Raises: InvalidAuthMgmtError."""
        if len(encode_name(name)) > _NAME_BYTES_MAX:
            raise InvalidAuthMgmtError

    # Rows of the backend.

    def _next_revision(self) -> None:
        self.revision += 1
        self._backend.put(schema.AUTH, schema.AUTH_REVISION, self.revision.to_bytes(8, "big"))
        self._forget_grants()

    def _read(self, bucket: bytes, name: bytes, row: bytes, decode: Callable[[bytes], RowT]) -> RowT:
        try:
            return decode(row)
        except (DecodeError, WireError) as error:
            kind = "User" if bucket == schema.AUTH_USERS else "Role"
            reason = f"bucket {bucket.decode()}, {name!r}: expected an authpb.{kind}, found {row[:40]!r}"
            raise StorageError(self._backend.path, reason) from error

    def _get(self, bucket: bytes, key: bytes, decode: Callable[[bytes], RowT]) -> RowT | None:
        # There is no row with an empty name, and a bucket cannot have an empty key.
        row = self._backend.get(bucket, key) if key else None
        return None if row is None else self._read(bucket, key, row, decode)

    def _all(self, bucket: bytes, decode: Callable[[bytes], RowT]) -> list[RowT]:
        rows = self._backend.scan(bucket, b"\0", None)
        return [self._read(bucket, name, row, decode) for name, row in rows]

    def _user(self, name: str) -> User | None:
        return self._get(schema.AUTH_USERS, encode_name(name), decode_user)

    def _existing_user(self, name: str) -> User:
        user = self._user(name)
        if user is None:
            raise UserNotFoundError
        return user

    def _put_user(self, user: User) -> None:
        self._backend.put(schema.AUTH_USERS, user.name, user.encode())

    def _role(self, name: str) -> auth_pb2.Role | None:
        return self._get(schema.AUTH_ROLES, encode_name(name), auth_pb2.Role.FromString)

    def _existing_role(self, name: str) -> auth_pb2.Role:
        role = self._role(name)
        if role is None:
            raise RoleNotFoundError
        return role

    def _put_role(self, role: auth_pb2.Role) -> None:
        self._backend.put(schema.AUTH_ROLES, role.name, role.SerializeToString())


def _drop_role(user: User, role: str) -> bool:
    """Remove a role from a user; False if the user does not have it."""
    kept = [held_role for held_role in user.roles if held_role != encode_name(role)]
    if len(kept) == len(user.roles):
        return False
    user.roles = kept
    return True


def _text(name: bytes) -> str:
    return name.decode("utf-8", "replace")
