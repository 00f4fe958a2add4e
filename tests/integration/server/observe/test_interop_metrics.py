"""Metrics used by dashboards and alerts have the same values as on etcd 3.5.1 after the same calls."""

from __future__ import annotations

import itertools
import json
import re
import signal
import time
from pathlib import Path
from threading import Event

import grpc
import pytest
from prometheus_client.parser import text_string_to_metric_families

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import connect
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import Member, Program, balsad, fetch, finish, program, real, start, subjects
from tests.kit.real import etcd_351, real_etcdctl
from tests.kit.waiting import TIMEOUT_S, assert_eventually_equal, wait_until

pytestmark = pytest.mark.real

FLAGS = ("--enable-v2", "--metrics=extensive", "--bcrypt-cost=4", "--snapshot-count=12")
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
CALLS = """
put a 1
put a 2
put b 1
get a
get a --consistency=s
get a --rev=99
get a --limit=1 --prefix
del b
put a 3 --prev-kv
put a --ignore-value
put c 1
put c2 2
del c --prefix --prev-kv
lease grant 100
lease grant 3000
lease timetolive 1234
lease revoke 1234
member list
endpoint status
endpoint hashkv
user add u:p
user add u:p
role list
compaction 3
get a --rev=1
get a --rev=1 --consistency=s
defrag
alarm list
snapshot save SNAPSHOT
""".strip().splitlines()
IS_THERE = {"key": "Yg==", "target": "VERSION", "result": "GREATER"}
PUT = {"requestPut": {"key": "Yg==", "value": "MQ=="}}
READ = {"requestRange": {"key": "Yg==", "serializable": True}}
DELETE = {"requestDeleteRange": {"key": "Yg==", "prevKv": True}}
TXNS: list[dict[str, object]] = [
    {"success": [PUT]},
    {"compare": [IS_THERE, IS_THERE], "success": [DELETE], "failure": [PUT]},
    {"compare": [IS_THERE, IS_THERE], "success": [PUT], "failure": [READ, PUT]},
    {"compare": [IS_THERE], "success": [READ]},
    {"success": [READ]},
    {"compare": [IS_THERE], "success": [{"requestTxn": {"compare": [IS_THERE], "success": [PUT, READ]}}]},
    {"success": [{"requestPut": {"key": "Yg==", "prevKv": True, "ignoreValue": True}}, READ]},
]
# How often things were done: the same calls must give the same numbers.
COUNTS = re.compile(
    r"grpc_server_(started|handled|msg_received|msg_sent)_total|grpc_server_handling_seconds_count"
    r"|etcd_server_client_requests_total|etcd_http_(received_total|failed_total|successful_duration_seconds_count)"
    r"|etcd_disk_backend_(defrag|snapshot)_duration_seconds_count|etcd_mvcc_(put|delete|txn)_total"
    r"|etcd_debugging_mvcc_(total_put_size_in_bytes|pending_events_total)"
    r"|etcd_mvcc_hash_(rev_)?duration_seconds_count|etcd_debugging_mvcc_db_compaction_(keys_total|total_.*_count)"
    r"|etcd_debugging_lease_(granted_total|revoked_total|ttl_total_count|ttl_total_sum|ttl_total_bucket)"
    r"|etcd_debugging_store_(writes|watch_requests|expires)_total|etcd_debugging_store_watchers"
    r"|etcd_snap_fsync_duration_seconds_count|etcd_debugging_snap_save_(total|marshalling)_duration_seconds_count"
    r"|etcd_server_apply_duration_seconds_count"
    r"|etcd_server_(has_leader|is_leader|leader_changes_seen_total|quota_backend_bytes|proposals_failed_total)"
)
NOT_OURS = re.compile(
    # What tells of the inside of Go's allocator and collector.
    r"go_gc_|go_memstats_(alloc_bytes_total|buck|frees|gc_|last_gc|lookups|mallocs|mcache|mspan|next_gc|other|stack)"
)


# etcd also asks its v2 tree, through the log, whether anybody enabled authentication there; and 3.5 publishes itself by
# v2 requests, ours by those of v3, which later members read.
OWN_WAY = re.compile("op=(QGET|ClusterMemberAttrSet|ClusterVersionSet|PUT,success=true,version=v2)")


