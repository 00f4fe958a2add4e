"""Probing of one member over the network: connect, read linearizably, ask for its status."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.identity import Occupant, ServerId, identify
from balsad.balsadm.cluster.silent_addresses import NoResponseError
from balsad.balsadm.cluster.snapshot_defects import rejects_tokens
from balsad.balsadm.cluster.verdict import Contact, Probe, Progress, Read
from balsad.base.load import PROBE_KEY
from balsad.client.errors import is_passing
from balsad.client.loops import sleep, wake
from balsad.client.messages import Member, RangeRequest, RangeResponse, StatusResponse
from balsad.errors import Code, RequestError

if TYPE_CHECKING:
    from balsad.client.client import Client
    from balsad.client.loop_protocols import Loop

_PORT_TIMEOUT_S: Final = 1.5
_RETRY_S: Final = 0.1
_TOKEN_S: Final = 1.0
_LOGIN_S: Final = 3.0
_RANGE: Final = "/etcdserverpb.KV/Range"
_ALARM: Final = re.compile(r"(?:memberID:\s*(\d+)\s+)?alarm:\s*(\w+)")
_NO_LEADER: Final = "etcdserver: no leader"
LEARNER_REFUSAL: Final = "etcdserver: rpc not supported for learner"
probed_key: Final = ContextVar[bytes]("probed_key")
"""Replaces PROBE_KEY in a task's probes. A denied read also proves a quorum, but it appears in the audit log."""


def _key() -> bytes:
    return probed_key.get(PROBE_KEY.encode())


async def probe_member(client: Client, member: Member, cluster_id: int, timeout_s: float) -> Probe:
    """Try the member's client URLs until one responds. `timeout_s` applies to each step.

    A loopback URL beside others counts only if the member itself responds there: this may not be its host.
    """
    result = Probe(member_id=member.ID, is_learner=member.isLearner, contact=Contact.NO_URL, error="-")
    # Of both kinds of URL, as during `secure`, the one that fits the client comes first.
    urls = routes.member_urls(sorted(member.clientURLs, key=lambda url: url.startswith("https") != client.has_tls))
    for endpoint in urls:
        probed = await probe_endpoint(client, member, endpoint, cluster_id, timeout_s)
        if probed.is_broken:
            probed = await probe_endpoint(client, member, endpoint, cluster_id, timeout_s)
        is_itself = probed.status is not None and not probed.is_foreign
        has_only_loopback = routes.leads_to_caller(urls[0])  # loopback URLs come last
        if is_itself or has_only_loopback or not routes.leads_to_caller(endpoint):
            result = probed
        if result.status is not None:
            break
    return result


async def probe_endpoint(client: Client, member: Member, endpoint: str, cluster_id: int, timeout_s: float) -> Probe:
    """Probe a member at one endpoint. `cluster_id` is the ID that the member should report; 0 accepts any."""
    probe = Probe(member_id=member.ID, is_learner=member.isLearner, contact=Contact.CONNECTED, endpoint=endpoint)
    single = client.only(endpoint)
    try:
        try:
            await reach(single, timeout_s)
        except RequestError as error:
            cause = error.__cause__
            probe = replace(probe, contact=await classify_failure(client.loop, cause, endpoint, member))
            is_broken = isinstance(cause, ConnectionResetError)
            return replace(probe, error=why_unreachable(cause or error), is_broken=is_broken)
        # The read comes first: it may wait for an election, and the status then names the new leader.
        started = client.loop.time()
        read = await read_linearizably(single, timeout_s)
        probe = replace(probe, read=read, read_s=client.loop.time() - started)
        try:
            status = await single.maintenance.status(timeout=timeout_s)
        except RequestError as error:
            return _without_status(probe, error)
        header = status.header
        occupant = identify(ServerId(header.cluster_id, header.member_id), ServerId(cluster_id, member.ID))
        if occupant is Occupant.OTHER_MEMBER:
            # Counting the same process twice would overstate the number of members that can fail.
            error_text = f"member {header.member_id:x} responds at its address"
            return replace(probe, contact=Contact.FAILED, read=Read.NOT_TRIED, error=error_text)
        if single.channel.token and read is Read.SERVED and rejects_tokens(status.version):
            probe = replace(probe, rejects_tokens=await _rejects_own_token(single, timeout_s))
        return _with_status(probe, status, occupant)
    finally:
        await single.close()


