"""The recovery benchmark: balsadm beside the guide's procedure as a script. `python -m bench.recovery --help`.

Both repair the same failure of three members of real etcd on systemd hosts. They run on the first member's host,
without any setup, and reach the others over real ssh. The clock stops when every affected member serves the last key;
for a backup, when the command ends. The first write is timed too. Each result is printed as soon as it is known: as a
line of JSON on standard output, and as text on standard error.
The data has values of 10 kB, or with --keys small ones with history and leases. --rtt-ms separates the hosts.
It needs root, systemd and sshd. With --pods, the members are those of a StatefulSet instead (pods.py).
"""

from __future__ import annotations

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Final

from bench.harness import contenders
from bench.harness.contenders import COMPILED, ROOT, UNCOMPILED
from bench.loads.connection import LoadError
from bench.recovery import pods as recovery_pods
from bench.recovery.copies import measure_copies
from bench.recovery.cost import Cost, measure_command, print_result
from bench.recovery.site import DATA_DIR, Site, accepts_write_at, open_site, put_keys, serves_at, write_snapshot
from bench.recovery.small_keys import KEY_BYTES, put_small_keys, write_small_keys
from tests.kit.hosts.systemd_hosts import SystemdHost
from tests.kit.judges import LINES, find, newest
from tests.kit.processes import sandbox

_REBOOTED_ROWS: Final = ("quorum-rebooted", "quorum-outage-rebooted")
"""The survivor's etcd has been started again without a quorum, as after a power cut, and answers no request."""
ROWS: Final = (
    *("backup", "member", "member-outage", "restore-backup", "restore-file", "quorum", "quorum-outage"),
    *_REBOOTED_ROWS,
    *("healthy", "restore-serving", "space", "upgrade"),
)
"""In the order in which they run."""
_RECOVER_ROWS: Final = {
    "member": ("member", 2, ("member", "m3")),
    "member-outage": ("member", 2, ()),
    "quorum": ("quorum", 1, ("quorum",)),
    "quorum-outage": ("quorum", 1, ()),
    "quorum-rebooted": ("quorum", 1, ("quorum",)),
    "quorum-outage-rebooted": ("quorum", 1, ()),
}
"""The script's procedure, the number of members that keep their data, and the arguments of `balsadm recover`."""
_MAIN: Final = "import sys; from balsad.balsadm.cli import main; sys.exit(main())"
_NOTICED_S: Final = 3.0
"""Until the other members have noticed a failure."""
_CONNECTED_S: Final = 6.0
"""etcd accepts a change of members only after its peers have been connected for 5 s."""


