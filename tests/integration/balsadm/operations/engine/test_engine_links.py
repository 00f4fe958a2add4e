"""Closed ports refuse a repair only if they prevent it. Those that the hosts cannot test need other evidence."""

import os
import socket
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.network import NetworkView, view_network
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.engine import links
from balsad.balsadm.operations.engine.links import (
    refuse_broken_links,
    refuse_unresolved_names,
    refuse_unverifiable,
    require_peer_ports,
)
from balsad.balsadm.survey.links import nodes
from balsad.balsadm.texts import Texts
from tests.kit.certs.pki import Pki


@pytest.fixture
def port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


def url_of(port):
    return f"http://127.0.0.1:{port.getsockname()[1]}"


def check(url, *inspected):
    """The findings after a restart of m1, which is the only member with a TCP port."""
    output, urls = Mock(), {"m1": [url], "m2": ["unix://m2:0"], "m3": ["unix://m3:0"]}
    require_peer_ports(output, [MemberHost(name=name) for name in inspected], urls, ["m1"])
    return [(call.args[0], call.kwargs["sources"]) for call in output.find.call_args_list]


def test_hosts_that_could_not_connect_are_named(port):
    assert check(url_of(port), "m2", "m3") == []
    assert check(url_of(port), "m2") == [("peer-port-checked-elsewhere", "m3")]
    assert check(url_of(port)) == [("peer-port-checked-elsewhere", "m2, m3")]


def test_a_port_without_any_evidence_is_a_failure():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(Problem, match="peer-port-unobserved"):
            check(url_of(closed))


def test_a_visible_process_must_have_accepted_a_connection(port, monkeypatch):
    process = SimpleNamespace(pid=str(os.getpid()), flags={"listen-peer-urls": url_of(port)})
    monkeypatch.setattr(Supervisor, "running", lambda _: process)

    with pytest.raises(Problem, match="peer-port-unobserved"):
        check(url_of(port), "m1")
    with socket.create_connection(port.getsockname()), port.accept()[0]:
        assert check(url_of(port), "m1") == [("peer-port-checked-in-process", "m2, m3")]


def test_one_reading_shows_listeners_and_connections(port):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ports = [port.getsockname(), closed.getsockname()]
        view = view_network(Machine("", "m1"), names=["localhost"], ports=ports, files=[], connect_s=30)

    assert [(view.connects[own], own in view.listeners) for own in ports] == [(True, True), (False, False)]
    assert "127.0.0.1" in view.resolved["localhost"]


@pytest.mark.parametrize(
    ("closed", "refuses_rebuild", "refuses_joining"),
    [
        pytest.param("", False, False, id="open"),
        pytest.param("1>2 1>3 2>1 3>1", True, True, id="split"),
        pytest.param("2>1 3>1", False, True, id="incoming"),
        pytest.param("1>2 1>3", False, False, id="outgoing"),
        pytest.param("1>1 1>2 1>3 2>1 3>1", False, False, id="stopped"),
    ],
)
def test_only_closed_ports_that_prevent_the_repair_refuse_it(closed, refuses_rebuild, refuses_joining, monkeypatch):
    def view(machine, ports, **_):
        own = f"10.0.0.{machine.ssh}"
        connects = {port: f"{machine.ssh}>{port[0][-1]}" not in closed for port in ports}
        listeners = frozenset([(own, 2380)] if connects[own, 2380] else [])
        return NetworkView(identity=own, addresses=(own,), listeners=listeners, connects=connects)

    monkeypatch.setattr(nodes, "view_network", view)
    hosts = [MemberHost(name=name, ssh=name, peer_urls=(f"http://10.0.0.{name}:2380",)) for name in "123"]

    with pytest.raises(Problem, match="members-separated") if refuses_rebuild else nullcontext():
        refuse_broken_links(Texts("en"), hosts, ["1", "2", "3"])
    with pytest.raises(Problem, match="member-separated") if refuses_joining else nullcontext():
        refuse_broken_links(Texts("en"), hosts, ["1"])


def test_a_newcomer_is_refused_until_its_name_resolves_on_the_members_hosts(monkeypatch):
    addresses = {"m1": ("10.0.0.1",), "m2": ("10.0.0.2",)}
    known = {"m1": addresses | {"m2": ()}, "m2": addresses}

    def view(machine, **_):
        return NetworkView(identity=machine.ssh, addresses=addresses[machine.ssh], resolved=known[machine.ssh])

    monkeypatch.setattr(nodes, "view_network", view)
    hosts = [MemberHost(name=name, ssh=name, peer_urls=(f"http://{name}:2380",)) for name in addresses]

    with pytest.raises(Problem, match="broken-link") as raised:
        refuse_unresolved_names(Texts("en"), hosts)
    assert (raised.value.code, raised.value.facts["member"]) == (REFUSED, "m2")
    assert "10.0.0.2" in raised.value.facts["reason"]

    known["m1"] = addresses
    refuse_unresolved_names(Texts("en"), hosts)


@pytest.mark.parametrize(
    ("ca", "skips_verification", "is_refused"), [("own", False, False), ("other", False, True), ("other", True, False)]
)
def test_a_server_that_could_not_be_verified_is_not_started(ca, skips_verification, is_refused, tmp_path, monkeypatch):
    own, url = Pki(), "https://127.0.0.1:1"
    (tmp_path / "own").write_text(own.ca())
    (tmp_path / "other").write_text(Pki("other").ca())
    (tmp_path / "server.pem").write_text(own.leaf("m1", own.new_key(), ["127.0.0.1"]))
    host = MemberHost(name="m1", client_urls=(url,), is_certain=True)
    server = describe_server(MemberSettings(arguments=("etcd", f"--cert-file={tmp_path}/server.pem")))
    monkeypatch.setattr(links, "reinspect", lambda host: Installation(host=host, next_start=server))
    connection = Connection(endpoints=(url,), cacert=str(tmp_path / ca), insecure_skip_tls_verify=skips_verification)

    with pytest.raises(Problem, match="server-unverifiable") if is_refused else nullcontext():
        refuse_unverifiable(connection, [host])
