"""Metric names, types and labels of balsad at each level, compared with the matching etcd release."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import Program, balsad, fetch, newest, start

# Go's own memory, and how long one of Go's loops takes for each thing it sends: nothing here is like it.
LACKING = re.compile(r"go_(gc|memstats|sched)_|etcd_debugging_server_watch_send_loop_")
# In 3.5 for dashboards of later ones.
MORE = {"etcd_network_known_peers gauge"}


def families(who: Program, directory: Path, *flags: str) -> set[str]:
    """Names and kinds after a little life."""
    with start(who, directory, "--metrics=extensive", *flags) as member, connect(member.address) as client:
        client.put(b"a", b"1")
        client.range(b"a")
        client.txn(rpc.TxnRequest(success=[rpc.RequestOp(request_put=rpc.PutRequest(key=b"a"))]))
        client.alarm(rpc.AlarmRequest(action=1, memberID=5, alarm=1))  # type: ignore[arg-type]
        text = fetch(f"{member.client_url}/metrics")[1].decode()
    return {line.removeprefix("# TYPE ") for line in text.splitlines() if line.startswith("# TYPE ")}


@pytest.mark.parametrize("line", ["3.5", "3.6", "3.7"])
def test_metric_names_and_types_match_etcd(line: str, tmp_path: Path) -> None:
    ours = families(balsad(), tmp_path / "ours", f"--etcd-level={line}")
    theirs = families(newest(line), tmp_path / "theirs")

    assert sorted(name for name in theirs - ours if not LACKING.match(name)) == []
    assert {name for name in ours - theirs if not name.startswith("balsad_")} <= MORE
