"""The sweep for reference cycles among old objects. It runs in its own process, because it freezes the heap."""

import subprocess
import sys

import pytest

from tests.kit.processes.servers import start
from tests.kit.programs.tweaked_member import tweaked
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow

PROGRAM = """
import asyncio, gc, weakref
from balsad.server.env import cycle_sweep

class Node: pass
class Record: pass

def cycle():
    node = Node()
    node.links = [1, {"back": (lambda: node,)}]
    return node

async def main():
    gc.set_threshold(3000, 3, 1 << 30)
    cycle_sweep.INTERVAL_S = cycle_sweep.PAUSE_S = 0
    cycle_sweep.CPU_SHARE = 1000
    sweep = cycle_sweep.CycleSweep(records=[Record])
    index = {b"%d" % n: [(n, n)] for n in range(100_000)}
    records = [Record() for _ in range(50_000)]
    kept, leaked = cycle(), cycle()
    gc.collect()
    gc.freeze()
    freed = weakref.ref(leaked)
    del leaked
    checked = []
    gc.callbacks.append(lambda phase, info: info["generation"] == 2 and checked.append(len(gc.get_objects())))
    sweep.start()
    while sweep.sweeps < 2:
        await asyncio.sleep(0)
    assert freed() is None and sweep.freed_objects >= 5
    assert kept.links[1]["back"][0]() is kept and index[b"7"] == [(7, 7)]
    assert not gc.is_tracked(index[b"7"])
    assert 0 < max(checked) < len(records), checked

asyncio.run(main())
"""


def test_a_sweep_frees_an_old_cycle_without_checking_keys_and_records():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr


def test_a_member_sweeps_and_counts_it(tmp_path):
    program = tweaked("balsad.server.env.cycle_sweep", INTERVAL_S=0.01, CPU_SHARE=1.0)
    with start(program, tmp_path / "data") as member:
        wait_until(lambda: member.metric("balsad_cycle_sweeps_total") >= 2, member.logs, process=member.process)

        assert member.http("POST", "/v3/kv/put", b'{"key": "YQ=="}')[0] == 200
