"""The long tests, run part by part: `make soak`, or `make soak ARGS='nemesis fuzz'` for some of them.

    make soak ARGS=release                      the parts `release-*`: each scenario that CI leaves out, once
    make soak ARGS=--list                       list the parts, with descriptions and estimated durations
    make soak ARGS='simulation -- -k 1234'      pass the arguments after `--` to pytest

The other parts form the full soak: all variants, many seeds, and the runs whose subject is duration or size.

A failed part does not prevent the next from running. The output ends with the failures, each with a command that reruns
it. Property tests draw new examples from the seed in that command; other tests print their seeds above.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parent.parent
RELEASE: Final = "release"
INTERRUPTED: Final = 2
"""pytest's exit status after Ctrl-C."""
NO_TESTS: Final = 5
"""pytest's exit status if its arguments select no test."""
PASSED: Final = "passed"
NOTHING_TO_RUN: Final = "nothing to run"
FAILED: Final = re.compile(r"^(?:FAILED|ERROR) (\S+::.+?)(?: - .*)?$")


@dataclass(frozen=True)
class Part:
    """Tests that are run together."""

    name: str
    description: str
    minutes: int
    """Approximate duration on two idle cores."""
    tests: tuple[str, ...]
    options: tuple[str, ...] = ()
    """Additional pytest options."""
    workers: int = 2
    """Parallel workers. Use 1 if the tests check members' timing or one test uses all cores."""
    rounds: int = 1
    """How many times it is run, each time with another seed."""
    tier: str = "1"
    """The value of BALSAD_SOAK. See tests/kit/tiers.py."""


@dataclass(frozen=True)
class Outcome:
    """How a part ended."""

    part: Part
    status: int
    """pytest's exit status."""
    seconds: float
    failed: tuple[str, ...]
    """For each failed test, the command that runs it again."""
    skipped: tuple[str, ...]
    """pytest's line for each reason that tests were skipped for."""

    @property
    def result(self) -> str:
        """A release part has passed only if none of its tests was skipped."""
        if self.status == 0:
            return "INCOMPLETE" if self.skipped and self.part.tier == RELEASE else PASSED
        return {INTERRUPTED: "interrupted", NO_TESTS: NOTHING_TO_RUN}.get(self.status, "FAILED")


def _release_parts(*rows: tuple[str, str, int, tuple[str, ...]]) -> Iterator[Part]:
    """Each part has the soak tests below its paths that no earlier part has, so the last one takes all that remain."""
    taken: list[str] = []
    for name, description, minutes, paths in rows:
        options = ("-m", "soak and not soak(release=False)", *(f"--ignore={path}" for path in taken))
        yield Part(f"{RELEASE}-{name}", description, minutes, paths, options, workers=3, tier=RELEASE)
        taken += paths


