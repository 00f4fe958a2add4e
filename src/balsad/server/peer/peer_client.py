"""Client for non-raft requests to other members. Each request tries all URLs until one responds.

Source: etcd cluster_util.go, leasehttp/http.go, corrupt.go (HashByRev); of 3.5.33.
"""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

from google.protobuf.message import DecodeError

from balsad.base.error_values import without_frames
from balsad.base.go import json as go_json
from balsad.base.go.numbers import parse_bool
from balsad.errors import (
    ClusterIDMismatchError,
    CompactedError,
    FutureRevError,
    LearnerNotReadyError,
    LeaseNotFoundError,
    MemberNotFoundError,
    MemberNotLearnerError,
    RequestTimedOutError,
)
from balsad.server.config.urls import Url, parse_url
from balsad.server.core.maintenance.corruption import HashKv
from balsad.server.membership.cluster import peer_text
from balsad.server.membership.ids import format_id, parse_id
from balsad.server.membership.member import Member, MemberFormatError, decode_members
from balsad.server.observe.logs import get_logger
from balsad.server.peer.backend import LeaseTimes
from balsad.server.peer.identity_headers import CLUSTER_ID, CLUSTER_ID_MISMATCH
from balsad.server.proto import lease_pb2, rpc_pb2
from balsad.server.transport.http1_client import Dialer, HttpClient, HttpResponse, RequestFailedError

if TYPE_CHECKING:
    from balsad.server.transport.tls.peer import PeerTls

T = TypeVar("T")
log = get_logger(__name__)

REQUEST_S_MAX: Final = 10.0
_PROTOBUF: Final = {"Content-Type": "application/protobuf"}


class PeerRequestError(Exception):
    """There was no response, or no valid one."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteCluster:
    """A cluster as one of its members describes it."""

    cluster_id: int
    members: tuple[Member, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Versions:
    """Another member's server version, and its cluster version (`not_decided` at first)."""

    server: str
    cluster: str


