"""The service: one method for each request that a member serves. gRPC, gateway and v2 call it.

A method responds at once, or later through its Call or callback, when the entry is applied or a quorum has confirmed
the read.

    put, txn, large_txn   `_propose_plain`: the client's bytes go into the log unchanged (the fast path)
    other writes          `submit`: the decoded request is encoded again

A `Pending(id, call, callback, field, request)` is a proposal that waits for its result; its ID is 0 until it is
proposed. `mixed_cluster` has the checks that are needed only because other members may run real etcd. A *hazard* is a
feature of a txn that endangers such members (`kv/hazards.py`). An alarm is *suspended* while it is raised, but the
applier does not enforce it because not all members would. Requests are then checked here, before they are proposed.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from balsad.base.wire import LAST, uvarint
from balsad.errors import (
    BadLeaderTransfereeError,
    NoSpaceError,
    NotLeaderError,
    RequestError,
    UnknownError,
)
from balsad.server.core.apply.alarm import check as check_alarm
from balsad.server.core.kv.hazards import find_hazards
from balsad.server.core.kv.requests import KEY_COST, Txn, put_cost
from balsad.server.core.log.propose import LARGE_TXN, PLAIN_PUT, PLAIN_TXN, Pending, Result
from balsad.server.core.maintenance.alarms import NOSPACE, REFUSED_WHEN_CORRUPT
from balsad.server.core.maintenance.downgrades import Downgrades
from balsad.server.core.maintenance.lease_checkpoints import LeaseCheckpoints
from balsad.server.core.maintenance.quota import LEASE_COST
from balsad.server.core.member_changes import MemberChanges
from balsad.server.core.mixed_cluster import MixedClusterChecks
from balsad.server.core.passwords import PasswordRequests
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.core.access import Access
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.request_ids import RequestIds
    from balsad.server.core.maintenance.defrags import Defrags
    from balsad.server.core.maintenance.member_versions import MemberVersions
    from balsad.server.core.parts import Parts
    from balsad.server.membership.member import Member
    from balsad.server.transport.call import Call

LARGE: Final = 65536
"""The size in bytes from which a put counts as large."""
LARGE_KEPT_MAX: Final = 16
"""While fewer requests wait, a large put keeps a second copy of its value, so that it is not read again."""
_PUT_FIELD: Final = b"\x22"
"""The protobuf tag of `InternalRaftRequest.put`: field 4, length-delimited."""
_TXN_FIELD: Final = b"\x32"
"""The protobuf tag of `InternalRaftRequest.txn`: field 6, length-delimited."""
log = logging.getLogger(__name__)

_POSITIVE: Final = (1 << 63) - 1
"""The mask that makes a request ID a positive 64-bit lease ID."""


class Service:
    """Requests of the API to one member."""

    def __init__(
        self,
        parts: Parts,
        driver: Driver,
        proposals: Proposals,
        *,
        request_ids: RequestIds,
        defrags: Defrags,
        access: Access,
        versions: MemberVersions,
    ) -> None:
        cluster = parts.booted.cluster
        self.parts = parts
        self.driver = driver
        self.proposals = proposals
        self.access = access
        self.member_id = cluster.local_id
        self.cluster_id = cluster.cluster_id
        self._cluster = cluster
        self._auth = parts.auth
        self._quota = driver.applier.quota
        self._alarms = parts.alarms
        self._ids = request_ids
        self._versions = versions
        self.mixed_cluster = MixedClusterChecks(parts, proposals, access, driver.applier.auth, versions)
        # Requests of one kind each.
        self.defrags = defrags
        self.downgrades = Downgrades(proposals, driver, cluster, versions)
        self.lease_checkpoints = LeaseCheckpoints(proposals, driver, parts.lessor)
        self.member_changes = MemberChanges(parts, driver, request_ids)
        self.passwords = PasswordRequests(parts.auth, parts.env.random, proposals, self.submit)

    # Writes.

    def put(self, call: Call, raw: bytes, request: Any) -> None:
        """Serve a put. Its bytes, `raw`, go into the log: all members must read the same from them.

        `request` is an Operation. Under that type mypyc would take the tuple apart, and make a new one to keep.
        """
        size = len(raw)  # more than that of key and value
        # The first test is a cheap upper bound. Only near the quota is the exact cost computed, and the call refused.
        if KEY_COST + size < self._quota.bytes_left or self._fits_quota(put_cost(request), call):
            # The leader *keeps* the decoded request for the applier. Otherwise the applier reads it from the entry, as
            # a follower always does, because its entry comes back from the leader.
            driver = self.driver
            is_kept = driver.is_leader and (size < LARGE or len(driver.waiting) < LARGE_KEPT_MAX)
            kept = request if is_kept else None
            self._propose_plain(_PUT_FIELD, raw, Pending(0, call, None, PLAIN_PUT, kept))

    def txn(self, call: Call, raw: bytes, request: Txn) -> None:
        """Serve a txn, as a put."""
        if request.cost >= self._quota.bytes_left and not self._fits_quota(request.cost, call):
            return
        pending = Pending(0, call, None, PLAIN_TXN, request)
        # Only a txn that has ranges or is not flat (as with nested txns) can have hazards. With authentication, a
        # denied range is a danger too. A member without peers needs neither check.
        may_have_hazards = request.has_ranges or not request.is_flat
        if (may_have_hazards or self._auth.enabled) and not self._cluster.is_alone:
            hazards = find_hazards(request) if may_have_hazards else 0
            self._propose_txn(call, raw, pending, hazards)
        else:
            self._propose_plain(_TXN_FIELD, raw, pending)

    def large_txn(self, call: Call, raw: bytes, request: Txn, hazards: int) -> None:
        """Serve a txn that is applied in slices. `hazards`: the result of `find_hazards`."""
        if self._fits_quota(request.cost, call):
            self._propose_txn(call, raw, Pending(0, call, None, LARGE_TXN, request), hazards)

    def _propose_txn(self, call: Call, raw: bytes, pending: Pending, hazards: int) -> None:
        """Propose a txn, unless it is a danger to members that run etcd.

        It is safe if it has no `hazards` and its user certainly may read its ranges. Any other txn goes through
        `mixed_cluster` first, if there may be such members.
        """
        # `known` returns the user if it is cached, and otherwise None.
        who = None if hazards else self.access.known(call.headers, call.certificate_name)
        if who is not None and self.driver.applier.auth.may_read_ranges(who, pending.request):
            call.user = who.username
            self._propose_plain(_TXN_FIELD, raw, pending, who)
        elif self._versions.may_have_etcd_peers:
            self.mixed_cluster.check_txn(pending, raw, hazards, partial(self._propose_checked_txn, pending))
        else:
            self._propose_plain(_TXN_FIELD, raw, pending)

    def _propose_checked_txn(self, pending: Pending, raw: bytes, who: Identity) -> None:
        """Propose a txn after `mixed_cluster` has accepted it, with the bytes and the user that it has passed back."""
        self._propose_plain(_TXN_FIELD, raw, pending, who)

    def _propose_plain(self, tag: bytes, raw: bytes, pending: Pending, who: Identity | None = None) -> None:
        """Propose a request by its bytes, `raw`, in the name of the call's user. `tag` is the request's protobuf tag.

        `who` is that user, if the caller knows it. If the user cannot be identified at once, this method is called
        again with it.
        """
        if self._auth.enabled and who is None:
            call = pending.call
            assert call is not None
            who = self.access.known(call.headers, call.certificate_name)
            if who is None:
                self.access.identify(call, partial(self._propose_plain, tag, raw, pending))
                return
            call.user = who.username
        if who is None:
            pending.id, header = self._ids.next_field()
        else:
            pending.identity = who
            pending.id, header = self._ids.next_field(who.fields)
        size = len(raw)
        # The entry is an InternalRaftRequest: the request's field, then the header. `LAST` is a table of varints.
        data = b"".join((tag, LAST[size] if size < 16384 else uvarint(size), raw, header))
        if self._alarms.is_suspended:
            needs_space = pending.field == PLAIN_PUT or pending.request.cost > 0
            self.mixed_cluster.check_alarms(pending, needs_space, partial(self.driver.propose, data, pending))
        else:
            self.driver.propose(data, pending)

    def delete_range(self, call: Call, request: rpc_pb2.DeleteRangeRequest) -> None:
        self.submit("delete_range", call, request)

    def lease_grant(self, call: Call, request: rpc_pb2.LeaseGrantRequest) -> None:
        if not self._fits_quota(LEASE_COST, call):
            return
        while request.ID == 0:
            request.ID = self._ids.next() & _POSITIVE
        self.submit("lease_grant", call, request, check=self._auth.check_user)

    def lease_revoke(self, call: Call, request: rpc_pb2.LeaseRevokeRequest) -> None:
        self.submit("lease_revoke", call, request, check=self._auth.check_user)

    def alarm(self, call: Call, request: rpc_pb2.AlarmRequest) -> None:
        check_alarm(request)
        is_question = request.action == rpc_pb2.AlarmRequest.GET
        self.submit("alarm", call, request, check=self._auth.check_user if is_question else self._auth.check_admin)

    def compact(self, call: Call, request: rpc_pb2.CompactionRequest) -> None:
        """Compact; responds when it is scheduled, or, if `physical`, when the keys are deleted from the disk."""

        def respond(result: Result) -> None:
            if isinstance(result, RequestError):
                call.fail(result.code, result.text)
            elif request.physical:
                self.parts.compactions.when_done(lambda: call.respond(self.parts.header_now()))
            else:
                call.respond(result)

        propose = partial(self.submit, "compaction", call, request, respond, check=self._auth.check_admin)
        self.mixed_cluster.check_compaction(call, request.revision, propose)

    def defragment(self, done: Callable[[], None], failed: Callable[[str], None]) -> None:
        """Defragment the db file. A compaction that waits for watchers runs first, so that its space is freed too."""
        store = self.parts.store
        retention = store.watchers.retention
        if retention.lagging and self.parts.compactions.is_running:
            retention.stop_waiting(store.compact_revision)
            self.parts.compactions.when_done(partial(self.defrags.start, done, failed))
        else:
            self.defrags.start(done, failed)

    def submit(
        self,
        field: str,
        call: Call,
        request: Any,
        done: Callable[[Result], None] | None = None,
        *,
        check: Callable[[Identity], None] | None = None,
    ) -> None:
        """Propose a request in the name of the call's user; `done`, if given, gets the result instead of the call.

        `check` may refuse it beforehand, for conditions that are not checked again when the entry is applied. Raises:
        RequestError.
        """
        if not self._auth.enabled:
            self._submit(Pending(0, call, done, field, request))
            return

        def proceed(who: Identity) -> None:
            if check is not None:
                check(who)
            self._submit(Pending(0, call, done, field, request, identity=who))

        self.access.identify(call, proceed)

    def _submit(self, pending: Pending) -> None:
        """Propose a request. While an alarm is raised but not enforced (`is_suspended`), check the alarms first."""
        if self._alarms.is_suspended and pending.field in REFUSED_WHEN_CORRUPT:
            needs_space = pending.field == "lease_grant"
            self.mixed_cluster.check_alarms(pending, needs_space, partial(self.proposals.submit, pending))
        else:
            self.proposals.submit(pending)

    # Space.

    def _fits_quota(self, cost: int, call: Call) -> bool:
        """Whether `cost` bytes fit under the quota; if not, raise the alarm NOSPACE and refuse the call."""
        if self._quota.fits(cost):
            return True

        self.proposals.raise_alarm(
            NOSPACE, self.member_id, lambda _: call.fail(NoSpaceError.code, NoSpaceError.message)
        )
        return False

    # Local state.

    @property
    def term(self) -> int:
        return self.driver.hard_state.term

    @property
    def is_learner(self) -> bool:
        member = self._cluster.member(self.member_id)
        return member is not None and member.is_learner

    @property
    def cluster_version(self) -> str:
        """The cluster version, such as `3.5.0`; empty while it is not decided."""
        version = self._cluster.version
        return "" if version is None else str(version)

    def members(self) -> list[Member]:
        return self._cluster.members()

    def promote_member(self, member_id: int, done: Callable[[RequestError | None], None], token: str = "") -> None:
        """Promote a learner to a voter, through the leader if that is another member. Raises: RequestError.

        `token` is the user's: a leader that is a real etcd checks it again.
        """
        peers = self.parts.peers
        if not self.driver.is_leader and peers is not None:
            peers.promote(member_id, token, done)
        else:
            self.member_changes.promote(member_id, done)

    def move_leader(self, target: int, done: Callable[[RequestError | None], None]) -> None:
        """Transfer leadership to `target`; `done` is called when it leads, or with a timeout.

        Raises: NotLeaderError, BadLeaderTransfereeError.
        """
        driver = self.driver
        if not driver.is_leader:
            raise NotLeaderError
        member = self._cluster.member(target)
        if member is None or member.is_learner:
            raise BadLeaderTransfereeError
        if target == self.member_id:
            done(None)
            return
        log.info(
            "leadership transfer starting",
            extra={"current-leader-member-id": f"{self.member_id:x}", "transferee-member-id": f"{target:x}"},
        )
        driver.node.transfer_leader(target)
        driver.wake()
        config, monotonic = self.parts.config, self.parts.env.clock.monotonic
        give_up_at = monotonic() + config.request_timeout_s
        loop = asyncio.get_running_loop()

        def poll() -> None:
            if driver.leader == target:
                done(None)
            elif monotonic() >= give_up_at:
                done(UnknownError("etcdserver: request timed out, leader transfer took too long"))
            else:
                loop.call_later(config.tick_s, poll)

        poll()
