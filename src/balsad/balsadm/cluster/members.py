"""The status and health of all members of a cluster, each probed on its own. `verdict.py` has the rules."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any, Final, TypeVar

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.identity import Occupant, ServerId, identify
from balsad.balsadm.cluster.member_records import KnownMember, as_listed, known_member
from balsad.balsadm.cluster.probing import probe_endpoint, probe_member, reach, read_linearizably
from balsad.balsadm.cluster.server_reports import ServerReport, ask_servers, likely_client_urls
from balsad.balsadm.cluster.verdict import ClusterHealth, Contact, Health, Probe, Read, classify
from balsad.base.load import PROBE_KEY
from balsad.client.client import Client
from balsad.client.errors import is_passing
from balsad.client.loops import sleep
from balsad.client.messages import Member, MemberListResponse, StatusResponse
from balsad.errors import AuthFailedError, AuthNotEnabledError, RequestError, UserEmptyError

T = TypeVar("T")
ALARMS: Final = {1: "NOSPACE", 2: "CORRUPT"}
PROBE_TIMEOUT_S: Final = 3.0
_IDENTIFY_TIMEOUT_S: Final = 1.0
_STARTUP_WAIT_S: Final = 2.0
_LEADER_WAIT_S: Final = 0.5
# In place of the cluster ID of an endpoint:
_NO_RESPONSE: Final = ""
_NEEDS_LOGIN: Final = "?"


@dataclass(slots=True)
class MemberStatus:
    """One member with its verdict, and its status response or the reason why there is none."""

    member: Member
    endpoint: str = ""
    status: StatusResponse | None = None
    error: str = ""
    cluster_id: int = 0
    """The ID of the cluster that lists the member; a server of another cluster may respond at its address."""
    listed_at: int = 0
    """The applied index of the member that supplied the member list; 0 if unknown."""
    health: Health = Health.DOWN
    probe: Probe | None = None
    """The evidence for `health`; None if the member was not probed."""

    @property
    def name(self) -> str:
        return self.member.name or f"{self.member.ID:x}"

    @property
    def known(self) -> KnownMember:
        """Its entry as plans and host inspections take it: always with a name, and without client URLs."""
        return replace(known_member(self.member), name=self.name, client_urls=())

    def is_called(self, text: str) -> bool:
        """Whether this is its name or its hexadecimal ID."""
        return text in (self.member.name, f"{self.member.ID:x}")

    @property
    def id(self) -> ServerId:
        return ServerId(self.cluster_id, self.member.ID)

    @property
    def role(self) -> str:
        """leader, follower, learner, stranger (a member of another cluster) or no-answer."""
        if self.status is None:
            return "no-answer"
        found = ServerId(self.status.header.cluster_id, self.status.header.member_id)
        if identify(found, self.id) is Occupant.OTHER_CLUSTER:
            return "stranger"
        if self.status.isLearner:
            return "learner"
        return "leader" if self.status.leader == self.member.ID else "follower"

    @property
    def is_alive(self) -> bool:
        """Whether it responds as a member of its cluster. It may still be unhealthy."""
        return self.role not in ("no-answer", "stranger")

    @property
    def is_healthy(self) -> bool:
        return self.health is Health.HEALTHY

    @property
    def is_hidden(self) -> bool:
        """Whether it is unreachable from this machine only."""
        return self.health is Health.UNREACHABLE

    @property
    def revision(self) -> int:
        """The revision of its store; 0 without a response."""
        return 0 if self.status is None else self.status.header.revision


def foreign_member_error(member: MemberStatus) -> Problem:
    """The error for a member at whose address another cluster responds."""
    actual_id = 0 if member.status is None else member.status.header.cluster_id
    facts = {"found": f"{actual_id:x}", "wanted": f"{member.cluster_id:x}"}
    return Problem("member-of-another", code=REFUSED, name=member.name, **facts)


def free_db_bytes(status: StatusResponse) -> int | None:
    """Return the size of the free pages; None if the used size is not reported, as by etcd before 3.4."""
    return status.dbSize - status.dbSizeInUse if status.dbSizeInUse else None


def cluster_health(members: Sequence[MemberStatus]) -> ClusterHealth:
    """The verdict on the cluster that these members form."""
    return classify([_probe_or_failure(member) for member in members])


def _probe_or_failure(member: MemberStatus) -> Probe:
    if member.probe is not None:
        return member.probe
    return Probe(member_id=member.member.ID, is_learner=member.member.isLearner, contact=Contact.FAILED)


def record_raft_traffic(members: Sequence[MemberStatus], is_heard: Mapping[int, bool]) -> None:
    """Revise the verdicts with what the leader reports: by member ID, whether it receives messages from it."""
    for member in members:
        member.probe = replace(_probe_or_failure(member), is_heard=is_heard.get(member.member.ID))
    _assign_verdicts(members)


def _assign_verdicts(members: Sequence[MemberStatus]) -> None:
    verdicts = cluster_health(members).members
    for member in members:
        member.health = verdicts[member.member.ID]
        if member.status is not None and member.health in (Health.NO_QUORUM, Health.PARTITIONED):
            member.status.leader = 0  # it names its former leader until the election timeout has passed


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """`ClusterHealth` as the fields of a one-line summary. `alive` and `count` are the healthy and all voters."""

    state: str
    alive: int
    count: int
    may_fail: int
    leader: str


def cluster_status(members: Sequence[MemberStatus]) -> ClusterStatus:
    health = cluster_health(members)
    leader = next((member.name for member in members if health.leader_id == member.member.ID), "")
    return ClusterStatus(health.state.value, health.healthy_voters, health.voters, health.can_lose, leader)


@asynccontextmanager
async def single_endpoint(client: Client, endpoint: str) -> AsyncIterator[Client]:
    """A client of a single endpoint, closed at the end of the block."""
    single = client.only(endpoint)
    try:
        yield single
    finally:
        await single.close()


async def call_endpoint(client: Client, endpoint: str, call: Callable[[Client], Coroutine[Any, Any, T]]) -> T:
    """Make a call at one endpoint. Raises RequestError."""
    async with single_endpoint(client, endpoint) as single:
        return await call(single)


async def run_concurrently(client: Client, calls: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run calls concurrently and return their results in order."""
    tasks = [client.loop.create_task(call) for call in calls]
    return [await task for task in tasks]


