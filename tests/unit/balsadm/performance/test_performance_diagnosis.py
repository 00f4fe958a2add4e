"""The causes of slowness are told apart from each other, and from what only resembles them."""

from dataclasses import replace

import pytest

from balsad.balsadm.cluster.metrics import Metrics
from balsad.balsadm.performance import loads
from balsad.balsadm.performance.diagnosis import awaits_round_trips, find_causes
from balsad.balsadm.performance.points import point_of
from balsad.balsadm.performance.readings import MemberSeries, Reading
from balsad.balsadm.performance.samples import Latency, merge
from balsad.balsadm.texts import LANGUAGES, Texts
from balsad.base.load import Load
from balsad.server.observe import metrics as server_metrics
from tests.kit.balsadm.sample_builder import FAR, NAMES, SLOW, latency, sample

ETCD = {"has_counters": False}
BIG_WRITES = Load(writes=200, write_bytes=20e6)
SCANS = Load(reads=20, read_bytes=2000, read_s=8)
ALL_FAR = {"round_trips_s": dict.fromkeys(NAMES, 0.2), "quorum_s": 0.2}
CASES = {
    "busy": (sample(), []),
    "busy etcd": (sample(every=ETCD), []),
    "one slow sync": (sample(sync=latency(0.003) + latency(0.9, 1)), []),
    "a network that has recovered": (sample(**FAR), []),
    "equally delayed links": (sample(every={"round_trips_s": {"etcd01": 0.06}, "quorum_s": 0.1}), []),
    "a slow network for all": (sample(every=ALL_FAR), [("peer-slow", "etcd01")]),
    "starved hosts": (sample(every={**ALL_FAR, "jitter_s": 0.1}), []),
    "events for many watchers": (sample(every=ETCD, events=1_000_000, sent_bytes=8_000_000_000), []),
    "many clients with a few watches": (sample(watches=40_000, open_files=10_000), []),
    "reads that wait like all others": (sample(load=SCANS, slow_requests=20, read_s=0.3), []),
    "scans": (sample(load=SCANS, slow_requests=20), [("heavy-reader", "/app/big/")]),
    "reads that etcd did not log": (sample(every=ETCD, sent_bytes=1_000_000_000), [("heavy-reader", "")]),
    "a flood of writes": (sample(load=Load(writes=90_000), pending=500), [("heavy-writer", "/app/big/")]),
    "a backlog from a slow disk": (sample(sync=latency(0.05), pending=500), [("disk-slow", "etcd03")]),
    "disks under a writer": (sample(load=BIG_WRITES, every={"sync": latency(0.05)}), [("heavy-writer", "/app/big/")]),
    "slow commits": (sample(commit=latency(0.6, 10)), [("disk-slow", "etcd03")]),
    "commits that wait for a CPU": (sample(commit=latency(0.6, 10), status_s=0.1), []),
    "slow WAL writes": (sample(wal_write=latency(0.2)), [("disk-slow", "etcd03")]),
    "repeated spikes": (sample(sync=latency(0.003) + latency(0.9, 4)), [("disk-slow", "etcd03")]),
    "a stall that has ended": (sample(sync=latency(0.003) + latency(7, 1)), [("disk-stalled", "etcd03")]),
    **{id: (slow, [(id, "/app/big/" if id.startswith("heavy") else "etcd03")]) for id, slow in SLOW.items()},
}


@pytest.mark.parametrize("case", CASES)
def test_a_sample_and_its_repetition_have_exactly_these_causes(case):
    given, expected = CASES[case]

    assert [finding.key for finding in find_causes(given)] == expected
    assert [finding.key for finding in find_causes(merge([given, given]))] == expected
    for finding in find_causes(given):
        assert all(finding.about in Texts(code).finding(*finding.key, finding.facts) for code in LANGUAGES)


@pytest.mark.parametrize(
    ("leader", "waits_s"), [("etcd01", (0, 0, 0.2)), ("etcd02", (0.06, 0, 0.2)), ("etcd03", (0.4, 0.4, 0.2))]
)
@pytest.mark.parametrize("of_third", [{"etcd01": 0.2}, {"etcd02": 0.001}])
def test_a_distant_member_is_named_when_only_one_of_its_links_is_reported_as_slow(leader, waits_s, of_third):
    reported = ({"etcd02": 0.002, "etcd03": 0.2}, {"etcd01": 0.002}, of_third)
    members = tuple(
        replace(member, round_trips_s=links, quorum_s=wait_s, is_leader=member.name == leader)
        for member, links, wait_s in zip(sample().members, reported, waits_s, strict=True)
    )

    assert [finding.key for finding in find_causes(replace(sample(), members=members))] == [("peer-slow", "etcd03")]


