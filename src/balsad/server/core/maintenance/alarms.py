"""Raised alarms, by kind and member.

An alarm is *enforced* if it makes members refuse entries when they apply them. At level 3.5, which follows the behavior
of etcd 3.5, a raised alarm can instead be *suspended*: it is listed, but entries are applied as if it were not raised.
etcd 3.5 has these rules:

    the first alarm of a kind is raised     only this kind is enforced
    the last alarm of a kind is disarmed    no kind is enforced
    etcd restarts, or receives a snapshot   all raised kinds are enforced

With the last rule, a restarted member refuses entries that the others apply, so their data diverges. This server avoids
that by storing the suspension in its db. In a cluster that also has etcd members, however, it stores none and follows
their rule, so that all agree after a restart of the whole cluster. Suspended or not, a raised alarm keeps this member
from proposing the requests that it forbids (core/service.py).

Source: etcd server/etcdserver/api/v3alarm; server/etcdserver/apply.go (Alarm) of 3.5.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from balsad.server.proto import rpc_pb2
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from balsad.server.storage.errors import StorageError

NONE: Final = 0
NOSPACE: Final = 1
CORRUPT: Final = 2
REFUSED_WHEN_CORRUPT: Final = frozenset(
    ("put", "range", "delete_range", "txn", "compaction", "lease_grant", "lease_revoke")
)
"""The requests that a CORRUPT alarm forbids, by their field names in InternalRaftRequest."""


class Alarms:
    """The raised alarms, kept in the `alarm` bucket."""

    def __init__(self, backend: Backend, *, enforces_all: bool = True) -> None:
        """With `enforces_all`, no alarm is ever suspended. It is False at level 3.5."""
        self._backend = backend
        self._enforces_all = enforces_all
        self._raised: dict[int, list[int]] = {}  # by kind: the IDs of the members for which it is raised
        self._suspended: set[int] = set()  # the kinds that are raised but not enforced
        self.has_etcd_peers: Callable[[], bool] = lambda: False
        """Tells whether another member is known to run etcd. `Member` sets it once the peers exist."""
        # `nospace` and `corrupt` say whether that kind is enforced, and `is_suspended` whether any kind is suspended.
        self.nospace = False
        self.corrupt = False
        self.is_suspended = False
        self.recover()

    def recover(self) -> None:
        """Read the alarms from the backend. Raises: StorageError."""
        self._raised = {}
        try:
            for member_id, kind in schema.read_alarms(self._backend):
                self._raised.setdefault(kind, []).append(member_id)
        except ValueError as error:
            raise StorageError(self._backend.path, f"bucket alarm: {error}") from error
        # A kind stays suspended only if the db says so for all its alarms.
        self._suspended = {
            kind
            for kind, members in self._raised.items()
            if not self._enforces_all
            and all(schema.is_alarm_suspended(self._backend, member_id, kind) for member_id in members)
        }
        self._refresh()

    def _refresh(self) -> None:
        """Derive the three public flags from the raised and the suspended kinds."""
        self.nospace = bool(self._raised.get(NOSPACE)) and NOSPACE not in self._suspended
        self.corrupt = bool(self._raised.get(CORRUPT)) and CORRUPT not in self._suspended
        self.is_suspended = bool(self._suspended)

    def _enforce_only(self, enforced: int) -> None:
        """At level 3.5, suspend all raised kinds but this one, and store that. NONE suspends them all."""
        if not self._enforces_all:
            self._suspended = {kind for kind, members in self._raised.items() if members and kind != enforced}
            for kind in sorted(self._suspended):
                for member_id in self._raised[kind]:
                    self._write(member_id, kind)

    def _write(self, member_id: int, kind: int) -> None:
        """Store an alarm in the db. Its suspension is stored only if no other member runs etcd."""
        is_suspended = kind in self._suspended and not self.has_etcd_peers()
        schema.write_alarm(self._backend, member_id, kind, is_suspended=is_suspended)

    def get(self, kind: int = NONE) -> list[rpc_pb2.AlarmMember]:
        """The alarms of one kind; NONE means all kinds."""
        return [
            rpc_pb2.AlarmMember(memberID=member_id, alarm=alarm)  # type: ignore[arg-type]
            for alarm, members in sorted(self._raised.items())
            if kind in (NONE, alarm)
            for member_id in members
        ]

    def activate(self, member_id: int, kind: int) -> rpc_pb2.AlarmMember:
        """Raise an alarm for a member, unless it is raised already, and return it."""
        member = rpc_pb2.AlarmMember(memberID=member_id, alarm=kind)  # type: ignore[arg-type]
        members = self._raised.setdefault(kind, [])
        if member_id not in members:
            members.append(member_id)
            if len(members) == 1:
                self._enforce_only(kind)
            self._write(member_id, kind)
            self._refresh()
        return member

    def deactivate(self, member_id: int, kind: int) -> rpc_pb2.AlarmMember | None:
        """Disarm an alarm; returns it, or None if it was not raised."""
        members = self._raised.get(kind, [])
        if member_id not in members:
            return None
        members.remove(member_id)
        member = rpc_pb2.AlarmMember(memberID=member_id, alarm=kind)  # type: ignore[arg-type]
        schema.delete_alarm(self._backend, member_id, kind)
        if not members:
            self._enforce_only(NONE)
        self._refresh()
        return member
