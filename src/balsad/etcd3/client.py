"""`client()` and the calls of `Etcd3Client`, with python-etcd3's names, arguments and responses."""

from __future__ import annotations

import queue
import threading
import weakref
from collections.abc import Callable, Iterator, Sequence
from typing import IO, Any, Final

from balsad.client import messages as m
from balsad.client.kv import Key, Operation, delete_request, operation, put_request, to_bytes
from balsad.client.tls import client_context
from balsad.errors import LeaseNotFoundError
from balsad.etcd3 import etcdrpc, exceptions, transactions
from balsad.etcd3.events import Event
from balsad.etcd3.exceptions import translating
from balsad.etcd3.grpc_options import GrpcOptions, create_client
from balsad.etcd3.leases import Lease
from balsad.etcd3.locks import Lock
from balsad.etcd3.members import Member
from balsad.etcd3.responses import Answer
from balsad.etcd3.utils import increment_last_byte, lease_to_id, response_to_event_iterator
from balsad.etcd3.watch import Watcher, WatchResponse

_ORDERS: Final = {None: m.RangeRequest.NONE, "ascend": m.RangeRequest.ASCEND, "descend": m.RangeRequest.DESCEND}
_TARGETS: Final = {
    None: m.RangeRequest.KEY,
    "key": m.RangeRequest.KEY,
    "version": m.RangeRequest.VERSION,
    "create": m.RangeRequest.CREATE,
    "mod": m.RangeRequest.MOD,
    "value": m.RangeRequest.VALUE,
}
_ALARMS: Final = {"none": m.ALARM_NONE, "no space": m.ALARM_NOSPACE}


class KVMetadata:
    """The revisions, version and lease of a key."""

    def __init__(self, keyvalue: m.KeyValue, header: m.ResponseHeader) -> None:
        self.key = keyvalue.key
        self.create_revision = keyvalue.create_revision
        self.mod_revision = keyvalue.mod_revision
        self.version = keyvalue.version
        self.lease_id = keyvalue.lease
        self.response_header = header


class Status:
    def __init__(self, version: str, db_size: int, leader: Member | None, raft_index: int, raft_term: int) -> None:
        self.version = version
        self.db_size = db_size
        self.leader = leader
        self.raft_index = raft_index
        self.raft_term = raft_term


class Alarm:
    def __init__(self, alarm_type: int, member_id: int) -> None:
        self.alarm_type = alarm_type
        self.member_id = member_id


class EtcdTokenCallCredentials:
    """A token as credentials for stubs of grpcio; the calls here need none."""

    def __init__(self, access_token: str) -> None:
        self._access_token = access_token

    def __call__(self, context: object, callback: Callable[[tuple[tuple[str, str], ...], object], object]) -> None:
        callback((("token", self._access_token),), None)


