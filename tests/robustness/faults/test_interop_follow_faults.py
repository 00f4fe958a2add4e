"""Two archivers under faults: killed, frozen, cut off from the target, with members replaced, compacted or frozen.

The final backup has no unreported gap and equals the cluster.
"""

from __future__ import annotations

import itertools
import os
import random
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.judges import LINES, judge
from tests.kit.processes.servers import Program, balsad, clean_environment
from tests.kit.processes.variants import soak_except
from tests.kit.programs.written import Write, check_keys, writing, written

pytestmark = pytest.mark.soak
RELEASES = (*soak_except("3.5", LINES, release=False), "balsad")  # 3.5 is upgraded through the others


class Followers:
    """Two hosts that follow one cluster into one directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.target = directory / "target"
        self.target.mkdir()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, name: str) -> None:
        command = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()"]
        command += ["-C", "prod", "backup", "follow", "--target", str(self.target)]
        settings = {"BALSAD_CONFIG": os.environ["BALSAD_CONFIG"], "BALSAD_STATE_DIR": str(self.directory / name)}
        with open(self.directory / f"{name}.log", "ab") as out:
            self.processes[name] = subprocess.Popen(
                command, stdout=out, stderr=out, env={**clean_environment(), **settings, "BALSAD_LANG": "en"}
            )

    def signal(self, name: str, number: signal.Signals) -> None:
        self.processes[name].send_signal(number)

    def log(self) -> str:
        return "\n".join((self.directory / f"{name}.log").read_text() for name in self.processes)

    def stop(self) -> None:
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)
            process.terminate()
        for process in self.processes.values():
            process.wait(120)


@pytest.fixture
def followers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Followers]:
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    group = Followers(tmp_path)
    try:
        yield group
    finally:
        group.stop()


def killed(one: Cluster, followers: Followers, chance: random.Random) -> None:
    name = chance.choice("ab")
    followers.signal(name, signal.SIGKILL)
    followers.processes[name].wait()
    time.sleep(chance.uniform(0, 10))
    followers.start(name)


def frozen(one: Cluster, followers: Followers, chance: random.Random) -> None:
    name = chance.choice("ab")
    followers.signal(name, signal.SIGSTOP)
    time.sleep(chance.uniform(1, 15))
    followers.signal(name, signal.SIGCONT)


def without_target(one: Cluster, followers: Followers, chance: random.Random) -> None:
    aside = followers.target.with_name("aside")
    followers.target.rename(aside)
    time.sleep(chance.uniform(1, 10))
    for left in followers.target.rglob("*"):  # what was written while it was away belongs to nobody
        assert not left.is_file() or left.parent.name != "changes", left
    if followers.target.exists():
        followers.target.rename(followers.target.with_name(f"below-{time.time()}"))
    aside.rename(followers.target)


def compacted(one: Cluster, followers: Followers, chance: random.Random) -> None:
    revision = int(re.findall(r'"revision":(\d+)', one.ctl("get", "x", "-w", "json", at="m1"))[0])
    one.ctl("compact", str(max(1, revision - chance.randrange(200))), at="m1")


def defragmented(one: Cluster, followers: Followers, chance: random.Random) -> None:
    one.ctl("defrag", at=chance.choice(("m1", "m2", "m3")), check=False)


def member_frozen(one: Cluster, followers: Followers, chance: random.Random) -> None:
    process = one.members[chance.choice(("m1", "m2", "m3"))].process
    os.killpg(process.pid, signal.SIGSTOP)
    time.sleep(chance.uniform(1, 10))
    os.killpg(process.pid, signal.SIGCONT)


def member_replaced(one: Cluster, followers: Followers, chance: random.Random) -> None:
    name = chance.choice(("m1", "m2", "m3"))
    one.replace(name, one.members[name].program, killed=True)


def user_added(one: Cluster, followers: Followers, chance: random.Random) -> None:
    one.ctl("user", "add", f"user{chance.random()}:secret")


def upgraded(one: Cluster, followers: Followers, chance: random.Random) -> None:
    """From 3.5 to 3.7, a member at a time."""
    for line in ("3.6", "3.7"):
        for name in ("m1", "m2", "m3"):
            old = one.members[name]
            old.stop()
            one.start(name, Program(f"etcd {line}", (judge(line),)), data=old.data_dir.name)
            one.wait_healthy(name)


FAULTS: tuple[Callable[[Cluster, Followers, random.Random], None], ...] = (
    *(killed, frozen, without_target, compacted, defragmented, member_frozen, member_replaced, user_added),
)


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_every_gap_is_reported(release: str, followers: Followers) -> None:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}")
    rng = random.Random(seed)
    directory = followers.directory
    program = balsad() if release == "balsad" else Program(f"etcd {release}", (judge(release),))
    with cluster(directory, dict.fromkeys(("m1", "m2", "m3"), program)) as running:
        endpoints = [seat.client_url for seat in running.seats]
        assert balsadm("cluster", "add", "prod", "--endpoints", ",".join(endpoints)).code == 0
        for name in "ab":
            followers.start(name)
        archive = Archive(DirectoryTarget(str(followers.target)))
        running.until("a full backup", lambda: bool(archive.backups()), 120)
        with writing(endpoints, 300, directory / "written.log"):
            faults = [*FAULTS, *FAULTS, *([upgraded] if release == "3.5" else [])]
            rng.shuffle(faults)
            for fault in faults:
                print(f"{time.strftime('%H:%M:%S')} {fault.__name__}", flush=True)
                fault(running, followers, rng)
                time.sleep(rng.uniform(0, 4))
        writes = written(directory / "written.log")
        last = writes[-1].revision
        running.until("all is stored", lambda: reach(followers.target) >= last, 120)
        followers.stop()
        saved = balsadm("backup", "run", "--target", followers.target)
        assert saved.code == 0, saved.error

    gaps = reported_gaps(followers)
    compare_backups(followers, gaps)
    check_moments(followers, writes, gaps, rng)


def reported_gaps(followers: Followers) -> list[range]:
    """The revisions between timelines. Only a compaction may cause such a gap, and the log must report it."""
    verified = balsadm("backup", "verify", "--target", followers.target)
    assert verified.code == 0, verified.out
    timelines = balsadm("-w", "json", "backup", "list", "--target", followers.target).json["result"]["timelines"]
    for timeline in timelines[1:]:
        assert timeline["reason"] == "compacted", followers.log()
        assert f"Started timeline {timeline['timeline']} " in followers.log()
    ranges = [timeline["ranges"] for timeline in timelines if timeline["ranges"]]
    return [range(old[-1]["last"] + 1, new[0]["first"]) for old, new in itertools.pairwise(ranges)]


def compare_backups(followers: Followers, gaps: list[range]) -> None:
    """The stored changes lead from each full backup to the next one of its timeline."""
    for backup, previous in itertools.pairwise(Archive(DirectoryTarget(str(followers.target))).backups()):
        between = range(previous.manifest.revision + 1, backup.manifest.revision + 1)
        # The last backup before a gap can be ahead of the stored changes.
        if between and not any(gap.stop in between or gap.start == between.stop for gap in gaps):
            verified = balsadm("backup", "verify", "--changes", "--target", followers.target, backup.name)
            assert verified.code == 0, verified.out + verified.error


def reach(target: Path) -> int:
    changes = balsadm("-w", "json", "backup", "list", "--target", target).json["result"].get("changes")
    return int(changes[0]["last"]) if changes else 0


def listed_ranges(followers: Followers) -> list[dict]:
    timelines = balsadm("-w", "json", "backup", "list", "--target", followers.target).json["result"]["timelines"]
    return [span for timeline in timelines for span in timeline["ranges"]]


def check_moments(followers: Followers, writes: list[Write], gaps: list[range], chance: random.Random) -> None:
    """Keys at random revisions are those that were written."""
    first = min(backup.manifest.revision for backup in Archive(DirectoryTarget(str(followers.target))).backups())
    for _ in range(10):
        wanted = chance.randrange(first, writes[-1].revision + 1)
        if any(wanted in gap for gap in gaps):
            continue
        place = followers.directory / f"at-{wanted}"
        done = balsadm("-w", "json", "restore", "--at", wanted, "--target", followers.target, "--to-dir", place)
        if done.code and (refusal := done.json["findings"][0])["id"] in ("users-uncertain", "users-not-stored"):
            # Users can change again before a full backup succeeds. The list must not offer such a revision.
            assert not any(span["first"] <= wanted <= span["last"] for span in listed_ranges(followers))
            done = balsadm(*shlex.split(refusal["facts"]["command"])[1:])
        assert done.code == 0, done.error
        check_keys(place, writes, wanted)
