"""gRPC service etcdserverpb.Lease: grant, revoke, keep-alive, time to live, list.

The *lessor* holds the leases. It is *primary* on the leader, the only member that knows their remaining times.

Source: etcd server/etcdserver/api/v3rpc/lease.go.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from balsad.base.wire import WireError, read_uvarint, uvarint, varint
from balsad.errors import (
    Code,
    LeaseNotFoundError,
    NoLeaderError,
    NotLeaderError,
    RequestError,
    RequestTimedOutError,
)
from balsad.server.api.v3.interceptor import Interceptor, decode
from balsad.server.api.v3.lease_lists import MANY, LeaseLists, keys_in_order, lease_rows, leases_by_expiry
from balsad.server.lease.lessor import LeaseExpiredError, NotPrimaryError
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.core.service import Service
    from balsad.server.transport.call import Call
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer

RETRY_S: Final = 0.05
RENEWAL_BYTES: Final = 64
"""Memory of a renewal that waits."""
LEASE_ID_BYTES_MAX: Final = 9
"""Length of a varint below 2**63; negative ids take ten bytes."""

_REQUEST_ID_TAG: Final = 0x08
_RESPONSE_ID_TAG: Final = b"\x10"
_RESPONSE_TTL_TAG: Final = b"\x18"


class LeaseApi:
    def __init__(self, service: Service, interceptor: Interceptor) -> None:
        self._service = service
        self._parts = service.parts
        self._interceptor = interceptor
        self._lists = LeaseLists(service.driver.flush)

    def register(self, server: RpcServer) -> None:
        serve, prefix = self._interceptor.serve, "/etcdserverpb.Lease/"
        serve(server, prefix + "LeaseGrant", rpc_pb2.LeaseGrantRequest, self._service.lease_grant)
        serve(server, prefix + "LeaseRevoke", rpc_pb2.LeaseRevokeRequest, self._service.lease_revoke)
        serve(server, prefix + "LeaseTimeToLive", rpc_pb2.LeaseTimeToLiveRequest, self.time_to_live)
        serve(server, prefix + "LeaseLeases", rpc_pb2.LeaseLeasesRequest, self.leases)
        # etcd reports a client that closes this stream with the code of a lost leader.
        server.stream(prefix + "LeaseKeepAlive", self.keep_alive, code_when_gone=Code.UNAVAILABLE)

    def time_to_live(self, call: Call, request: rpc_pb2.LeaseTimeToLiveRequest) -> None:
        self._service.access.for_user(call, lambda: self._time_to_live(call, request))

    def _time_to_live(self, call: Call, request: rpc_pb2.LeaseTimeToLiveRequest) -> None:
        """Look up a lease on the leader once its leadership is confirmed; on a follower, ask the leader."""
        peers = self._parts.peers
        if self._parts.lessor.is_primary:
            # A leader that was replaced while it was paused does not know the newest leases.
            self._service.driver.leadership.confirm(
                lambda error: self._look_up(call, request, error), needs_applied=True
            )
        elif peers is None:
            call.fail(NoLeaderError.code, NoLeaderError.message)
        else:
            # Only the leader knows the remaining time of a lease.
            peers.times(
                request.ID,
                request.keys,
                lambda ttl, granted, keys: self._send_ttl(call, request.ID, ttl, granted, keys),
                lambda error: self._respond_without_ttl(call, request.ID, error),
            )

    def _look_up(self, call: Call, request: rpc_pb2.LeaseTimeToLiveRequest, error: RequestError | None) -> None:
        """Respond with a lease's remaining time. If this member has lost the leadership meanwhile, start again."""
        lessor = self._parts.lessor
        if not lessor.is_primary:
            self._time_to_live(call, request)
            return
        if error is not None:
            call.fail(error.code, error.text)
            return
        lease = lessor.lookup(request.ID)
        if lease is None:
            self._respond_without_ttl(call, request.ID, LeaseNotFoundError())
            return
        remaining = int(lessor.remaining(request.ID, self._parts.env.clock.monotonic()))
        keys = lessor.keys_of(lease) if request.keys else []
        self._send_ttl(call, request.ID, remaining, lease.ttl_s, keys)

    def _respond_without_ttl(self, call: Call, lease_id: int, error: RequestError) -> None:
        """Respond with a TTL of -1 for an unknown lease, and fail the call after any other error."""
        if isinstance(error, LeaseNotFoundError):
            response = rpc_pb2.LeaseTimeToLiveResponse(ID=lease_id, TTL=-1)
            call.respond(self._parts.header_now() + response.SerializeToString())
        else:
            call.fail(error.code, error.text)

    def _send_ttl(self, call: Call, lease_id: int, ttl: int, granted: int, keys: Iterable[bytes]) -> None:
        """Respond with a lease's times and keys, if the user may read those.

        `_lists` sends a response with many keys.
        """
        auth = self._parts.auth
        names = list(keys)

        def check(who: Identity) -> None:
            """Names of keys are shown only to users who may read them."""
            # An administrator may read all keys, but the check also refuses an outdated token.
            for key in names[:1] if auth.is_admin(who) else names:
                auth.check_range(who, key, b"")

        def respond() -> bytes | None:
            response = rpc_pb2.LeaseTimeToLiveResponse(ID=lease_id, TTL=ttl, grantedTTL=granted)
            if len(names) > MANY:
                self._lists.begin(call, keys_in_order(self._parts.header_now() + response.SerializeToString(), names))
                return None
            response.keys.extend(sorted(names))
            return self._parts.header_now() + response.SerializeToString()

        if names and auth.enabled:
            try:
                self._service.access.read(call, check, respond)
            except RequestError as error:
                # The leader has responded already, so the refusal must be sent from here.
                call.fail(error.code, error.text)
        elif (message := respond()) is not None:
            call.respond(message)

    def leases(self, call: Call, request: rpc_pb2.LeaseLeasesRequest) -> None:
        if self._parts.auth.enabled:
            self._service.access.identify(call, lambda who: self._list_leases(call, who))
        else:
            self._list_leases(call, None)

    def _list_leases(self, call: Call, who: Identity | None) -> None:
        """Respond with all leases. Raises: RequestError if `who` may not see them all."""
        lessor = self._parts.lessor
        if who is not None:
            self._service.driver.applier.auth.check_leases(who, lessor.all_leases())
        if len(lessor) > MANY:
            self._lists.begin(call, leases_by_expiry(self._parts.header_now(), lessor.all_leases()))
        else:
            call.respond(self._parts.header_now() + lease_rows([lease.id for lease in lessor.leases()]))

    def keep_alive(self, call: Call) -> StreamHandler:
        return self._interceptor.open_stream(call, lambda: _KeepAlive(self._service, call))