class PeerClient:
    """Sends requests to other members. An invalid peer URL counts as one that does not respond."""

    def __init__(self, tls: PeerTls | None = None, *, dial_timeout_s: float = 2.0, local_address: str = "") -> None:
        """`local_address`: see Dialer."""
        self._client = HttpClient(Dialer(tls, dial_timeout_s, local_address))

    def close(self) -> None:
        """Close the idle connections."""
        self._client.close()

    async def get_cluster_from_peers(
        self, urls: Iterable[str], *, timeout_s: float = REQUEST_S_MAX, log_errors: bool = True
    ) -> RemoteCluster:
        """The cluster as described by the first member that responds. Raises: PeerRequestError."""
        for url in urls:
            address = f"{url}/members"
            fields: dict[str, object] = {"address": address}
            problem = "failed to get cluster response"
            try:
                response = await self._ask("GET", url, "/members", timeout_s=timeout_s)
                problem = "failed to unmarshal cluster response"
                members = decode_members(response.body)
                problem = "failed to parse cluster ID"
                header = response.headers.get(CLUSTER_ID.lower(), "")
                fields["header"] = header
                cluster_id = parse_id(header)
            except (RequestFailedError, MemberFormatError, ValueError) as error:
                if log_errors:
                    log.warning(problem, extra={**fields, "error": error})
                continue
            if not members:
                raise PeerRequestError("failed to get raft cluster member(s) from the given URLs")
            return RemoteCluster(cluster_id=cluster_id, members=tuple(members))
        raise PeerRequestError("could not retrieve cluster information from the given URLs")

    async def get_versions(
        self, members: Iterable[Member], *, timeout_s: float = REQUEST_S_MAX
    ) -> dict[int, Versions | None]:
        """The versions of these members by id, None for those that do not respond."""
        queried = list(members)
        responses = await asyncio.gather(*(self._version_of(member, timeout_s) for member in queried))
        return {member.id: versions for member, versions in zip(queried, responses, strict=True)}

    async def is_downgrade_enabled(self, members: Iterable[Member], *, timeout_s: float = REQUEST_S_MAX) -> bool:
        """Whether a downgrade is enabled, from the first of these members that responds; False if none does."""
        for member in members:
            fields: dict[str, object] = {"remote-member-id": format_id(member.id)}
            for url in member.peer_urls:
                try:
                    response = await self._ask("GET", url, "/downgrade/enabled", timeout_s=timeout_s)
                    return parse_bool(response.text)
                except (RequestFailedError, ValueError) as error:
                    log.warning(
                        "failed to get downgrade enabled status",
                        extra={"address": f"{url}/downgrade/enabled", **fields, "error": error},
                    )
        return False

    async def renew_lease(self, urls: Iterable[str], lease_id: int, *, timeout_s: float = REQUEST_S_MAX) -> int:
        """Ask the leader to renew a lease; returns its TTL in seconds.

        Raises: LeaseNotFoundError; RequestTimedOutError when the leader lags behind; PeerRequestError.
        """
        request = rpc_pb2.LeaseKeepAliveRequest(ID=lease_id).SerializeToString()

        def read(response: HttpResponse) -> int:
            _check_lease_response(response)
            renewed = rpc_pb2.LeaseKeepAliveResponse.FromString(response.body)
            if lease_id != renewed.ID:
                raise PeerRequestError("lease: renew id mismatch")
            return renewed.TTL

        return await self._ask_each(urls, read, "POST", "/leases", _PROTOBUF, request, timeout_s=timeout_s)

    async def lease_time_to_live(
        self, urls: Iterable[str], lease_id: int, keys: bool, *, timeout_s: float = REQUEST_S_MAX
    ) -> LeaseTimes:
        """Ask the leader for a lease's times and keys.

        Raises: LeaseNotFoundError; RequestTimedOutError when the leader lags behind; PeerRequestError.
        """
        wanted = rpc_pb2.LeaseTimeToLiveRequest(ID=lease_id, keys=keys)
        request = lease_pb2.LeaseInternalRequest(LeaseTimeToLiveRequest=wanted).SerializeToString()

        def read(reply: HttpResponse) -> LeaseTimes:
            _check_lease_response(reply)
            response = lease_pb2.LeaseInternalResponse.FromString(reply.body).LeaseTimeToLiveResponse
            if lease_id != response.ID:
                raise PeerRequestError("lease: renew id mismatch")
            return LeaseTimes(ttl_s=response.TTL, granted_ttl_s=response.grantedTTL, keys=tuple(response.keys))

        return await self._ask_each(urls, read, "POST", "/leases/internal", _PROTOBUF, request, timeout_s=timeout_s)

    async def promote_member(
        self, urls: Iterable[str], member_id: int, *, token: str = "", timeout_s: float = REQUEST_S_MAX
    ) -> list[Member]:
        """Ask the leader to promote a learner for the user of `token`; returns the members afterwards.

        Raises: MemberNotFoundError, MemberNotLearnerError, LearnerNotReadyError, RequestTimedOutError,
        PeerRequestError.
        """
        headers = {"Authorization": token} if token else {}
        path = f"/members/promote/{member_id}"
        return await self._ask_each(urls, _promoted, "POST", path, headers, timeout_s=timeout_s)

    async def hashkv(
        self, urls: Iterable[str], revision: int, cluster_id: int, *, timeout_s: float = REQUEST_S_MAX
    ) -> HashKv:
        """Another member's hash at `revision`.

        Raises: CompactedError, FutureRevError, ClusterIDMismatchError, PeerRequestError.
        """
        headers = {"Content-Type": "application/json", CLUSTER_ID: format_id(cluster_id)}
        body = b'{"revision":%d}' % revision if revision else b"{}"
        return await self._ask_each(urls, _hash_of, "GET", "/members/hashkv", headers, body, timeout_s=timeout_s)

    async def _version_of(self, member: Member, timeout_s: float) -> Versions | None:
        problem: Exception = PeerRequestError("no peer URLs")
        for url in member.peer_urls:
            fields: dict[str, object] = {"address": f"{url}/version", "remote-member-id": format_id(member.id)}
            try:
                response = await self._ask("GET", url, "/version", timeout_s=timeout_s)
            except RequestFailedError as error:
                problem = without_frames(error)
                log.warning("failed to reach the peer URL", extra={**fields, "error": error})
                continue
            try:
                return _versions_of(response.body)
            except ValueError as error:
                problem = without_frames(error)
                log.warning("failed to unmarshal response", extra={**fields, "error": error})
        log.warning("failed to get version", extra={"remote-member-id": format_id(member.id), "error": problem})
        return None

    async def _ask_each(
        self,
        urls: Iterable[str],
        read: Callable[[HttpResponse], T],
        method: str,
        path: str,
        headers: dict[str, str],
        body: bytes = b"",
        *,
        timeout_s: float,
    ) -> T:
        """The first response that `read` can parse. Raises: PeerRequestError, and refusals from `read`."""
        last: Exception = PeerRequestError("no peer URLs")
        for url in urls:
            try:
                return read(await self._ask(method, url, path, headers, body, timeout_s=timeout_s))
            except (PeerRequestError, RequestTimedOutError) as error:
                last = without_frames(error)
            except (RequestFailedError, DecodeError, MemberFormatError) as error:
                last = PeerRequestError(str(error))
        raise copy.copy(last)  # a new one: its traceback will refer to `last`

    async def _ask(
        self,
        method: str,
        url: str,
        path: str,
        headers: dict[str, str] | None = None,
        body: bytes = b"",
        *,
        timeout_s: float,
    ) -> HttpResponse:
        """Raises: RequestFailedError."""
        return await self._client.request(method, _parsed(url), path, headers, body, timeout_s=timeout_s)


