"""A row of the bucket authUsers: an authpb.User.

Up to 3.6 etcd accepts names that are not UTF-8, which the protobuf library refuses in a string. So the roles are split
off as bytes, and the store's methods take such names as text with surrogate escapes.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from balsad.base.wire import bytes_field, split_field
from balsad.server.proto import auth_pb2

_ROLES: Final = 3


def encode_name(name: str) -> bytes:
    return name.encode("utf-8", "surrogateescape")


@dataclass(slots=True)
class User:
    name: bytes
    password: bytes = b""
    roles: list[bytes] = field(default_factory=list)
    options: auth_pb2.UserAddOptions | None = None
    """None in rows of etcd before 3.4."""

    @property
    def has_no_password(self) -> bool:
        return self.options is not None and self.options.no_password

    def encode(self) -> bytes:
        return b"".join(
            (
                auth_pb2.User(name=self.name, password=self.password).SerializeToString(),
                *(bytes_field(_ROLES, role) for role in self.roles),
                auth_pb2.User(options=self.options).SerializeToString(),
            )
        )


def decode_user(row: bytes) -> User:
    """Raises: DecodeError, WireError."""
    roles, rest = split_field(row, _ROLES)
    message = auth_pb2.User.FromString(rest)
    return User(message.name, message.password, roles, message.options if message.HasField("options") else None)
