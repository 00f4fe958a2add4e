"""Proposes requests to the log, and waits until a read is linearizable.

Source: etcd server/etcdserver/v3_server.go (processInternalRaftRequestOnce, linearizableReadNotify).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.base.wire import uvarint
from balsad.errors import RequestError
from balsad.server.core.kv.read import known_bytes
from balsad.server.core.log.propose import Pending, Result
from balsad.server.proto import raft_internal_pb2, rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.access import Access
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.request_ids import RequestIds
    from balsad.server.env.protocols import Clock

# Field numbers of InternalRaftRequest.
_FIELDS: Final[dict[str, int]] = {
    field.name: field.number for field in raft_internal_pb2.InternalRaftRequest.DESCRIPTOR.fields
}
_TAGS: Final[dict[str, bytes]] = {name: uvarint(number << 3 | 2) for name, number in _FIELDS.items()}
_HEADER: Final = 100


class Proposals:
    def __init__(self, driver: Driver, request_ids: RequestIds, access: Access, clock: Clock) -> None:
        self.reads_are_local = False
        """Whether this member is the only voter: then a local read is linearizable."""
        self._driver = driver
        self._reads = driver.read_index
        self._ids = request_ids
        self._access = access
        self._monotonic = clock.monotonic

    # Writes.

    def propose(
        self, field: str, request: Any, done: Callable[[Result], None], *, only_as_leader: bool = False
    ) -> None:
        """Propose a request of the member itself; `done` gets the result, or at once the reason why it was refused.

        `only_as_leader`: refuse it if another member leads by then.
        """
        # Only revoking a lease needs permission, for the keys attached to it.
        who = self._access.root if field == "lease_revoke" else None
        try:
            self.submit(Pending(0, None, done, field, request, identity=who), only_as_leader=only_as_leader)
        except RequestError as refusal:
            done(refusal)

    def propose_raw(self, data: bytes, request_id: int, done: Callable[[Result], None]) -> None:
        """Like `propose`, for an entry in another format (a v2 Request) with an id from `next_id`."""
        try:
            self._driver.propose(data, Pending(request_id, None, done))
        except RequestError as refusal:
            done(refusal)

    def next_id(self) -> int:
        return self._ids.next()

    def submit(self, pending: Pending, *, only_as_leader: bool = False) -> None:
        """Propose the message of `pending`, which gets its id here. Raises: RequestError."""
        field, who = pending.field, pending.identity
        message = known_bytes(pending.request)
        pending.id = self._ids.next()
        header = b"\x08" + uvarint(pending.id) + (b"" if who is None else who.fields)
        body = b"%b%b%b" % (_TAGS[field], uvarint(len(message)), message)
        head = b"%b%b%b" % (_TAGS["header"], uvarint(len(header)), header)
        # In order of the field numbers, as etcd writes them.
        data = body + head if _FIELDS[field] < _HEADER else head + body
        self._driver.propose(data, pending, only_as_leader=only_as_leader)

    def raise_alarm(self, kind: int, member_id: int, done: Callable[[Result], None]) -> None:
        request = rpc_pb2.AlarmRequest(
            action=rpc_pb2.AlarmRequest.ACTIVATE,
            memberID=member_id,
            alarm=kind,  # type: ignore[arg-type]
        )
        self.propose("alarm", request, done)

    # Reads.

    def linearize(self, done: Callable[[RequestError | None], None]) -> None:
        """Call `done(None)` as soon as a local read is linearizable, or `done(error)`."""
        if self.reads_are_local:
            done(None)
        else:
            self._reads.read(done, self._monotonic())

    def note_local_reads(self) -> None:
        """Update `reads_are_local` after a change of the leader or the voters."""
        # The only voter needs no quorum: it has applied every write that was acknowledged.
        driver, applier = self._driver, self._driver.applier
        self.reads_are_local = (
            driver.is_leader
            and applier.conf_state.voters == (driver.member_id,)
            and not applier.conf_state.voters_outgoing
            and applier.applied_term == driver.hard_state.term
        )
