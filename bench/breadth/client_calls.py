"""The CPU time of each kind of call of the Python client, beside python-etcd3. Both run bench/loads/etcd3_calls.py."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from bench.breadth.ranking import Timing
from bench.breadth.requests import connected, sample_items
from bench.clients import interpreter
from bench.harness.contenders import FLAGS, Contender, etcd
from tests.kit.processes.servers import start

_SCRIPT: Final = Path(__file__).parents[1] / "loads" / "etcd3_calls.py"


def measure(ours: Contender, key_count: int, directory: Path) -> list[Timing]:
    python = ours.program.command[: ours.program.command.index(sys.executable) + 1]
    own = _seconds([*python, "-P", str(_SCRIPT), "balsad.etcd3"], key_count, directory / "ours")
    peer = _seconds([interpreter("etcd3"), "-P", str(_SCRIPT), "etcd3"], key_count, directory / "peer")
    return [Timing(f"client: {name}", own[name], peer[name]) for name in own]


def _seconds(command: Sequence[str], key_count: int, data_dir: Path) -> dict[str, float]:
    with start(etcd().program, data_dir, *FLAGS, "--unsafe-no-fsync") as member:
        with connected(member.address) as connection:
            connection.write(sample_items(key_count))
        output = subprocess.check_output([*command, member.address, str(key_count)])
    seconds: dict[str, float] = json.loads(output)
    return seconds