class Benchmark:
    """One run of the rows at one size. Each leaves a healthy cluster for the next. All methods raise LoadError."""

    def __init__(
        self,
        site: Site,
        balsadm: Sequence[str],
        snapshot: Path,
        *,
        host: SystemdHost | None,
        fill: Callable[[str], None] | None,
    ) -> None:
        """The commands run on `host`, or else on a machine without a member.

        `fill` writes through the API at an address, on top of the snapshot, before each row of a lost majority.
        """
        self._host, self._fill = host, fill
        self._site, self._balsadm, self._snapshot = site, balsadm, snapshot
        self._work, self._target = site.files / "operator", site.files / "target"
        self._has_backup = self._reboots_survivor = False
        shutil.rmtree(self._target, ignore_errors=True)
        self._target.mkdir()
        self._restore_by_hand = self._by_hand(site.hosts, "restore", str(snapshot))

    def measure(self, row: str) -> tuple[Cost, Cost]:
        """By hand, and with balsadm."""
        hosts, target = self._site.hosts, f"--target={self._target}"
        self._reboots_survivor = row in _REBOOTED_ROWS
        if row == "backup":
            self._has_backup = True
            return self._by_hand((), "backup"), self._with_balsadm((), "backup", "run", target)
        if row in _RECOVER_ROWS:
            procedure, survivors, arguments = _RECOVER_ROWS[row]
            lost = hosts[survivors:]
            if self._fill is not None:
                self._by_hand(hosts, "restore", str(self._snapshot))
                self._fill(hosts[0].address)
            # `recover --yes` does not accept that writes may be lost, so the bare command is confirmed at its prompt.
            # That asks for the cluster's name, if it has one.
            typed = "prod\n" if self._host is None else "yes\n"
            return self._by_hand(lost, procedure), self._with_balsadm(lost, "recover", *arguments, typed=typed)
        if row == "healthy":
            return self._by_hand((), "check"), self._with_balsadm((), "recover")
        if row == "restore-serving":
            return self._restore_serving()
        if row == "space":
            return self._free_space()
        if row == "upgrade":
            return self._upgrade()
        if row == "restore-file":
            return self._restore_by_hand, self._with_balsadm(hosts, "restore", str(self._snapshot), "--yes")
        if not self._has_backup:
            self._with_balsadm((), "backup", "run", target)
        return self._restore_by_hand, self._with_balsadm(hosts, "restore", "latest", target, "--yes")

    def _restore_serving(self) -> tuple[Cost, Cost]:
        """Undo a deletion. balsadm has to compare all keys, to state what is lost."""
        self._site.delete_keys()
        by_hand = self._by_hand((), "replace", str(self._snapshot), serves=self._all_serve)
        self._site.delete_keys()
        return by_hand, self._with_balsadm((), "restore", str(self._snapshot), "--yes", serves=self._all_serve)

    def _free_space(self) -> tuple[Cost, Cost]:
        writes = partial(accepts_write_at, self._site.hosts[0].address)
        self._start_over()
        self._site.raise_space_alarm()
        by_hand = self._by_hand((), "space", serves=writes)
        self._start_over()
        self._site.raise_space_alarm()
        return by_hand, self._with_balsadm((), "recover", "space", "--yes", "--accept-risk", serves=writes)

    def _upgrade(self) -> tuple[Cost, Cost]:
        """From the series before the measured one. Neither side observes the first member for a while."""
        site, new = self._site, self._site.etcd
        if (old := find(LINES[LINES.index(new.name.rpartition(".")[0]) - 1], "etcd")) is None:
            raise LoadError("the row upgrade needs the previous series of etcd; run `make etcds`")
        self._start_over(Path(old).parent)
        by_hand = self._by_hand((), "upgrade", str(new))
        self._start_over(Path(old).parent)
        upgrade = shlex.join([*self._balsadm, "upgrade", "--yes", "--observe=0s"])
        ours = self._run_balsadm(["sh", "-c", f"{upgrade} --to {new}/etcd && {upgrade} --finalize"], ())
        self._start_over(site.etcd)
        return by_hand, ours

    def _start_over(self, etcd: Path | None = None) -> None:
        """Restore the snapshot; with `etcd`, on that release."""
        if etcd is not None:
            self._site.install(etcd)
        self._by_hand(self._site.hosts, "restore", str(self._snapshot))
        time.sleep(_CONNECTED_S)

    def _all_serve(self) -> bool:
        return all(serves_at(host.address) for host in self._site.hosts)

    def _by_hand(self, lost: Sequence[SystemdHost], *arguments: str, serves: Callable[[], bool] | None = None) -> Cost:
        self._clean()
        return self._time(["sh", str(ROOT / "bench/recovery/by_hand.sh"), *arguments], lost, serves=serves)

    def _with_balsadm(
        self, lost: Sequence[SystemdHost], *arguments: str, typed: str = "", serves: Callable[[], bool] | None = None
    ) -> Cost:
        return self._run_balsadm([*self._balsadm, *arguments], lost, typed, serves)

    def _run_balsadm(
        self,
        command: Sequence[str],
        lost: Sequence[SystemdHost],
        typed: str = "",
        serves: Callable[[], bool] | None = None,
    ) -> Cost:
        self._clean()
        if self._host is None:
            self._describe_cluster()
        return self._time(command, lost, typed, serves)

    def _describe_cluster(self) -> None:
        """Write a cluster file, and let balsadm record the members, as any earlier command would have."""
        endpoints = json.dumps([f"http://{host.address}:2379" for host in self._site.hosts])
        (self._work / "clusters.toml").write_text(f'default = "prod"\n[clusters.prod]\nendpoints = {endpoints}\n')
        subprocess.run([*self._balsadm, "status"], env=self._environment(), capture_output=True)

    def _clean(self) -> None:
        self._site.remove_leftovers()
        shutil.rmtree(self._work, ignore_errors=True)
        self._work.mkdir()

    def _environment(self) -> dict[str, str]:
        kept = {name: value for name, value in os.environ.items() if name in ("PATH", "PYTHONPATH")}
        if self._host is None:
            kept["BALSAD_CONFIG"] = str(self._work / "clusters.toml")
        else:
            kept["HERE"] = self._host.address
        return kept | {
            "HOME": str(self._work),
            "BALSAD_STATE_DIR": str(self._work / "state"),
            "ADDRESSES": " ".join(host.address for host in self._site.hosts),
            "INITIAL_CLUSTER": self._site.initial_cluster,
            "DATA_DIR": DATA_DIR,
        }

    def _time(
        self,
        command: Sequence[str],
        lost: Sequence[SystemdHost],
        typed: str = "",
        serves: Callable[[], bool] | None = None,
    ) -> Cost:
        """`serves` stops the clock if no member is lost. Without it, the end of the command does."""
        if len(lost) == 1:
            time.sleep(_CONNECTED_S)
        self._site.erase(lost)
        if self._reboots_survivor and len(lost) < len(self._site.hosts):
            self._site.reboot(self._site.hosts[0])
        if 0 < len(lost) < len(self._site.hosts):
            time.sleep(_NOTICED_S)
        # A read that waits at a survivor would delay its stop, so the lost members are asked first.
        affected = self._site.hosts[::-1] if len(lost) > 1 else lost
        has_service = (lambda: all(serves_at(host.address) for host in affected)) if lost else serves
        log = self._site.directory.parent / "commands.log"
        writes = partial(accepts_write_at, self._site.hosts[0].address) if len(lost) > 1 else None
        environment = self._environment()
        if self._host is not None:
            variables = (f"{name}={value}" for name, value in environment.items())
            command = self._host.command("env", f"--chdir={self._work}", *variables, *command)
        return measure_command(command, self._work, environment, log, has_service, typed, accepts_write=writes)