PARTS: Final = (
    *_release_parts(
        ("disasters", "bare `balsadm recover` in each disaster; the random operator's regression seeds", 14, (
            "tests/e2e/operator/test_operator_first_use.py",
            "tests/e2e/operator/test_operator_disasters.py",
            "tests/robustness/random_operator/test_operator_random.py",
        )),
        ("installations", "every operation on every installation; needs Docker, Compose, sudo and make dist", 22, (
            "tests/e2e/operator/test_operator_installations.py",
            "tests/e2e/operator/test_operator_supervisors.py",
        )),
        ("kubeadm", "rarer disasters on three control planes; needs the Kubernetes programs of .ci/run", 16, (
            "tests/e2e/operator/test_operator_control_planes.py",
        )),
        ("pods", "repairs and refusals in StatefulSets; needs the Kubernetes node of .ci/run", 20, (
            "tests/e2e/operator/test_operator_pods.py",
        )),
        ("power", "a power cut after each step of each operation, on one host and on all", 15, (
            "tests/e2e/operator/test_operator_power.py",
            "tests/integration/balsadm/operations/test_interop_lost_work_files.py",
        )),
        ("hosts", "membership, certificates, upgrades and protection on systemd hosts", 35, ("tests/e2e/operator",)),
        ("patroni", "restores and rebuilds under Patroni with a lagging standby; needs PostgreSQL", 20, (
            "tests/integration/balsadm/history/test_interop_patroni_matrix.py",
            "tests/integration/balsadm/history/test_interop_patroni.py",
        )),
        ("balsadm", "repairs, backups and guards with real processes", 10, ("tests/integration/balsadm",)),
        ("other", "the server, the clients, the packages and the simulator", 24, ("tests",)),
    ),
    Part("storage", "power loss in the database, the WAL and a whole member; files verified by bbolt's checker", 15, (
        "tests/robustness/property/test_property_bolt_power_cut.py",
        "tests/robustness/property/test_property_wal_power_cut.py",
        "tests/robustness/faults/test_interop_power_cut.py",
        "tests/integration/server/storage/test_storage_bolt_real.py",
    )),
    Part("properties", "property and model tests with new examples, ten rounds", 30, (
        "tests/robustness/property",
        "tests/unit",
    ), ("-m", "hypothesis"), rounds=10),
    Part("installed", "pip install, compiled and uncompiled, from a checkout and from the sdist", 5, (
        "tests/e2e/packaging/test_interop_installed.py",
        "tests/e2e/dist/test_installers.py",
        "tests/e2e/packaging/test_interop_balsadm_package.py",
    ), workers=1),
    Part("kubernetes", "Kubernetes' storage tests, and API servers with custom resources", 25, (
        "tests/integration/kubernetes/test_interop_kubernetes.py",
        "tests/integration/kubernetes/test_interop_kubernetes_objects.py",
        "tests/integration/kubernetes/test_interop_kubernetes_full.py",
    ), workers=1),
    Part("overload", "an overload and a Kubernetes API server under real memory limits", 20, (
        "tests/integration/server/transport/test_interop_overload.py",
        "tests/integration/kubernetes/test_interop_kubernetes_memory.py",
    ), workers=1),
    Part("growth", "an hour of churn on three members, a guard and a proxy; a million ended watches", 80, (
        "tests/integration/server/core/test_interop_growth.py",
    ), ("-s",), workers=1),
    Part("past", "the history of 200,000 keys with 1,000,000 versions, and a backup of 1,000,000 keys", 5, (
        "tests/integration/balsadm/history/test_interop_history_size.py",
        "tests/integration/balsadm/backup/test_interop_backup_size.py",
    ), workers=1),
    Part("follow", "continuous backup: loss of all disks under load, injected faults, a million changes", 60, (
        "tests/integration/balsadm/backup/test_interop_follow_disaster.py",
        "tests/robustness/faults/test_interop_follow_faults.py",
        "tests/integration/balsadm/backup/test_interop_changes_size.py",
    ), workers=1),
    Part("moments", "point-in-time recovery to 100 random times in an hour of changes", 65, (
        "tests/integration/balsadm/backup/test_interop_follow_hour.py",
    ), workers=1),
    Part("restores", "1,000 seeds of random backups, restores and damaged files, and injected faults", 45, (
        "tests/robustness/models/test_timelines_model.py",
        "tests/integration/balsadm/backup/test_interop_restore_story.py",
    )),
    Part("year", "300 seeds of two guards with changes of keys, secrets and hosts; their requests", 120, (
        "tests/robustness/models/test_backup_year.py",
        "tests/integration/balsadm/backup/test_interop_backup_requests.py",
    )),
    Part("health", "the fault matrix of `balsadm status` on each etcd release and on balsad", 30, (
        "tests/e2e/balsadm/test_interop_health.py",
    ), workers=1),
    Part("slow", "six causes of a slow cluster on etcd 3.5, 3.7 and balsad; a week of samples", 25, (
        "tests/e2e/balsadm/test_interop_slow_cluster.py",
        "tests/unit/balsadm/performance/test_performance_store.py",
    ), workers=1),
    Part("busy", "an hour of a busy, healthy cluster, in which no resource may be called short", 62, (
        "tests/integration/balsadm/performance/test_interop_busy_hour.py",
    ), workers=1),
    Part("differential", "100,000 random requests to each kind of mixed cluster; the etcd bugs that they avoid", 15, (
        "tests/integration/server/core/test_interop_apply_differential.py",
        "tests/integration/server/core/test_interop_etcd_bugs.py",
    ), workers=1),
    Part("kills", "200 rounds of kill -9 and SIGSTOP on a member under load", 20, (
        "tests/robustness/nemesis/test_nemesis_single.py",
    ), workers=1),
    Part("nemesis", "three members in network namespaces: each fault, then ten minutes of random faults", 15, (
        "tests/robustness/nemesis/test_nemesis_faults.py",
    ), workers=1),
    Part("clients", "an hour of locks, watches and writes while members fail; web servers and pools", 65, (
        "tests/robustness/nemesis/test_nemesis_clients.py",
        "tests/integration/client/test_interop_services.py",
        "tests/integration/client/test_client_interactive.py",
        "tests/integration/testing/test_testing_members.py",
    ), workers=1),
    Part("releases", "mixed clusters with each etcd release: failover, replacement, upgrade and downgrade", 15, (
        "tests/integration/server/peer/test_interop_releases.py",
        "tests/integration/server/core/test_interop_v2_keys_block_join.py",
    ), workers=1),
    Part("repairs", "each balsadm recover scenario on each release line, killed at each point of each step", 60, (
        "tests/integration/balsadm/operations/test_interop_recover_killed.py",
        "tests/integration/balsadm/operations/test_interop_recover_member.py",
        "tests/integration/balsadm/operations/test_interop_recover_quorum.py",
        "tests/integration/balsadm/operations/test_interop_recover_space.py",
        "tests/integration/balsadm/operations/test_interop_recover_only.py",
        "tests/integration/balsadm/operations/test_interop_patroni_majority.py",
        "tests/e2e/balsadm/test_interop_recover_ssh.py",
        "tests/e2e/balsadm/test_interop_recover_containers.py",
        "tests/e2e/operator/test_operator_disasters.py",
        "tests/e2e/operator/test_operator_schedule.py",
        "tests/integration/balsadm/operations/test_interop_recover_print.py",
        "tests/integration/balsadm/operations/test_interop_recover_refusals.py",
        "tests/integration/balsadm/doctor/test_interop_balsadm_doctor.py",
        "tests/integration/balsadm/demo/test_interop_demo.py",
    ), workers=1),
    Part("power", "a power cut after each step of each operation, on etcd 3.5, 3.7 and balsad", 60, (
        "tests/e2e/operator/test_operator_power.py",
    )),
    Part("guard", "automatic repairs: 20,000 simulated fault scenarios, and fault sequences on real clusters", 90, (
        "tests/robustness/models/test_guard_model.py",
        "tests/e2e/balsadm/test_interop_guard_actions.py",
        "tests/integration/balsadm/guard/test_interop_guard_certificate.py",
    ), workers=1),
    Part("alerts", "one alert and one resolution for each fault, and none in an hour of a healthy cluster", 75, (
        "tests/e2e/balsadm/test_interop_guard_alerts.py",
        "tests/integration/balsadm/guard/test_interop_balsadm_guard.py",
    ), workers=1),
    Part("upgrades", "3.5 to 3.7 and back, to balsad and back, with crashes, a lost host and kills at each step", 30, (
        "tests/e2e/operator/test_operator_upgrade.py",
    ), workers=1),
    Part("installations", "every operation on every installation; needs Docker, Compose, sudo and make dist", 40, (
        "tests/e2e/operator/test_operator_installations.py",
        "tests/e2e/operator/test_operator_first_use.py",
        "tests/e2e/operator/test_operator_host_model.py",
        "tests/e2e/operator/test_operator_supervisors.py",
    ), workers=1),
    Part("operator", "random commands, unseen changes and faults: 1,000 seeds on thread hosts, 10 on real ones", 90, (
        "tests/robustness/random_operator/test_operator_random.py",
    ), workers=4),
    Part("sabotage", "each step of each operation, on each host, silently does nothing", 10, (
        "tests/robustness/random_operator/test_operator_sabotage.py",
    ), workers=2),
    Part("pods", "repairs, refusals and random faults in StatefulSets; needs the Kubernetes node of .ci/run", 100, (
        "tests/e2e/operator/test_operator_pods.py",
    ), workers=1),
    Part("protect", "balsadm protect under systemd, and its manifests on the Kubernetes node of .ci/run", 15, (
        "tests/e2e/operator/test_operator_protect.py",
    ), workers=1),
    Part("bench", "the Kubernetes benchmark, at a small size", 5, (
        "tests/integration/bench/test_bench_run.py",
    )),
    Part("size", "8 GiB under a memory limit of 2 GiB, and balsadm at that size; needs 35 GB of disk space", 60, (
        "tests/integration/server/core/test_interop_memory_limit.py",
        "tests/integration/balsadm/backup/test_interop_balsadm_size.py",
    ), ("-s",), workers=1),
    Part("leases", "a lease checkpoint that a real etcd leader writes after five minutes", 6, (
        "tests/integration/server/core/test_interop_lease_checkpoints.py",
    )),
    Part("streams", "a range of 100,000 objects of 2 kB as a stream, and the member's memory", 3, (
        "tests/integration/server/api/test_interop_range_stream.py",
    ), workers=1),
    Part("pages", "the web UI at 1,000,000 keys, on balsad and on a real etcd; the dashboard's queries", 10, (
        "tests/integration/balsadm/ui/test_interop_ui_size.py",
        "tests/e2e/packaging/test_interop_dashboard.py",
    ), workers=1),
    Part("tools", "etcdctl compared with the real binaries, on balsad and on real servers", 10, (
        "tests/integration/ctl/test_interop_etcdctl.py",
        "tests/integration/ctl/test_interop_etcdctl_v2.py",
        "tests/integration/ctl/test_interop_etcdctl_waiting.py",
        "tests/e2e/operator/test_operator_flows.py",
    )),
    Part("reference", "the single-server tests, run against the real etcd", 5, (
        "tests/integration/server/auth/test_interop_auth_identity.py",
        "tests/integration/server/auth/test_interop_auth_matrix.py",
        "tests/integration/server/api/test_interop_concurrency.py",
        "tests/integration/server/api/test_interop_gateway.py",
        "tests/integration/server/membership/test_interop_learners.py",
        "tests/integration/server/membership/test_interop_member_add_reads.py",
        "tests/integration/server/membership/test_interop_member_refusals.py",
        "tests/integration/server/membership/test_interop_membership.py",
        "tests/integration/server/observe/test_interop_metrics.py",
        "tests/integration/server/api/test_interop_pprof.py",
        "tests/integration/server/observe/test_interop_raft_log.py",
        "tests/integration/server/transport/test_interop_rejections.py",
        "tests/integration/server/transport/test_interop_revocation.py",
        "tests/integration/server/api/test_interop_slow_watchers.py",
        "tests/integration/server/config/test_interop_start_flags.py",
        "tests/integration/server/api/test_interop_v2.py",
    )),
    Part("proxy", "gRPC proxies whose members are killed one after the other", 2, (
        "tests/integration/server/proxy/test_interop_grpc_proxy_leasing.py",
        "tests/integration/server/proxy/test_interop_grpc_proxy_watch.py",
    ), workers=1),
    Part("fuzz", "random input for every decoder, FUZZ_SECONDS (120) each", 45, ("tests/robustness/fuzz",), (
        # It would retain every line that a member logs, which distorts the measurement of the member's memory.
        "-p", "no:logging",
    )),
    Part("lifecycle", "certificate renewals and rolling restarts on systemd hosts, for each layout and server", 60, (
        "tests/e2e/operator/test_operator_lifecycle.py",
        "tests/e2e/operator/test_operator_guarantees.py",
    ), workers=1),
    Part("membership", "creating, growing, shrinking and moving clusters on systemd hosts, for each server", 45, (
        "tests/e2e/operator/test_operator_membership.py",
    ), workers=1),
    Part("simulation", "2,000 seeds of whole clusters in simulated time", 120, ("tests/robustness/simulation",)),
)  # fmt: skip


