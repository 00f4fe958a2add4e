"""Where the search for the members looks next."""

from types import SimpleNamespace

from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.survey.member_search import roster_search
from balsad.balsadm.survey.member_search.roster_evidence import RosterEvidence
from balsad.balsadm.survey.member_search.roster_search import next_leads, read_host


def test_a_loopback_endpoint_does_not_lead_to_a_host_that_is_gone(monkeypatch):
    monkeypatch.setattr("balsad.balsadm.hosts.transport.ssh.is_local_address", lambda address: address != "n2")
    own, gone = (
        KnownMember(name=name, peer_urls=(f"http://{name}:2380",), client_urls=(f"http://{name}:2379",))
        for name in ("n1", "n2")
    )
    evidence = RosterEvidence(
        given_endpoints=("http://n1:2379", "http://127.0.0.1:2379", "http://n2:2379"),
        host_names=(),
        id_in_cluster_file="",
        saved_record=Membership(members=(own, gone)),
    )

    assert next_leads(evidence, configured=(), visited=(), gone=("n2",)) == [own]
    assert next_leads(evidence, configured=(), visited=(own,), gone=("n2",)) == []


def test_endpoints_that_accept_no_connection_are_visited_last(monkeypatch):
    monkeypatch.setattr("balsad.balsadm.cluster.routes.is_unreachable", lambda url: "n2" in url)
    urls = ("http://n1:2379", "http://n2:2379")
    evidence = RosterEvidence(given_endpoints=urls, host_names=(), id_in_cluster_file="", saved_record=Membership())

    first = next_leads(evidence, configured=(), visited=(), gone=())
    second = next_leads(evidence, configured=(), visited=first, gone=())

    assert [[lead.name for lead in leads] for leads in (first, second)] == [[urls[0]], [urls[1]]]


def test_a_loopback_endpoint_is_looked_for_on_this_machine(monkeypatch):
    def inspect(member, settings):
        host = configured_host(member.name, member.peer_urls, settings)
        return Installation(host=host, problem=HostUnreachable(host.place, member.name, "not contacted"))

    monkeypatch.setattr("balsad.balsadm.hosts.transport.ssh.is_local_address", lambda address: address != "n2")
    monkeypatch.setattr(roster_search, "inspect_installation", inspect)
    urls = ("http://127.0.0.1:2379", "http://n2:2379")
    session = SimpleNamespace(connection=SimpleNamespace(host_settings=lambda _name: {"endpoints": ",".join(urls)}))
    evidence = RosterEvidence(given_endpoints=urls, host_names=(), id_in_cluster_file="", saved_record=Membership())

    leads = next_leads(evidence, configured=(), visited=(), gone=())

    assert [read_host(session, evidence, lead).facts["host"] for lead in leads] == ["localhost", "n2"]
