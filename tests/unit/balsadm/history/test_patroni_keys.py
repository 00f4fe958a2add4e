"""The keys of Patroni in a restore."""

import json

import pytest

from balsad.balsadm.history.writing.patroni import Barrier, find_scopes, restore_scope

SCOPE = b"/service/pg/"


def keys(**values):
    return {SCOPE + name.encode(): value.encode() for name, value in values.items()}


OLD = keys(initialize="7001", config='{"ttl": 20}', leader="db1", sync="old", failover="old", status='{"optime": 9}')


@pytest.mark.parametrize(
    ("values", "scopes"),
    [
        (OLD, {SCOPE}),
        ({SCOPE + b"members/db1": b'{"api_url": "http://db1:8008"}'}, {SCOPE}),
        ({b"/app/leader": b"a", b"/app/members/a": b"up", b"/app/initialize": b"1", b"/app/config": b"\xff"}, set()),
    ],
)
def test_only_patronis_own_values_show_a_scope(values, scopes):
    assert find_scopes(values) == scopes


def test_the_present_leader_keeps_its_state():
    present = keys(leader="db2", sync="new", status="{}", config="{}")
    assert restore_scope(SCOPE, OLD, present) == (
        [SCOPE + b"leader", SCOPE + b"sync", SCOPE + b"status"],
        [SCOPE + b"failover"],
        None,
    )


def test_without_a_leader_no_node_is_named_and_the_election_waits():
    changes = restore_scope(SCOPE, OLD, {})
    assert changes.left_out == [SCOPE + b"leader", SCOPE + b"sync", SCOPE + b"failover"]
    assert changes.barrier == Barrier(SCOPE + b"leader", b"", 40)


def test_in_failsafe_mode_only_the_standbys_wait():
    changes = restore_scope(SCOPE, OLD | keys(config='{"failsafe_mode": true}'), {})
    assert SCOPE + b"leader" in changes.left_out
    assert (changes.barrier.key, changes.barrier.ttl_s) == (SCOPE + b"status", 60)
    assert json.loads(changes.barrier.value)["optime"] > 2**60
