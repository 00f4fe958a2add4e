"""What is read from the output of usage.sh. Real cgroups are in tests/integration/balsadm/performance."""

import subprocess

import pytest

from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.usage import UsageQuery, parse_usage, read_usage, socket_name

POD = "/kubepods.slice/pod7.slice"
CGROUP_V2 = f"""
cpu 0 path {POD}/cri-b.scope
cpu 0 cpu.max max 100000
cpu 1 cpu.max 50000 100000
cpu 1 cpu.stat nr_throttled 30
memory 0 path {POD}/cri-b.scope
memory 0 memory.max max
memory 0 memory.high 900
memory 0 memory.stat anon 700
memory 0 memory.stat file 100000
memory 1 memory.max 5000
memory 1 memory.stat anon 800
"""


def parse(**sections):
    """A process that started 1,000 s after the boot."""
    usual = {"stat": f"7 (etcd) S{' 0' * 18} 100000 0", "uptime": "1060.5 1", "host": "Cpus_allowed_list:\t0-63"}
    return parse_usage({kind: {"": text} for kind, text in (usual | sections).items()}, "/d/member/snap/db", "/w")


def test_the_tightest_limits_of_a_cgroup_v2_and_its_parents_apply():
    report = parse(cgroup=CGROUP_V2, online="0-1,4")

    assert (report.usage.cores, report.usage.quota_cores, report.throttled_s) == (3, 0.5, 3)
    assert (report.usage.memory_used, report.usage.memory_limit, report.usage.has_cgroup) == (700, 900, True)


def test_an_unreadable_cgroup_is_not_taken_for_an_unlimited_one():
    assert not parse().usage.has_cgroup


@pytest.mark.parametrize(
    ("at", "cgroup", "task", "expected"),
    [(990, POD, "etcd", True), (100, POD, "etcd", False), (990, POD, "java", False), (990, "/other", "etcd", False)],
)
def test_only_a_kill_of_the_previous_process_counts(at, cgroup, task, expected):
    line = f"[  {at}.5] oom-kill:constraint=CONSTRAINT_MEMCG,task_memcg={cgroup}/cri-a.scope,task={task},pid=5,uid=0"

    assert parse(cgroup=CGROUP_V2, kills=line).usage.was_killed is expected


def test_a_kill_before_a_clean_stop_does_not_count():
    line = f"[  990.5] oom-kill:constraint=CONSTRAINT_MEMCG,task_memcg={POD}/cri-a.scope,task=etcd,pid=5,uid=0"

    assert not parse(cgroup=CGROUP_V2, kills=line, exits="etcd.service: Deactivated successfully.").usage.was_killed


def test_a_missing_ss_is_reported():
    report = parse(listing="sh: ss: not found", sockets="")

    assert (report.sockets, report.sockets_error) == (None, "sh: ss: not found")


@pytest.mark.parametrize(
    ("place", "name"), [("[::ffff:10.0.0.9]:5", "10.0.0.9:5"), ("[fe80::1]%eth0:5", "fe80::1:5"), ("::1:5", "::1:5")]
)
def test_an_address_has_one_spelling(place, name):
    assert socket_name(place) == name


def test_a_process_that_has_just_exited_is_not_running(tmp_path):
    with subprocess.Popen(["true"]) as process:
        server = EtcdServer(name="m1", endpoints=(), pid=str(process.pid))
    host = MemberHost(name="m1", peer_urls=(), data_dir=str(tmp_path))

    assert not read_usage(host, server, UsageQuery(last_exit=True)).is_running