def _without_status(probe: Probe, error: RequestError) -> Probe:
    """The result for a member that has accepted the connection, but failed the request for its status."""
    # Renewing a token at a member that is cut off fails with these errors, over an intact connection.
    is_rejected = error.text in (LEARNER_REFUSAL, _NO_LEADER)
    is_broken = not is_rejected and (error.code == Code.UNAVAILABLE or error.__cause__ is not None)
    contact = Contact.FAILED if is_broken else Contact.CONNECTED
    probe = replace(probe, contact=contact, is_denied=not is_passing(error))
    return replace(probe, error=why_unreachable(error.__cause__ or error), is_broken=is_broken)


async def _rejects_own_token(client: Client, timeout_s: float) -> bool:
    """Log in at one member, and use that token there."""
    try:
        await client.connect()
        await client.kv.get(_key(), count_only=True, timeout=timeout_s)
    except RequestError as error:
        return "invalid auth token" in f"{error.text} {error}"
    return False


def _with_status(probe: Probe, status: StatusResponse, occupant: Occupant) -> Probe:
    alarms = (match for text in status.errors if (match := _ALARM.search(text)))
    return replace(
        probe,
        status=status,
        progress=Progress(leader_id=status.leader, committed=status.raftIndex, applied=status.raftAppliedIndex),
        is_foreign=occupant is Occupant.OTHER_CLUSTER,
        alarms=frozenset((int(match[1] or 0), match[2]) for match in alarms),
    )


async def read_linearizably(client: Client, timeout_s: float) -> Read:
    """Count one key. A member without a leader says so at once, even to a client that cannot log in."""
    deadline = client.loop.time() + timeout_s
    request = RangeRequest(key=_key(), count_only=True)
    while True:
        try:
            await client.channel.unary(_RANGE, request, RangeResponse, deadline=deadline, require_leader=True)
        except RequestError as error:
            if error.text == _NO_LEADER:
                return Read.NO_LEADER
            if error.text == LEARNER_REFUSAL:
                return Read.NOT_TRIED
            if _follows_quorum_check(error):
                return Read.SERVED
            if client.loop.time() + _RETRY_S >= deadline or error.__cause__ is not None:
                return Read.TIMED_OUT
            await sleep(client.loop, _RETRY_S)
        else:
            return Read.SERVED


def _follows_quorum_check(error: RequestError) -> bool:
    """Whether etcd raises this error only after a quorum has confirmed the read: authorization, CORRUPT alarm."""
    codes = (Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED, Code.UNAUTHENTICATED, Code.FAILED_PRECONDITION)
    return getattr(error, "status", error.code) in (*codes, Code.DATA_LOSS)


async def reach(client: Client, timeout_s: float, *, wait_s: float = 0.0) -> None:
    """Connect to any of the endpoints. Unlike a call, raises RequestError as soon as none can be reached.

    `wait_s`: keep trying for this long while connections are refused, since the members may be starting.
    """
    end = client.loop.time() + wait_s
    while await client.channel.wire(client.channel.deadline(timeout_s)) is None:
        try:
            await client.maintenance.status(timeout=0.0)  # raises with the reason
        except RequestError as error:
            has_waited = any(isinstance(link.error, NoResponseError) for link in client.channel.links)
            if client.loop.time() >= end or has_waited or _is_tls_error(error.__cause__):
                raise
        await sleep(client.loop, _RETRY_S)
    if client.channel.token and len(client.endpoints) == 1:
        await _replace_foreign_token(client, timeout_s)


