"""The archiver's connection to one voting member: its position, and watch streams that overlap stored revisions.

The *overlap* is the last stored revisions. A new watch delivers them again, and their digests are compared with the
stored ones (the *anchor*) to prove that the cluster has the same history. A `Break` says why that failed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.backup.formats.anchor import Anchor, Break, Position, check_events, digest_revisions
from balsad.balsadm.backup.formats.segment import changes
from balsad.balsadm.backup.formats.timeline import Reason
from balsad.balsadm.backup.formats.watch_response import parse_response
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.members import run_concurrently, single_endpoint
from balsad.balsadm.cluster.probing import reach
from balsad.client.client import Client
from balsad.client.encoding import decode
from balsad.client.errors import error_of_reason
from balsad.client.messages import ResponseHeader, StatusResponse, WatchCreateRequest, WatchRequest, WatchResponse
from balsad.client.rpc_stream import RpcStream
from balsad.errors import RequestError

WATCH: Final = "/etcdserverpb.Watch/Watch"
_STATUS_S: Final = 2.0
_OVERLAP_S: Final = 60.0
"""The time limit for reading an *overlap*: revisions that are already stored, and are read again for comparison."""
_PROBE_KEY: Final = b"\0"


class StreamEndedError(Exception):
    """The server closed the watch, or the member delivers nothing. A new stream may work."""


class CompactedError(Exception):
    def __init__(self, revision: int) -> None:
        super().__init__(f"compacted at revision {revision}")
        self.revision = revision


async def choose_endpoint(client: Client, cluster_ids: Sequence[str], avoid: str = "") -> str:
    """The endpoint of a voting member that has a leader, preferably of a cluster in `cluster_ids`.

    Another cluster is accepted only if most endpoints belong to it. Raises Problem, RequestError.
    """

    async def status_of(endpoint: str) -> StatusResponse | RequestError:
        try:
            async with single_endpoint(client, endpoint) as member:
                await reach(member, _STATUS_S)
                return await member.maintenance.status(timeout=_STATUS_S)
        except RequestError as error:
            return error

    results = dict(zip(client.endpoints, await run_concurrently(client, map(status_of, client.endpoints)), strict=True))
    statuses = {endpoint: result for endpoint, result in results.items() if isinstance(result, StatusResponse)}
    if not statuses:
        raise next(error for error in results.values() if isinstance(error, RequestError))
    ids = {endpoint: f"{status.header.cluster_id:x}" for endpoint, status in statuses.items()}
    voters = [endpoint for endpoint, status in statuses.items() if status.leader and not status.isLearner]
    commonest_id, count = Counter(ids.values()).most_common(1)[0]
    accepted = list(filter(None, cluster_ids))
    if not accepted or 2 * count > len(results):
        accepted.append(commonest_id)
    for cluster_id in accepted:
        if candidates := [endpoint for endpoint in voters if ids[endpoint] == cluster_id]:
            # Prefer any endpoint to `avoid`, and then the highest term.
            return min(candidates, key=lambda endpoint: (endpoint == avoid, -statuses[endpoint].raftTerm))
    if voters and not set(accepted) & set(ids.values()):
        raise Problem("followed-another", code=REFUSED, found=ids[voters[0]])
    raise Problem("no-voting-member")


async def read_position(client: Client, timeout_s: float) -> ResponseHeader:
    """The cluster's ID, revision and term by a linearizable read. Raises RequestError."""
    return (await client.kv.get(_PROBE_KEY, count_only=True, timeout=timeout_s)).header


async def read_log_position(client: Client, timeout_s: float) -> Position:
    """`read_position` with the raft index. Raises RequestError."""
    header = await read_position(client, timeout_s)
    status = await client.maintenance.status(timeout=timeout_s)
    # Only the member that served the read is known to have applied everything that was committed before it.
    index = max(status.raftIndex, status.raftAppliedIndex) if status.header.member_id == header.member_id else 0
    return Position(f"{header.cluster_id:x}", header.revision, header.raft_term, index)


