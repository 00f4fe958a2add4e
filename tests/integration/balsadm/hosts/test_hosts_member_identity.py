"""Which machine and which settings belong to a member, and which listed members are zombies."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path

import pytest

from balsad import testing
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership, newest
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.hosts import detection
from balsad.balsadm.hosts.detection import survey_host
from balsad.balsadm.hosts.inspection import find_host, inspect_installation, reinspect
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.retirement import read_records
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.transport.reading import reading_hosts
from balsad.client.messages import Member, ResponseHeader, StatusResponse
from tests.kit.hosts.counting import count_inspections
from tests.kit.hosts.described import described_hosts
from tests.kit.programs.fake_etcd import running

DEFAULT_PEER_URLS = ["http://localhost:2380"]


def test_a_loopback_peer_url_takes_the_host_from_the_endpoints(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(detection, "ssh_to", lambda address: "" if address == "localhost" else address)
    assert detection.configured_host("m1", DEFAULT_PEER_URLS, {"endpoints": "https://db1:2379"}).ssh == "db1"


@pytest.mark.parametrize(("name", "port"), [("prod1", 2379), ("default", 12379)])
def test_another_etcd_on_this_machine_is_not_taken_for_the_member(name: str, port: int, tmp_path: Path) -> None:
    local = EtcdServer(name="default", endpoints=("http://localhost:2379",), data_dir=str(tmp_path))

    with described_hosts(local), pytest.raises(Problem) as caught:
        find_host(name, DEFAULT_PEER_URLS, {"endpoints": f"http://127.0.0.1:{port}"})

    assert caught.value.id == "loopback-host"


def test_an_emptied_member_with_the_default_peer_url_is_found_by_its_name_and_endpoint(tmp_path: Path) -> None:
    urls = {"endpoints": ("http://127.0.0.1:12379",), "peer_urls": ("http://127.0.0.1:12380",)}
    server = EtcdServer(name="n1", data_dir=str(tmp_path), unit="etcd.service", **urls)

    def found(name: str, endpoint: str) -> EtcdServer | None:
        member = KnownMember(name=name, peer_urls=tuple(DEFAULT_PEER_URLS))
        return inspect_installation(member, {"endpoints": endpoint}).server

    with described_hosts(server):
        assert found("n1", "http://127.0.0.1:12379").data_dir == str(tmp_path)
        assert found("n2", "http://127.0.0.1:12379") is None
        assert found("n1", "http://127.0.0.1:22379") is None


@pytest.mark.slow
def test_a_config_file_after_a_space_is_read_over_ssh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ssh").write_text('#!/bin/sh\n[ "$1" = -G ] && exit 0\nfor last; do :; done\nexec sh -c "$last"\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (tmp_path / "etcd.yml").write_text(f"name: {tmp_path.name}\ndata-dir: {tmp_path}/data\n")

    with running(tmp_path, "unused", "http://localhost:1", None, "--config-file", str(tmp_path / "etcd.yml")):
        servers = survey_host(MemberHost(name="m1", ssh="mock")).servers

    assert [server.data_dir for server in servers if server.name == tmp_path.name] == [f"{tmp_path}/data"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "size"),
    [("a: " + "[" * 3000, 0), ("", 3 << 30), ('data-dir: "/a\\0"', 0), ("listen-client-urls: http://[", 0)],
    ids=["nested", "huge", "path", "url"],
)
def test_a_process_with_an_unusable_config_file_has_unknown_settings(tmp_path: Path, text: str, size: int) -> None:
    config = tmp_path / "etcd.yml"
    config.write_text(f"name: other\n{text}\n")
    os.truncate(config, size or config.stat().st_size)

    with running(tmp_path, "unused", "http://localhost:1", None, "--config-file", str(config)):
        servers = survey_host(MemberHost(name="-")).servers

    (server,) = (server for server in servers if server.settings and server.settings.config_path == str(config))
    assert (server.name, server.endpoints) == ("", ())


@pytest.mark.long
def test_a_plan_surveys_each_host_once_and_the_next_plan_again(monkeypatch: pytest.MonkeyPatch) -> None:
    surveyed = count_inspections(monkeypatch)
    settings = {"data-dir": "/nonexistent/data", "start": "true", "stop": "true", "ssh": ""}

    @reading_hosts()
    def plan() -> None:
        installations = [inspect_installation(KnownMember(name=name), settings) for name in ("m1", "m2")]
        on_all([installation.host for installation in installations], reinspect)

    plan()
    plan()

    assert len(surveyed) == 2


def test_a_plan_reuses_its_readings_and_the_next_plan_sees_a_change(tmp_path: Path) -> None:
    host = MemberHost(name="m1", data_dir=str(tmp_path))
    with reading_hosts():
        before = read_records(host)
        (tmp_path / "member").write_text("m1 is in no cluster now.")
        assert read_records(host) == before

    with reading_hosts():
        assert read_records(host) != before


def member(member_id: int, peer_port: int, *, responds: bool) -> MemberStatus:
    status = StatusResponse(header=ResponseHeader(member_id=member_id)) if responds else None
    return MemberStatus(Member(ID=member_id, peerURLs=[f"http://localhost:{peer_port}"]), status=status, cluster_id=1)


def recorded(*ids: str) -> Membership:
    return Membership(cluster_id="1", members=tuple(KnownMember(name=member_id, id=member_id) for member_id in ids))


def test_an_unresponsive_member_with_the_peer_url_of_another_is_a_zombie() -> None:
    members = [member(1, 1, responds=True), member(2, 1, responds=False), member(3, 3, responds=False)]
    assert find_zombies(members) == [members[1]]


def test_a_member_that_is_listed_again_after_it_left_is_a_zombie() -> None:
    members = [member(1, 1, responds=True), member(2, 2, responds=False), member(3, 3, responds=False)]
    assert find_zombies(members, [recorded("1", "2"), recorded("1"), recorded("1", "2", "3")]) == [members[1]]


def test_a_member_of_a_reinstalled_cluster_is_no_zombie() -> None:
    members = [member(1, 1, responds=True), replace(member(2, 2, responds=False), listed_at=50)]
    successor = KnownMember(name="2", id="9", peer_urls=("http://localhost:2",))
    replaced = replace(recorded(), members=(*recorded("1").members, successor))

    assert find_zombies(members, [recorded("1", "2"), replace(recorded("1"), index=40)]) == [members[1]]
    assert find_zombies(members, [recorded("1", "2"), replace(recorded("1"), index=60)]) == []
    assert find_zombies(members, [recorded("1", "2"), replaced, recorded("1", "2")]) == []
    assert find_zombies([*members, member(9, 2, responds=False)], [recorded("1", "2"), replaced]) == [members[1]]


@pytest.mark.parametrize("index", [4, 6])
def test_the_choice_between_a_record_and_a_reinstalled_cluster_ignores_their_indexes(index: int) -> None:
    members = tuple(KnownMember(name=name) for name in "abc")
    reinstalled = Membership(cluster_id="2", index=index, members=members[:1], told_by="a")
    single, larger = (Membership(cluster_id="1", index=5, members=members[:count]) for count in (1, 3))

    assert newest([reinstalled, single]) == reinstalled
    assert newest([reinstalled, single], "1") == single
    assert newest([reinstalled, larger]) == larger


@pytest.mark.slow
@pytest.mark.parametrize(("peer_port", "is_selected"), [(2380, True), (2480, False)])
def test_a_stopped_namesake_with_other_data_is_the_moved_member_only_on_its_port(peer_port, is_selected, tmp_path):
    with testing.Member(data_dir=str(tmp_path / "events")):
        pass
    namesake = EtcdServer(
        name="m1",
        endpoints=(),
        peer_urls=(f"http://old:{peer_port}",),
        data_dir=str(tmp_path / "events"),
        unit="events.service",
    )
    moved = KnownMember(name="m1", id="abc", peer_urls=("http://new:2380",))

    with described_hosts(namesake):
        installation = inspect_installation(moved, {}, has_new_address=True)

    assert installation.server == (namesake if is_selected else None)
    assert is_selected or installation.problem.id == "data-of-others"
