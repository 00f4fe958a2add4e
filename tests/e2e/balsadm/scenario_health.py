"""The scenarios of test_interop_health.py, run in a sandbox: `python -m ... SCENARIO:RELEASE DIRECTORY`."""

from __future__ import annotations

import os
import random
import sys
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clusters import faults
from tests.kit.clusters.faults import FAULTS, FaultCluster
from tests.kit.judges import judge
from tests.kit.real import etcd_34
from tests.kit.waiting import assert_eventually_equal, wait_until


def status() -> Any:
    return balsadm("status", "-w", "json").json


def summary() -> tuple[object, ...]:
    """Exit code, cluster state, unhealthy members and root causes."""
    output = status()
    members = output["result"].get("members", ())
    unhealthy = {member["name"]: member["health"] for member in members if member["health"] != "healthy"}
    causes = [(finding["id"], finding["about"]) for finding in output["findings"] if "cause" not in finding]
    if os.environ.get("HEALTH_TRACE"):
        print(output["code"], output["result"].get("state"), unhealthy, causes, flush=True)
    return output["code"], output["result"].get("state"), unhealthy, causes


def start(directory: Path, programs: Sequence[Sequence[str]]) -> FaultCluster:
    cluster = FaultCluster(directory, programs)
    os.environ.update(cluster.environment)
    wait_until(lambda: balsadm("backup", "run").code == 0, "a backup succeeds", interval_s=1)
    return cluster


def check_faults(cluster: FaultCluster, names: Iterable[str]) -> None:
    for name in names:
        print(name, flush=True)
        fault = FAULTS[name]
        assert_eventually_equal(summary, (0, "well", {}, []), interval_s=0.5)
        with fault.inject(cluster):
            expected = (fault.exit_code, fault.state, fault.health, [fault.finding])
            assert_eventually_equal(summary, expected, interval_s=0.5)
    assert_eventually_equal(summary, (0, "well", {}, []), interval_s=0.5)


def matrix(directory: Path, program: Sequence[str]) -> None:
    check_faults(start(directory, [program] * 3), FAULTS)


def auth_and_learner(directory: Path, program: Sequence[str]) -> None:
    cluster = start(directory, [program] * 3)
    cluster.add_learner("m4", program)
    cluster.enable_auth()
    check_faults(cluster, ("partitioned", "frozen", "quota-full"))
    with faults.partitioned(cluster, "m4"):
        assert_eventually_equal(
            summary, (1, "degraded", {"m4": "partitioned"}, [("member-down", "m4")]), interval_s=0.5
        )


def can_lose(directory: Path, program: Sequence[str]) -> None:
    """After random faults, kill as many healthy members as `status` allows. A write must still succeed."""
    cluster = start(directory, [program] * 5)
    rng = random.Random(36)
    kinds = (faults.stopped, faults.frozen, faults.partitioned, faults.partitioned_one_way)
    for count in (1, 0, 1, 2):
        wait_until(lambda: status()["result"].get("state") == "well", "the cluster is healthy", interval_s=0.5)
        with ExitStack() as stack:
            for name in rng.sample(sorted(cluster.programs), count):
                stack.enter_context(rng.choice(kinds)(cluster, name))
            # The first report that promises anything counts: it must be true even before timeouts have expired.
            report = wait_until(lambda: (r := status()["result"]).get("may_fail", 0) >= 2 - count and r["leader"] and r)
            healthy = [member["name"] for member in report["members"] if member["health"] == "healthy"]
            killed = rng.sample(healthy, report["may_fail"])
            print(f"{count} faults, healthy {healthy}, killing {killed}", flush=True)
            if killed:
                stack.enter_context(faults.stopped(cluster, *killed))
            cluster.put(next(name for name in healthy if name not in killed), b"after", b"the failures")


def main() -> None:
    scenario, _, release = sys.argv[1].partition(":")
    if release == "balsad":
        program = [sys.executable, "-m", "balsad"]
    else:
        program = [etcd_34() if release == "3.4" else judge(release)]
    {"matrix": matrix, "auth-and-learner": auth_and_learner, "can-lose": can_lose}[scenario](Path(sys.argv[2]), program)


if __name__ == "__main__":
    main()
