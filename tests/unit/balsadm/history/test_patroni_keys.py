"""The rule for Patroni's keys: what goes back, and when a closed election is opened."""

import json

import pytest

from balsad.balsadm.history.writing.patroni import Write, closed_election, find_scopes, judge_scope

SCOPE = b"/service/pg/"
LAG = 1 << 20


def keys(**values):
    return {SCOPE + name.replace("__", "/").encode(): value.encode() for name, value in values.items()}


def node(position, **fields):
    return json.dumps({"api_url": "-", "state": "running", "role": "replica", "xlog_location": position, **fields})


OLD = keys(
    initialize="7001",
    config='{"ttl": 20}',
    leader="db1",
    sync='{"leader": "db1", "sync_standby": "db2"}',
    failover="old",
    status='{"optime": 9}',
    members__db1=node(9),
)


def closed(old=OLD, **present):
    """The election after a total loss, once the nodes have written `present`."""
    verdict = judge_scope(SCOPE, old, {})
    restored = {key: value for key, value in old.items() if key not in verdict.kept} | verdict.closing
    return closed_election(SCOPE, restored | keys(**present))


def opened_at(election):
    return json.loads(election.opening[-1].value)["optime"]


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


@pytest.mark.parametrize("present", [keys(leader="db2"), keys(status="{}"), keys(optime__leader="5")])
def test_known_keys_all_stay_with_or_without_a_leader(present):
    assert judge_scope(SCOPE, OLD | keys(other="x"), present) == (OLD.keys() | present.keys(), {}, None)


def test_standbys_that_have_registered_again_do_not_make_the_keys_known():
    verdict = judge_scope(SCOPE, OLD, keys(members__db3=node(5)))
    assert verdict.awaited == ("db1", "db2", "db3")
    assert verdict.kept == keys(leader="", sync="", failover="", members__db1="", members__db3="").keys()


def test_each_key_that_names_a_node_counts_once():
    old = OLD | keys(failsafe='{"PG-3": "-"}', status='{"retain_slots": ["db1", "pg_3", "pg_4"]}')
    assert judge_scope(SCOPE, old, {}).awaited == ("PG-3", "db1", "db2", "pg_4")
    assert closed(old, **{"members__pg.4": node(9)}).absent == ("PG-3", "db1", "db2")


def test_a_state_with_a_closed_election_keeps_its_nodes_and_its_position():
    first = judge_scope(SCOPE, OLD, {})
    assert judge_scope(SCOPE, first.closing, {}).closing == first.closing
    assert judge_scope(SCOPE, OLD, first.closing).awaited == first.awaited


@pytest.mark.parametrize(
    ("present", "absent"),
    [
        ({"members__db1": node(50)}, ("db2",)),
        ({"members__db1": node(50), "members__db2": node(60, state="starting")}, ("db2",)),
        ({"members__db1": node(50), "members__db2": node(60), "members__db3": '{"state": "stopped"}'}, ("db3",)),
    ],
)
def test_the_election_waits_for_each_node(present, absent):
    election = closed(**present)
    assert (election.absent, election.is_ready) == (absent, False)


def test_it_waits_if_the_old_keys_name_no_node_or_show_rows_that_none_has():
    assert not closed(keys(status='{"optime": 9}'), members__db1=node(50)).is_ready
    ahead = OLD | keys(status=json.dumps({"optime": 2 * LAG}))
    assert not closed(ahead, members__db1=node(50), members__db2=node(60)).is_ready


def test_only_the_newest_node_that_may_be_promoted_passes_the_opened_election():
    election = closed(members__db1=node(50), members__db2=node(60), members__db3=node(70, tags={"nofailover": True}))
    assert (election.is_ready, opened_at(election)) == (True, 60 + LAG)
    assert closed_election(SCOPE, {SCOPE + b"status": election.opening[-1].value}) is None


def test_a_former_primary_that_is_ahead_on_an_older_timeline_does_not_win():
    nodes = {"members__db1": node(90, timeline=1), "members__db2": node(60, timeline=2)}
    assert closed(**nodes).opening == (Write(SCOPE + b"leader", None, b"db2", 20),)
    assert not closed(**nodes, leader="db2").is_ready
    assert opened_at(closed(**nodes | {"members__db2": node(61, role="primary")}, leader="db2")) == 61


def test_the_position_of_an_early_release_is_closed_and_opened_too():
    old = keys(leader="db1", optime__leader="9")
    assert int(judge_scope(SCOPE, old, {}).closing[SCOPE + b"optime/leader"]) > 2**64
    assert closed(old, members__db1=node(50)).opening[0].value == b"%d" % (50 + LAG)