def test_a_load_that_delays_nothing_is_only_information():
    assert [finding.severity for finding in find_causes(sample(load=BIG_WRITES))] == ["info"]


def test_slow_reads_wait_for_round_trips_unless_a_disk_explains_them():
    assert awaits_round_trips(sample(quorum_s=0.2, round_trips_s={}))
    assert not awaits_round_trips(sample(quorum_s=0.2, round_trips_s={}, sync=latency(0.2)))


def test_a_load_over_many_prefixes_and_connections_is_named_by_what_they_share():
    prefixes = loads.trimmed({f"/app/user{n}/files/": BIG_WRITES for n in range(500)}, loads.parent_prefix)
    clients = loads.trimmed({f"app@[::1]:{n}": BIG_WRITES for n in range(500)}, loads.parent_client)

    (finding,) = find_causes(replace(sample(), prefixes=prefixes, clients=clients))

    assert (finding.about, finding.facts["client"], finding.facts["writes_per_s"]) == ("/app/", "app@[::1]", 10_000)
    assert max(len(prefixes), len(clients)) <= loads.ROWS_MAX


def test_a_sample_has_only_the_increase_and_none_across_a_restart():
    metrics, series = server_metrics.Metrics(), MemberSeries("m1")
    metrics.put_total.value = 1000
    metrics.wal_fsync_s.observe(5.0)
    series.add(Reading(Metrics(metrics.render()), 0), {})
    metrics.put_total.value += 50
    metrics.wal_fsync_s.observe(0.0015, times=100)

    point = point_of(series.add(Reading(Metrics(metrics.render()), 10), {}), 10)

    assert (point.writes_per_s, point.sync_s, point.commit_s) == (5, pytest.approx(0.0015), None)
    assert series.add(Reading(Metrics(server_metrics.Metrics().render()), 20), {}).seconds == 0


@pytest.mark.parametrize(
    ("has_leader", "received", "sent", "stalled_s"),
    [(1, 3000, 60, 10), (0, 3000, 60, None), (1, 0, 60, None), (1, 3000, 3000, None)],
    ids=["stalled", "without a leader", "partitioned", "defragmenting"],
)
def test_a_blocked_member_is_stalled_only_if_it_ignores_raft(has_leader, received, sent, stalled_s):
    series = MemberSeries("m1")
    for step in (0, 1):
        page = (
            f"etcd_server_has_leader {has_leader}\n"
            f'etcd_network_peer_received_bytes_total{{From="a"}} {step * received}\n'
            f'etcd_network_peer_sent_bytes_total{{To="a"}} {step * sent}\n'
        )
        member = series.add(Reading(Metrics(page), 10 * step, is_blocked=True), {})

    assert point_of(member, 10).sync_s == stalled_s


SOME_DELAYED = Latency.of([0.001] * 24 + [0.21] * 6)


def test_a_follower_whose_reads_often_wait_has_a_lossy_link():
    lossy = sample(quorum_waits=SOME_DELAYED)
    lossy = replace(lossy, members=(replace(lossy.members[0], is_leader=True), *lossy.members[1:]))

    [finding] = find_causes(lossy)

    assert (finding.id, finding.about) == ("peer-slow", "etcd03")
    assert (finding.facts["state"], finding.facts["peer"], finding.facts["percent"]) == ("lossy", "etcd01", 20)


@pytest.mark.parametrize(
    "fields",
    [
        {"quorum_waits": Latency.of([0.001] * 27 + [0.21] * 3)},
        {"quorum_waits": SOME_DELAYED, "slow_statuses": 3},
        {"quorum_waits": SOME_DELAYED, "apply": Latency.of([0.001] * 99 + [0.3])},
        {"quorum_waits": SOME_DELAYED, "cpu_s": 8.0},
        {"every": {"quorum_waits": SOME_DELAYED}},
    ],
    ids=["rarely", "short of CPU", "busy applying", "busy with other calls", "at all members"],
)
def test_delayed_reads_alone_do_not_blame_a_link(fields):
    delayed = sample(**fields)
    delayed = replace(delayed, members=(replace(delayed.members[0], is_leader=True), *delayed.members[1:]))

    assert find_causes(delayed) == []
