"""Non-raft peer endpoints: members, leases, hashes and versions.

Source: etcd etcdhttp/peer.go, etcdhttp/base.go (serveVersion), leasehttp/http.go, corrupt.go (hashKVHandler),
server.go (downgradeEnabledHandler); of 3.5.33 where it fixed something.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any, Final, TypeVar

from google.protobuf.message import DecodeError, Message

from balsad.base.go.json import loads
from balsad.errors import (
    LearnerNotReadyError,
    LeaseNotFoundError,
    MemberNotFoundError,
    MemberNotLearnerError,
    RequestError,
)
from balsad.server.config.versions import versions_page
from balsad.server.lease.lessor import LeaseExpiredError, NotPrimaryError
from balsad.server.membership.cluster import MemberRemovedError, peer_text
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import encode_members
from balsad.server.observe.logs import get_logger
from balsad.server.peer.exchange import PeerResponder, Route
from balsad.server.peer.identity_headers import CLUSTER_ID, CLUSTER_ID_MISMATCH
from balsad.server.proto import lease_pb2, rpc_pb2
from balsad.server.transport.http import HttpRequest

if TYPE_CHECKING:
    from balsad.server.peer.backend import PeerBackend
    from balsad.server.peer.identity_headers import MemberIdentity
    from balsad.server.peer.transport import PeerTransport

M = TypeVar("M", bound=Message)
log = get_logger(__name__)

PROMOTE: Final = "/members/promote/"
APPLY_S_MAX: Final = 1.0
LEASE_BYTES_MAX: Final = 64 << 10
JSON: Final = {"Content-Type": "application/json"}
PROTOBUF: Final = {"Content-Type": "application/protobuf"}

APPLY_TOO_SLOW: Final = "waiting for node to catch up its applied index has timed out"
LEASE_NOT_FOUND: Final = "lease not found"
NOT_PRIMARY: Final = "not a primary lessor"
"""The text between members for a lease without a leader; clients get another one."""


class MemberHandlers:
    """The handlers beside /raft."""

    def __init__(self, transport: PeerTransport, backend: PeerBackend) -> None:
        self._transport = transport
        self._identity: MemberIdentity = transport.identity
        self._backend = backend

    def routes(self) -> dict[str, Route]:
        """The handlers by path; a path that ends in a slash includes all paths below it."""
        return {
            "/members": Route(self._members),
            PROMOTE: Route(self._promote),
            "/members/hashkv": Route(self._hash_kv),
            "/leases": Route(self._renew, body_bytes_max=LEASE_BYTES_MAX),
            "/leases/internal": Route(self._time_to_live, body_bytes_max=LEASE_BYTES_MAX),
            "/version": Route(self._version),
            "/downgrade/enabled": Route(self._downgrade_enabled),
        }

    # Members and versions.

    def _members(self, request: HttpRequest, responder: PeerResponder) -> None:
        if not responder.allows(request, "GET"):
            return
        self._sign(responder)
        responder.respond(200, encode_members(self._backend.members()) + b"\n", JSON)

    def _version(self, request: HttpRequest, responder: PeerResponder) -> None:
        if not responder.allows(request, "GET"):
            return
        backend = self._backend
        body = versions_page(self._identity.server_version, backend.cluster_version, backend.storage_version)
        responder.respond(200, body, JSON)

    def _downgrade_enabled(self, request: HttpRequest, responder: PeerResponder) -> None:
        if not responder.allows(request, "GET"):
            return
        self._sign(responder)

        async def respond() -> None:
            try:
                enabled = await self._backend.is_downgrade_enabled()
            except RequestError as error:
                responder.fail(500, f"failed linearized read: {error.text}")
                return
            responder.respond(200, b"true" if enabled else b"false", {"Content-Type": "text/plain"})

        self._start(respond(), "downgrade status")

    # Promoting a learner.

    def _promote(self, request: HttpRequest, responder: PeerResponder) -> None:
        if not responder.allows(request, "POST"):
            return
        self._sign(responder)
        name = request.path.removeprefix(PROMOTE)
        is_uint64 = name.isascii() and name.isdigit() and len(name) <= 20 and int(name) < 1 << 64
        if not is_uint64:
            responder.fail(404, f"member {name} not found in cluster")
            return
        member_id = int(name)
        token = request.headers.get("authorization", "")

        async def promote() -> None:
            try:
                members = await self._backend.promote_member(member_id, token)
            except RequestError as error:
                _refuse_promotion(responder, error)
                log.warning(
                    "failed to promote a member", extra={"member-id": format_id(member_id), "error": peer_text(error)}
                )
                return
            responder.respond(200, encode_members(members) + b"\n", JSON)

        self._start(promote(), "promote a member")

    # Hashes.

    def _hash_kv(self, request: HttpRequest, responder: PeerResponder) -> None:
        if not responder.allows(request, "GET"):
            return
        cluster_id = request.headers.get("x-etcd-cluster-id", "")
        if cluster_id and cluster_id != self._identity.cluster_id_text:
            responder.fail(412, CLUSTER_ID_MISMATCH)
            return
        try:
            revision = revision_of(request.body)
        except ValueError as error:
            log.warning("failed to unmarshal request", extra={"error": error})
            responder.fail(400, "error unmarshalling request")
            return

        async def respond() -> None:
            try:
                hashed = await self._backend.hash_kv(revision)
            except RequestError as error:
                text = error.text.removeprefix("etcdserver: ")
                log.warning("failed to get hashKV", extra={"requested-revision": revision, "error": text})
                responder.fail(400, text)
                return
            header = f'{{"revision":{hashed.current_revision}}}' if hashed.current_revision else "{}"
            fields = [f'"header":{header}']
            if hashed.hash:
                fields.append(f'"hash":{hashed.hash}')
            if hashed.compact_revision:
                fields.append(f'"compact_revision":{hashed.compact_revision}')
            self._sign(responder)
            responder.respond(200, ("{" + ",".join(fields) + "}").encode(), JSON)

        self._start(respond(), "hash for a peer")

    # Leases.

    def _renew(self, request: HttpRequest, responder: PeerResponder) -> None:
        wanted = _posted(rpc_pb2.LeaseKeepAliveRequest, request, responder)
        if wanted is None:
            return

        async def renew() -> None:
            try:
                ttl = await self._backend.renew_lease(wanted.ID)
            except LeaseNotFoundError:
                responder.fail(404, LEASE_NOT_FOUND)
            except NotPrimaryError:
                responder.fail(400, NOT_PRIMARY)
            except (RequestError, LeaseExpiredError) as error:
                responder.fail(400, str(error))
            else:
                renewed = rpc_pb2.LeaseKeepAliveResponse(ID=wanted.ID, TTL=ttl)
                responder.respond(200, renewed.SerializeToString(), PROTOBUF)

        self._start(renew(), "renew a lease")

    def _time_to_live(self, request: HttpRequest, responder: PeerResponder) -> None:
        posted = _posted(lease_pb2.LeaseInternalRequest, request, responder)
        if posted is None:
            return
        wanted = posted.LeaseTimeToLiveRequest

        async def respond() -> None:
            if not await self._catch_up(responder):
                return
            try:
                lease = self._backend.lease_times(wanted.ID, with_keys=wanted.keys)
            except LeaseNotFoundError:
                responder.fail(404, LEASE_NOT_FOUND)
                return
            except NotPrimaryError:
                responder.fail(500, NOT_PRIMARY)
                return
            times = rpc_pb2.LeaseTimeToLiveResponse(
                header=rpc_pb2.ResponseHeader(), ID=wanted.ID, TTL=lease.ttl_s, grantedTTL=lease.granted_ttl_s
            )
            if wanted.keys:
                times.keys.extend(lease.keys)
            response = lease_pb2.LeaseInternalResponse(LeaseTimeToLiveResponse=times)
            responder.respond(200, response.SerializeToString(), PROTOBUF)

        self._start(respond(), "times of a lease")

    async def _catch_up(self, responder: PeerResponder) -> bool:
        """Wait until all committed entries are applied. After a timeout it responds with an error and returns False."""
        try:
            async with asyncio.timeout(APPLY_S_MAX):
                await self._backend.wait_applied()
        except TimeoutError:
            responder.fail(408, APPLY_TOO_SLOW)
            return False
        return True

    # Helpers.

    def _sign(self, responder: PeerResponder) -> None:
        """Add the cluster ID header to the response."""
        responder.headers[CLUSTER_ID] = self._identity.cluster_id_text

    def _start(self, work: Coroutine[Any, Any, None], name: str) -> None:
        self._transport.tasks.start(work, name)


def _posted(kind: type[M], request: HttpRequest, responder: PeerResponder) -> M | None:
    """The message in a POST. Any other request gets an error response, and None is returned."""
    if request.method != "POST":
        responder.fail(405, "Method Not Allowed")
        return None
    try:
        return kind.FromString(request.body)
    except DecodeError:
        responder.fail(400, "error unmarshalling request")
        return None


def revision_of(body: bytes) -> int:
    """The revision in `{"revision":N}`, 0 without one. Raises: ValueError. Source: Go's encoding/json."""
    fields = loads(body)
    if fields is None:
        return 0
    if not isinstance(fields, dict):
        raise ValueError("expected a JSON object")
    revision = 0
    for name, value in fields.items():
        # Go ignores the case of names.
        if name.lower() != "revision" or value is None:
            continue
        if not isinstance(value, int) or isinstance(value, bool) or not -(1 << 63) <= value < 1 << 63:
            raise ValueError(f"expected a number of 64 bits as revision, found {value!r}")
        revision = value
    return revision


def _refuse_promotion(responder: PeerResponder, error: RequestError) -> None:
    if isinstance(error, MemberNotFoundError) and not isinstance(error, MemberRemovedError):
        responder.fail(404, peer_text(error))
    elif isinstance(error, (MemberNotLearnerError, LearnerNotReadyError)):
        responder.fail(412, peer_text(error))
    else:
        log.warning("unexpected v2 response error", extra={"internal-server-error": error.text})
        responder.fail_as_json(500, "Internal Server Error")
