"""Finding and probing members that require a login."""

import socket
from contextlib import closing

import pytest

from balsad.balsadm.cluster import members, routes
from balsad.balsadm.cluster.members import probe_members, without_foreign_endpoints
from balsad.balsadm.cluster.probing import probe_endpoint, probe_member
from balsad.balsadm.cluster.verdict import Contact, Probe
from balsad.client.client import Client
from balsad.client.loops import SmallLoop
from balsad.client.messages import Member as ListedMember
from balsad.testing import Member
from tests.kit.processes.servers import HeldPort
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow


def test_a_server_with_a_shorter_log_is_not_taken_for_hung():
    users, loop = {"root": "secret"}, SmallLoop()
    flags = "--bcrypt-cost=4", "--election-timeout=10000"  # a request then waits for its token for 25 s
    with Member(*flags, users=users) as ours, Member(*flags, users=users) as other:
        for number in range(20):
            ours.put("key", str(number))
        client = loop.run(Client([ours.url], user="root", password="secret", loop=loop).connect())

        probed = loop.run(probe_endpoint(client, ListedMember(), other.url, 0, 10))

        loop.run(client.close())
    assert probed.status is not None and probed.served


def test_a_changed_password_does_not_hide_the_recorded_members():
    loop = SmallLoop()
    with Member("--bcrypt-cost=4", users={"root": "new"}) as member, closing(Member()) as replaced:
        client = Client([replaced.url], user="root", password="old", loop=loop)

        client = loop.run(without_foreign_endpoints(client, [replaced.url], "abc", [member.url]))

        loop.run(client.close())
    assert client.endpoints == [member.url]


@pytest.mark.parametrize("here", ["nothing", "another cluster", "the member"])
def test_a_loopback_url_says_nothing_about_a_member_that_is_not_there(here, monkeypatch):
    """The member's own address is a socket that accepts connections and reads nothing, as a paused process does."""
    monkeypatch.setattr(routes, "is_loopback", "127.0.0.1".__eq__)
    loop = SmallLoop()
    with Member() as local, socket.create_server(("127.0.0.2", 0)) as paused:
        client = Client([local.url], loop=loop)
        header = loop.run(client.maintenance.status(timeout=TIMEOUT_S)).header
        own = f"http://127.0.0.2:{paused.getsockname()[1]}"
        loopback = f"http://127.0.0.1:{HeldPort().number}" if here == "nothing" else local.url
        listed = ListedMember(ID=header.member_id, clientURLs=[loopback, own])

        probed = loop.run(probe_member(client, listed, header.cluster_id ^ (here == "another cluster"), 1.5))

        loop.run(client.close())
    expected = (loopback, Contact.CONNECTED) if here == "the member" else (own, Contact.SILENT)
    assert (probed.endpoint, probed.contact) == expected


@pytest.mark.parametrize("found_at", ["its host", "the balancer"])
def test_a_member_is_found_although_the_load_balancer_has_chosen_another(found_at, monkeypatch):
    async def probe_wrong_member(client, member, cluster_id, timeout_s):
        return Probe(member_id=member.ID, contact=Contact.FAILED, error="another member responds")

    monkeypatch.setattr(routes, "is_loopback", lambda _: False)
    monkeypatch.setattr(members, "probe_member", probe_wrong_member)
    loop = SmallLoop()
    with Member() as server:
        client = Client([server.url], loop=loop)
        header = loop.run(client.maintenance.status(timeout=TIMEOUT_S)).header
        balancer, host = server.url, "127.0.0.2"
        if found_at == "its host":
            balancer, host = server.url.replace("127.0.0.1", "127.0.0.2"), "127.0.0.1"
        listed = [
            ListedMember(ID=id, name=name, peerURLs=[f"http://{host}:1"], clientURLs=[balancer])
            for id, name in ((header.member_id, "m1"), (2, "m2"))
        ]
        balanced = client.only(balancer)

        found = loop.run(probe_members(balanced, listed, header.cluster_id, TIMEOUT_S))

        loop.run(balanced.close())
        loop.run(client.close())
    assert [member.status is not None for member in found] == [True, False]
    assert found[0].endpoint == server.url
