"""Requests of the v2 API: writes and quorum reads go through the log; other reads, and watches, use the local tree.

    write ──> log ──> applied to the tree, which gives an event or a refusal ──> done

While there are keys with a TTL the leader writes its time into the log (SYNC), twice a second. Every member then
deletes the keys that have expired by that time.

Members of 3.6 and later crash at any of these requests. While there is one, none is proposed: writes are refused,
quorum reads are confirmed by ReadIndex, and keys do not expire.

Source: etcd server/etcdserver/v2_server.go, server.go (sync).
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from balsad.errors import RequestError
from balsad.server.v2store import errors
from balsad.server.v2store.errors import V2Error
from balsad.server.v2store.events import Event
from balsad.server.v2store.requests import Outcome, Request, encode_request
from balsad.server.v2store.watcher_hub import Watcher

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Result
    from balsad.server.core.maintenance.member_versions import MemberVersions
    from balsad.server.env.protocols import Clock
    from balsad.server.v2store.store import Store as V2Store

log = logging.getLogger(__name__)

SYNC_INTERVAL_S: Final = 0.5
FROZEN: Final = "a member of etcd 3.6 or later is in the cluster, and a v2 write would crash it"

V2Response: TypeAlias = Event | V2Error | RequestError


class V2Requests:
    def __init__(
        self, tree: V2Store, proposals: Proposals, driver: Driver, versions: MemberVersions, clock: Clock
    ) -> None:
        self.tree = tree
        self.monotonic = clock.monotonic
        self._time = clock.time
        self._proposals = proposals
        self._driver = driver
        self._versions = versions
        self._asked: dict[int, V2Response | None] = {}
        self._refused = False

    def submit(self, request: Request, done: Callable[[V2Response], None]) -> None:
        """Run a PUT, POST, DELETE or QGET through the log."""
        if self._versions.forbid_v2:
            self._do_without_log(request, done)
            return
        request_id = request.id = self._proposals.next_id()
        self._asked[request_id] = None

        def finish(result: Result) -> None:
            response = self._asked.pop(request_id)
            if isinstance(result, RequestError):
                done(result)
            else:
                assert response is not None, "a v2 request was applied without an outcome"
                done(response)

        self._proposals.propose_raw(encode_request(request), request_id, finish)

    def _do_without_log(self, request: Request, done: Callable[[V2Response], None]) -> None:
        if request.method != "QGET":
            if not self._refused:
                self._refused = True
                log.warning("rejected a v2 write", extra={"method": request.method, "reason": FROZEN})
            done(V2Error(errors.ROOT_READ_ONLY, FROZEN, self.tree.current_index))
            return

        def read(error: RequestError | None) -> None:
            try:
                done(error or self.read(request))
            except V2Error as refusal:
                done(refusal)

        self._proposals.linearize(read)

    def on_outcome(self, request_id: int, outcome: Outcome) -> None:
        """Keep the tree's result for an entry, if the request was made here."""
        if request_id in self._asked and isinstance(outcome, (Event, V2Error)):
            self._asked[request_id] = outcome

    def read(self, request: Request) -> Event:
        """Read the local tree. Raises V2Error."""
        return self.tree.get(request.path, recursive=request.recursive, in_order=request.sorted, now_ns=self.now_ns())

    def watch(self, request: Request, wake: Callable[[], None]) -> Watcher:
        """Watch the local tree. Raises V2Error if the history does not reach back that far."""
        return self.tree.watch(
            request.path,
            recursive=request.recursive,
            stream=request.stream,
            since_index=request.since,
            wake=wake,
        )

    def now_ns(self) -> int:
        return int(self._time() * 1e9)

    @property
    def raft_index(self) -> int:
        return self._driver.committed_index

    @property
    def raft_term(self) -> int:
        return self._driver.hard_state.term

    def sync(self) -> None:
        """Propose a SYNC with the present time, as the leader, if a key may have expired."""
        self._versions.warn_of_v2_content(self.tree)
        if not self._driver.is_leader or not self.tree.has_ttl_keys() or self._versions.forbid_v2:
            return
        request = Request(id=self._proposals.next_id(), method="SYNC", time=self.now_ns())
        # If it is refused, the next one does the work.
        self._proposals.propose_raw(encode_request(request), request.id, lambda _: None)