def run(part: Part, position: str, options: list[str]) -> Outcome:
    """Run a part and stream pytest's output."""
    print(f"\n=== {position}: {part.name}: {part.description}; about {part.minutes} minutes", flush=True)
    start = time.monotonic()
    status = 0
    failed: dict[str, None] = {}
    skipped: list[str] = []
    for _ in range(part.rounds):
        round_status, rerun_commands, skipped = _run_once(part, options)
        failed.update(dict.fromkeys(rerun_commands))
        status = status or round_status
        if round_status == INTERRUPTED:
            status = round_status
            break
    return Outcome(part, status, time.monotonic() - start, tuple(failed), tuple(skipped))


def _run_once(part: Part, options: list[str]) -> tuple[int, list[str], list[str]]:
    """pytest's exit status, the commands that run the failed tests again, and the lines about skipped tests."""
    seed = random.SystemRandom().randrange(1 << 32)
    parallel = ["-n", str(part.workers), "--dist", "worksteal"] if part.workers > 1 else []
    common_options = ["--timeout=7200", f"--hypothesis-seed={seed}"]
    command = [sys.executable, "-m", "pytest", *part.tests, *common_options, "--durations=5", *parallel, *part.options]
    failed: list[str] = []
    skipped: list[str] = []
    with subprocess.Popen(
        [*command, "-rfEs", *options],
        cwd=ROOT,
        env={**os.environ, "BALSAD_SOAK": part.tier},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    ) as process:
        assert process.stdout is not None
        line = b""
        # Read chunks rather than lines, so that pytest's progress dots appear immediately.
        while chunk := _read(process.stdout.fileno()):
            sys.stdout.buffer.write(chunk)
            sys.stdout.buffer.flush()
            *complete_lines, line = (line + chunk).split(b"\n")
            texts = [text.decode(errors="replace") for text in complete_lines]
            failed += [match[1] for text in texts if (match := FAILED.match(text))]
            skipped += [text for text in texts if text.startswith("SKIPPED [")]
    rerun = f"BALSAD_SOAK={part.tier} {shlex.quote(sys.executable)} -m pytest {' '.join(common_options)}"
    return process.returncode, [f"{rerun} {shlex.quote(name)}" for name in failed], skipped