def scrape(member: Member) -> dict[str, float]:
    """Values by name and labels."""
    text = fetch(f"{member.client_url}/metrics")[1].decode()
    values: dict[str, float] = {}
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            labels = ",".join(f"{name}={value}" for name, value in sorted(sample.labels.items()))
            values[f"{sample.name}{{{labels}}}"] = sample.value
    return values


def counted(member: Member) -> dict[str, float]:
    return {name: value for name, value in scrape(member).items() if COUNTS.match(name) and not OWN_WAY.search(name)}


def differences(found: dict[str, float], wanted: dict[str, float]) -> dict[str, tuple[float, float]]:
    pairs = {name: (found.get(name, 0), wanted.get(name, 0)) for name in sorted({*found, *wanted})}
    return {name: pair for name, pair in pairs.items() if pair[0] != pair[1]}


def use(member: Member) -> None:
    for line in CALLS:
        arguments = line.replace("SNAPSHOT", str(member.data_dir) + ".snapshot").split()
        finish(real_etcdctl(), f"--endpoints={member.client_url}", *arguments)
    for txn in TXNS:
        fetch(f"{member.client_url}/v3/kv/txn", "POST", json.dumps(txn).encode())
    keys = f"{member.client_url}/v2/keys"
    fetch(f"{keys}/a", "PUT", b"value=1", FORM)
    fetch(f"{keys}/a?prevExist=false", "PUT", b"value=1", FORM)
    fetch(f"{keys}/a?quorum=true")
    fetch(f"{keys}/nope")
    fetch(f"{keys}/a", "DELETE")


@pytest.mark.long
def test_the_same_calls_are_counted_alike(tmp_path: Path) -> None:
    with (
        start(balsad(), tmp_path / "ours", *FLAGS) as ours,
        start(real(), tmp_path / "theirs", *FLAGS) as theirs,
    ):
        for member in (ours, theirs):
            wait_until(lambda: member.get("/version")["etcdcluster"] != "not_decided")
            use(member)
            # A compaction continues after its response.
            wait_until(
                lambda: counted(member).get("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count{}")
            )
        # Some are gauges, and some work continues after the response.
        assert_eventually_equal(lambda: differences(counted(ours), counted(theirs)), {}, interval_s=0.2)
        # Not compared: etcd samples it at each commit, and reports 2 if the previous transaction is still closing.
        assert_eventually_equal(lambda: scrape(ours)["etcd_mvcc_db_open_read_transactions{}"], 1)
        counts, times = counted(ours), scrape(ours)
        for timed in ("etcd_disk_backend_snapshot", "etcd_mvcc_hash_rev", "etcd_disk_backend_defrag"):
            assert 0 < times[f"{timed}_duration_seconds_sum{{}}"] < 60
        names, wanted_names = ({name.partition("{")[0] for name in scrape(member)} for member in (ours, theirs))

    assert sorted(name for name in wanted_names - names if not NOT_OURS.match(name)) == []
    assert not any(value for name, value in counts.items() if "compaction" in name and "_count" in name and value > 1)


@pytest.mark.parametrize("name", subjects())
def test_peer_round_trip_times_are_reported(name: str, tmp_path: Path) -> None:
    """The alert etcdMemberCommunicationSlow asks for them."""
    with cluster(tmp_path, {member_name: program(name) for member_name in ("m1", "m2", "m3")}) as members:
        urls = [members.seat(member_name).client_url for member_name in ("m1", "m2", "m3")]

        def all_report() -> bool:
            return all(
                len(re.findall(r"(?m)^etcd_network_peer_round_trip_time_seconds_count\{", text)) == 2
                for text in (fetch(f"{url}/metrics")[1].decode() for url in urls)
            )

        members.until("round trips are told", all_report)