def _etcd(options: argparse.Namespace) -> str | None:
    return find("3.5", "etcd") if options.long_wal else newest("etcd")


def _write_data(options: argparse.Namespace, snapshot: Path) -> Callable[[str], None] | None:
    """Write the snapshot. With --long-wal it is empty, and the result writes the data through the API."""
    size_bytes = int(options.gib[0] * 2**30)
    if options.long_wal:
        write_snapshot(snapshot, 0)
        if options.keys:
            return partial(put_small_keys, count=options.keys[0])
        return partial(put_keys, size_bytes=size_bytes)
    if options.keys:
        write_small_keys(snapshot, options.keys[0])
    else:
        write_snapshot(snapshot, size_bytes)
    return None


def _run_size(options: argparse.Namespace) -> None:
    """Inside the sandbox. Raises LoadError."""
    (gib,), directory, etcd = options.gib, Path(options.inside), Path(_etcd(options) or "").parent
    os.environ["PATH"] = f"{etcd}:{os.environ['PATH']}"
    with open_site(directory, etcd, max(2 << 30, int(gib * 2**31)), options.rtt_ms / 1000) as site:
        if options.copies:
            measure_copies(site, shlex.split(options.balsadm), gib)
            return
        snapshot, host = site.files / "snapshot.db", None if options.other_host else site.hosts[0]
        fill, build = _write_data(options, snapshot), options.build
        if options.keys:
            build += f", {options.keys[0]:,} small keys"
        if options.rtt_ms:
            build += f", {options.rtt_ms} ms between hosts"
        if options.long_wal:
            build += ", with as much WAL"
        if options.other_host:
            build += ", from another host"
        for _ in range(options.runs):
            benchmark = Benchmark(site, shlex.split(options.balsadm), snapshot, host=host, fill=fill)
            for row in (row for row in ROWS if row in (options.row or ROWS)):
                print_result(row, gib, build, etcd.name, *benchmark.measure(row))


def _run_in_pods(options: argparse.Namespace) -> None:
    """On the Kubernetes node. Raises LoadError."""
    (gib,), build = options.gib, f"{options.build}{recovery_pods.IN_PODS}"
    with recovery_pods.open_benchmark(Path(options.inside), shlex.split(options.balsadm), gib) as benchmark:
        for row in (row for row in recovery_pods.ROWS if row in (options.row or ROWS)):
            print_result(row, gib, build, benchmark.release, *benchmark.measure(row))


