"""A backup and restore test of 1,000,000 keys in real etcd, compared with plain `snapshot save`."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.kit.processes.large_store import key_of, make_data_dir, write_db
from tests.kit.processes.servers import clean_environment, real, start
from tests.kit.real import real_etcdctl

KEYS = 1_000_000
PEAK_MIB = 700
BALSADM = "import sys; sys.argv[0] = 'balsadm'; from balsad.balsadm.cli import main; main()"


def run(*command: str, **environment: str) -> tuple[float, int]:
    """Seconds, and the most MiB that the processes of a command had at one time."""
    begin, peak = time.monotonic(), 0
    with subprocess.Popen(command, env={**clean_environment(), **environment}) as process:
        while process.poll() is None:
            peak = max(peak, sum(resident_mib(pid) for pid in family(process.pid)))
            time.sleep(0.05)
    assert process.returncode == 0
    return time.monotonic() - begin, peak


def family(pid: int) -> list[int]:
    """The PIDs of a process and its descendants."""
    pids = [pid]
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        try:
            pids += [descendant for child in children.read_text().split() for descendant in family(int(child))]
        except OSError:
            continue  # that thread has ended
    return pids


def resident_mib(pid: int) -> int:
    try:
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") >> 20
    except (OSError, IndexError):
        return 0


@pytest.mark.real
@pytest.mark.timeout(1800)
@pytest.mark.soak(release=False)
def test_a_million_keys_are_verified_in_bounded_memory(tmp_path: Path) -> None:
    # Half of each value does not get smaller when it is compressed.
    write_db(
        tmp_path / "big.db", ((key_of(number), os.urandom(60).hex().encode() + b"x" * 60) for number in range(KEYS))
    )
    make_data_dir(tmp_path / "big.db", tmp_path / "data")
    (tmp_path / "target").mkdir()
    with start(real(), tmp_path / "data", healthy=False) as member:
        member.wait_healthy(300)
        plain_s, _ = run(real_etcdctl(), f"--endpoints={member.client_url}", "snapshot", "save", f"{tmp_path}/plain.db")
        verified_s, peak = run(
            *(sys.executable, "-c", BALSADM, "--endpoints", member.client_url),
            *("backup", "run", "--target", f"{tmp_path}/target"),
            BALSAD_STATE_DIR=str(tmp_path / "state"),
            BALSAD_CONFIG=str(tmp_path / "clusters.toml"),
        )
    print(f"snapshot save {plain_s:.1f} s; backup run, with its proof, {verified_s:.1f} s, {peak} MiB at most")
    assert len(list((tmp_path / "target").glob("*/proof-*.json"))) == 1
    assert peak < PEAK_MIB