class _KeepAlive:
    """A stream of renewals, whose responses are sent in order.

    A renewal that `_renew_at_once` cannot serve is queued in `_waiting`, and passes these steps:

        _renew_waiting           waits until the caller's login is applied on this member
        _on_caller_known         waits until it is certain whether this member leads
        _renew_all               renews on the leader; a follower asks the leader, and continues in `_on_renewed`

    The renewal of an expired lease waits until the lease is revoked, and later renewals wait with it.

    It implements the transport's `StreamHandler`: `on_message`, `on_half_close` and `on_cancel`.
    """

    def __init__(self, service: Service, call: Call) -> None:
        self._service = service
        self._parts = service.parts
        self._call = call
        self._waiting: deque[int] = deque()
        self._leadership = service.driver.leadership
        self._confirmed = 0  # how many of the waiting renewals the last confirmation of leadership covers
        self._retry: asyncio.TimerHandle | None = None
        self._give_up_at = 0.0  # the deadline for retries of the first waiting renewal; 0 before its first retry
        self._half_closed = False
        self._asking = False  # whether a response for the first waiting renewal is in progress
        self.on_responded: Callable[[], None] | None = None
        """Called for each renewal that had to wait, after its response."""

    @property
    def waits(self) -> bool:
        """Whether a renewal has no response yet."""
        return bool(self._waiting)

    def on_message(self, raw: bytes) -> None:
        if not self._waiting and self._retry is None and not self._asking and self._renew_at_once(raw):
            return
        try:
            lease_id = decode(rpc_pb2.LeaseKeepAliveRequest, raw).ID
        except RequestError as error:
            self._fail(error)
            return
        self._call.retain(RENEWAL_BYTES)
        self._waiting.append(lease_id)
        if self._retry is None and not self._asking:
            self._renew_waiting()

    def _renew_at_once(self, raw: bytes) -> bool:
        """The fast path: renew a live lease on the leader. False, without any effect, if it is another case.

        It accepts only protobuf's canonical bytes, and copies the id's bytes into the response.
        """
        size = len(raw)
        is_canonical = 2 <= size <= LEASE_ID_BYTES_MAX + 1 and raw[0] == _REQUEST_ID_TAG and raw[-1] != 0
        if not is_canonical:
            return False
        parts = self._parts
        lessor = parts.lessor
        try:
            lease_id, end = read_uvarint(raw, 1)
        except WireError:
            return False
        if end != size or not lessor.is_primary or not self._leadership.is_certain() or parts.auth.enabled:
            return False
        now = parts.env.clock.monotonic()
        if lessor.wants_clear(lease_id, now):
            return False
        header = parts.header_now()
        try:
            ttl = lessor.renew(lease_id, now)
        except (LeaseNotFoundError, LeaseExpiredError):
            return False
        self._call.send(header + _RESPONSE_ID_TAG + raw[1:] + _RESPONSE_TTL_TAG + uvarint(ttl))
        return True

    def on_half_close(self) -> None:
        self._half_closed = True
        if not self._waiting:
            self._call.finish()

    def on_cancel(self) -> None:
        self._stop()

    def _fail(self, error: RequestError) -> None:
        self._stop()
        self._call.fail(error.code, error.text)

    def _stop(self) -> None:
        self._waiting.clear()
        if self._retry is not None:
            self._retry.cancel()
            self._retry = None

    def _renew_waiting(self) -> None:
        self._retry = None
        service = self._service
        if service.access.must_wait(self._call):
            self._asking = True
            service.access.when_known(self._call, self._on_caller_known)
        else:
            self._on_caller_known()

    def _on_caller_known(self) -> None:
        """Continue after the wait for the caller's login."""
        lessor = self._parts.lessor
        self._asking = True
        self._confirmed = len(self._waiting)
        # A follower may have acknowledged a grant that is not applied here yet.
        is_unknown = lessor.is_primary and not all(map(lessor.exists, self._waiting))
        self._leadership.confirm(self._on_leadership_checked, is_unknown)

    def _check_permission(self, lease_id: int) -> None:
        """Refuse a user who may not renew the lease. Raises: RequestError."""
        if self._parts.auth.enabled:
            service = self._service
            service.driver.applier.auth.check_renewal(service.access.check_user(self._call), lease_id)

    def _on_leadership_checked(self, error: RequestError | None) -> None:
        """Continue after it is certain whether this member leads."""
        self._asking = False
        if error is not None:
            self._fail(error)
        else:
            self._renew_all()

    def _renew_all(self) -> None:
        """Respond to the waiting renewals in order, until one has to wait again or fails."""
        parts = self._parts
        now = parts.env.clock.monotonic()
        while self._waiting:
            if not self._confirmed:
                # The remaining renewals arrived after the last confirmation was requested, so they need another.
                self._renew_waiting()
                return
            self._confirmed -= 1
            lease_id = self._waiting[0]
            try:
                self._check_permission(lease_id)
            except RequestError as refusal:
                self._fail(refusal)
                return
            if parts.lessor.wants_clear(lease_id, now):
                # The lease has a checkpoint of its remaining TTL, which must be cleared before it is renewed.
                self._asking = True
                self._service.lease_checkpoints.clear(lease_id, self._on_cleared)
                return
            # The header has the revision before the renewal: at that one the lease was alive.
            header = parts.header_now()
            try:
                ttl = parts.lessor.renew(lease_id, now)
            except LeaseNotFoundError:
                ttl = 0
            except (LeaseExpiredError, NotPrimaryError) as problem:
                if isinstance(problem, NotPrimaryError) and parts.peers is not None:
                    self._asking = True
                    parts.peers.renew(lease_id, self._on_renewed, self._on_refused)
                else:
                    self._retry_later(now)
                return
            self._give_up_at = 0.0
            self._waiting.popleft()
            self._send_renewal(header, lease_id, ttl)
        if self._half_closed:
            self._call.finish()

    def _retry_later(self, now: float) -> None:
        """Try the first waiting renewal again soon, or fail the stream once its request timeout has passed."""
        if not self._give_up_at:
            self._give_up_at = now + self._parts.config.request_timeout_s
        elif now >= self._give_up_at:
            self._fail(RequestTimedOutError())
            return
        self._retry = asyncio.get_running_loop().call_later(RETRY_S, self._renew_waiting)

    def _on_cleared(self, error: RequestError | None) -> None:
        """Continue after the checkpoint of the first waiting lease is cleared: it may get its full TTL again."""
        self._asking = False
        if error is None or isinstance(error, NotLeaderError):
            self._renew_waiting()
        else:
            self._fail(error)

    def _send_renewal(self, header: bytes, lease_id: int, ttl: int) -> None:
        """Send the response to a queued renewal. A `ttl` of 0 means that the lease does not exist."""
        parts = [header]
        if lease_id:
            parts.append(_RESPONSE_ID_TAG + varint(lease_id))
        if ttl:
            parts.append(_RESPONSE_TTL_TAG + uvarint(ttl))
        self._call.retain(-RENEWAL_BYTES)
        self._call.send(b"".join(parts))
        if self.on_responded is not None:
            self.on_responded()

    def _on_renewed(self, ttl: int) -> None:
        """Respond to the first waiting renewal, which the leader has done."""
        self._asking = False
        if not self._waiting:
            return
        self._send_renewal(self._parts.header_now(), self._waiting.popleft(), ttl)
        self._renew_waiting()

    def _on_refused(self, error: RequestError) -> None:
        """Handle the leader's error for a forwarded renewal. An unknown lease gets a TTL of 0."""
        if isinstance(error, LeaseNotFoundError):
            self._on_renewed(0)
        else:
            self._asking = False
            self._fail(error)
