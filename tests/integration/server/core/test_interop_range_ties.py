"""The order of rows with equal sort keys, compared with etcd's."""

from __future__ import annotations

from typing import Any

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import real, start
from tests.unit.server.core.test_server_ranges import ask, new_store, write

TIED: list[list[bytes]] = [
    [b"1"] * 12,
    [b"2", b"1"] * 6,
    [b"1", b"2", b"3"] * 4,
    [b"2", b"2", b"1", b"1", b"3", b"1", b"2"],
    [b"3", b"1", b"3", b"1", b"3", b"1", b"3", b"1", b"2", b"2", b"1", b"3"],
    [b"b"] * 7,
    [b"2", b"1", b"2"],
    [b"1", b"1"],
]


@pytest.mark.real
def test_ties_of_up_to_twelve_rows_are_ordered_as_in_etcd(tmp_path: Any) -> None:
    """Its sort is not stable; clients that compare two servers' lists must find no difference."""
    with start(real(recent=True), tmp_path / "data") as member, connect(member.address) as client:
        for values in TIED:
            store = new_store()
            client.delete(b"\0", range_end=b"\0")
            for number, value in enumerate(values):
                # Versions as uneven as the values.
                for _ in range(int(value[0]) % 3 + 1):
                    client.put(b"%02d" % number, value)
                    write(store, (b"%02d" % number, value))
            for target in (1, 4):
                for order in (0, 1, 2):
                    request = rpc.RangeRequest(
                        key=b"\0",
                        range_end=b"\0",
                        sort_target=target,  # type: ignore[arg-type]
                        sort_order=order,  # type: ignore[arg-type]
                    )
                    theirs = client.call("KV/Range", request, rpc.RangeResponse)
                    ours = ask(store, request)
                    assert [kv.key for kv in ours.kvs] == [kv.key for kv in theirs.kvs], (values, target, order)
