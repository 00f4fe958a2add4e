"""Which resources are called short, who is blamed, and how often a host is read for that."""

import gzip
from dataclasses import replace
from types import SimpleNamespace

import pytest

from balsad.balsadm.cli.diagnosis.top_screen import Screen
from balsad.balsadm.cli.diagnosis.top_view import View
from balsad.balsadm.doctor.sampling import with_recorded_usage
from balsad.balsadm.hosts.model.usage import Socket
from balsad.balsadm.hosts.usage import SocketTable, UsageReport
from balsad.balsadm.performance import usage_monitor
from balsad.balsadm.performance.diagnosis import find_causes
from balsad.balsadm.performance.samples import Gap, merge
from balsad.balsadm.performance.shortages import find_shortages
from balsad.balsadm.performance.store import open_store
from balsad.balsadm.performance.traffic import ROWS_MAX, Traffic, traffic_between
from balsad.balsadm.texts import LANGUAGES, Texts
from tests.kit.balsadm.sample_builder import SHORT, USAGE, VOLUME, sample, using
from tests.kit.samples import FORMAT_SAMPLES
from tests.kit.waiting import wait_until

HALF_FULL = replace(VOLUME, free=500_000_000, growth_per_s=100_000)
CASES = {
    "busy and healthy": (using(cpu_s=25, memory=900_000_000), None),
    "all cores": (using(cpu_s=36), ("cpu-short", "cores")),
    "throttled in bursts": (using(cpu_s=4, quota_cores=1, throttled=0.4), ("cpu-short", "throttled")),
    "a neighbour uses the quota": (using(cpu_s=0.5, quota_cores=1, throttled=0.9), None),
    "a few logins": (using(cpu_s=10, logins=10), None),
    "a full host": (using(host_available=100_000_000), ("memory-short", "host")),
    "a full host below the limit": (using(host_available=1, memory_limit=10**10), ("memory-short", "host")),
    "killed": (using(was_killed=True), ("memory-short", "killed")),
    "a large volume": (using(volumes=(replace(VOLUME, used=10**13, free=10**11),)), None),
    "filling": (using(volumes=(replace(HALF_FULL, observed_s=600),)), ("volume-short", "filling")),
    "a short burst of writes": (using(volumes=(replace(HALF_FULL, observed_s=6),)), None),
}


@pytest.mark.parametrize("case", CASES)
def test_a_resource_is_short_only_near_its_limit(case):
    given, expected = CASES[case]

    findings = find_causes(merge([given, given]))

    assert [(finding.id, finding.facts.get("state")) for finding in findings] == [expected] * bool(expected)
    for finding in findings:
        assert all("etcd03" in Texts(code).finding(*finding.key, finding.facts) for code in LANGUAGES)


@pytest.mark.parametrize("language", LANGUAGES)
def test_the_first_screen_has_the_client_and_every_resource_when_all_are_short(language):
    worst = SHORT["cpu-short"].members[2]
    usage = replace(worst.usage, memory_limit=100, memory_used=99, volumes=(replace(VOLUME, free=1),))
    short = replace(sample(), members=tuple(replace(worst, name=f"etcd0{number}", usage=usage) for number in (1, 2, 3)))
    texts = Texts(language)

    lines = [line.text for line in Screen(texts).render(View(texts, "prod", short, 80), 80, 24)]

    assert any(line.startswith("  10.0.0.9 ") for line in lines)
    assert all(figure in "".join(lines).replace(" ", "") for figure in ("0.49", "99B", "100%"))


def test_a_heavy_reader_of_etcd_is_named_by_its_address():
    reading = {"10.0.0.7": Traffic(sent_per_s=9e7)}
    given = sample(every={"has_counters": False, "addresses": {}}, reads=10, sent_bytes=9 * 10**8, addresses=reading)

    assert [finding.facts["client"] for finding in find_causes(given)] == ["10.0.0.7"]


def test_without_a_host_the_finding_says_that_the_client_is_unknown():
    given = sample(cpu_s=10, logins=150)

    (finding,) = find_causes(replace(given, clients={}, gaps=(Gap("resources", "etcd03", "no ssh"),)))

    assert finding.facts["details"][0] == {"id": "no-client"}