async def log_in(client: Client) -> None:
    """Get a token if the client has a user. A member without a leader cannot issue one, so try each endpoint."""
    for _ in range(len(client.endpoints) - 1):
        try:
            await client.connect()
        except RequestError as error:
            if not is_passing(error) or not client.channel.is_ready:
                raise
        else:
            return
    await client.connect()


async def probe_cluster(client: Client, timeout_s: float) -> list[MemberStatus]:
    """Probe and classify every member; works without a quorum. Raises RequestError if no endpoint lists the members."""
    await reach(client, timeout_s, wait_s=_STARTUP_WAIT_S)
    listed = await _list_members(client, timeout_s)
    members = await probe_members(client, listed.members, listed.header.cluster_id, timeout_s)
    healthy = [member for member in members if member.is_healthy and not member.member.isLearner]
    is_lister_healthy = any(listed.header.member_id == member.member.ID for member in healthy)
    if healthy and not is_lister_healthy:
        # The list came from a member that may have missed a membership change. Ask a healthy one as well.
        serving = healthy[0]
        current = await call_endpoint(client, serving.endpoint, lambda single: _list_members(single, timeout_s))
        # The healthy one may have lost its data and started alone. It then counts as failed, and the first list stays.
        if len(current.members) == 1 and _is_emptied_founder(serving.status, _status_of_lister(listed, members)):
            probe = Probe(member_id=serving.member.ID, contact=Contact.FAILED, endpoint=serving.endpoint)
            _record(serving, replace(probe, error="it has started another cluster with its old IDs"))
            _assign_verdicts(members)
        else:
            if _membership(current) != _membership(listed):
                members = await probe_members(client, current.members, current.header.cluster_id, timeout_s)
            listed = current
    lister_status = _status_of_lister(listed, members)
    for member in members:
        member.listed_at = 0 if lister_status is None else lister_status.raftAppliedIndex
    return members


def _status_of_lister(listed: MemberListResponse, members: Sequence[MemberStatus]) -> StatusResponse | None:
    """The status of the member that has returned this list."""
    return next((member.status for member in members if listed.header.member_id == member.member.ID), None)


