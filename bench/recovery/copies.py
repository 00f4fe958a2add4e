"""What `balsadm recover` spends on copies of the data: `python -m bench.recovery --copies`. One member of real etcd.

check      the cluster is healthy, and its host has its own snapshot and a copy of its directory
compare    an older snapshot was restored by hand, and only the replaced directory has one key
"""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

from bench.loads.connection import LoadError
from bench.recovery.cost import measure_command
from bench.recovery.site import DATA_DIR, Site, write_keys

_KEYS_PER_GIB: Final = 250_000
_VALUE_BYTES: Final = 3950
"""With its key, a value fills one page."""
_DISK_WORK_S: Final = 1800


def measure_copies(site: Site, balsadm: Sequence[str], gib: float) -> None:
    """Print each result as a line of JSON. Raises LoadError."""
    host, work, log = site.hosts[0], site.directory / "operator", site.directory.parent / "commands.log"
    endpoints, peer_url = f"--endpoints=http://{host.address}:2379", f"http://{host.address}:2380"
    key_count, snapshot = int(gib * _KEYS_PER_GIB), site.directory / "snapshot.db"
    environment = {"PATH": os.environ["PATH"], "HOME": str(work), "BALSAD_STATE_DIR": str(work / "state")}
    restore = (
        f"/usr/local/bin/etcdutl snapshot restore /srv/kept/first --data-dir {DATA_DIR} --name {host.name}"
        f" --initial-cluster {host.name}={peer_url} --initial-advertise-peer-urls {peer_url} && systemctl start etcd"
    )

    def etcdctl(*arguments: str) -> bytes:
        return subprocess.check_output(["etcdctl", endpoints, f"--command-timeout={_DISK_WORK_S}s", *arguments])

    def beat_and_compact(count: int) -> None:
        responses = [etcdctl("put", "/heartbeat", str(time.time()), "-w", "json") for _ in range(count)]
        etcdctl("compact", "--physical", str(json.loads(responses[-1])["header"]["revision"]))

    def measure(row: str, code: int) -> None:
        cost = measure_command([*balsadm, "recover", endpoints], work, environment, log, None, code=code)
        print(json.dumps({"row": row, "gib": gib, "keys": key_count, "ours": asdict(cost)}), flush=True)

    work.mkdir()
    write_keys(snapshot, key_count, _VALUE_BYTES)
    with snapshot.open("rb") as file:
        subprocess.run(["ssh", host.address, "mkdir /srv/kept; cat > /srv/kept/first"], stdin=file, check=True)
    snapshot.unlink()
    host.run(f"sed -i /INITIAL_CLUSTER/d /etc/etcd.env; {restore}", timeout_s=_DISK_WORK_S)
    etcdctl("put", "/orders/1", "lost")
    beat_and_compact(5)
    time.sleep(1)  # hosts report the times of files in seconds
    host.run(f"cp -r {DATA_DIR} {DATA_DIR}.bak; ln {DATA_DIR}.bak/member/snap/db /srv/etcd.db", timeout_s=_DISK_WORK_S)
    beat_and_compact(5)
    measure("check", 0)

    host.run(f"systemctl stop etcd; rm -r {DATA_DIR}; {restore}", timeout_s=_DISK_WORK_S)
    beat_and_compact(20)
    measure("compare", 1)
    if "/orders/ (1)" not in log.read_text():
        raise LoadError(f"the lost key was not reported:\n{log.read_text()}")
