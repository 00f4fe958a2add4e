"""Pending requests: each connects an entry of the log with the call that waits for it.

The `context` of an Entry proposed here is its Pending, so the request need not be decoded again when it is applied.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from balsad.errors import RequestError
from balsad.server.raft.kinds import ENTRY_NORMAL

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.raft.messages import Entry
    from balsad.server.transport.call import Call

Result = bytes | RequestError
"""A response message, or the error that refuses the request."""

PLAIN_PUT: Final = "plain put"
PLAIN_TXN: Final = "plain txn"
"""The `field` of a put and of a txn, as an Operation and a Txn of `kv/requests.py`."""

LARGE_TXN: Final = "large txn"
"""The `field` of a txn that is applied in slices."""

PLAIN: Final = (PLAIN_PUT, PLAIN_TXN)


class Pending:
    """A proposed request that waits for its result.

    The result goes to `done` if that is given, otherwise to `call`. `id` is the request ID in the entry's header.
    `field` is the request's field in InternalRaftRequest, one of the constants above, or "" for a v2 request or a
    change of members. `request` is the decoded request, or None if it is read from the entry; `identity` is the user.
    `born` is the monotonic time at which the driver received it.
    """

    __slots__ = ("born", "call", "done", "field", "id", "identity", "request")

    def __init__(
        self,
        id: int,
        call: Call | None,
        done: Callable[[Result], None] | None = None,
        field: str = "",
        request: Any = None,
        identity: Identity | None = None,
    ) -> None:
        self.id = id
        self.call = call
        self.done = done
        self.field = field
        self.request = request
        self.identity = identity
        self.born = 0.0

    def resolve(self, result: Result) -> None:
        if self.done is not None:
            self.done(result)
        elif self.call is not None:
            if isinstance(result, bytes):
                self.call.respond(result)
            else:
                self.call.fail(result.code, result.text)


def plain_part(entries: list[Entry]) -> list[Entry]:
    """The entries before the first that is not a put or txn proposed here, which changes only the store."""
    for at, entry in enumerate(entries):
        pending: Pending | None = entry.context
        if pending is None or pending.field not in PLAIN:
            return entries[:at]
    return entries


def changes_members(entries: list[Entry]) -> bool:
    for entry in entries:  # noqa: SIM110 - a generator takes longer, compiled or not
        if entry.type != ENTRY_NORMAL:
            return True
    return False


class ResolveLater:
    """Responds to a request after the alarm that it raised is applied."""

    __slots__ = ("_pending", "_result")

    def __init__(self, pending: Pending, result: Result) -> None:
        self._pending = pending
        self._result = result

    def __call__(self) -> None:
        self._pending.resolve(self._result)
