"""The client without asyncio: `from balsad.client.sync import Client`.

    with Client(["http://127.0.0.1:2379"], timeout=5) as client:
        client.put("greeting", "hello")
        print(client.get("greeting"))

Any number of threads may use a client at once. Its exceptions and messages are those of `balsad.client`.
`blocking_methods` explains how the methods are derived from the asynchronous client.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Generator, Sequence
from contextlib import closing, suppress
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self, TypeVar

from balsad.client import auth as _auth
from balsad.client import client as _client
from balsad.client import cluster as _cluster
from balsad.client import election as _election
from balsad.client import kv as _kv
from balsad.client import lease as _lease
from balsad.client import lock as _lock
from balsad.client import maintenance as _maintenance
from balsad.client import session as _session
from balsad.client import watch as _watch
from balsad.client.blocking import Runner
from balsad.client.blocking_methods import (
    TIMEOUT,
    Block,
    Part,
    advancing,
    blocking,
    documented_as,
    in_loop,
    iterating,
    making,
    without_await,
)
from balsad.client.closing import ClosingIterator
from balsad.client.direct import Direct
from balsad.client.environment import client_options
from balsad.client.errors import ClientClosedError
from balsad.client.kv import Key
from balsad.client.preload import preload

P = ParamSpec("P")
T = TypeVar("T")

if TYPE_CHECKING:
    from collections.abc import Coroutine
    from ssl import SSLContext

    from balsad.client.messages import Compare, ResponseHeader
    from balsad.client.transaction import Keys
    from balsad.errors import RequestError


class KV(Part[_kv.KV]):
    __doc__ = without_await(_kv.KV)

    def __init__(self, runner: Runner, inner: _kv.KV, direct: Direct) -> None:
        super().__init__(runner, inner)
        self._direct = direct

    def _run(self, method: Callable[..., Coroutine[Any, Any, T]], args: Any, options: Any) -> T:
        return self._direct.run(method, args, options, of_kv=True)

    get = blocking(_kv.KV.get)
    get_stream = iterating(_kv.KV.get_stream)
    stream = iterating(_kv.KV.stream)
    put = blocking(_kv.KV.put)
    delete = blocking(_kv.KV.delete)
    txn = blocking(_kv.KV.txn)
    do = blocking(_kv.KV.do)
    compact = blocking(_kv.KV.compact)


class Watcher(Part[_watch.Watcher]):
    __doc__ = without_await(_watch.Watcher)

    @property
    def compact_revision(self) -> int:
        return self._inner.compact_revision

    @property
    def error(self) -> RequestError | None:
        return self._inner.error

    cancel = in_loop(_watch.Watcher.cancel)

    next = blocking(_watch.Watcher.next)

    @documented_as(_watch.Watcher.wait_created, TIMEOUT)
    def wait_created(self, *, timeout: float | None = None) -> None:
        self._runner.run(self._inner.wait_created(), timeout=timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        with suppress(ClientClosedError):  # Closing the client has ended the watch.
            self.cancel()

    def __iter__(self) -> Watcher:
        return self

    __next__ = advancing(_watch.Watcher.__anext__)


def _created_watcher(runner: Runner, inner: _watch.Watcher) -> Watcher:
    runner.run(inner.__aenter__())
    return Watcher(runner, inner)


def _one_by_one(batches: Generator[list[T], None, None]) -> Generator[T, None, None]:
    with closing(batches):
        for batch in batches:
            yield from batch


class Watches(Part[_watch.Watches]):
    __doc__ = without_await(_watch.Watches)

    watch = making(_created_watcher, _watch.Watches.watch)
    follow = iterating(_watch.Watches.follow)
    request_progress = in_loop(_watch.Watches.request_progress)
    close = in_loop(_watch.Watches.close)

    @documented_as(_watch.Watches.__call__)
    def __call__(
        self, key: Key, *, prefix: bool = False, revision: int = 0, timeout: float | None = None
    ) -> ClosingIterator[_watch.Change]:
        reader = self._runner.call(self._inner._reader, key, prefix, revision, timeout)
        self._runner.run(reader.begin())
        return ClosingIterator(_one_by_one(self._runner.iterate(reader.batches())))


class KeepAlive(Part[_lease.KeepAlive]):
    __doc__ = without_await(_lease.KeepAlive)

    @property
    def id(self) -> int:
        return self._inner.id

    @property
    def ended(self) -> bool:
        return self._inner.ended

    @property
    @documented_as(_lease.KeepAlive.is_over)
    def is_over(self) -> bool:
        return self._inner.is_over

    stop = in_loop(_lease.KeepAlive.stop)

    @documented_as(_lease.KeepAlive.wait_ended, TIMEOUT)
    def wait_ended(self, *, timeout: float | None = None) -> None:
        self._runner.run(self._inner.wait_ended(), timeout=timeout)

    def __iter__(self) -> KeepAlive:
        return self

    __next__ = advancing(_lease.KeepAlive.__anext__)


class Leases(Part[_lease.Leases]):
    __doc__ = without_await(_lease.Leases)

    grant = blocking(_lease.Leases.grant)
    revoke = blocking(_lease.Leases.revoke)
    time_to_live = blocking(_lease.Leases.time_to_live)
    list = blocking(_lease.Leases.list)
    keep_alive_once = blocking(_lease.Leases.keep_alive_once)
    keep_alive = making(KeepAlive, _lease.Leases.keep_alive)
    close = in_loop(_lease.Leases.close)


class Auth(Part[_auth.Auth]):
    __doc__ = without_await(_auth.Auth)

    authenticate = blocking(_auth.Auth.authenticate)
    enable = blocking(_auth.Auth.enable)
    disable = blocking(_auth.Auth.disable)
    status = blocking(_auth.Auth.status)
    user_add = blocking(_auth.Auth.user_add)
    user_delete = blocking(_auth.Auth.user_delete)
    user_get = blocking(_auth.Auth.user_get)
    user_list = blocking(_auth.Auth.user_list)
    user_change_password = blocking(_auth.Auth.user_change_password)
    user_grant_role = blocking(_auth.Auth.user_grant_role)
    user_revoke_role = blocking(_auth.Auth.user_revoke_role)
    role_add = blocking(_auth.Auth.role_add)
    role_delete = blocking(_auth.Auth.role_delete)
    role_get = blocking(_auth.Auth.role_get)
    role_list = blocking(_auth.Auth.role_list)
    role_grant_permission = blocking(_auth.Auth.role_grant_permission)
    role_revoke_permission = blocking(_auth.Auth.role_revoke_permission)


class Cluster(Part[_cluster.Cluster]):
    __doc__ = without_await(_cluster.Cluster)

    members = blocking(_cluster.Cluster.members)
    add = blocking(_cluster.Cluster.add)
    remove = blocking(_cluster.Cluster.remove)
    update = blocking(_cluster.Cluster.update)
    promote = blocking(_cluster.Cluster.promote)


class Maintenance(Part[_maintenance.Maintenance]):
    __doc__ = without_await(_maintenance.Maintenance)

    status = blocking(_maintenance.Maintenance.status)
    defragment = blocking(_maintenance.Maintenance.defragment)
    hash_kv = blocking(_maintenance.Maintenance.hash_kv)
    move_leader = blocking(_maintenance.Maintenance.move_leader)
    alarms = blocking(_maintenance.Maintenance.alarms)
    disarm = blocking(_maintenance.Maintenance.disarm)
    downgrade = blocking(_maintenance.Maintenance.downgrade)
    snapshot = iterating(_maintenance.Maintenance.snapshot)


class Session(Block[_session.Session]):
    __doc__ = without_await(_session.Session)

    @property
    def lease_id(self) -> int:
        return self._inner.lease_id

    @property
    def ttl_s(self) -> int:
        return self._inner.ttl_s

    @property
    @documented_as(_session.Session.expired)
    def expired(self) -> bool:
        return self._inner.expired

    @documented_as(_session.Session.open)
    def open(self) -> Session:
        self._runner.run(self._inner.open())
        return self

    @documented_as(_session.Session.wait_expired, TIMEOUT)
    def wait_expired(self, *, timeout: float | None = None) -> None:
        self._runner.run(self._inner.wait_expired(), timeout=timeout)

    close = blocking(_session.Session.close)


class Lock(Block[_lock.Lock]):
    __doc__ = without_await(_lock.Lock)

    @property
    def key(self) -> bytes:
        return self._inner.key

    @property
    def revision(self) -> int:
        return self._inner.revision

    @property
    def header(self) -> ResponseHeader:
        return self._inner.header

    @property
    @documented_as(_lock.Lock.is_held)
    def is_held(self) -> bool:
        return self._inner.is_held

    @property
    @documented_as(_lock.Lock.fence)
    def fence(self) -> Compare:
        return self._inner.fence

    @documented_as(_lock.Lock.acquire, TIMEOUT)
    def acquire(self, *, blocking: bool = True, timeout: float | None = None) -> bool:
        return self._runner.run(self._inner.acquire(blocking=blocking), timeout=timeout)

    release = blocking(_lock.Lock.release)
    wait_lost = blocking(_lock.Lock.wait_lost)


class Election(Part[_election.Election]):
    __doc__ = without_await(_election.Election)

    @property
    def key(self) -> bytes:
        return self._inner.key

    @property
    def revision(self) -> int:
        return self._inner.revision

    @property
    def header(self) -> ResponseHeader:
        return self._inner.header

    @property
    @documented_as(_election.Election.is_leader)
    def is_leader(self) -> bool:
        return self._inner.is_leader

    @property
    @documented_as(_election.Election.fence)
    def fence(self) -> Compare:
        return self._inner.fence

    @documented_as(_election.Election.campaign, TIMEOUT)
    def campaign(self, value: Key, *, timeout: float | None = None) -> None:
        self._runner.run(self._inner.campaign(value), timeout=timeout)

    wait_lost = blocking(_election.Election.wait_lost)
    proclaim = blocking(_election.Election.proclaim)
    resign = blocking(_election.Election.resign)
    leader = blocking(_election.Election.leader)
    observe = iterating(_election.Election.observe)


class Client(Part[_client.Client]):
    __doc__ = without_await(_client.Client)

    def __init__(
        self,
        endpoints: Sequence[str] = ("127.0.0.1:2379",),
        *,
        user: str = "",
        password: str = "",
        tls: SSLContext | None = None,
        dial_timeout_s: float | None = None,
        keepalive_time_s: float = 6.0,
        keepalive_timeout_s: float = 6.0,
        server_name: str = "",
        timeout: float | None = None,
        namespace: Key = b"",
    ) -> None:
        preload(endpoints, has_tls=tls is not None)
        runner = Runner()
        inner = runner.call(
            _client.Client,
            endpoints,
            user=user,
            password=password,
            tls=tls,
            dial_timeout_s=dial_timeout_s,
            keepalive_time_s=keepalive_time_s,
            keepalive_timeout_s=keepalive_timeout_s,
            server_name=server_name,
            timeout=timeout,
            namespace=namespace,
            loop=runner.loop,
        )
        self._begin(runner, inner, shares=False)

    @classmethod
    @documented_as(_client.Client.from_env)
    def from_env(cls, **options: Any) -> Self:
        return cls(**client_options(os.environ, options))

    def _begin(self, runner: Runner, inner: _client.Client, *, shares: bool) -> None:
        super().__init__(runner, runner.adopt(inner))
        self._shares = shares
        """Another client owns the runner and closes it."""
        self._direct = Direct(runner, inner)

    def _run(self, method: Callable[..., Coroutine[Any, Any, T]], args: Any, options: Any) -> T:
        return self._direct.run(method, args, options)

    @cached_property
    def kv(self) -> KV:
        """Keys and values: get, put, delete, txn, compact, get_stream."""
        return KV(self._runner, self._inner.kv, self._direct)

    @cached_property
    def auth(self) -> Auth:
        """Users, roles and permissions."""
        return Auth(self._runner, self._inner.auth)

    @cached_property
    def cluster(self) -> Cluster:
        """Members: list, add, remove, update, promote."""
        return Cluster(self._runner, self._inner.cluster)

    @cached_property
    def lease(self) -> Leases:
        """Leases: grant, revoke, time_to_live, list, keep_alive."""
        return Leases(self._runner, self._inner.lease)

    @cached_property
    def maintenance(self) -> Maintenance:
        """Per-member operations: status, alarms, snapshot, defragment, hash_kv, move_leader."""
        return Maintenance(self._runner, self._inner.maintenance)

    @cached_property
    def watch(self) -> Watches:
        """Events as they happen: `client.watch(key)`, `client.watch.watch(key)`."""
        return Watches(self._runner, self._inner.watch)

    @property
    @documented_as(_client.Client.endpoints)
    def endpoints(self) -> list[str]:
        return self._inner.endpoints

    get = blocking(_client.Client.get)
    get_prefix = blocking(_client.Client.get_prefix)
    put = blocking(_client.Client.put)
    put_if_absent = blocking(_client.Client.put_if_absent)
    replace = blocking(_client.Client.replace)
    delete = blocking(_client.Client.delete)
    delete_prefix = blocking(_client.Client.delete_prefix)

    @documented_as(_client.Client.transaction)
    def transaction(self, function: Callable[Concatenate[Keys, P], T]) -> Callable[P, T]:
        @wraps(function)
        def run(*args: P.args, **options: P.kwargs) -> T:
            result: T = self._run(_client.Client._transact, (function, args, options), {})
            return result

        return run

    session = making(Session, _client.Client.session)

    @documented_as(_client.Client.lock)
    def lock(self, session: Session | Key | None = None, name: Key | None = None, *, ttl: int = 60) -> Lock:
        inner = session._inner if isinstance(session, Session) else session
        return Lock(self._runner, self._runner.call(self._inner.lock, inner, name, ttl=ttl))

    @documented_as(_client.Client.election)
    def election(self, session: Session, name: Key) -> Election:
        return Election(self._runner, self._runner.call(self._inner.election, session._inner, name))

    @documented_as(_client.Client.connect)
    def connect(self) -> Client:
        self._runner.run(self._inner.connect())
        return self

    @documented_as(_client.Client.sync)
    def sync(self, *, timeout: float | None = None) -> None:
        self._runner.run(self._inner.sync(timeout=timeout))

    def only(self, endpoint: str) -> Client:
        """A copy of this client for one endpoint. Close it before this client."""
        client = Client.__new__(Client)
        client._begin(self._runner, self._runner.call(self._inner.only, endpoint), shares=True)
        return client

    def close(self) -> None:
        """End watches and keep-alives and disconnect; calls of other threads raise ClientClosedError."""
        self._direct.close()
        if self._shares:
            self._runner.run(self._inner.close())
        else:
            self._runner.close(self._inner.close)

    def __enter__(self) -> Client:
        try:
            return self.connect()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *_exc: object) -> None:
        self.close()
