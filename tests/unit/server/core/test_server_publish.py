"""A member publishes its attributes until they are applied; the leader raises the cluster version."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from balsad.errors import RequestTimedOutError, StoppedError
from balsad.server.core.log.driver import Driver
from balsad.server.core.log.propose import Result
from balsad.server.core.maintenance.cluster_version import VersionMonitor
from balsad.server.core.maintenance.member_versions import MemberVersions
from balsad.server.core.maintenance.publish import Publisher
from balsad.server.core.peer_links import NoPeers, Peers
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.member import Attributes, Member, encode_member
from balsad.server.membership.versions import Version
from balsad.server.raft.messages import ConfChange, ConfChangeType
from balsad.server.v2store.requests import decode_request
from tests.kit.clusters.server_kit import in_loop, until

ME = 0xABC
OTHER = 0xB0B


class FakeLinks(NoPeers):
    def __init__(self) -> None:
        self.versions: dict[int, str] = {}

    def server_versions(self) -> dict[int, str]:
        return self.versions


class FakePeers:
    """Tell what this member runs, and what the links have heard."""

    def __init__(self, links: FakeLinks) -> None:
        self._links = links

    def ask_versions(self, done: Callable[[list[str | None]], None]) -> None:
        done(["3.5.37", *self._links.versions.values()])


class FakeDriver:
    def __init__(self) -> None:
        self.is_leader = True
        self.leader = ME
        self.links = FakeLinks()
        self.committed_index = 0
        self.applier = SimpleNamespace(applied_index=0)


class FakeMember:
    """The parts of a member that propose, or are asked before."""

    member_id = ME
    cluster_id = 0xDEF

    def __init__(self, *others: int) -> None:
        self.driver = FakeDriver()
        self.cluster = Cluster(
            server_version=Version.parse("3.5.1"), cluster_id=self.cluster_id, local_id=self.member_id
        )
        for member_id in (ME, *others):
            change = ConfChange(ConfChangeType.ADD_NODE, member_id, encode_member(Member(id=member_id)))
            self.cluster.apply(change, apply_v3=False)
        self.member_versions = MemberVersions(
            self.cluster, cast(Driver, self.driver), cast(Peers, FakePeers(self.driver.links))
        )
        self.proposed: list[tuple[Any, Callable[[Result], None]]] = []
        self.refusal: Exception | None = None
        self._ids = 0

    def next_id(self) -> int:
        self._ids += 1
        return self._ids

    def members(self) -> list[Any]:
        return self.cluster.members()

    def propose(self, field: str, request: Any, done: Callable[[Result], None]) -> None:
        """A request of v3's."""
        if self.refusal is not None:
            done(self.refusal)
            return
        self.proposed.append(((field, request), done))

    def propose_raw(self, data: bytes, request_id: int, done: Callable[[Result], None]) -> None:
        if self.refusal is not None:
            done(self.refusal)
            return
        request = decode_request(data)
        assert request.id == request_id
        self.proposed.append((request, done))


def publisher_of(service: FakeMember, attributes: Attributes) -> Publisher:
    return Publisher(service, service.driver, service.cluster, service.member_versions, attributes)


def monitor_of(service: FakeMember) -> VersionMonitor:
    return VersionMonitor(service, service.driver, service.cluster, service.member_versions)


def test_publish_is_retried_until_it_is_applied() -> None:
    async def scenario() -> None:
        service = FakeMember()
        published: list[bool] = []
        attributes = Attributes(name="n", client_urls=("http://c:1",))
        publisher = publisher_of(service, attributes)
        publisher.start(lambda: published.append(True))
        (field, first), done = service.proposed.pop()
        assert field == "cluster_member_attr_set"
        assert (first.member_ID, first.member_attributes.name) == (ME, "n")
        assert list(first.member_attributes.client_urls) == ["http://c:1"]

        service.driver.committed_index = 10_000
        done(RequestTimedOutError())
        await asyncio.sleep(0.12)
        assert published == service.proposed == []
        service.driver.applier.applied_index = 10_000
        await until(lambda: service.proposed)
        (_, again), done = service.proposed.pop()
        assert again == first
        done(b"")
        done(b"")
        assert published == [True]

    in_loop(scenario())


