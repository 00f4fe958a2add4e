"""Handlers for /raft: messages, streams, snapshots, probes.

Source: etcd rafthttp http.go, xiang90/probing server.go.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from balsad import __version__
from balsad.base.go.timestamps import format_ns
from balsad.base.wire import WireError
from balsad.errors import RequestError
from balsad.server.core.callbacks import await_callback
from balsad.server.membership.ids import format_id, parse_id
from balsad.server.observe.logs import get_logger
from balsad.server.peer.exchange import PeerResponder, Route
from balsad.server.peer.identity_headers import (
    BALSAD_VERSION,
    CLUSTER_ID,
    RAFT_TO,
    SERVER_VERSION,
    BadIdentityError,
    Refusal,
    check_identity,
    sender_of,
)
from balsad.server.peer.link import MESSAGE, MSGAPP
from balsad.server.peer.snapshot_receiver import SnapshotReceiver
from balsad.server.raft.codec import decode_message
from balsad.server.raft.messages import Message
from balsad.server.transport.http import BodyReader, HttpRequest

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk
    from balsad.server.peer.transport import PeerTransport
    from balsad.server.storage.snap import Snapshotter

log = get_logger(__name__)

POST_BYTES_MAX: Final = 64 << 20
"""Limit of a single posted message."""
SNAPSHOT_REFUSED: Final = "failed to process raft message ({})"

_KINDS: Final = {kind.path: kind for kind in (MSGAPP, MESSAGE)}


class RaftHandlers:
    """The handlers under /raft."""

    def __init__(self, transport: PeerTransport, *, disk: Disk, snapshotter: Snapshotter) -> None:
        self._transport = transport
        self._identity = transport.identity
        self._disk = disk
        self._snapshotter = snapshotter

    def routes(self) -> dict[str, Route]:
        """The handlers by path; a path that ends in a slash includes all paths below it."""
        return {
            "/raft": Route(self._post, body_bytes_max=POST_BYTES_MAX),
            "/raft/stream/": Route(self._stream),
            "/raft/snapshot": Route(begin=self._snapshot),
            "/raft/probing": Route(self._probe),
        }

    # One message.

    def _post(self, request: HttpRequest, responder: PeerResponder) -> None:
        if not responder.allows(request, "POST"):
            return
        responder.headers[CLUSTER_ID] = self._identity.cluster_id_text
        if not self._has_valid_identity(request, responder):
            return
        self._meet(request)
        fields = {"local-member-id": self._identity.member_id_text}
        try:
            message = decode_message(request.body)
        except (WireError, RecursionError) as error:
            log.warning("failed to unmarshal Raft message", extra={**fields, "error": error})
            self._transport.count_receive_failure(request.peer_address)
            responder.fail(400, "error unmarshalling raft message")
            return
        self._transport.counts_of(message.from_).bytes_received += len(request.body)
        if self._process(message, responder, "error processing raft message"):
            responder.respond(204)

    # Streams.

    def _stream(self, request: HttpRequest, responder: PeerResponder) -> None:
        """Serve GET /raft/stream/KIND/SENDER: check the peer, then use the endless response for messages to it."""
        if not responder.allows(request, "GET"):
            return
        identity = self._identity
        responder.headers[SERVER_VERSION] = identity.server_version
        responder.headers[CLUSTER_ID] = identity.cluster_id_text
        if not self._has_valid_identity(request, responder):
            return
        directory, _, name = request.path.rpartition("/")
        kind = _KINDS.get(directory)
        fields = {"local-member-id": identity.member_id_text, "remote-peer-id-stream-handler": identity.member_id_text}
        if kind is None:
            log.debug("ignored unexpected streaming request path", extra={**fields, "path": request.path})
            responder.fail(404, "invalid path")
            return
        try:
            sender = parse_id(name)
        except ValueError as error:
            log.warning("failed to parse path into ID", extra={**fields, "path": name, "error": error})
            responder.fail(404, "invalid from")
            return
        fields["remote-peer-id-from"] = format_id(sender)
        if self._transport.backend.is_removed(sender):
            log.warning("rejected stream from remote peer because it was removed", extra=fields)
            responder.fail(410, "removed member")
            return
        if not self._transport.has_peer(sender):
            # It may have joined after the last entry that this member has: record its URLs, to be able to catch up.
            urls = request.headers.get("x-peerurls", "")
            if urls:
                self._transport.add_remote(sender, urls.split(","))
            fields["cluster-id"] = identity.cluster_id_text
            log.warning("failed to find remote peer in cluster", extra=fields)
            responder.fail(404, "error sender not found")
            return
        recipient = request.headers.get(RAFT_TO.lower(), "")
        if recipient != identity.member_id_text:
            fields["remote-peer-id-header"] = recipient
            fields["cluster-id"] = identity.cluster_id_text
            log.warning("ignored streaming request; ID mismatch", extra=fields)
            responder.fail(412, "to field mismatch")
            return
        self._transport.note_program(sender, request.headers)
        responder.headers[BALSAD_VERSION] = __version__
        stream = responder.start_stream()
        if stream is not None:
            self._transport.attach(sender, kind, stream)

    # A database.

    def _snapshot(self, request: HttpRequest, responder: PeerResponder) -> BodyReader | None:
        """Return the reader for a posted snapshot's body; None if the request was refused."""
        if not responder.allows(request, "POST"):
            return None
        responder.headers[CLUSTER_ID] = self._identity.cluster_id_text
        if not self._has_valid_identity(request, responder):
            return None
        self._meet(request)
        return SnapshotReceiver(
            responder,
            self._transport,
            self._disk,
            self._snapshotter,
            is_refused=lambda message: self._is_refused(message, responder, SNAPSHOT_REFUSED),
            process=lambda message: self._take_in(message, responder),
        )

    # Helpers. `wording` is the text of an error response, with {} for the reason, if it has one.

    async def _take_in(self, message: Message, responder: PeerResponder) -> bool:
        """Pass a snapshot with its received database to the member. If that fails, respond with the error."""
        if self._is_refused(message, responder, SNAPSHOT_REFUSED):
            return False
        problem: str = await await_callback(
            lambda on_response: self._transport.backend.on_snapshot(message, on_response)
        )
        if problem:
            self._fail_to_process(responder, SNAPSHOT_REFUSED.format(problem), problem)
        return not problem

    def _process(self, message: Message, responder: PeerResponder, wording: str) -> bool:
        """Pass a message to raft. If that fails, respond with the error."""
        if self._is_refused(message, responder, wording):
            return False
        if not self._transport.is_accepted(message):
            return True  # accepted and dropped, as in etcd
        try:
            self._transport.deliver([message])
        except RequestError as error:
            self._fail_to_process(responder, wording.format(error.text), error.text)
            return False
        return True

    def _is_refused(self, message: Message, responder: PeerResponder, wording: str) -> bool:
        """Refuse a message of a removed member or for another member; returns whether it was refused."""
        if self._transport.is_from_removed(message):
            responder.fail_as_json(403, "cannot process message from removed member")
            return True
        if self._transport.is_for_another(message):
            # With status 500, as etcd does in fact, not with the 403 in its source: after a 403 the sender would
            # believe that it was removed itself, and stop.
            problem = "cannot process message to mismatch member"
            self._fail_to_process(responder, wording.format(problem), problem)
            return True
        return False

    def _fail_to_process(self, responder: PeerResponder, text: str, problem: str) -> None:
        fields = {"local-member-id": self._identity.member_id_text, "error": problem}
        log.warning("failed to process Raft message", extra=fields)
        # Close the connection, so that the sender does not count this member as active.
        responder.is_last()
        responder.fail(500, text)

    def _has_valid_identity(self, request: HttpRequest, responder: PeerResponder) -> bool:
        """Whether the sender has this cluster's ID and a compatible version. If not, the request is refused here."""
        try:
            check_identity(self._identity, request.headers)
        except Refusal as refusal:
            responder.fail(refusal.status, refusal.text)
        except BadIdentityError:
            responder.break_off()
        else:
            return True
        return False

    def _meet(self, request: HttpRequest) -> None:
        """Record the sender's URLs."""
        sender = sender_of(request.headers)
        if sender is not None:
            self._transport.add_remote(*sender)

    def _probe(self, _request: HttpRequest, responder: PeerResponder) -> None:
        now = format_ns(int(self._transport.clock.time() * 1e9))
        responder.respond(200, b'{"OK":true,"Now":"%b"}\n' % now.encode())
