"""Key leasing. The proxy serves linearizable reads of a leased key locally, because other proxies must ask it to
release the key before they write.

    <leasing prefix><key>    the leasing key: there while some proxy leases `key`, under that proxy's lease

    read     create the leasing key unless there is one, and read, in one transaction; from then on serve it locally
    write    if no other proxy leases the keys: write. Otherwise put REVOKE into the others' leasing keys, wait until
             their proxies have deleted them, and try again

A client that writes directly to a member bypasses this protocol. The proxy watches its leased keys, so its responses
are then stale only briefly. Reads with a token always go to members, which check the user's permissions.

To *lease* a key means to own its leasing key; that differs from attaching the key itself to an etcd lease. The
*session* is this proxy's etcd lease, with its watch of all leasing keys. Throughout, `created` is the create revision
of a leasing key, which distinguishes it from earlier and later ones of the same name.

Source: etcd client/v3/leasing, whose clients and proxies share the keys.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakValueDictionary

from balsad.base.wire import bytes_field, read_uvarint
from balsad.client.channel import API_VERSION
from balsad.client.grpc_status import OK, Status
from balsad.errors import UserEmptyError
from balsad.server.proto import rpc_pb2
from balsad.server.proxy.leased_keys import LeasedKeys, Range
from balsad.server.proxy.leasing_session import LeasingSession
from balsad.server.proxy.leasing_txns import REVOKE, Write, acquire, release, revoke
from balsad.server.proxy.member_watches import MemberWatch, MemberWatches
from balsad.server.proxy.namespace import Namespace
from balsad.server.proxy.upstream import Done, Metadata, Upstream, metadata_of
from balsad.server.transport.call import Call
from balsad.server.transport.task_set import TaskSet

if TYPE_CHECKING:
    from balsad.client import Client
    from balsad.client.messages import Event

TXN: Final = "/etcdserverpb.KV/Txn"
_RANGE: Final = "/etcdserverpb.KV/Range"
_WRITES: Final[dict[str, tuple[Any, str]]] = {
    "/etcdserverpb.KV/Put": (rpc_pb2.PutRequest, "request_put"),
    "/etcdserverpb.KV/DeleteRange": (rpc_pb2.DeleteRangeRequest, "request_delete_range"),
    TXN: (rpc_pb2.TxnRequest, "request_txn"),
}
RELEASE_WAIT_S: Final = 5.0
"""Time after which a write checks again whether its keys are free."""
UNHEARD_WAIT_S: Final = 0.5
"""The same while there is no watch that reports it."""
RELEASE_RETRY_S: Final = 0.5
REVOKED_MAX: Final = 100
"""Maximum number of keys in a transaction."""
_HEADER_TAG: Final = b"\x0a"
_ANONYMOUS: Final[Metadata] = (("client-api-version", API_VERSION),)


class Leasing:
    """The layer between KV and the members, with the same `pass_on` as `Upstream`.

    Keys include the namespace prefix.
    """

    def __init__(self, upstream: Upstream, client: Client, namespace: Namespace, prefix: bytes) -> None:
        self._upstream = upstream
        self._namespace = namespace
        self._leasing_keys = Namespace(namespace.prefix + prefix)
        self._session = LeasingSession(client, self._leasing_keys.prefix, self._on_event, self._on_end)
        self._keys = LeasedKeys()
        self._watches = MemberWatches(upstream, _ANONYMOUS)
        self._watched: dict[bytes, MemberWatch] = {}
        """The watch of each leased key, which detects writes that bypass the proxies."""
        self._acquiring: dict[bytes, int] = {}
        """Keys that are being leased, with the revision at which another proxy requested their release."""
        self._released: WeakValueDictionary[bytes, asyncio.Event] = WeakValueDictionary()
        """Events for which writes wait, by leasing keys of other proxies."""
        self._header = b""
        self._revision = 0
        self._tasks = TaskSet()

    def start(self) -> None:
        self._session.start()

    async def close(self) -> None:
        self._tasks.stop()
        await self._session.close()
        self._watches.close()

    def pass_on(self, call: Call, message: bytes, done: Done) -> None:
        """Respond to the client, from a leased key or by a member."""
        path = call.headers.path
        if path == _RANGE:
            self._read(call, message, done)
            return
        if path in _WRITES:
            request_class, operation_field = _WRITES[path]
            request: Any = request_class.FromString(message)
            operation = rpc_pb2.RequestOp(**{operation_field: request})
            write = Write(call, operation, self._leasing_range)
            if write.ranges:
                self._keys.begin_write(write.ranges)
                self._attempt(write, done)
                return
        self._upstream.pass_on(call, message, done)

    # Reads.

    def _read(self, call: Call, message: bytes, done: Done) -> None:
        """Serve a range from the cached value, by leasing the key, or by asking a member."""
        request = rpc_pb2.RangeRequest.FromString(message)
        key = request.key
        if not _is_plain(request) or not self._may_respond(call, key):
            self._ask_member(call, message, done)
            return
        leased = self._keys.get(key)
        if leased is None:
            if request.serializable or not self._keys.may_lease(key, self._now()) or key in self._acquiring:
                self._ask_member(call, message, done)
            else:
                self._acquire(call, message, key, done)
            return
        if leased.body is not None:
            done(Status(OK, ""), bytes_field(1, self._header) + leased.body)
            return
        # The key is leased, but a write has made its value unknown. Read it, and cache it unless it changes again.
        changes = leased.changes

        def on_response(status: Status, response: bytes) -> None:
            if status.code == OK and not request.serializable:
                self._keep(key, leased, changes, rpc_pb2.RangeResponse.FromString(response))
            done(status, response)

        self._ask_member(call, message, on_response)

    def _may_respond(self, call: Call, key: bytes) -> bool:
        """Whether the proxy may serve this read itself."""
        return (
            self._session.is_valid
            and not call.headers.metadata.get(b"token")
            and not key.startswith(self._leasing_keys.prefix)
        )

    def _ask_member(self, call: Call, message: bytes, done: Done) -> None:
        def on_response(status: Status, response: bytes) -> None:
            if status.code == OK:
                self._update_header(response)
            elif status.text == UserEmptyError.message:
                # Authentication is on: the proxy must not serve reads itself.
                self._session.doubt()
            done(status, response)

        self._upstream.pass_on(call, message, on_response)

    def _acquire(self, call: Call, message: bytes, key: bytes, done: Done) -> None:
        """Read the key and lease it, unless another proxy does, or the key has a lease and may expire."""
        self._acquiring[key] = 0
        lease_id = self._session.lease_id
        leasing_key, _ = self._leasing_range(key, b"")

        def on_response(status: Status, reply: bytes) -> None:
            wanted_at = self._acquiring.pop(key)
            if status.code != OK:
                # The lease may be gone, or the store full. Clients can read anyway.
                self._keys.rest(key, self._now())
                self._ask_member(call, message, done)
                return
            response = rpc_pb2.TxnResponse.FromString(reply)
            read = response.responses[0].response_range
            read.header.CopyFrom(response.header)
            created = response.header.revision
            if not response.succeeded:
                self._keys.rest(key, self._now())
                for pair in response.responses[1].response_range.kvs:
                    if pair.lease == lease_id:
                        # The leasing key was created by a transaction whose response was lost.
                        self._release(key, pair.create_revision)

            elif self._session.lease_id != lease_id or wanted_at > created:
                # Meanwhile the session has ended, or the new leasing key was revoked or deleted.
                self._release(key, created)
            else:
                self._lease(key, created, read)
            self._update_header(reply)
            done(status, read.SerializeToString())

        self._upstream.ask(TXN, metadata_of(call), acquire(key, leasing_key, lease_id), on_response)

    def _lease(self, key: bytes, created: int, read: rpc_pb2.RangeResponse) -> None:
        """Begin to serve a key whose leasing key was created at revision `created`, and watch it for direct writes."""
        leased = self._keys.add(key, created)
        self._keep(key, leased, 0, read)

        def on_response(response: Any) -> None:
            for event in response.events:
                watch.next_revision = event.kv.mod_revision + 1
                self._keys.changed(key, event.kv.mod_revision)
            if response.canceled:
                self._watched.pop(key, None)
                self._give_up(key)
            elif not response.events and not response.created:
                watch.next_revision = max(watch.next_revision, response.header.revision + 1)

        watch = self._watched[key] = MemberWatch(key, b"", created + 1, on_response)
        self._watches.add(watch)
        for surplus in self._keys.surplus():
            self._give_up(surplus)

    def _keep(self, key: bytes, leased: Any, changes: int, read: rpc_pb2.RangeResponse) -> None:
        """Cache the value of a leased key, unless the key has an etcd lease and may expire."""
        if any(pair.lease for pair in read.kvs):
            return
        revision = read.header.revision
        body = rpc_pb2.RangeResponse(kvs=read.kvs, count=read.count).SerializeToString()
        self._keys.keep(key, leased, changes, revision, body)

    # Writes.

    def _attempt(self, write: Write, done: Done) -> None:
        """Write, if no other proxy leases any of the keys."""
        call = write.call

        def on_response(status: Status, reply: bytes) -> None:
            if status.code != OK:
                self._end_write(write, is_certain=False)
                done(status, b"")
                return
            response = rpc_pb2.TxnResponse.FromString(reply)
            if response.succeeded:
                self._end_write(write, is_certain=True)
                self._update_header(reply)
                done(status, write.client_response(response))
            else:
                self._tasks.start(self._revoke_then_write(write, response, done), "revocation of leased keys")

        self._upstream.ask(TXN, metadata_of(call), write.txn(self._created), on_response)

    def _created(self, key: bytes) -> int:
        """Create revision of the leasing key that this proxy has; 0 if it has none."""
        leased = self._keys.get(key)
        return 0 if leased is None else leased.created

    def _end_write(self, write: Write, *, is_certain: bool) -> None:
        """Record the end of a write. `is_certain` is False if the request failed and may still be applied."""
        self._keys.end_write(write.ranges)
        if not is_certain:
            # The write may still be applied, so the value is certain only after leasing the key again.
            for key_range in write.ranges:
                for key in self._keys.inside(key_range):
                    self._give_up(key)

    async def _revoke_then_write(self, write: Write, txn_response: rpc_pb2.TxnResponse, done: Done) -> None:
        """Have other proxies release the keys, then write.

        `txn_response` is that of the failed attempt, which has read the leasing keys of the written ranges.
        """
        others = [
            pair
            for response in txn_response.responses
            for pair in response.response_range.kvs
            if self._created(self._data_key(pair.key)) != pair.create_revision
        ]
        # The remaining leasing keys of a range are this proxy's.
        write.seen_revision = 0 if others else txn_response.header.revision
        for first in range(0, len(others), REVOKED_MAX):
            status = await self._revoke(write.call, others[first : first + REVOKED_MAX])
            if status.code != OK or write.call.closed:
                self._end_write(write, is_certain=True)
                done(status, b"")
                return
        self._attempt(write, done)

    async def _revoke(self, call: Call, pairs: list[Any]) -> Status:
        """Request the release of other proxies' leasing keys, and wait until they are deleted or a timeout expires."""
        waits = [self._released.setdefault(pair.key, asyncio.Event()) for pair in pairs]
        reply: asyncio.Future[tuple[Status, bytes]] = asyncio.get_running_loop().create_future()

        def on_response(status: Status, result: bytes) -> None:
            if not reply.done():
                reply.set_result((status, result))

        self._upstream.ask(TXN, metadata_of(call), revoke(pairs, self._session.past), on_response)
        status, result = await reply
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(RELEASE_WAIT_S if self._session.is_valid else UNHEARD_WAIT_S):
                for wait, response in zip(waits, rpc_pb2.TxnResponse.FromString(result).responses, strict=False):
                    if response.response_txn.succeeded:
                        await wait.wait()
        return status

    # Events of leasing keys.

    def _on_event(self, event: Event) -> None:
        """React to the deletion of a leasing key, or to a request (REVOKE) that its owner release it."""
        pair = event.kv
        if event.type == event.DELETE:
            released = self._released.pop(pair.key, None)
            if released is not None:
                released.set()
        elif pair.value != REVOKE:
            return
        key = self._data_key(pair.key)
        if key in self._acquiring:
            self._acquiring[key] = pair.mod_revision
        created = self._created(key)
        # An event from before this proxy created its leasing key concerns an earlier owner.
        is_about_own_key = 0 < created < pair.mod_revision
        if is_about_own_key:
            if event.type == event.DELETE:
                # This proxy did not delete it, so its session's lease may have expired.
                self._session.doubt()
            self._keys.rest(key, self._now())
            self._give_up(key)
        elif event.type != event.DELETE and pair.lease == self._session.lease_id:
            # The leasing key belongs to this session, but the proxy does not serve the key: release it as asked.
            self._release(key, pair.create_revision)

    def _on_end(self) -> None:
        """Forget all leased keys: the leasing keys end with the session."""
        for key in self._keys.clear():
            self._unwatch(key)

    def _give_up(self, key: bytes) -> None:
        """Stop serving and watching a key, and delete its leasing key."""
        leased = self._keys.drop(key)
        self._unwatch(key)
        if leased is not None:
            self._release(key, leased.created)

    def _unwatch(self, key: bytes) -> None:
        watch = self._watched.pop(key, None)
        if watch is not None:
            self._watches.remove(watch)

    def _release(self, key: bytes, created: int) -> None:
        """Delete a leasing key; others may wait for it until the session ends."""
        leasing_key, _ = self._leasing_range(key, b"")
        lease_id = self._session.lease_id

        def on_response(status: Status, _response: bytes) -> None:
            if status.code != OK:
                asyncio.get_running_loop().call_later(RELEASE_RETRY_S, ask)

        def ask() -> None:
            if self._session.lease_id == lease_id:
                self._upstream.ask(TXN, _ANONYMOUS, release(leasing_key, created), on_response)

        ask()

    # Names and headers.

    def _leasing_range(self, key: bytes, end: bytes) -> Range:
        """Return the range of the leasing keys for a range of data keys."""
        return self._leasing_keys.inside(*self._namespace.outside(key, end))

    def _data_key(self, leasing_key: bytes) -> bytes:
        """Return the data key that a leasing key protects."""
        return self._namespace.prefix + leasing_key[len(self._leasing_keys.prefix) :]

    def _update_header(self, response: bytes) -> None:
        """Keep the newest header of a member for the proxy's own responses, so that revisions never go back."""
        if response[:1] != _HEADER_TAG:
            return
        size, at = read_uvarint(response, 1)
        header = response[at : at + size]
        revision = rpc_pb2.ResponseHeader.FromString(header).revision
        if revision >= self._revision:
            self._revision, self._header = revision, header

    def _now(self) -> float:
        return asyncio.get_running_loop().time()


def _is_plain(request: rpc_pb2.RangeRequest) -> bool:
    """Whether this is a read of one key at the present revision."""
    return bool(request.key) and not (
        request.range_end
        or request.revision
        or request.keys_only
        or request.count_only
        or request.min_mod_revision
        or request.max_mod_revision
        or request.min_create_revision
        or request.max_create_revision
    )