def _parsed(url: str) -> Url:
    try:
        return parse_url(url)
    except ValueError as error:
        raise RequestFailedError(str(error)) from error


def _check_lease_response(response: HttpResponse) -> None:
    if response.status == 408:
        raise RequestTimedOutError
    if response.status == 404:
        raise LeaseNotFoundError
    if response.status != 200:
        raise PeerRequestError(f"lease: unknown error({response.text})")


def _promoted(response: HttpResponse) -> list[Member]:
    if response.status == 200:
        return decode_members(response.body)
    if response.status == 408:
        raise RequestTimedOutError
    if response.status == 404:
        raise MemberNotFoundError
    if response.status == 412:
        for kind in (LearnerNotReadyError, MemberNotLearnerError):
            if peer_text(kind()) in response.text:
                raise kind
    raise PeerRequestError(f"member promote: unknown error({response.text})")


def _hash_of(response: HttpResponse) -> HashKv:
    text = response.text
    if response.status == 400:
        for kind in (CompactedError, FutureRevError):
            if kind.message.removeprefix("etcdserver: ") in text:
                raise kind
    if response.status == 412 and CLUSTER_ID_MISMATCH in text:
        raise ClusterIDMismatchError
    if response.status != 200:
        raise PeerRequestError(f"unknown error: {text}")
    try:
        fields = go_json.loads(response.body)
        header = fields.get("header") or {}
        return HashKv(
            hash=int(fields.get("hash", 0)),
            current_revision=int(header.get("revision", 0)),
            compact_revision=int(fields.get("compact_revision", 0)),
        )
    except (ValueError, TypeError, AttributeError) as error:
        raise PeerRequestError(f"unexpected response: {text[:64]!r}") from error


def _versions_of(body: bytes) -> Versions:
    """Raises: ValueError."""
    fields = go_json.loads(body)
    if not isinstance(fields, dict):
        raise ValueError(f"expected a JSON object, found {body[:64]!r}")
    server, cluster = fields.get("etcdserver", ""), fields.get("etcdcluster", "")
    if not isinstance(server, str) or not isinstance(cluster, str):
        raise ValueError(f"expected versions, found {body[:64]!r}")
    return Versions(server=server, cluster=cluster)
