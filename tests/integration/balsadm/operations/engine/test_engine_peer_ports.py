"""Peer ports that the members' hosts cannot test need other evidence."""

import os
import socket
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.operations.engine.peer_ports import require_peer_ports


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
