"""A repair is refused if a firewall keeps running members from forming a cluster."""

from contextlib import nullcontext

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.host import MemberHost, hostname_of
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.engine.partitions import refuse_isolated, refuse_partitioned

HOSTS = [MemberHost(name=name, ssh=name, peer_urls=(f"http://{name}:2380",)) for name in "abc"]


@pytest.mark.parametrize(
    ("closed", "refuses_rebuild", "refuses_joining"),
    [
        pytest.param("", False, False, id="open"),
        pytest.param("a>b a>c b>a c>a", True, True, id="split"),
        pytest.param("b>a c>a", False, True, id="incoming"),
        pytest.param("a>b a>c", False, False, id="outgoing"),
        pytest.param("a>a a>b a>c b>a c>a", False, False, id="stopped"),
    ],
)
def test_only_closed_ports_that_prevent_the_repair_refuse_it(closed, refuses_rebuild, refuses_joining, monkeypatch):
    monkeypatch.setattr(Machine, "can_connect", lambda machine, url: f"{machine.ssh}>{hostname_of(url)}" not in closed)

    with pytest.raises(Problem, match="members-separated") if refuses_rebuild else nullcontext():
        refuse_partitioned(HOSTS)
    with pytest.raises(Problem, match="member-separated") if refuses_joining else nullcontext():
        refuse_isolated(HOSTS[0], HOSTS[1:])
