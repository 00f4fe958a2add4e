"""Members with a database of four times their memory limit, which a real cgroup enforces.

BALSAD_SIZE_GIB (8) is the size of the database; twice as much disk space is needed. BALSAD_SIZE_RATE (1000)
is the number of updates per second; a new member catches up only if the machine has CPU time to spare at that rate.
With `-s`, each phase prints its duration, the peak anonymous memory of each member and the load generator's report.
"""

from __future__ import annotations

import contextlib
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from balsad.server.proto import rpc_pb2
from tests.kit.clients import kubeload
from tests.kit.clients.v3 import connect
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.processes.cgroups import MemoryGroup, memory_group, peak_memory
from tests.kit.processes.servers import Member, balsad, fetch
from tests.kit.waiting import wait_until

SIZE_GIB = float(os.environ.get("BALSAD_SIZE_GIB", "8"))
PODS = int(SIZE_GIB * kubeload.PODS_PER_GIB)
LIMIT_BYTES = max(512 << 20, int(SIZE_GIB * (1 << 30) / 4))
ANONYMOUS_MIB_MAX = 1.1 * (600 + 300 * PODS / (1 << 20))
"""The aim is 600 MiB plus 300 bytes per key. At 8 GiB, a member that catches up exceeds it by 9 %."""
RATE = int(os.environ.get("BALSAD_SIZE_RATE", "1000"))
LOAD = (f"-rate={RATE}", "-list=20s", "-compact=20s")
SERVE_S = min(60.0, 20 * SIZE_GIB)
PHASE_S = 1800.0
FLAGS = ("--heartbeat-interval=100", "--election-timeout=1000", "--log-level=info", f"--quota-backend-bytes={64 << 30}")


@contextlib.contextmanager
def phase(name: str, groups: list[MemoryGroup]) -> Iterator[dict[str, Any]]:
    """Check the memory of the members during the block. What the block adds to the dict is printed."""
    measurements: dict[str, Any] = {}
    began = time.monotonic()
    with peak_memory(groups) as peaks:
        try:
            yield measurements
        finally:
            print(json.dumps({"phase": name, "seconds": round(time.monotonic() - began)} | measurements), flush=True)
    assert max(peaks) <= ANONYMOUS_MIB_MAX


def status(member: Member) -> rpc_pb2.StatusResponse:
    with connect(member.address) as v3:
        return v3.status()


def metric(member: Member, name: str) -> float:
    """The sum of a metric over its labels."""
    lines = fetch(f"{member.client_url}/metrics")[1].decode().splitlines()
    return sum(float(line.rpartition(" ")[2]) for line in lines if line.startswith((f"{name} ", f"{name}{{")))


def pod_count(member: Member) -> int:
    with connect(member.address) as v3:
        return v3.range(b"/registry/pods/", range_end=b"/registry/pods0", count_only=True, serializable=True).count


def wait_caught_up(learner: Member, leader: Member) -> None:
    """Wait until the learner is less than a second of the load behind."""
    wait_until(
        lambda: status(leader).raftAppliedIndex - status(learner).raftAppliedIndex < RATE,
        lambda: f"the new member catches up\n{learner.logs()}\n{leader.logs()}",
        timeout_s=PHASE_S,
        interval_s=1,
        ignoring=(Exception,),
        process=learner.process,
    )


def hashes(members: Cluster) -> set[tuple[int, int]]:
    results = set()
    for member in members.members.values():
        with connect(member.address) as v3:
            response = v3.call("Maintenance/HashKV", rpc_pb2.HashKVRequest(), rpc_pb2.HashKVResponse, PHASE_S)
            results.add((response.header.revision, response.hash))
    return results


@pytest.mark.real
@pytest.mark.long
@pytest.mark.timeout(7200)
@pytest.mark.soak(release=False)
def test_member_is_filled_killed_and_copied_within_its_memory_limit(tmp_path: Path) -> None:
    program = kubeload.build(tmp_path)
    with (
        memory_group(LIMIT_BYTES) as first,
        memory_group(LIMIT_BYTES) as second,
        cluster(tmp_path, {"m0": first.confine(balsad())}, *FLAGS) as members,
    ):
        member = members.members["m0"]
        load = kubeload.Kubeload(program, member.client_url, PODS)
        assert metric(member, "balsad_memory_limit_bytes") == LIMIT_BYTES

        with phase("fill", [first]):
            load.fill()
        wait_until(lambda: status(member).dbSize >= SIZE_GIB * (1 << 30), "the database has its size")

        with phase("serve", [first]) as measurements:
            with load.running(*LOAD) as report:
                time.sleep(SERVE_S)
            measurements |= report
        assert (report["failed"], report["lost"]) == (0, 0)
        assert report["events"] > 0

        with phase("kill -9", [first]) as measurements:
            with load.running(*LOAD) as report:
                revision = status(member).header.revision
                wait_until(lambda: status(member).header.revision > revision + 3 * RATE, "the load is running")
                member.kill()
                began = time.monotonic()
                member = members.start("m0", member.program)
                member.wait_healthy(PHASE_S)
                measurements["restart_s"] = round(time.monotonic() - began, 1)
            measurements |= report
        assert (report["lost"], pod_count(member)) == (0, PODS)

        with phase("new member", [first, second]) as measurements:
            with load.running(*LOAD) as report:
                learner = members.add("m1", second.confine(balsad()), learner=True)
                wait_caught_up(learner, member)
            measurements |= report
        assert (report["failed"], report["lost"]) == (0, 0)
        assert metric(member, "etcd_network_snapshot_send_success") == 1

        with phase("compare", [first, second]):
            learner_id = members.id_of("m1")
            members.until("the promotion", lambda: "promoted" in members.ctl("member", "promote", learner_id, at="m0"))
            wait_until(lambda: status(learner).raftAppliedIndex == status(member).raftAppliedIndex, "all is applied")
            assert len(hashes(members)) == 1
            assert pod_count(learner) == PODS
