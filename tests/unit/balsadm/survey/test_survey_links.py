"""The check of the URLs names each common mistake, and raises no alarm behind NAT, a proxy or a load balancer."""

import time
from dataclasses import replace

import pytest

from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.network import NetworkView
from balsad.balsadm.survey.links.check import first_broken_links, follow_urls
from balsad.balsadm.survey.links.identity import with_intended_list
from balsad.balsadm.survey.links.nodes import Node, port_of
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence, Obstacle
from balsad.balsadm.survey.situations import situations
from balsad.balsadm.survey.table.member_condition import Answers
from balsad.balsadm.texts import Texts
from balsad.server.membership.ids import member_id
from tests.kit.balsadm.mistakes import ADDRESSES, MISTAKES, Mistake, peer_url
from tests.unit.balsadm.doctor.test_doctor_checks import HEALTHY, SILENT, with_member

PUBLIC = {name: address.replace("10.0.0", "10.0.1") for name, address in ADDRESSES.items()}
CORRECT = Mistake(lambda host, hosts: None, "", "")


def listeners_of(setup):
    urls = f"{setup.settings['listen-peer-urls']},{setup.settings['listen-client-urls']}".split(",")
    return frozenset(map(port_of, urls))


def node_of(setup, site, forwarded=(), **fields):
    """What a reading of its host would show. `forwarded` are the addresses and ports that lead to a member anyway."""
    open_ports = {port for other in site.values() if not other.is_port_closed for port in listeners_of(other)}
    open_ports = {port for port in open_ports if port[0] in ADDRESSES.values()} | set(forwarded)
    settings = MemberSettings(arguments=("etcd", *(f"--{name}={value}" for name, value in setup.settings.items())))
    view = NetworkView(
        identity=setup.name,
        addresses=("127.0.0.1", ADDRESSES[setup.name]),
        listeners=listeners_of(setup),
        resolved={name: tuple(filter(None, [setup.names.get(name)])) for name in (*ADDRESSES, *setup.names)},
        connects={(name, port): (setup.names.get(name), port) in open_ports for name in site for port in (2379, 2380)},
        certificates=setup.files,
        now=int(time.time()),
    )
    urls = (setup.added_url or peer_url(setup.name),)
    node = Node(name=setup.name, id=f"{member_id(urls, 'prod'):x}", peer_urls=urls, view=view, is_running=True)
    return replace(node, host=MemberHost(name=setup.name, ssh=setup.name), server=describe_server(settings), **fields)


def nodes_of(mistake):
    """The others serve, and the member with the mistake has not joined."""
    site = mistake.site()
    nodes = [node_of(setup, site, serves=not mistake.hosts, is_new=bool(mistake.hosts)) for setup in site.values()]
    if len(nodes) == 1:
        return [replace(nodes[0], peer_urls=nodes[0].server.peer_urls, is_new=True)]
    culprit = replace(nodes[-1], serves=False, is_new=True, is_listed=bool(site[mistake.culprit].added_url))
    if mistake.founders < 3:
        culprit = replace(culprit, id=f"{member_id(culprit.peer_urls, '', now_s=1):x}")
    return [*nodes[:-1], culprit]


@pytest.mark.parametrize("name", MISTAKES)
def test_each_mistake_breaks_one_link_of_the_member_that_has_it(name):
    mistake = MISTAKES[name]

    links = first_broken_links(nodes_of(mistake))

    found = [(link.member, link.cause.value) for link in links]
    owners = mistake.hosts or [mistake.culprit]
    assert found == [(owner, mistake.cause) for owner in owners if mistake.cause]
    for link, texts in ((link, Texts(language)) for link in links for language in ("en", "zh")):
        fields = {"id": link.cause.value, "member": link.member, "place": "/etc/default/etcd", **link.facts}
        assert "{" not in texts(texts.variant("evidence", fields), **fields)


@pytest.mark.parametrize(
    ("name", "setting", "right"),
    [
        ("public_addresses", "listen-peer-urls", "https://10.0.0.33:2380"),
        ("loopback_clients", "listen-client-urls", "https://10.0.0.33:2379,https://127.0.0.1:2379"),
        ("copied_client_url", "advertise-client-urls", "https://m3:2379"),
        ("copied_name", "name", "m3"),
        ("other_token", "initial-cluster-token", None),
        ("joins_as_new", "initial-cluster-state", "existing"),
        ("lists_all_three", "initial-cluster", "m1=https://m1:2380,m2=https://m2:2380"),
    ],
)
def test_the_setting_is_named_with_its_right_value(name, setting, right):
    link = first_broken_links(nodes_of(MISTAKES[name]))[-1]

    assert (link.setting, link.facts.get("right")) == (setting, right)
    assert "test" not in link.facts.values(), "the token is not shown"