class Etcd3Client:
    """A client of one server. Threads can share it, and it keeps working in forked processes.

    As in python-etcd3, a call is sent once. It raises ConnectionFailedError as soon as the server cannot be reached,
    the connection is lost, or the server gives up for lack of a quorum.

    timeout: seconds that a call may take, then ConnectionTimeoutError.
    ca_cert, cert_cert, cert_key: files in PEM form.
    """

    def __init__(
        self,
        host: str = "localhost",
        port: int = 2379,
        ca_cert: str | None = None,
        cert_key: str | None = None,
        cert_cert: str | None = None,
        timeout: float | None = None,
        user: str | None = None,
        password: str | None = None,
        grpc_options: GrpcOptions = None,
    ) -> None:
        if ca_cert is not None and (cert_cert is None) != (cert_key is None):
            raise ValueError("cert_cert and cert_key must be given together")
        if (user is None) != (password is None):
            raise ValueError("user and password must be given together")
        self.uses_secure_channel = ca_cert is not None
        tls = client_context(cacert=ca_cert, cert=cert_cert or "", key=cert_key or "") if ca_cert is not None else None
        address = f"[{host}]:{port}" if ":" in host and not host.startswith("[") else f"{host}:{port}"
        self.timeout = timeout
        self._client = create_client(
            address, grpc_options, tls=tls, timeout=timeout, user=user or "", password=password or ""
        )
        self.kvstub: Any = etcdrpc.KVStub(self._client)
        self.maintenancestub: Any = etcdrpc.MaintenanceStub(self._client)
        self.watcher: Any = Watcher(self._client)
        self.transactions = transactions.Transactions()
        self.call_credentials: EtcdTokenCallCredentials | None = None
        self.metadata: tuple[tuple[str, str], ...] | None = None
        if user is not None and password is not None:
            with translating(as_grpc=True):
                request = m.AuthenticateRequest(name=user, password=password)
                token = etcdrpc.AuthStub(self._client).Authenticate(request, timeout).token
            self._client._inner.channel.token = token
            self.call_credentials = EtcdTokenCallCredentials(token)
            self.metadata = (("token", token),)

    def close(self) -> None:
        """End all watches and disconnect."""
        self.watcher.close()
        self._client.close()

    def __enter__(self) -> Etcd3Client:
        return self

    def __exit__(self, *_exc: object) -> None:
        self.close()

    # ---- reading

    def _build_get_range_request(
        self,
        key: Key,
        range_end: Key | None = None,
        limit: int | None = None,
        revision: int | None = None,
        sort_order: str | None = None,
        sort_target: str | None = "key",
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool | None = None,
        min_mod_revision: int | None = None,
        max_mod_revision: int | None = None,
        min_create_revision: int | None = None,
        max_create_revision: int | None = None,
    ) -> m.RangeRequest:
        if sort_order not in _ORDERS:
            raise ValueError(f'unknown sort order: "{sort_order}"')
        if sort_target not in _TARGETS:
            raise ValueError('sort_target must be one of "key", "version", "create", "mod" or "value"')
        return m.RangeRequest(
            key=to_bytes(key),
            range_end=to_bytes(range_end or b""),
            limit=limit or 0,
            revision=revision or 0,
            sort_order=_ORDERS[sort_order],
            sort_target=_TARGETS[sort_target],
            serializable=serializable,
            keys_only=keys_only,
            count_only=bool(count_only),
            min_mod_revision=min_mod_revision or 0,
            max_mod_revision=max_mod_revision or 0,
            min_create_revision=min_create_revision or 0,
            max_create_revision=max_create_revision or 0,
        )

    def _range(self, request: m.RangeRequest) -> m.RangeResponse:
        with translating():
            response: m.RangeResponse = self.kvstub.Range(request, self.timeout)
            return response

    def get_response(self, key: Key, serializable: bool = False, **options: Any) -> m.RangeResponse:
        """The whole response of a `get`."""
        return self._range(self._build_get_range_request(key, serializable=serializable, **options))

    def get(self, key: Key, **options: Any) -> tuple[bytes, KVMetadata] | tuple[None, None]:
        """The value of a key and its metadata; `(None, None)` if it does not exist."""
        response = self.get_response(key, **options)
        return _values_with_metadata(response)[0] if response.kvs else (None, None)

    def get_prefix_response(self, key_prefix: Key, **options: Any) -> m.RangeResponse:
        if "key" in options or "range_end" in options:
            raise TypeError("Don't use key or range_end with prefix")
        return self._range(
            self._build_get_range_request(key_prefix or b"\0", increment_last_byte(key_prefix), **options)
        )

    def get_prefix(self, key_prefix: Key, **options: Any) -> Iterator[tuple[bytes, KVMetadata]]:
        """Values and metadata of all keys with the prefix."""
        return iter(_values_with_metadata(self.get_prefix_response(key_prefix, **options)))

    def get_range_response(
        self, range_start: Key, range_end: Key, sort_order: str | None = None, sort_target: str = "key", **options: Any
    ) -> m.RangeResponse:
        options.update(sort_order=sort_order, sort_target=sort_target)
        return self._range(self._build_get_range_request(range_start, range_end, **options))

    def get_range(self, range_start: Key, range_end: Key, **options: Any) -> Iterator[tuple[bytes, KVMetadata]]:
        """Values and metadata of all keys from `range_start` up to, but not including, `range_end`."""
        return iter(_values_with_metadata(self.get_range_response(range_start, range_end, **options)))

    def get_all_response(
        self, sort_order: str | None = None, sort_target: str = "key", keys_only: bool = False, **options: Any
    ) -> m.RangeResponse:
        return self.get_range_response(b"\0", b"\0", sort_order, sort_target, keys_only=keys_only, **options)

    def get_all(self, **options: Any) -> Iterator[tuple[bytes, KVMetadata]]:
        """Values and metadata of all keys."""
        return iter(_values_with_metadata(self.get_all_response(**options)))

    # ---- writing

    def put(self, key: Key, value: Key, lease: Any = None, prev_kv: bool = False) -> Answer:
        """Set a key. `lease` is a Lease or its id."""
        with translating():
            request = put_request(key, value, lease=lease_to_id(lease), prev_kv=bool(prev_kv))
            return Answer(self.kvstub.Put(request, self.timeout))

    def put_if_not_exists(self, key: Key, value: Key, lease: Any = None) -> bool:
        """Whether the key was set, because it did not exist."""
        return self.transaction([transactions.Create(key) == 0], [transactions.Put(key, value, lease)])[0]

    def replace(self, key: Key, initial_value: Key, new_value: Key) -> bool:
        """Whether the key was set, because it had `initial_value`."""
        return self.transaction([transactions.Value(key) == initial_value], [transactions.Put(key, new_value)])[0]

    def _delete(self, request: m.DeleteRangeRequest) -> m.DeleteRangeResponse:
        with translating():
            response: m.DeleteRangeResponse = self.kvstub.DeleteRange(request, self.timeout)
            return response

    def delete(self, key: Key, prev_kv: bool = False, return_response: bool = False) -> bool | m.DeleteRangeResponse:
        """Whether the key existed, or with `return_response` the whole response."""
        response = self._delete(delete_request(key, prev_kv=bool(prev_kv)))
        return response if return_response else response.deleted >= 1

    def delete_prefix(self, prefix: Key) -> m.DeleteRangeResponse:
        """Delete all keys with the prefix. The response's `deleted` field is their number.

        An empty prefix raises IndexError, as in python-etcd3.
        """
        if not to_bytes(prefix):
            raise IndexError("the prefix to delete is empty, and would match all keys")
        return self._delete(delete_request(prefix, prefix=True))

    def _ops_to_requests(self, ops: Sequence[Any] | None) -> list[m.RequestOp]:
        return [operation(self._build_request(op)) for op in (() if ops is None else ops)]

    def _build_request(self, op: Any) -> Operation:
        if isinstance(op, transactions.Put):
            return put_request(op.key, op.value, lease=lease_to_id(op.lease), prev_kv=bool(op.prev_kv))
        if isinstance(op, transactions.Get):
            return self._build_get_range_request(op.key, op.range_end)
        if isinstance(op, transactions.Delete):
            return delete_request(op.key, op.range_end or b"", prev_kv=bool(op.prev_kv))
        if isinstance(op, transactions.Txn):
            return self._txn_request(op.compare, op.success, op.failure)
        raise TypeError(f"an operation must be created by client.transactions, not {op!r}")

    def _txn_request(
        self,
        compare: Sequence[transactions.BaseCompare],
        success: Sequence[Any] | None,
        failure: Sequence[Any] | None,
    ) -> m.TxnRequest:
        return m.TxnRequest(
            compare=[condition.build_message() for condition in compare],
            success=self._ops_to_requests(success),
            failure=self._ops_to_requests(failure),
        )

    def transaction(
        self,
        compare: Sequence[transactions.BaseCompare],
        success: Sequence[Any] | None = None,
        failure: Sequence[Any] | None = None,
    ) -> tuple[bool, list[Any]]:
        """Whether all conditions held, and the responses: for a `get` its pairs of value and metadata."""
        with translating():
            response = self.kvstub.Txn(self._txn_request(compare, success, failure), self.timeout)
        results = [
            _values_with_metadata(part.response_range, response.header) if part.response_range else Answer(part)
            for part in response.responses
        ]
        return bool(response.succeeded), results

    # ---- watches

    def add_watch_callback(self, key: Key, callback: Callable[[Any], object], *args: Any, **options: Any) -> int:
        """Call `callback` with each WatchResponse, or with the exception that ends the watch; returns the watch ID.

        Raises WatchTimedOut if the server does not create the watch within the client's `timeout`.
        """
        with translating():
            number: int = self.watcher.add_callback(key, callback, *args, **options)
            return number

    def add_watch_prefix_callback(self, key_prefix: Key, callback: Callable[[Any], object], **options: Any) -> int:
        return self.add_watch_callback(key_prefix, callback, **_with_prefix_end(key_prefix, options))

    def cancel_watch(self, watch_id: int) -> None:
        """End the watch of a callback."""
        self.watcher.cancel(watch_id)

    def watch_response(self, key: Key, **options: Any) -> tuple[Iterator[WatchResponse], Callable[[], None]]:
        """An iterator over the responses of a watch, and a function that ends it. So does dropping the iterator."""
        responses: queue.SimpleQueue[Any] = queue.SimpleQueue()
        number = self.add_watch_callback(key, responses.put, **options)
        is_over = threading.Event()

        def cancel() -> None:
            is_over.set()
            responses.put(None)
            self.cancel_watch(number)

        def iterate() -> Iterator[WatchResponse]:
            while not is_over.is_set():
                response = responses.get()
                if isinstance(response, Exception):
                    is_over.set()
                    with translating():
                        raise response
                if response is not None and not is_over.is_set():
                    yield response

        def abandon() -> None:
            self.watcher.cancel(number)
            while not responses.empty():  # `cancel` may keep the queue alive.
                responses.get()

        iterator = iterate()
        weakref.finalize(iterator, abandon).atexit = False
        return iterator, cancel

    def watch(self, key: Key, **options: Any) -> tuple[Iterator[Event], Callable[[], None]]:
        """An iterator over the events of a watch, and a function that ends it. So does dropping the iterator."""
        responses, cancel = self.watch_response(key, **options)
        return response_to_event_iterator(responses), cancel

    def watch_prefix_response(
        self, key_prefix: Key, **options: Any
    ) -> tuple[Iterator[WatchResponse], Callable[[], None]]:
        return self.watch_response(key_prefix, **_with_prefix_end(key_prefix, options))

    def watch_prefix(self, key_prefix: Key, **options: Any) -> tuple[Iterator[Event], Callable[[], None]]:
        return self.watch(key_prefix, **_with_prefix_end(key_prefix, options))

    def watch_once_response(self, key: Key, timeout: float | None = None, **options: Any) -> WatchResponse:
        """The first response of a watch. Raises WatchTimedOut after `timeout` seconds."""
        responses: queue.SimpleQueue[Any] = queue.SimpleQueue()
        number = self.add_watch_callback(key, responses.put, **options)
        try:
            response = responses.get(timeout=timeout)
        except queue.Empty:
            raise exceptions.WatchTimedOut from None
        finally:
            self.cancel_watch(number)
        if isinstance(response, Exception):
            raise response
        assert isinstance(response, WatchResponse)
        return response

    def watch_once(self, key: Key, timeout: float | None = None, **options: Any) -> Event:
        """The first event."""
        return self.watch_once_response(key, timeout, **options).events[0]

    def watch_prefix_once_response(
        self, key_prefix: Key, timeout: float | None = None, **options: Any
    ) -> WatchResponse:
        return self.watch_once_response(key_prefix, timeout, **_with_prefix_end(key_prefix, options))

    def watch_prefix_once(self, key_prefix: Key, timeout: float | None = None, **options: Any) -> Event:
        return self.watch_once(key_prefix, timeout, **_with_prefix_end(key_prefix, options))

    # ---- leases and locks

    def lease(self, ttl: int, lease_id: int | None = None) -> Lease:
        """A new lease of at least `ttl` seconds."""
        with translating():
            granted = self._client.lease.grant(ttl, lease_id or 0)
        return Lease(granted.ID, granted.TTL, self)

    def revoke_lease(self, lease_id: int) -> None:
        with translating():
            self._client.lease.revoke(lease_id)

    def refresh_lease(self, lease_id: int) -> Iterator[m.LeaseKeepAliveResponse]:
        """Renew a lease; yields one response, whose TTL is 0 if the lease has expired."""
        with translating():
            try:
                response = self._client.lease.keep_alive_once(lease_id)
            except LeaseNotFoundError:
                response = m.LeaseKeepAliveResponse(ID=lease_id)
        yield response

    def get_lease_info(self, lease_id: int) -> m.LeaseTimeToLiveResponse:
        with translating():
            return self._client.lease.time_to_live(lease_id, keys=True)

    def lock(self, name: str, ttl: int = 60) -> Lock:
        """A lock that lasts `ttl` seconds unless it is refreshed."""
        return Lock(name, ttl, self)

    # ---- members

    def add_member(self, urls: Sequence[str]) -> Member:
        with translating():
            return self._member((self._client.cluster.add(urls)).member)

    def remove_member(self, member_id: int) -> None:
        with translating():
            self._client.cluster.remove(member_id)

    def update_member(self, member_id: int, peer_urls: Sequence[str]) -> None:
        with translating():
            self._client.cluster.update(member_id, peer_urls)

    def _member(self, member: m.Member | None) -> Member:
        member = member or m.Member()
        return Member(member.ID, member.name, member.peerURLs, member.clientURLs, self)

    @property
    def members(self) -> Iterator[Member]:
        with translating(as_grpc=True):
            # Like python-etcd3's request, this works without a quorum.
            members = self._client.cluster.members(linearizable=False).members
        return (self._member(member) for member in members)

    # ---- maintenance

    def status(self) -> Status:
        """The state of the server."""
        with translating():
            response = self._client.maintenance.status()
        leader = next((member for member in self.members if member.id == response.leader), None)
        return Status(response.version, response.dbSize, leader, response.raftIndex, response.raftTerm)

    def compact(self, revision: int, physical: bool = False) -> None:
        """Discard the history before `revision`."""
        with translating():
            self.kvstub.Compact(m.CompactionRequest(revision=revision, physical=bool(physical)), self.timeout)

    def defragment(self) -> None:
        with translating():
            self._client.maintenance.defragment()

    def hash(self) -> int:
        """The hash of all keys, equal on members with equal keys."""
        with translating():
            return self._client.maintenance.hash_kv().hash

    def _alarm(self, action: int, member_id: int, alarm_type: str) -> list[Alarm]:
        if alarm_type not in _ALARMS:
            raise ValueError(f"Unknown alarm type: {alarm_type}")
        request = m.AlarmRequest(action=action, memberID=member_id, alarm=_ALARMS[alarm_type])
        with translating():
            response = self.maintenancestub.Alarm(request, self.timeout)
        return [Alarm(alarm.alarm, alarm.memberID) for alarm in response.alarms]

    def create_alarm(self, member_id: int = 0) -> list[Alarm]:
        """Raise the NOSPACE alarm: writes are rejected until it is disarmed."""
        return self._alarm(m.AlarmRequest.ACTIVATE, member_id, "no space")

    def list_alarms(self, member_id: int = 0, alarm_type: str = "none") -> Iterator[Alarm]:
        return iter(self._alarm(m.AlarmRequest.GET, member_id, alarm_type))

    def disarm_alarm(self, member_id: int = 0) -> list[Alarm]:
        return self._alarm(m.AlarmRequest.DEACTIVATE, member_id, "no space")

    def snapshot(self, file_obj: IO[bytes]) -> None:
        """Write a snapshot of the database into a file."""
        with translating():
            for part in self._client.maintenance.snapshot(timeout=self.timeout):
                file_obj.write(part.blob)


def client(
    host: str = "localhost",
    port: int = 2379,
    ca_cert: str | None = None,
    cert_key: str | None = None,
    cert_cert: str | None = None,
    timeout: float | None = None,
    user: str | None = None,
    password: str | None = None,
    grpc_options: GrpcOptions = None,
) -> Etcd3Client:
    """A client of the server at `host` and `port`."""
    return Etcd3Client(host, port, ca_cert, cert_key, cert_cert, timeout, user, password, grpc_options)


def _values_with_metadata(
    response: m.RangeResponse, header: m.ResponseHeader | None = None
) -> list[tuple[bytes, KVMetadata]]:
    return [(kv.value, KVMetadata(kv, header or response.header)) for kv in response.kvs]


def _with_prefix_end(prefix: Key, options: dict[str, Any]) -> dict[str, Any]:
    return {**options, "range_end": increment_last_byte(prefix)}
