"""Watch requests that the proxy rejects itself."""

from __future__ import annotations

from typing import Any

from balsad.server.proto import rpc_pb2
from balsad.server.proxy.watch import WatchStream
from tests.kit.clusters.server_kit import FakeCall


def test_a_negative_start_revision_is_refused_locally() -> None:
    """Source: etcd grpcproxy watchProxyStream.recvLoop."""
    call, unused = FakeCall(), object()
    given: Any = call.given
    stream = WatchStream(given, unused, unused)  # type: ignore[arg-type]
    create = rpc_pb2.WatchCreateRequest(key=b"b", range_end=b"a", start_revision=-1)

    stream.on_message(rpc_pb2.WatchRequest(create_request=create).SerializeToString())

    assert [rpc_pb2.WatchResponse.FromString(message) for message in call.messages] == [
        rpc_pb2.WatchResponse(
            header={},
            watch_id=-1,
            created=True,
            canceled=True,
            cancel_reason="etcdserver: mvcc: required revision has been compacted",
        )
    ]