def test_stop_ends_publishing_silently(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        service = FakeMember()
        publisher = publisher_of(service, Attributes(name="n"))
        publisher.start(lambda: None)
        service.proposed.pop()[1](StoppedError())
        await asyncio.sleep(0.12)
        assert service.proposed == []

    in_loop(scenario())
    assert caplog.records == []


def test_the_initial_cluster_version_is_decided_once() -> None:
    service = FakeMember()
    monitor = monitor_of(service)
    monitor.check()
    monitor.check()
    assert len(service.proposed) == 1
    (field, request), done = service.proposed.pop()
    assert (field, request.ver) == ("cluster_version_set", "3.5.0")

    done(RequestTimedOutError())
    monitor.check()
    service.proposed.pop()[1](b"")
    service.cluster.version = Version.parse("3.5.0")
    monitor.check()
    assert service.proposed == []


def test_an_older_cluster_version_is_raised() -> None:
    service = FakeMember()
    service.cluster.version = Version.parse("3.4.0")
    monitor_of(service).check()
    assert service.proposed.pop()[0].val == "3.5.0"


def test_a_follower_does_not_decide_the_cluster_version() -> None:
    service = FakeMember()
    service.driver.is_leader = False
    monitor_of(service).check()
    assert service.proposed == []


def test_a_member_below_3_5_gets_the_request_format_it_supports() -> None:
    async def scenario() -> None:
        service = FakeMember(OTHER)
        service.driver.links.versions[OTHER] = "3.4.34"
        publisher_of(service, Attributes(name="n", client_urls=("http://c:1",))).start(lambda: None)
        request = service.proposed.pop()[0]
        assert (request.method, request.path) == ("PUT", "/0/members/abc/attributes")
        assert request.val == '{"name":"n","clientURLs":["http://c:1"]}'

        monitor_of(service).check()
        request = service.proposed.pop()[0]
        assert (request.method, request.path, request.val) == ("PUT", "/0/version", "3.4.0")

    in_loop(scenario())


def test_a_bootstrapping_member_waits_for_the_versions_of_its_peers() -> None:
    async def scenario() -> None:
        service = FakeMember(OTHER)
        service.driver.leader = 0
        publisher = publisher_of(service, Attributes(name="n"))
        publisher.start(lambda: None)
        await asyncio.sleep(0.05)
        assert service.proposed == []
        service.driver.links.versions[OTHER] = "3.7.5"
        service.driver.leader = OTHER
        await until(lambda: service.proposed)
        assert service.proposed[0][0][0] == "cluster_member_attr_set"
        publisher.stop()

    in_loop(scenario())


@pytest.mark.parametrize(
    ("cluster", "others", "needed"),
    [
        ("3.5.0", [None], False),
        ("3.4.0", [None], True),
        ("3.4.0", ["3.5.37"], True),  # a 3.4 that comes back learns from it that the cluster has gone on
        ("3.0.0", [None], False),  # nobody could ask everybody yet
        ("", [None, "3.4.1"], True),
        ("", [None, "no version"], False),
    ],
)
def test_conditions_that_require_the_v2_request_format(cluster: str, others: list[str | None], needed: bool) -> None:
    service = FakeMember()
    service.cluster.version = Version.parse(cluster) if cluster else None
    assert service.member_versions.needs_v2_form(others) == needed


@pytest.mark.parametrize(
    ("cluster", "other", "forbidden"),
    [("3.5.0", "3.5.37", False), ("3.5.0", "3.6.18", True), ("3.5.0", "", False), ("3.6.0", "", True)],
)
def test_conditions_that_forbid_v2_requests(cluster: str, other: str, forbidden: bool) -> None:
    service = FakeMember(OTHER)
    service.cluster.version = Version.parse(cluster)
    if other:
        service.driver.links.versions[OTHER] = other
    assert service.member_versions.forbid_v2 == forbidden
