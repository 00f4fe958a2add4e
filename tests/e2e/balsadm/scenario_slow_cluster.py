"""The scenario of test_interop_slow_cluster.py, run in a sandbox: `python -m ... RELEASE:SEED:CAUSE,... DIRECTORY`."""

import os
import random
import subprocess
import sys
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guard_process import running_guard
from tests.kit.clusters.faults import FaultCluster
from tests.kit.hosts.network import command
from tests.kit.judges import judge
from tests.kit.processes.slow_disk import delayed_syncs
from tests.kit.programs.paced_load import LISTED, WATCHED, WRITTEN
from tests.kit.waiting import wait_until

CAUSES = ("disk-slow", "disk-stalled", "peer-slow", "heavy-reader", "heavy-writer", "watch-leak")
MEMBERS = ("m1", "m2", "m3")
GUARD = ("setsid", sys.executable, "-c", "from balsad.balsadm.cli import main; main()", "guard")


@contextmanager
def load(cluster, kind, *members):
    """The client runs on the first member's host."""
    program = [sys.executable, "-m", "tests.kit.programs.paced_load", kind, str(cluster.authority.file)]
    arguments = ["ip", "netns", "exec", members[0], *program, *map(cluster.client_url, members)]
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, start_new_session=True) as process:
        try:
            assert process.stdout.readline(), f"the {kind} load did not start"
            yield
        finally:
            process.kill()


def plant(cluster, cause, member):
    """The fault as a context manager, and what its finding must be about."""
    pid = cluster.processes[member].pid
    return {
        "disk-slow": (delayed_syncs(pid, 0.2), member),
        "disk-stalled": (delayed_syncs(pid, 600), member),
        "peer-slow": (cluster.network.detour(member, 0.1), member),
        "heavy-reader": (load(cluster, "reader", member), LISTED),
        "heavy-writer": (load(cluster, "writer", member), WRITTEN),
        "watch-leak": (load(cluster, "leak", member), member),
    }[cause]


def causes(*arguments):
    output = balsadm(*arguments, "-w", "json").json
    findings = {(finding["id"], finding["about"]): finding["facts"] for finding in output["findings"]}
    print(time.strftime("%X"), *arguments[:3], findings, output["result"].get("unread") or "", flush=True)
    return findings


def only_causes(keys):
    """A heavy client may also exhaust the CPU."""
    return [key for key in keys if key[0] != "cpu-short"]


def await_cause(expected, timeout_s, *arguments):
    """Returns its facts. No other cause may be named meanwhile; the subject may be unknown at first."""

    def check():
        found = causes(*arguments)
        wrong = {key for key in found if key[0] in CAUSES} - {expected, (expected[0], "")}
        assert not wrong, f"expected {expected}, found {found}"
        return found.get(expected)

    return wait_until(check, f"{arguments[0]} names {expected}", timeout_s=timeout_s, interval_s=2)


def await_recorded(expected, since):
    """Returns a time in a sample of the guard that began after `since` and has the cause."""

    def check():
        output = balsadm("top", "--at=now", "-w", "json").json
        if only_causes((finding["id"], finding["about"]) for finding in output["findings"]) != expected:
            return None
        start, end = (datetime.fromisoformat(output["result"][name]) for name in ("from", "to"))
        return start >= since and (start + (end - start) / 2).isoformat()

    return wait_until(check, lambda: balsadm("top", "--at=now").out, timeout_s=90, interval_s=1)


def check_cause(cluster, cause, member, *, is_balsad):
    fault, about = plant(cluster, cause, member)
    print(f"planting {cause} on {member}", flush=True)
    limit_s = 300 if cause == "peer-slow" else 60
    with fault:
        started = datetime.now(UTC)
        facts = await_cause((cause, about), limit_s, "top")
        assert (datetime.now(UTC) - started).total_seconds() < limit_s
        if is_balsad and "client" in facts:
            assert facts["client"].startswith(f"{cluster.network.addresses[member]}:"), facts
            assert facts["prefix"] == (WATCHED if cause == "watch-leak" else about), facts
        await_cause((cause, about), 60, "doctor", *CAUSES)
        recorded_at = await_recorded([(cause, about)], started)
    cluster.wait_healthy()
    wait_until(lambda: not causes("top"), f"{cause} is over", timeout_s=90)
    return recorded_at, [(cause, about)]


def check_busy(cluster):
    started = datetime.now(UTC)
    with load(cluster, "busy", *MEMBERS):
        assert not causes("top")
        assert not causes("doctor", *CAUSES)
        return await_recorded([], started), []


def start(directory, release):
    program = [sys.executable, "-m", "balsad"] if release == "balsad" else [judge(release)]
    hosts = "".join(f'[clusters.prod.hosts.{name}]\nssh = ""\n' for name in MEMBERS)
    # Linux shares the CPU among sessions, so a client does not starve the members, as if each had its own host.
    cluster = FaultCluster(directory, [["setsid", *program]] * 3, hosts)
    for path in (cluster.target, *map(cluster.data_dir, MEMBERS)):
        command("mount", "-o", "remount,size=1g", str(path))
    os.environ.update(cluster.environment)
    return cluster


def main():
    (release, seed, names), directory = sys.argv[1].split(":"), Path(sys.argv[2])
    order, rng = names.split(","), random.Random(f"{release}:{seed}")
    rng.shuffle(order)
    cluster = start(directory, release)
    if "heavy-reader" in order:
        with load(cluster, "fill", "m1"):
            cluster.wait_healthy()
    with load(cluster, "ordinary", *MEMBERS), running_guard(directory / "state", GUARD):
        history = [
            check_busy(cluster)
            if cause == "none"
            else check_cause(cluster, cause, rng.choice(MEMBERS), is_balsad=release == "balsad")
            for cause in order
        ]
    for name in MEMBERS:
        cluster.stop(name)
    for at, expected in history:
        assert only_causes(causes("top", "--at", at)) == expected


if __name__ == "__main__":
    main()
