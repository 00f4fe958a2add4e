"""The client: endpoints, user, and the services behind them.

async with Client(["http://127.0.0.1:2379"]) as client:
    await client.put("greeting", "hello")
    async for change in client.watch("greeting", revision=1):
        print(change.value)
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec, Self, TypeVar, cast

from balsad.client.channel import Channel
from balsad.client.endpoints import Endpoint
from balsad.client.kv import KV, Key, compare, prefix_end, put_request, to_bytes
from balsad.client.login import AUTHENTICATE
from balsad.errors import RequestError

if TYPE_CHECKING:
    from ssl import SSLContext

    from balsad.client.auth import Auth
    from balsad.client.cluster import Cluster
    from balsad.client.election import Election
    from balsad.client.lease import Leases
    from balsad.client.lock import Lock
    from balsad.client.loop_protocols import Loop
    from balsad.client.maintenance import Maintenance
    from balsad.client.session import Session
    from balsad.client.transaction import Keys
    from balsad.client.watch import Watches

P = ParamSpec("P")
T = TypeVar("T")

_PAGE: Final = 1000
"""Keys that `get_prefix` asks for at once."""


def _random() -> float:
    """A number in [0, 1), without the cost of importing `random`."""
    return int.from_bytes(os.urandom(4), "big") / 2**32


class Client:
    """A client of one cluster: `async with Client(["http://127.0.0.1:2379"]) as client`.

    get, put, delete, get_prefix, delete_prefix, put_if_absent, replace; transaction; lock; watch
                 the common calls, with plain values instead of messages

    kv           get, put, delete, txn, compact, get_stream
    watch        watch: events of a key or a range, from any revision on; follow: all keys, then their changes
    lease        grant, revoke, time_to_live, list, keep_alive
    session      a lease that is kept alive; lock and election build on one
    auth         users, roles and permissions
    cluster      members: list, add, remove, update, promote
    maintenance  status, alarms, snapshot, defragment, hash_kv, move_leader

    Calls raise the exceptions of `balsad.errors` and `balsad.client.errors`, all subclasses of RequestError.

    endpoints: `host:port`, `http://...`, `https://...`, `unix:///...`; used round-robin.
    tls: a context of `balsad.client.tls.client_context`; endpoints without a scheme then use TLS, and an
        `http://` endpoint raises ValueError.
    timeout: seconds for each call that is given no timeout of its own, then CallTimeoutError; `float("inf")` for a call
        waits indefinitely. It applies to the start of a watch, and not to keep-alives, `snapshot` and `get_stream`.
    user, password: used to fetch a token before the first call, and again when it is refused.
    dial_timeout_s: how long fetching that token may take.
    keepalive_time_s: how often a silent server is pinged while calls or watches are waiting (0:
        never; at least 5.5). Without a response for `keepalive_timeout_s` its connection is closed, in half the time if
        another endpoint is ready.
    server_name: what the certificates of all endpoints are checked for, in place of their addresses.
    namespace: a prefix for all keys of this client, including those of watches, locks and elections.
    """

    _queues_like_etcd = False  # see `lock_queue.queue_like_etcd`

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
        loop: Loop | None = None,
        either_mode: bool = False,
        allows_plain: bool = False,
        server_name: str = "",
        timeout: float | None = None,
        namespace: Key = b"",
        random: Callable[[], float] = _random,
        channel: Channel | None = None,
    ) -> None:
        """`balsad.client.sync.Client` is the same without asyncio, and without these arguments:

        loop: an event loop other than the running asyncio loop (`balsad.client.loops`).
        either_mode: an endpoint of this machine without a scheme is tried with and without TLS.
        allows_plain: an `http://` endpoint ignores `tls`, as in etcd's own tools.
        channel: an existing channel to use instead of creating one for the endpoints.
        random: numbers in [0, 1), used as jitter for connection attempts.
        """
        if not endpoints:
            raise ValueError("etcdclient: no available endpoints")
        if isinstance(endpoints, str):
            endpoints = endpoints.split(",")  # a str is also a sequence: each letter would be taken for a host
        self._requires_tls = tls is not None and not allows_plain
        if plain := [text for text in endpoints if not self._may_use(text)]:
            raise ValueError(f"TLS is configured, but {plain[0]} is not encrypted: use https://")
        if loop is None:
            import asyncio

            try:
                loop = asyncio.get_running_loop()
            except RuntimeError:
                message = "no running event loop: create this client in a coroutine, or use balsad.client.sync.Client"
                raise RuntimeError(message) from None
        self.loop = loop
        self._user = user
        self._password = password
        self._dial_timeout_s = dial_timeout_s
        self._tls = tls
        self._keepalive = (keepalive_time_s, keepalive_timeout_s)
        self._either_mode = either_mode
        self._server_name = server_name
        self._random = random
        self._shared: dict[int, Session] = {}  # by TTL; see `_shared_session`
        self.channel = channel or Channel(
            loop,
            endpoints,
            tls=tls,
            either_mode=either_mode,
            server_name=server_name,
            keepalive_time_s=keepalive_time_s,
            keepalive_timeout_s=keepalive_timeout_s,
            random=random,
        )
        if timeout is not None:
            self.channel.timeout_s = timeout
        if namespace:
            from balsad.client.namespace import Namespace

            self.channel.namespace = Namespace(to_bytes(namespace))
        if user and password:
            self.channel.login.fetch = self._fetch_token
            self.channel.login.is_first_due = True

    @property
    def has_tls(self) -> bool:
        """Whether it was given a TLS context."""
        return self._tls is not None

    def _may_use(self, endpoint: str) -> bool:
        return not (self._requires_tls and Endpoint(endpoint).secure is False)

    @classmethod
    def from_env(cls, **options: Any) -> Self:
        """A client configured by etcdctl's environment variables; `options` are arguments that override them.

        Reads ETCDCTL_ENDPOINTS, _CACERT, _CERT, _KEY, _USER, _PASSWORD, _COMMAND_TIMEOUT, _DIAL_TIMEOUT,
        _KEEPALIVE_TIME, _KEEPALIVE_TIMEOUT, _INSECURE_SKIP_TLS_VERIFY and _INSECURE_TRANSPORT.
        Raises ValueError for an invalid variable, OSError for a certificate file that cannot be used.
        """
        from balsad.client.environment import client_options

        return cls(**client_options(os.environ, options))

    # A command line tool needs one or two of the services, so each is imported on first use.

    @cached_property
    def kv(self) -> KV:
        """Keys and values: get, put, delete, txn, compact, get_stream."""
        return KV(self.channel)

    @cached_property
    def auth(self) -> Auth:
        """Users, roles and permissions."""
        from balsad.client.auth import Auth

        return Auth(self.channel)

    @cached_property
    def cluster(self) -> Cluster:
        """Members: list, add, remove, update, promote."""
        from balsad.client.cluster import Cluster

        return Cluster(self.channel)

    @cached_property
    def lease(self) -> Leases:
        """Leases: grant, revoke, time_to_live, list, keep_alive."""
        from balsad.client.lease import Leases

        return Leases(self.channel)

    @cached_property
    def maintenance(self) -> Maintenance:
        """Per-member operations: status, alarms, snapshot, defragment, hash_kv, move_leader."""
        from balsad.client.maintenance import Maintenance

        return Maintenance(self.channel)

    @cached_property
    def watch(self) -> Watches:
        """Events as they happen: `client.watch.watch(key)`."""
        from balsad.client.watch import Watches

        return Watches(self.channel)

    @property
    def endpoints(self) -> list[str]:
        """The endpoints that the client connects to."""
        return self.channel.endpoints

    async def connect(self) -> Client:
        """Fetch a token if a user is configured. Raises AuthFailedError, CallTimeoutError."""
        await self.channel.login.renew(self.channel, self.channel.deadline(None))
        return self

    async def _fetch_token(self, deadline: float | None) -> str:
        """Fetch a token by `deadline`. Without a deadline, wait indefinitely: a watch resumes when a server is back."""
        from balsad.errors import AuthNotEnabledError

        left = float("inf") if deadline is None else max(0.0, deadline - self.loop.time())
        timeout = left if self._dial_timeout_s is None else min(left, self._dial_timeout_s)
        try:
            return await self._request_token(timeout)
        except AuthNotEnabledError:
            return ""

    async def _request_token(self, timeout: float) -> str:
        """Log in. After an earlier login has timed out (`LoginHistory`), fail at once if there is no leader."""
        from balsad.client.messages import AuthenticateRequest, AuthenticateResponse
        from balsad.errors import Code

        channel, history = self.channel, self.channel.login_history
        if history is None or not history.has_timed_out:
            try:
                return (await self.auth.authenticate(self._user, self._password, timeout=timeout)).token
            except RequestError as error:
                if history is not None and error.code == Code.DEADLINE_EXCEEDED:
                    history.has_timed_out = True
                raise
        request, path = AuthenticateRequest(name=self._user, password=self._password), AUTHENTICATE
        deadline = channel.deadline(timeout)
        response = await channel.unary(path, request, AuthenticateResponse, deadline=deadline, require_leader=True)
        history.has_timed_out = False
        return response.token

    async def sync(self, *, timeout: float | None = None) -> None:
        """Use the client URLs of all started voters as endpoints; with `tls`, only the encrypted ones."""
        members = (await self.cluster.members(timeout=timeout)).members
        # A learner refuses most calls.
        endpoints = [url for member in members if member.name and not member.isLearner for url in member.clientURLs]
        if endpoints := [url for url in endpoints if self._may_use(url)]:
            self.channel.set_endpoints(endpoints)

    def only(self, endpoint: str, *more: str) -> Client:
        """A copy of this client for the given endpoint or endpoints. The caller must close it."""
        client = Client(
            [endpoint, *more],
            user=self._user,
            password=self._password,
            tls=self._tls,
            dial_timeout_s=self._dial_timeout_s,
            keepalive_time_s=self._keepalive[0],
            keepalive_timeout_s=self._keepalive[1],
            loop=self.loop,
            either_mode=self._either_mode,
            allows_plain=not self._requires_tls,
            server_name=self._server_name,
            random=self._random,
        )
        # Without a token, some calls, such as Defragment, fail with an error that does not trigger a token refresh.
        client.channel.token = self.channel.token
        client.channel.login.is_first_due = self.channel.login.is_first_due
        client.channel.login_history = self.channel.login_history
        client.channel.request_bytes_max = self.channel.request_bytes_max
        client.channel.response_bytes_max = self.channel.response_bytes_max
        client.channel.on_failure = self.channel.on_failure
        client.channel.timeout_s = self.channel.timeout_s
        client.channel.explains = self.channel.explains
        client.channel.namespace = self.channel.namespace
        return client

    # ---- convenience calls: plain values instead of messages

    async def get(self, key: Key, *, timeout: float | None = None) -> bytes | None:
        """The value of a key, or None if it does not exist."""
        kvs = (await self.kv.get(key, timeout=timeout)).kvs
        return kvs[0].value if kvs else None

    async def get_prefix(self, prefix: Key, *, timeout: float | None = None) -> dict[bytes, bytes]:
        """All keys with this prefix and their values, read at one revision."""
        values: dict[bytes, bytes] = {}
        first = to_bytes(prefix)
        start, end, revision = first or b"\0", prefix_end(first), 0
        while True:
            page = await self.kv.get(start, end, limit=_PAGE, revision=revision, timeout=timeout)
            values.update((stored.key, stored.value) for stored in page.kvs)
            if not page.more:
                return values
            # A header has the store's newest revision, not the one that was read.
            start, revision = page.kvs[-1].key + b"\0", revision or page.header.revision

    async def put(self, key: Key, value: Key, *, ttl: int | None = None, timeout: float | None = None) -> None:
        """Set a key; with `ttl` it is deleted after that many seconds, unless it is written again."""
        lease = await self._lease_for(ttl, timeout)
        await self.kv.put(key, value, lease=lease, timeout=timeout)

    async def put_if_absent(
        self, key: Key, value: Key = b"", *, ttl: int | None = None, timeout: float | None = None
    ) -> bool:
        """Set a key unless it exists. Returns whether it was set."""
        lease = await self._lease_for(ttl, timeout)
        is_absent = compare(key, "create_revision", "=", 0)
        done = await self.kv.txn([is_absent], [put_request(key, value, lease=lease)], timeout=timeout)
        if lease and not done.succeeded:
            # A caller that polls must not leak a lease per attempt. If this fails, the lease expires.
            with suppress(RequestError):
                await self.lease.revoke(lease, timeout=timeout)
        return done.succeeded

    async def _lease_for(self, ttl: int | None, timeout: float | None) -> int:
        if ttl is None:
            return 0
        if ttl <= 0:
            raise ValueError(f"ttl must be at least 1, not {ttl}: pass ttl=None for a key that never expires")
        return (await self.lease.grant(ttl, timeout=timeout)).ID

    async def replace(self, key: Key, old: Key, new: Key, *, timeout: float | None = None) -> bool:
        """Set a key if its value is `old`. Returns whether it was set."""
        done = await self.kv.txn([compare(key, "value", "=", old)], [put_request(key, new)], timeout=timeout)
        return done.succeeded

    async def delete(self, key: Key, *, timeout: float | None = None) -> bool:
        """Delete a key. Returns whether it existed."""
        return bool((await self.kv.delete(key, timeout=timeout)).deleted)

    async def delete_prefix(self, prefix: Key, *, timeout: float | None = None) -> int:
        """Delete all keys with this prefix; returns their number. An empty prefix raises ValueError."""
        if not to_bytes(prefix):
            raise ValueError('the prefix to delete is empty: to delete all keys, call kv.delete("", from_key=True)')
        return (await self.kv.delete(prefix, prefix=True, timeout=timeout)).deleted

    def transaction(self, function: Callable[Concatenate[Keys, P], T]) -> Callable[P, Awaitable[T]]:
        """Decorate a function that works on keys, so that its reads and writes are atomic.

        @client.transaction
        def move(keys, old, new):
            keys[new] = keys.pop(old)

        await move("a", "b")

        The function runs again when another client wrote a key that it read, and once for each key that it reads first.
        It must therefore have no side effects, such as client calls or output. An exception aborts the transaction.
        """

        @wraps(function)
        async def run(*args: P.args, **options: P.kwargs) -> T:
            return await self._transact(function, args, options)

        return run

    async def _transact(self, function: Callable[..., T], args: Any, options: Any) -> T:
        from balsad.client.transaction import transact

        return await transact(self.kv, lambda keys: function(keys, *args, **options))

    # ---- sessions

    def session(self, *, ttl_s: int = 60) -> Session:
        """A lease that is kept alive while the session is open."""
        from balsad.client.session import Session

        return Session(self, ttl_s=ttl_s)

    async def _shared_session(self, ttl_s: int) -> Session:
        """The session of locks that were made without one; it lasts as long as the client."""
        from balsad.client.session import Session

        known = self._shared.get(ttl_s)
        if known is not None and not known.expired:
            return known
        opened = await Session(self, ttl_s=ttl_s).open()
        current = self._shared.get(ttl_s)
        if current is not None and current is not known and not current.expired:
            # Another task was faster. The unused lease expires.
            opened.abandon()
            return current
        self._shared[ttl_s] = opened
        return opened

    def lock(self, session: Session | Key | None = None, name: Key | None = None, *, ttl: int = 60) -> Lock:
        """A distributed lock: `client.lock("report", ttl=30)`.

        If this process exits or loses its connection, others get the lock after `ttl` seconds.
        `client.lock(session, "report")`
        uses an existing session, and the lock ends with it.
        """
        from balsad.client.lock import Lock, OwnLock

        if session is not None and name is not None:
            return Lock(cast("Session", session), name)
        if session is None and name is None:
            raise TypeError("lock() needs a name")
        return OwnLock(self, cast("Key", session if name is None else name), ttl)

    def election(self, session: Session, name: Key) -> Election:
        """An election in which a session can campaign."""
        from balsad.client.election import Election

        return Election(session, name)

    def start_over(self, loop: Loop) -> None:
        """Continue in a forked child, on its own loop. Watches resume when they are read.

        `lease.start_over` must have been called as well: sessions remain the parent's.
        """
        self.loop = loop
        self._shared = {}
        self.channel.start_over(loop)
        self.watch.start_over()

    async def close(self) -> None:
        """Release locks, end watches and keep-alives, and disconnect."""
        for session in self._shared.values():
            with suppress(RequestError):
                await session.close_quickly()
        self.watch.close()
        self.lease.close()
        self.channel.close()

    async def __aenter__(self) -> Client:
        try:
            return await self.connect()
        except BaseException:
            await self.close()
            raise

    async def __aexit__(self, *_exc: object) -> None:
        await self.close()
