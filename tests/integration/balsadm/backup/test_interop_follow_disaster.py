"""Recovery after all disks of a cluster and the archiver's host are lost at a random time.

`restore latest` recovers all but the last second, and any earlier point in time can be restored. BALSAD_SOAK=1 runs it
20 times on each release, at 500 and 2,000 writes a second, and with backups over SFTP and on S3.

Other tests can stall the archiver. Outside the full soak, it must therefore keep the loss window three times in a row,
and the disaster follows at once.
"""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import sys
import time
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.formats.times import TIME_TOLERANCE_MS
from balsad.balsadm.backup.targets import open_target
from balsad.balsadm.history.file import FileState
from tests.kit.balsadm.backup_places import PLACES, Place
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.certs.certificate_kinds import authority, issue
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.judges import LINES, judge
from tests.kit.processes.servers import HeldPort, Program, balsad, start
from tests.kit.processes.variants import long, soak
from tests.kit.programs.written import Write, check_keys, writing, written
from tests.kit.tiers import FULL_SOAK, sized
from tests.kit.waiting import wait_until

ROUNDS = int(os.environ.get("BALSAD_ROUNDS", sized(1, full=20)))
MOMENTS = sized(2, full=5)
LOST_S = {"directory": 1.0, "sftp": 1.0, "s3": 5.0}
CASES = [
    *long(("3.6", 200, "directory")),
    *soak(("balsad", 500, "directory"), ("3.7", 500, "sftp"), ("3.7", 500, "s3")),
    *soak(
        *((line, rate, "directory") for line in LINES for rate in (500, 2000)),
        ("balsad", 2000, "directory"),
        release=False,
    ),
]
PASSWORD = "root:secret"


@pytest.fixture(autouse=True)
def places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("BALSAD_LANG", "en")


def members(release: str) -> dict[str, Program]:
    program = balsad() if release == "balsad" else Program(f"etcd {release}", (judge(release),))
    return dict.fromkeys(("m1", "m2", "m3"), program)


def follow(log: Path) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()"]
    command += ["-C", "prod", "--user", PASSWORD, "backup", "follow"]
    with open(log, "ab") as out:
        return subprocess.Popen(command, stdout=out, stderr=out, start_new_session=True)


def set_place(place: Place, path: Path) -> None:
    """Append the backup target and its settings to the cluster file."""
    settings = {"target": place[0], **place[1]}
    with open(path, "a") as file:
        file.write(
            "\n[clusters.prod.backup]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        )


def has_backup(place: Place) -> bool:
    backups = Archive(open_target(*place, os.environ)).backups()
    return any(backup.state == "proven" for backup in backups)


def archived_revision(place: Place) -> int:
    timelines = load_catalog(Archive(open_target(*place, os.environ))).timelines
    return timelines[-1].segments_end if timelines else 0


def keeps_window(place: Place, log: Path, window_s: float) -> float | None:
    """Check three times that the acknowledged writes are stored `window_s` later. Returns the time of the last one."""
    for _ in range(3):
        writes = wait_until(partial(written, log))
        time.sleep(window_s)
        if archived_revision(place) < writes[-1].revision:
            return None
    return writes[-1].at


def enable_users(one: Cluster) -> None:
    one.ctl("user", "add", PASSWORD)
    one.ctl("user", "grant-role", "root", "root")
    one.ctl("auth", "enable")


def secure(one: Cluster, directory: Path) -> tuple[list[str], Path]:
    """Have each member answer over TLS, too; returns these URLs, and the authority's certificate."""
    top = authority("cluster")
    own = issue("member", top, names=("127.0.0.1",))
    files = {"ca.pem": top.pem, "cert.pem": own.pem, "key.pem": own.key_pem}
    for name, content in files.items():
        (directory / name).write_bytes(content)
    urls = []
    ports = {seat.name: HeldPort() for seat in one.seats}
    for seat in one.seats:
        urls.append(f"https://127.0.0.1:{ports[seat.name].number}")
        listening = f"--listen-client-urls={seat.client_url},{urls[-1]}", f"--advertise-client-urls={urls[-1]}"
        certificate = f"--cert-file={directory / 'cert.pem'}", f"--key-file={directory / 'key.pem'}"
        program = one.members[seat.name].program
        one.members[seat.name].stop()
        one.start(seat.name, program, *listening, *certificate)
        one.wait_healthy(seat.name)
    return urls, directory / "ca.pem"


@pytest.mark.slow
@pytest.mark.parametrize(("release", "rate", "place"), CASES)
def test_losing_all_disks_loses_at_most_the_last_second(release: str, rate: int, place: str, tmp_path: Path) -> None:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}")
    rng = random.Random(seed)
    for number in range(ROUNDS):
        directory = tmp_path / str(number)
        directory.mkdir()
        with PLACES[place](directory) as (url, settings), cluster(directory, members(release)) as running:
            where = f"{url}/{number}", settings  # moto keeps its buckets for a later server
            endpoints = [seat.client_url for seat in running.seats]
            enable_users(running)
            (tmp_path / "clusters.toml").unlink(missing_ok=True)
            urls, trusted = secure(running, directory)
            known = "--endpoints", ",".join(urls), "--cacert", trusted, "--user", PASSWORD
            added = balsadm("cluster", "add", "prod", *known)
            assert added.code == 0, added.error
            set_place(where, tmp_path / "clusters.toml")
            follower = follow(directory / "follower.log")
            try:
                with writing(endpoints, rate, directory / "written.log", PASSWORD) as writer:
                    running.until("a full backup", partial(has_backup, where), 120)
                    running.until("a segment", partial(archived_revision, where), 120)
                    if FULL_SOAK:
                        time.sleep(rng.uniform(2, 6))
                    else:
                        probe = partial(keeps_window, where, directory / "written.log", LOST_S[place])
                        probed_at = wait_until(probe, f"writes are stored within {LOST_S[place]} s")
                    stored = archived_revision(where)
                    ended = time.time()
                    for process in (follower, writer, *(member.process for member in running.members.values())):
                        os.killpg(process.pid, signal.SIGKILL) if process is not writer else process.kill()
            finally:
                follower.kill()
                follower.wait()
            for member in running.members.values():
                member.process.wait()
            safe_until = ended - LOST_S[place] if FULL_SOAK else probed_at
            check(directory, running, written(directory / "written.log"), ended, rng, safe_until, stored)