def _is_emptied_founder(alone: StatusResponse | None, listing: StatusResponse | None) -> bool:
    """Whether a server that lists only itself has fewer writes than a leaderless one that lists more members.

    A member that has founded a cluster alone, as under kubeadm, gets the same IDs again when it starts without data.
    """
    if alone is None or listing is None:
        return False
    return not listing.leader and alone.header.revision < listing.header.revision


async def _list_members(client: Client, timeout_s: float) -> MemberListResponse:
    """Get the member list, trying each endpoint briefly: a member without a leader blocks on a new token."""
    for _ in range(len(client.endpoints) - 1 if client.channel.token else 0):
        try:
            return await client.cluster.members(linearizable=False, timeout=min(timeout_s, _IDENTIFY_TIMEOUT_S))
        except RequestError as error:
            if not is_passing(error):
                raise
    return await client.cluster.members(linearizable=False, timeout=timeout_s)


def _membership(listed: MemberListResponse) -> set[tuple[int, bool, tuple[str, ...]]]:
    return {(member.ID, member.isLearner, tuple(member.clientURLs)) for member in listed.members}


async def probe_members(
    client: Client, listed: Sequence[Member], cluster_id: int, timeout_s: float
) -> list[MemberStatus]:
    """Probe and classify the given members, sorted by name."""
    timeout_s = min(timeout_s, PROBE_TIMEOUT_S)
    routes.prepare([url for member in listed for url in member.clientURLs])
    ordered = sorted(listed, key=lambda member: (member.name, member.ID))
    members = [MemberStatus(member, cluster_id=cluster_id) for member in ordered]

    async def probe(member: MemberStatus) -> None:
        _record(member, await probe_member(client, member.member, cluster_id, timeout_s))

    await run_concurrently(client, map(probe, members))
    await _probe_behind_balancer(client, members, timeout_s)
    await _probe_other_endpoints(client, members, timeout_s)
    leaderless = [member for member in members if _probe_or_failure(member).read is Read.NO_LEADER]
    if leaderless and cluster_health(members).has_quorum:
        # They may have been probed just before an election ended.
        await sleep(client.loop, _LEADER_WAIT_S)
        for member in leaderless:
            _record(member, await probe_endpoint(client, member.member, member.endpoint, cluster_id, timeout_s))
    await _probe_nameless(client, members, timeout_s)
    _assign_verdicts(members)
    return sorted(members, key=lambda member: (member.member.name, member.member.ID))


async def _probe_nameless(client: Client, members: Sequence[MemberStatus], timeout_s: float) -> None:
    """Find the voters that serve although the list has no name and no client URL for them, and complete their entries.

    Early releases of etcd 3.5 did not store those in the database, from which 3.6 reads the list.
    """
    nameless = [member for member in members if not member.member.clientURLs and not member.member.isLearner]
    if not nameless or not (leader_id := cluster_health(members).leader_id):
        return
    known_urls = [url for member in members for url in member.member.clientURLs]
    for member in nameless:
        urls = [member.endpoint] if member.is_alive else likely_client_urls(member.member.peerURLs, known_urls)
        for report in (await ask_servers(client, urls)).values():
            if not isinstance(report, ServerReport) or identify(report.id, member.id) is not Occupant.MEMBER:
                continue
            # A member of an earlier installation has the same IDs, but does not serve under this leader.
            probed = await probe_endpoint(client, member.member, report.endpoint, member.cluster_id, timeout_s)
            if probed.served and report.leader_id == leader_id:
                member.member = as_listed(report.own_entry)
                _record(member, probed)


def _record(member: MemberStatus, probe: Probe) -> None:
    member.probe, member.endpoint, member.status, member.error = probe, probe.endpoint, probe.status, probe.error


def _balancer_urls(members: Sequence[MemberStatus]) -> list[str]:
    """Return the client URLs if all members advertise the same ones. Any member may respond there."""
    advertised = [set(member.member.clientURLs) for member in members if member.member.clientURLs]
    if len(advertised) < 2 or any(urls != advertised[0] for urls in advertised):
        return []
    return [url for url in sorted(advertised[0]) if not routes.leads_to_caller(url)]