async def read_events(stream: RpcStream) -> bytes:
    """The events of the next response, if it has any. Raises CompactedError, StreamEndedError, RequestError."""
    data = await stream.read()
    if data is None:
        raise StreamEndedError
    response = parse_response(data)
    if not response.is_canceled:
        return response.events
    if response.compacted:
        raise CompactedError(response.compacted)
    if response.reason:
        raise error_of_reason(response.reason)
    raise StreamEndedError


@dataclass(slots=True)
class Overlap:
    """A new watch stream, read up to the end of an anchor."""

    stream: RpcStream | None = None
    """None if the revisions after the anchor were compacted."""
    cluster_id: str = ""
    compacted: int = 0
    digests: dict[int, str] = field(default_factory=dict)
    rest: bytes = b""
    """The last response, which may also contain later revisions."""

    def check(self, anchor: Anchor) -> Break | None:
        return Break(Reason.COMPACTED) if self.stream is None else check_events(anchor, self.digests, self.compacted)

    def close(self) -> None:
        if self.stream is not None:
            self.stream.cancel()


async def open_overlap(member: Client, first: int, last: int, deadline: float | None = None) -> Overlap:
    """Watch all keys and read the revisions `first` to `last`, as far as they are not compacted.

    The member must have reached `last`. Raises StreamEndedError, RequestError.
    """
    # Before 3.5.16, a watch that starts at the compaction revision omits its deletes. Start one earlier to find out.
    start, compacted = max(1, min(first - 1, last)), 0
    # If the start was compacted, watch again from the compaction revision, unless that is beyond `last`.
    while compacted <= last:
        stream = await member.channel.stream(WATCH, deadline=deadline, require_leader=True)
        overlap = Overlap(stream, compacted=compacted)
        try:
            await _read_overlap(member, overlap, start, first, last)
        except CompactedError as error:
            overlap.close()
            start = compacted = error.revision
        except BaseException:
            overlap.close()
            raise
        else:
            return overlap
    return Overlap(compacted=compacted)


async def compare_events(client: Client, anchor: Anchor, revision: int, timeout_s: float = _OVERLAP_S) -> Break | None:
    """None if the cluster, which has reached `revision`, has the events of the anchor."""
    if anchor.first <= anchor.revision <= revision:
        with suppress(RequestError, StreamEndedError):  # this user may not watch all keys
            overlap = await open_overlap(client, anchor.first, anchor.revision, client.loop.time() + timeout_s)
            overlap.close()
            return overlap.check(anchor)
    return Break(Reason.UNVERIFIED)


async def _read_overlap(member: Client, overlap: Overlap, start: int, first: int, last: int) -> None:
    """Create the watch at `start`, and fill `overlap` with the digests of the revisions `first` to `last`."""
    stream = overlap.stream
    assert stream is not None
    # The compaction revision may have no events left, so nothing would arrive on an idle cluster.
    may_be_empty = overlap.compacted == last
    timer = member.loop.call_later(_STATUS_S if may_be_empty else _OVERLAP_S, stream.cancel)
    try:
        # No `fragment`: etcd's fragmenting is quadratic, and stalls after a large delete.
        stream.send(WatchRequest(create_request=WatchCreateRequest(key=b"\0", range_end=b"\0", start_revision=start)))
        created = decode(WatchResponse, await stream.read() or b"")
        if created.canceled and created.cancel_reason:
            raise error_of_reason(created.cancel_reason)
        if not created.created or created.header.revision < last:  # The member may have been restored meanwhile.
            raise StreamEndedError
        overlap.cluster_id = f"{created.header.cluster_id:x}"
        reached = 0
        while first <= last and reached < last:
            overlap.rest = await read_events(stream)
            overlap.digests |= digest_revisions([overlap.rest], first, last)
            reached = max((change.revision for change in changes(overlap.rest)), default=reached)
    except (RequestError, StreamEndedError):
        # If the watch was created and the timer ended it, the last revision was compacted without leaving an event.
        if not (may_be_empty and overlap.cluster_id):
            raise
        stream.cancel()
        overlap.stream = None
    finally:
        timer.cancel()


def status_code(error: RequestError) -> object:
    """Return the gRPC status code of an error."""
    return getattr(error, "status", error.code)