def check(
    directory: Path,
    one: Cluster,
    writes: list[Write],
    ended: float,
    chance: random.Random,
    safe_until: float,
    stored: int,
) -> None:
    data = directory / "restored"
    result = balsadm("-C", "prod", "restore", "latest", "--to-dir", data)
    assert result.code == 0, result.error + (directory / "follower.log").read_text()
    state = FileState(str(data))
    revision = state.revision
    state.close()
    lost = [write for write in writes if write.revision > revision and write.at < safe_until]
    last = max((ended - write.at for write in writes if write.revision > revision), default=0.0)
    print(f"{len(writes)} acknowledged, revision {revision}, lost: the last {last:.2f} s")
    assert revision >= stored
    assert not lost, f"{len(lost)} lost, the first {ended - lost[0].at:.2f} s before the end"
    check_keys(data, writes, revision)

    # The original cluster's disks still exist, so compare its hash at that revision with the restored one.
    for name in ("m1", "m2"):
        one.start(name, one.members[name].program)
    one.wait_healthy("m1")
    with start(one.members["m1"].program, data, "--name=default") as restored:
        hashes = {member.etcdctl(*hash_at(revision)).split(", ")[1] for member in (restored, one.members["m1"])}
    assert len(hashes) == 1, hashes

    check_time(directory, writes, int(ended), revision)
    for _ in range(MOMENTS):
        check_time(directory, writes, int(chance.uniform(writes[0].at + 1, ended)), revision)
        wanted = chance.randrange(next(iter(writes)).revision, revision + 1)
        place = directory / f"at-{wanted}-{time.monotonic_ns()}"
        earlier = balsadm("-C", "prod", "-w", "json", "restore", "--at", wanted, "--to-dir", place)
        if earlier.code:
            backups = balsadm("-C", "prod", "-w", "json", "backup", "list").json["result"]["backups"]
            assert wanted < min(backup["revision"] for backup in backups), earlier.out
            assert earlier.json["findings"][-1]["id"] in ("no-chain", "users-uncertain"), earlier.out
            continue
        check_keys(place, writes, wanted)


def hash_at(revision: int) -> tuple[str, ...]:
    return ("endpoint", "hashkv", f"--rev={revision}", f"--user={PASSWORD}")


def check_time(directory: Path, writes: list[Write], at: int, last_stored: int = 0) -> None:
    """A time to the second means what had been written by then."""
    place = directory / f"time-{at}-{time.monotonic_ns()}"
    text = datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    done = balsadm("-w", "json", "restore", "--at", text, "--to-dir", place)
    if done.code and done.json["findings"][0]["id"] == "time-after-archiver":
        # Only a time after the last stored write may be refused for this reason.
        last_stored_at = max(write.at for write in writes if write.revision <= last_stored or not last_stored)
        assert at > last_stored_at - TIME_TOLERANCE_MS / 1000, done.error
        return
    if done.code and done.json["findings"][0]["id"] == "users-uncertain":
        # The users never change here, so they may be unknown only before the first full backup.
        backups = balsadm("-w", "json", "backup", "list").json["result"]["backups"]
        assert text <= min(backup["taken"] for backup in backups), done.error
        return
    if done.code:
        # It is before the first full backup, or the archiver was catching up.
        assert done.json["findings"][0]["id"] in ("moment-before", "no-chain", "time-not-recorded"), done.error
        return
    revision = done.json["result"]["revision"]
    check_keys(place, writes, revision)
    missing = [write for write in writes if write.revision > revision and write.at < at - TIME_TOLERANCE_MS / 1000]
    # What was lost with the cluster left no trace in the target.
    assert not missing or revision == last_stored, (text, revision, missing[0])