def _read(descriptor: int) -> bytes:
    while True:
        try:
            return os.read(descriptor, 1 << 16)
        except KeyboardInterrupt:
            pass  # pytest also receives the interrupt and exits


def main(arguments: list[str]) -> int:
    separator = arguments.index("--") if "--" in arguments else len(arguments)
    options = arguments[separator + 1 :]
    parser = argparse.ArgumentParser(prog="make soak", usage="make soak ARGS='[--list] [PART ...] [-- PYTEST ...]'")
    names = [RELEASE, *(part.name for part in PARTS)]
    parser.add_argument("--list", action="store_true", help="list the parts and their estimated durations")
    parser.add_argument("part", nargs="*", help=", ".join(names))
    parsed = parser.parse_args(arguments[:separator])
    unknown = [name for name in parsed.part if name not in names]
    if unknown:
        parser.error(f"unknown part {unknown[0]}; choose from {', '.join(names)}")
    parts = [part for part in PARTS if not parsed.part or {part.name, part.tier} & set(parsed.part)]
    if parsed.list:
        for part in parts:
            print(f"{part.name:21} {part.minutes:4} min  {part.description}")
        return 0
    outcomes: list[Outcome] = []
    for number, part in enumerate(parts, 1):
        outcomes.append(run(part, f"part {number} of {len(parts)}", options))
        if outcomes[-1].status == INTERRUPTED:
            break
    print()
    for outcome in outcomes:
        print(f"{outcome.part.name:21} {outcome.result} in {outcome.seconds / 60:.1f} min")
        for line in (*outcome.failed, *outcome.skipped):
            print(f"    {line}")
    return int(any(outcome.result not in (PASSED, NOTHING_TO_RUN) for outcome in outcomes))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