async def _probe_behind_balancer(client: Client, members: Sequence[MemberStatus], timeout_s: float) -> None:
    """Look for each member on its own host, even if it has responded: the next connection may lead to another."""
    if not (balancer_urls := _balancer_urls(members)):
        return

    async def probe(member: MemberStatus) -> None:
        for url in likely_client_urls(member.member.peerURLs, balancer_urls):
            probed = await probe_endpoint(client, member.member, url, member.cluster_id, timeout_s)
            if probed.status is not None and not probed.is_foreign:
                _record(member, probed)
                return

    await run_concurrently(client, (probe(member) for member in members if member.member.clientURLs))


async def _probe_other_endpoints(client: Client, members: Sequence[MemberStatus], timeout_s: float) -> None:
    """Search the client's endpoints for members that do not respond: those may be load balancers or forwarded ports."""
    missing = {(member.cluster_id, member.member.ID): member for member in members if member.status is None}
    if not missing:
        return
    advertised = {url for member in members for url in member.member.clientURLs}
    endpoints = [endpoint for endpoint in client.endpoints if endpoint not in advertised]
    if len(missing) == len(members):  # each probe may have reached another member than its own
        endpoints += _balancer_urls(members)
    # An empty member and the cluster ID 0 accept any server.
    probes = (probe_endpoint(client, Member(), url, 0, timeout_s) for url in endpoints)
    for probed in await run_concurrently(client, probes):
        if probed.status is None:
            continue
        member = missing.pop((probed.status.header.cluster_id, probed.status.header.member_id), None)
        if member is not None:
            _record(member, replace(probed, member_id=member.member.ID, is_learner=member.member.isLearner))


async def read_at_each(client: Client) -> list[Read]:
    """The result of a linearizable read at each endpoint."""

    async def read(endpoint: str) -> Read:
        with suppress(RequestError):
            async with single_endpoint(client, endpoint) as single:
                await reach(single, _IDENTIFY_TIMEOUT_S)
                return await read_linearizably(single, PROBE_TIMEOUT_S)
        return Read.NOT_TRIED

    return await run_concurrently(client, map(read, client.endpoints))


async def serves(client: Client, timeout_s: float) -> bool:
    """Whether the cluster serves a linearizable read at any endpoint, waiting for an election if necessary."""
    try:
        await client.kv.get(PROBE_KEY, count_only=True, timeout=min(timeout_s, PROBE_TIMEOUT_S))
    except RequestError as error:
        return not is_passing(error)  # permissions are checked after a quorum has confirmed the read
    return True


async def without_foreign_endpoints(
    client: Client,
    endpoints: Sequence[str],
    cluster_id: str,
    other_urls: Sequence[str] = (),
    *,
    may_be_silent: bool = False,
    needs_one_cluster: bool = False,
    others_id: str = "",
) -> Client:
    """The client, or a replacement without the endpoints that belong to another cluster.

    Calls rotate over the endpoints, so a foreign one would receive some of them. If no endpoint responds for this
    cluster, `other_urls` (the recorded addresses of its members) are tried. If those fail too, the cluster may have a
    new ID and the client is kept, unless `may_be_silent` is set and only a minority of the endpoints is foreign.
    Without a `cluster_id`, `needs_one_cluster` selects the cluster that most endpoints belong to. If none responds,
    it selects those of `other_urls` that belong to the cluster `others_id`.
    """

    rejecting: list[str] = []  # the addresses that have refused our password

    async def id_at(endpoint: str) -> str:
        """The ID of the cluster at an endpoint, `_NO_RESPONSE` or `_NEEDS_LOGIN`."""
        try:
            async with single_endpoint(client, endpoint) as single:
                await reach(single, _IDENTIFY_TIMEOUT_S)
                return f"{(await single.maintenance.status(timeout=_IDENTIFY_TIMEOUT_S)).header.cluster_id:x}"
        except AuthFailedError:
            rejecting.append(endpoint)
            return _NO_RESPONSE
        except RequestError as error:
            return _NEEDS_LOGIN if isinstance(error, UserEmptyError) else _NO_RESPONSE

    # No ID is recorded: adopt `others_id` if all endpoints are silent, or else follow the majority of them.
    if not cluster_id and needs_one_cluster:
        if others_id and other_urls and not any(await run_concurrently(client, map(id_at, endpoints))):
            cluster_id = others_id
        elif len(endpoints) > 1:
            return await _with_prevailing_cluster(client, endpoints)
    if not cluster_id or len(endpoints) + len(other_urls) < 2:
        return client
    ids = await run_concurrently(client, map(id_at, endpoints))
    not_foreign = (_NO_RESPONSE, _NEEDS_LOGIN, cluster_id)
    usable_urls = [endpoint for endpoint, id in zip(endpoints, ids, strict=True) if id in not_foreign]
    # No endpoint can be this cluster's. Try the members' recorded addresses; `ids` is replaced if one is found.
    if cluster_id not in ids and _NEEDS_LOGIN not in ids:
        others = zip(other_urls, await run_concurrently(client, map(id_at, other_urls)), strict=True)
        if responding := [url for url, id in others if id == cluster_id]:
            usable_urls, ids = responding, [cluster_id]
        elif rejecting and not any(ids) and set(rejecting).isdisjoint(endpoints):
            usable_urls, ids = (
                rejecting,
                [cluster_id],
            )  # The login there fails, which says more than the silent endpoints.
    is_foreign_minority = 2 * len(usable_urls) > len(endpoints)
    is_cluster_found = cluster_id in ids or (may_be_silent and is_foreign_minority)
    if usable_urls == list(endpoints) or not is_cluster_found:
        return client
    kept = client.only(*usable_urls)
    await client.close()
    return kept