async def _replace_foreign_token(client: Client, timeout_s: float) -> None:
    """Log in again if a test read with the present token hangs.

    etcd holds a request until it has applied the log index in its token. A member with another history may never do so.
    """
    channel, request = client.channel, RangeRequest(key=_key(), count_only=True, serializable=True)
    deadline = channel.deadline(min(timeout_s, _TOKEN_S))
    try:
        await channel.unary(_RANGE, request, RangeResponse, deadline=deadline, require_leader=True)
    except RequestError as error:
        if error.code == Code.DEADLINE_EXCEEDED:
            with suppress(RequestError):  # the caller's own request shows what is wrong
                await channel.login.renew(channel, channel.deadline(min(timeout_s, _LOGIN_S)))


def why_unreachable(cause: BaseException) -> str:
    """The reason why a connection failed, in the operating system's words where possible."""
    if _is_tls_error(cause):  # its errno is OpenSSL's, not the operating system's
        from balsad.server.transport.tls.handshake_errors import tls_error

        return tls_error(cause)
    if isinstance(cause, OSError) and cause.errno and cause.errno > 0:
        return os.strerror(cause.errno).lower()
    if isinstance(cause, OSError) and cause.strerror:  # a failed name lookup
        return cause.strerror.lower()
    return re.sub(r"^_ssl\.c:\d+: The ", "the ", str(cause)) or type(cause).__name__


def _is_tls_error(cause: BaseException | None) -> bool:
    return bool(getattr(cause, "library", None))  # an ssl.SSLError, without importing ssl


async def classify_failure(loop: Loop, cause: BaseException | None, endpoint: str, member: Member) -> Contact:
    """Classify a failed connection. `cause` is None if it timed out."""
    if _is_tls_error(cause):
        return Contact.TLS_ERROR
    if isinstance(cause, ConnectionRefusedError | FileNotFoundError):
        return Contact.REFUSED
    is_accepted = isinstance(cause, NoResponseError)
    if cause is None:  # a timeout does not show whether the TCP connection was accepted
        is_accepted = (await _test_port(loop, endpoint, b"")).is_accepted
    if not is_accepted:
        return Contact.FAILED
    # The kernel accepts connections for a frozen process, too. The peer port is served from the start.
    for url in member.peerURLs:
        if (await _test_port(loop, url, b"GET /version HTTP/1.0\r\n\r\n")).has_reacted:
            return Contact.PEER_PORT_ONLY
    return Contact.SILENT


class _PortTest:
    """An event-loop protocol that records whether a port accepts a connection and reacts to a request.

    Closing the connection counts as a reaction: that is how a TLS port rejects a plain-text request.
    """

    def __init__(self, request: bytes, done: Any) -> None:
        self.is_accepted = False
        self.has_reacted = False
        self.transport: Any = None
        self._request = request
        self._done = done

    def connection_made(self, transport: Any) -> None:
        self.is_accepted, self.transport = True, transport
        if self._request:
            transport.write(self._request)
        else:
            wake(self._done)

    def data_received(self, _data: bytes) -> None:
        self._react()

    def eof_received(self) -> None:
        self._react()

    def connection_lost(self, _error: Exception | None) -> None:
        self._react()

    def _react(self) -> None:
        if not self._done.done():
            self.has_reacted = True
            wake(self._done)


async def _test_port(loop: Loop, url: str, request: bytes) -> _PortTest:
    done = loop.create_future()
    test = _PortTest(request, done)

    async def connect() -> None:
        with suppress(OSError, ValueError):
            parts = urlsplit(url if "://" in url else f"//{url}")
            if parts.hostname and parts.port:
                await loop.create_connection(lambda: test, parts.hostname, parts.port, ssl=None, server_hostname=None)
                return
        wake(done)

    task = loop.create_task(connect())
    timer = loop.call_later(_PORT_TIMEOUT_S, wake, done)
    try:
        await done
    finally:
        timer.cancel()
        task.cancel()
        if test.transport is not None:
            test.transport.close()
    return test