def _parse(arguments: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.recovery", description=__doc__)
    parser.add_argument("--gib", type=float, action="append", help="database size; repeatable (default: 0.6)")
    parser.add_argument("--keys", type=int, action="append", help="instead of --gib, this many small keys; repeatable")
    parser.add_argument("--rtt-ms", type=int, default=0, help="the round-trip time between two hosts (default: 0)")
    parser.add_argument("--pods", action="store_true", help="in a StatefulSet, beside kubectl (default size: 1 GiB)")
    parser.add_argument("--copies", action="store_true", help="instead, the check and the comparison of old copies")
    parser.add_argument(
        "--long-wal", action="store_true", help="a lost majority of etcd 3.5, whose WAL has all the data"
    )
    parser.add_argument("--other-host", action="store_true", help="run on a machine without a member")
    parser.add_argument("--row", choices=ROWS, action="append", help="repeatable (default: all)")
    parser.add_argument("--runs", type=int, default=1, help="of each row on systemd hosts (default: 1)")
    parser.add_argument("--build", default=COMPILED, help=f"{COMPILED}, {UNCOMPILED}, or the label of --balsadm")
    parser.add_argument("--balsadm", help="the command of an installed balsadm, in place of the checkout's")
    parser.add_argument("--directory", help="needs ten times the database size (default: the temporary directory)")
    parser.add_argument("--log", help="a file for the output of the measured commands")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    options = parser.parse_args(arguments)
    if options.runs < 1 or (options.runs > 1 and (options.pods or options.copies)):
        parser.error("--runs must be at least 1, and cannot be combined with --pods or --copies")
    if (options.keys or options.rtt_ms) and (options.pods or options.copies):
        parser.error("--keys and --rtt-ms cannot be combined with --pods or --copies")
    if options.keys and options.gib and options.inside is None:
        parser.error("--keys cannot be combined with --gib")
    if options.rtt_ms < 0 or min(options.keys or [1]) < 1:
        parser.error("--keys must be at least 1, and --rtt-ms at least 0")
    if options.long_wal:
        options.row = options.row or ["quorum", "quorum-outage"]
        if options.pods or options.copies or not set(options.row) <= {"quorum", "quorum-outage"}:
            parser.error("--long-wal measures only the rows quorum and quorum-outage, on systemd hosts")
    return options


def _run(options: argparse.Namespace) -> int:
    """Each size gets its own sandbox. Raises LoadError."""
    if reason := sandbox.why_not() or ("" if _etcd(options) else "no etcd is built; run `make etcds`"):
        raise LoadError(reason)
    if options.balsadm is None and options.build not in (COMPILED, UNCOMPILED):
        raise LoadError(f"--build {options.build} needs --balsadm")
    balsadm = options.balsadm or shlex.join([*contenders.balsad(options.build).program.command[:-2], "-c", _MAIN])
    sizes = [(float(f"{keys * KEY_BYTES / 2**30:.1g}"), keys) for keys in options.keys or ()]
    for gib, keys in sizes or [(gib, 0) for gib in options.gib or ((1.0,) if options.pods else (0.6,))]:
        with tempfile.TemporaryDirectory(prefix="recovery-", dir=options.directory) as directory:
            site, log = Path(directory, "site").absolute(), Path(directory, "commands.log")
            site.mkdir()
            flags = [f"--inside={site}", f"--gib={gib}", f"--build={options.build}", f"--balsadm={balsadm}"]
            flags += [*(f"--row={row}" for row in options.row or ()), *(["--pods"] if options.pods else [])]
            flags += [f"--rtt-ms={options.rtt_ms}", *([f"--keys={keys}"] if keys else [])]
            flags += ["--long-wal"] if options.long_wal else []
            flags += ["--other-host"] if options.other_host else []
            flags += ["--copies"] if options.copies else [f"--runs={options.runs}"]
            with recovery_pods.node(Path(directory, "node")) if options.pods else nullcontext(sandbox.INTO) as enter:
                code = subprocess.run([*enter, sys.executable, "-m", "bench.recovery", *flags], cwd=ROOT).returncode
            if options.log and log.exists():
                with open(options.log, "a") as file:
                    file.write(log.read_text())
        if code:
            return code
    return 0


def main(arguments: Sequence[str]) -> int:
    options = _parse(arguments)
    try:
        if options.inside is None:
            return _run(options)
        (_run_in_pods if options.pods else _run_size)(options)
    except LoadError as error:
        print(f"bench.recovery: {error}", file=sys.stderr)
        return 1
    return 0