async def _with_prevailing_cluster(client: Client, endpoints: Sequence[str]) -> Client:
    """A client of the cluster that most endpoints belong to, and of the endpoints that do not respond.

    In a tie the larger cluster wins, as in `member_records.newest`.
    """
    ids: dict[str, int] = {}
    sizes: dict[str, int] = {}

    async def identify(endpoint: str) -> None:
        with suppress(RequestError):
            async with single_endpoint(client, endpoint) as single:
                await reach(single, _IDENTIFY_TIMEOUT_S)
                listed = await single.cluster.members(linearizable=False, timeout=PROBE_TIMEOUT_S)
                ids[endpoint], sizes[endpoint] = listed.header.cluster_id, len(listed.members)

    await run_concurrently(client, map(identify, endpoints))
    emptied = await _emptied_founders(client, ids, sizes)
    counts = Counter(cluster_id for url, cluster_id in ids.items() if url not in emptied)
    if len(counts) < 2 and not emptied:
        return client
    candidates = [url for url in endpoints if url not in emptied]
    best = max((url for url in candidates if url in ids), key=lambda url: (counts[ids[url]], sizes[url]))
    kept = client.only(*(url for url in candidates if ids.get(url) in (None, ids[best])))
    await client.close()
    return kept


async def _emptied_founders(client: Client, ids: Mapping[str, int], sizes: Mapping[str, int]) -> list[str]:
    """The endpoints for which `_is_emptied_founder` holds. `ids` are their cluster IDs, `sizes` member counts."""

    def may_be_emptied(alone: str, other: str) -> bool:
        """Whether the first lists only itself, and the second has the same cluster ID and more members."""
        return ids[alone] == ids[other] and sizes[alone] == 1 and sizes[other] > 1

    pairs = [(alone, other) for alone in ids for other in ids if may_be_emptied(alone, other)]
    emptied = []
    for pair in pairs:
        with suppress(RequestError):
            statuses = []
            for endpoint in pair:
                async with single_endpoint(client, endpoint) as single:
                    statuses.append(await single.maintenance.status(timeout=PROBE_TIMEOUT_S))
            if _is_emptied_founder(*statuses):
                emptied.append(pair[0])
    return emptied


async def has_authentication(client: Client) -> bool | None:
    """Whether it is enabled; None if no member says. etcd 3.4 has no request for that, but rejects a login."""
    if client.channel.token:
        return True
    try:
        await client.auth.authenticate("balsadm-probe", "-", timeout=PROBE_TIMEOUT_S)
    except AuthNotEnabledError:
        return False
    except RequestError as error:
        return True if isinstance(error, AuthFailedError) else None
    return True


async def alarms(client: Client) -> dict[int, str]:
    """Alarms by member ID; empty without a quorum."""
    try:
        response = await client.maintenance.alarms(timeout=PROBE_TIMEOUT_S)
    except RequestError:
        return {}
    return {alarm.memberID: ALARMS.get(alarm.alarm, str(alarm.alarm)) for alarm in response.alarms}