def test_a_cluster_that_has_never_formed_is_held_against_the_list_of_most_members():
    nodes = [replace(node, serves=False, is_new=True) for node in nodes_of(MISTAKES["mistyped_list"])]

    assert [(link.member, link.setting) for link in first_broken_links(with_intended_list(nodes))] == [
        ("m3", "initial-cluster")
    ]


@pytest.mark.parametrize(("name", "is_misspelled"), [("misspelled_list", True), ("no_ca_file", False)])
def test_a_misspelled_setting_is_named_but_not_a_similar_one(name, is_misspelled):
    (link,) = follow_urls(nodes_of(MISTAKES[name]), Texts("en"))

    assert ("--inital-cluster" in link.facts["place"], "misspelled" in link.facts["place"]) == (is_misspelled,) * 2


@pytest.mark.parametrize("is_logged", [True, False])
def test_a_ca_file_that_no_member_has_is_missing_only_if_a_log_shows_it(is_logged):
    nodes = nodes_of(replace(MISTAKES["no_ca_file"], hosts=tuple(ADDRESSES)))

    links = first_broken_links([replace(node, logs_unknown_ca=is_logged) for node in nodes])

    assert [link.setting for link in links] == (["peer-trusted-ca-file"] * 3 if is_logged else [])


def nat(site):
    for setup in site.values():
        setup.names = dict(PUBLIC)
    return [(address, port) for address in PUBLIC.values() for port in (2379, 2380)]


def split_dns(site):
    site["m1"].names["m3"] = PUBLIC["m3"]
    return [(PUBLIC["m3"], 2380)]


def own_name_on_loopback(site):
    for setup in site.values():
        setup.names[setup.name] = "127.0.1.1"
    return []


def load_balancer(site):
    for setup in site.values():
        setup.settings["advertise-client-urls"] = "https://balancer:2379"
        setup.names["balancer"] = ADDRESSES["m1"]
    return []


def balancer_beside_a_member(site):
    for setup in site.values():
        setup.settings["advertise-client-urls"] = "https://m1:8443"
    return []


def tls_proxy(site):
    for setup in site.values():
        setup.settings |= {"listen-peer-urls": "http://127.0.0.1:2380", "listen-client-urls": "http://127.0.0.1:2379"}
    return [(address, port) for address in ADDRESSES.values() for port in (2379, 2380)]


@pytest.mark.parametrize("serves", [True, False])
@pytest.mark.parametrize(
    "network", [nat, split_dns, own_name_on_loopback, load_balancer, balancer_beside_a_member, tls_proxy]
)
def test_a_correct_site_raises_no_alarm(network, serves):
    site = CORRECT.site()
    forwarded = network(site)

    assert first_broken_links([node_of(setup, site, forwarded, serves=serves) for setup in site.values()]) == []


def test_a_firewall_is_not_blamed_for_a_member_that_does_not_listen():
    *others, stopped = nodes_of(MISTAKES["firewall"])

    assert first_broken_links([*others, replace(stopped, view=replace(stopped.view, listeners=frozenset()))]) == []


def test_a_host_without_tools_proves_nothing():
    nodes = [replace(node, view=NetworkView()) for node in nodes_of(MISTAKES["unknown_name"])]

    assert first_broken_links(nodes) == []


def obstacle_of(name):
    (link,) = first_broken_links(nodes_of(MISTAKES[name]))
    return Obstacle(id=link.cause.value, command=link.test or "restart", facts=link.facts, link=link)


@pytest.mark.parametrize(
    ("name", "host", "gone", "situation"),
    [
        ("unknown_name", HostEvidence(access=HostAccess.UNREACHABLE), (), "blocked"),
        ("unknown_name", HostEvidence(access=HostAccess.UNREACHABLE), ("etcd03",), "absent"),
        ("copied_client_url", HostEvidence(access=HostAccess.EXAMINED, data=DataState.MISSING), (), "blocked"),
        ("no_client_auth", HostEvidence(access=HostAccess.EXAMINED, data=DataState.MISSING), (), "certificates"),
        ("other_ca", HostEvidence(access=HostAccess.EXAMINED, data=DataState.PRESENT), (), "stopped"),
    ],
)
def test_a_broken_link_comes_before_a_repair_of_data_but_not_before_a_start(name, host, gone, situation):
    facts = with_member(3, **SILENT | {"health": Health.DOWN}, host=replace(host, obstacle=obstacle_of(name)))

    assert situations(facts, Answers(gone=frozenset(gone)))[0].id == situation


def test_a_link_that_keeps_no_member_from_serving_is_a_finding():
    (finding,) = diagnose(replace(HEALTHY, broken_links=(obstacle_of("firewall"),)))

    assert (finding.id, finding.about, finding.facts["evidence"]["id"]) == ("broken-link", "m3", "peer-port")