@pytest.mark.parametrize("name", subjects())
def test_late_heartbeats_are_reported(name: str, tmp_path: Path) -> None:
    with cluster(tmp_path, {member_name: program(name) for member_name in ("m1", "m2", "m3")}) as members:
        member = members.members[members.leader()]
        before = scrape(member)["etcd_server_heartbeat_send_failures_total{}"]
        member.process.send_signal(signal.SIGSTOP)
        time.sleep(0.6)
        member.process.send_signal(signal.SIGCONT)

        members.until(
            "late heartbeats are told",
            lambda: scrape(member)["etcd_server_heartbeat_send_failures_total{}"] >= before + 2,
        )
        assert "leader failed to send out heartbeat on time" in member.log_path.read_text()


@pytest.mark.parametrize("who", subjects())
def test_stream_receive_failures_are_counted(who: str, tmp_path: Path) -> None:
    """3.5.36 counts none of them any more."""
    name = "etcd_network_server_stream_failures_total"
    server = balsad() if who == "balsad" else Program("etcd 3.5.1", (etcd_351(),))
    with start(server, tmp_path / "data") as member:
        with connect(member.address) as v3:
            for path in ("/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"):
                for noise in (b"\xff\xff\xff", bytes(3_000_000)):
                    with pytest.raises(grpc.RpcError):
                        list(v3.channel.stream_stream(path)(iter([noise]), timeout=TIMEOUT_S))
        wanted = {f"{name}{{API={api},Type=receive}}": 2.0 for api in ("watch", "lease-keepalive")}
        wait_until(lambda: {key: value for key, value in scrape(member).items() if key.startswith(name)} == wanted)


@pytest.mark.parametrize("name", subjects())
def test_slow_requests_are_counted_and_logged(name: str, tmp_path: Path) -> None:
    """Here every request is slow; a compaction also logs its completion."""
    flags = ("--experimental-warning-apply-duration=0", "--log-level=info")
    with start(program(name), tmp_path / "data", *flags) as member:
        for number in range(5):
            member.etcdctl("put", "a", str(number))
        member.etcdctl("compaction", "4")
        wait_until(lambda: "finished scheduled compaction" in member.log_path.read_text("utf-8"), interval_s=0.1)
        assert scrape(member)["etcd_server_slow_apply_total{}"] >= 5
        assert '"msg":"apply request took too long"' in member.log_path.read_text("utf-8")


@pytest.mark.parametrize("name", subjects())
def test_reads_without_quorum_confirmation_are_reported(name: str, tmp_path: Path) -> None:
    with cluster(tmp_path, dict.fromkeys(("m0", "m1"), program(name))) as members:
        member = members.members["m0"]
        members.members.pop("m1").kill()
        members.ctl("get", "a", "--command-timeout=9s", check=False)

        members.until("told of late reads", lambda: "ReadIndex response took too long, retrying" in log_of(member))
        members.until("told of lost reads", lambda: "timed out waiting for read index response" in log_of(member))


def log_of(member: Member) -> str:
    return member.log_path.read_text("utf-8", "replace")


@pytest.mark.parametrize("name", subjects())
def test_status_codes_counted_for_streams_whose_clients_disconnect(name: str, tmp_path: Path) -> None:
    """Source: etcd api/v3rpc lease.go (LeaseKeepAlive), watch.go."""
    streams = {"etcdserverpb.Lease": ("LeaseKeepAlive", "Unavailable"), "etcdserverpb.Watch": ("Watch", "Canceled")}
    server = balsad() if name == "balsad" else Program("etcd 3.5.1", (etcd_351(),))
    with start(server, tmp_path / "data") as member:
        with connect(member.address) as v3:
            v3.watch(rpc.WatchCreateRequest(key=b"a")).next()
            v3.lease_grant(7, 100)
            # It stays open until the connection goes; etcdctl sometimes ends it in time, which counts as OK.
            requests = itertools.chain([rpc.LeaseKeepAliveRequest(ID=7).SerializeToString()], iter(Event().wait, None))
            assert next(v3.channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")(requests))
        for service, (method, code) in streams.items():
            labels = f"grpc_code={code},grpc_method={method},grpc_service={service},grpc_type=bidi_stream"
            wait_until(lambda: scrape(member)[f"grpc_server_handled_total{{{labels}}}"] == 1, method, interval_s=0.1)
