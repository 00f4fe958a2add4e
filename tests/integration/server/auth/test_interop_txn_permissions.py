"""In a cluster, a refused transaction does not disclose the result of its comparisons."""

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import ROOT, connect
from tests.kit.clusters.clusters import cluster
from tests.kit.processes.servers import balsad, newest

pytestmark = pytest.mark.slow


def txn_with_future_range(guess):
    return rpc.TxnRequest(
        compare=[{"key": b"secret", "target": "VALUE", "value": guess}],
        success=[{"request_put": {"key": b"a"}}, {"request_range": {"key": b"a", "revision": 9999}}],
    )


@pytest.mark.parametrize("name", ["balsad", "3.7"])
def test_permissions_are_checked_before_revisions(name, tmp_path):
    program = balsad() if name == "balsad" else newest(name)
    with (
        cluster(tmp_path, {"m1": program, "m2": program}, "--bcrypt-cost=4") as started,
        connect(started.members["m1"].address) as calls,
    ):
        calls.call("KV/Put", rpc.PutRequest(key=b"secret", value=b"right"))
        calls.add_user("guest", "password")
        calls.enable()
        guest, root = calls.login("guest", "password"), calls.login(*ROOT)

        for txn in map(txn_with_future_range, (b"right", b"wrong")):
            assert calls.outcome("KV/Txn", txn) == ("INVALID_ARGUMENT", "etcdserver: user name is empty")
            assert calls.outcome("KV/Txn", txn, guest) == ("PERMISSION_DENIED", "etcdserver: permission denied")
        assert calls.outcome("KV/Txn", txn_with_future_range(b"right"), root)[0] == "OUT_OF_RANGE"
        assert calls.outcome("KV/Txn", txn_with_future_range(b"wrong"), root).succeeded is False
