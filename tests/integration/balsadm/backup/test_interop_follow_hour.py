"""Point-in-time recovery to 100 random times in an hour of writes, full backups, compactions and defragmentations.

Each restore has the keys written by that time. BALSAD_SOAK=1; SECONDS and MOMENTS are set in the environment.
"""

from __future__ import annotations

import os
import random
import re
import time
from pathlib import Path

import pytest

from tests.integration.balsadm.backup.test_interop_follow_disaster import check_time, places, set_place  # noqa: F401
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.following import follow_command
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.judges import judge
from tests.kit.processes.servers import Program
from tests.kit.programs.written import check_keys, writing, written

SECONDS = float(os.environ.get("SECONDS", 3600))
MOMENTS = int(os.environ.get("MOMENTS", 100))
RATE = 30
EVERY = "9m"


@pytest.mark.slow
@pytest.mark.timeout(SECONDS + 1800)
@pytest.mark.soak(release=False)
def test_any_point_in_an_hour_is_restorable(tmp_path: Path) -> None:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}")
    rng = random.Random(seed)
    target, log = tmp_path / "target", tmp_path / "written.log"
    target.mkdir()
    with cluster(tmp_path, dict.fromkeys(("m1", "m2", "m3"), Program("etcd 3.7", (judge("3.7"),)))) as running:
        endpoints = [seat.client_url for seat in running.seats]
        assert balsadm("cluster", "add", "prod", "--endpoints", ",".join(endpoints)).code == 0
        set_place((str(target), {}), tmp_path / "clusters.toml")
        with follow_command(target, tmp_path / "follower.log", "--every", EVERY):
            running.until("a full backup", lambda: bool(list(target.glob("*/proof-*"))), 120)
            with writing(endpoints, RATE, log):
                end = time.monotonic() + SECONDS
                while time.monotonic() < end:
                    time.sleep(min(60.0, max(0.0, end - time.monotonic())))
                    maintain(running, rng)
            time.sleep(3)
    writes = written(log)
    print(f"{len(writes)} acknowledged; {len(list(target.glob('*/proof-*')))} full backups")

    for number in range(MOMENTS):
        if number % 2:
            # A second may begin in the middle of the last writes.
            check_time(tmp_path, writes, int(rng.uniform(writes[0].at + 2, writes[-1].at - 1)))
            continue
        wanted = rng.randrange(writes[0].revision, writes[-1].revision + 1)
        place = tmp_path / f"at-{number}"
        done = balsadm("restore", "--at", wanted, "--target", target, "--to-dir", place)
        assert done.code == 0, done.error
        check_keys(place, writes, wanted)


def maintain(one: Cluster, chance: random.Random) -> None:
    """What a cluster has done to it now and then."""
    if chance.random() < 0.3:
        revision = int(re.findall(r'"revision":(\d+)', one.ctl("get", "x", "-w", "json", at="m1"))[0])
        one.ctl("compact", str(revision - chance.randrange(100)), at="m1")
    if chance.random() < 0.1:
        one.ctl("defrag", at=chance.choice(("m1", "m2", "m3")))
