"""The hosts that connect to a peer port, from the kernel's table of connections."""

import itertools
import sys
from ipaddress import ip_address
from types import SimpleNamespace

import pytest

from balsad.balsadm.survey.member_search import callers
from balsad.balsadm.survey.member_search.callers import remote_addresses


def as_in_table(address, port):
    packed = ip_address(address).packed
    words = (int.from_bytes(packed[start : start + 4], sys.byteorder) for start in range(0, len(packed), 4))
    return "".join(f"{word:08X}" for word in words) + f":{port:04X}"


@pytest.mark.parametrize(
    ("own", "caller", "expected"),
    [("10.0.0.1", "10.0.0.2", "10.0.0.2"), ("fd00::1", "fd00::2", "fd00::2"), ("::", "::ffff:10.0.0.2", "10.0.0.2")],
)
def test_only_incoming_connections_count(own, caller, expected):
    incoming = f"0: {as_in_table(own, 2380)} {as_in_table(caller, 50000)} 01"
    outgoing = f"1: {as_in_table(own, 50001)} {as_in_table(caller, 2380)} 01"

    assert list(remote_addresses(f"sl local_address rem_address st\n{incoming}\n{outgoing}\n", 2380)) == [expected]


def test_this_machine_is_not_its_own_caller():
    probe = f"0: {as_in_table('10.0.0.1', 2380)} {as_in_table('10.0.0.1', 50000)} 06"

    assert list(remote_addresses(f"sl local_address rem_address st\n{probe}\n", 2380)) == []


@pytest.mark.parametrize(("may_be_restarting", "expected"), [(True, ["10.0.0.2"]), (False, [])])
def test_callers_are_found_once_a_starting_member_listens(monkeypatch, may_be_restarting, expected):
    tables = iter([[], ["10.0.0.2"]])
    monkeypatch.setattr(callers, "_connected_to", lambda port: next(tables))
    monkeypatch.setattr(callers, "_listen_briefly", lambda host, port: [])
    monkeypatch.setattr(callers, "_START_S", 0)

    found = callers.find_callers(["https://10.0.0.1:2380"], is_running=True, may_be_restarting=may_be_restarting)

    assert found == expected


@pytest.mark.parametrize("elapsed_s", [0.1, 1.0], ids=["idle host", "busy host"])
def test_a_connection_that_is_dropped_at_once_is_seen_where_peers_are_expected(monkeypatch, elapsed_s):
    """Each reading takes 0.1 s of CPU time."""
    clock, cpu_clock = itertools.count(step=elapsed_s), itertools.count(step=0.1)
    tables = iter([["10.0.0.2"], [], ["10.0.0.3"]])
    monkeypatch.setattr(callers, "time", SimpleNamespace(monotonic=clock.__next__, thread_time=cpu_clock.__next__))
    monkeypatch.setattr(callers, "_connected_to", lambda port: next(tables, []))

    found = callers.find_callers(["https://10.0.0.1:2380"], is_running=True, expects_peers=True)

    assert found == ["10.0.0.2", "10.0.0.3"]