@pytest.mark.parametrize(("started_at", "expected"), [(1.6e9, ["volume-short"]), (1.7e9, [])])
def test_a_check_without_ssh_uses_what_the_guard_has_read_of_the_same_process(started_at, expected):
    own = replace(sample(started_at=started_at), gaps=(Gap("resources", "etcd03", "no ssh"),))

    combined = with_recorded_usage(own, SHORT["volume-short"])

    assert [finding.id for finding in find_causes(combined)] == expected
    assert bool(combined.gaps) != bool(expected)


def test_a_stored_file_has_each_shortage(tmp_path):
    path = tmp_path / "samples.sqlite"
    path.write_bytes(gzip.decompress((FORMAT_SAMPLES / "performance" / "shortages.sqlite.gz").read_bytes()))

    with open_store(str(path)) as store:
        samples = store.between(0, 2e9)

    assert [finding.id for stored in samples for finding in find_causes(stored)] == list(SHORT)
    assert samples[0].members[2].connections == 3202


def test_traffic_counts_short_connections_and_leaves_out_the_sampler():
    before = SocketTable(open={"a:1": Socket(0, 100, 10, 1), "a:2": Socket(0, 9000, 9000, 90)})
    after = SocketTable(
        open={"a:1": Socket(7, 500, 30, 5), "a:3": Socket(0, 0, 2, 2), "own:1": Socket(0, 99, 99, 9)},
        closed={"a:2": Socket(0, 9000, 9000, 90), "b:1": Socket(0, 10, 20, 3), "b:2": Socket(0, 10, 20, 3)},
    )

    assert traffic_between(before, after, 2, {"own:1"}) == {
        "a": Traffic(2, 7, 32, new_per_s=0.5, packets_per_s=3, sent_per_s=200, received_per_s=11),
        "b": Traffic(0, 0, 0, new_per_s=2, packets_per_s=6, sent_per_s=20, received_per_s=40),
    }


def test_many_addresses_are_trimmed_to_the_heaviest():
    table = SocketTable(open={f"10.0.1.{number}:1": Socket(0, 0, 0, number) for number in range(100)})

    rows = traffic_between(SocketTable(open={}), table, 1, ())

    assert len(rows) <= ROWS_MAX
    assert "10.0.1.99" in rows
    assert sum(row.connections for row in rows.values()) == 100


def monitored(monkeypatch, read_usage, seconds):
    """A monitor after `top` has refreshed for so long. `read_usage` takes the time."""
    clock = SimpleNamespace(now=0)
    monkeypatch.setattr(usage_monitor, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monitor = usage_monitor.UsageMonitor(SimpleNamespace(read_usage=lambda _: read_usage(clock.now)))
    for clock.now in range(0, seconds, 2):
        monitor.begin(0, wants_clients=True)
        wait_until(lambda: not monitor.is_reading, interval_s=0.001)
        monitor.collect(())
    return monitor


def test_a_costly_host_is_read_less_often(monkeypatch):
    times = []

    def read_usage(now):
        times.append(now)
        return UsageReport(is_running=True, sockets=SocketTable(open={}), cost_s=0.4)

    monitored(monkeypatch, read_usage, 1000)

    assert times[:2] == [0, 2]
    assert 0.002 < 0.4 * len(times) / 1000 < 0.005


@pytest.mark.parametrize(("used", "growth"), [(lambda now: 1000 * now, 1000), (lambda now: 64e6 * (now > 15), 0)])
def test_only_steady_growth_of_a_volume_is_a_trend(monkeypatch, used, growth):
    def read_usage(now):
        return UsageReport(is_running=True, usage=replace(USAGE, volumes=(replace(VOLUME, used=used(now)),)))

    assert monitored(monkeypatch, read_usage, 20).usage.volumes[0].growth_per_s == growth


@pytest.mark.parametrize(
    ("wal_mb", "other_mb", "advice"), [(508, 600, "volume-wal"), (128, 76, "volume-other"), (128, 1, "volume-small")]
)
def test_the_advice_for_a_full_volume_names_a_part_that_can_shrink(wal_mb, other_mb, advice):
    parts = {"database": 10**6, "wal": wal_mb * 10**6, "other": other_mb * 10**6}

    (finding,) = find_shortages(using(volumes=(replace(VOLUME, used=sum(parts.values()), free=10**6, parts=parts),)))

    assert (finding.facts["advice"]["id"], finding.facts["details"][-1]["id"]) == (advice, "no-restart")
