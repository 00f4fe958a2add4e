"""Watches that start before the first revision or after the current one behave as on the newest etcd 3.5."""

from __future__ import annotations

from pathlib import Path

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import balsad, newest, start

PROGRESS = rpc.WatchRequest(progress_request=rpc.WatchProgressRequest())
COMPACTED = "etcdserver: mvcc: required revision has been compacted"


@pytest.mark.parametrize("name", ["balsad", "3.5"])
def test_watch_start_revisions_behave_as_in_etcd(name: str, tmp_path: Path) -> None:
    who = balsad() if name == "balsad" else newest(name)
    with start(who, tmp_path / "data") as member, connect(member.address) as client:
        client.put(b"a", b"1")
        watch = client.watch(rpc.WatchCreateRequest(key=b"a", start_revision=-1))
        refused = watch.next()
        assert (refused.created, refused.canceled, refused.watch_id) == (True, True, -1)
        assert (refused.cancel_reason, refused.compact_revision) == (COMPACTED, 0)

        # With a watch that begins further ahead, the whole stream is told no progress.
        watch.send(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"a", start_revision=2, watch_id=1)))
        watch.send(rpc.WatchRequest(create_request=rpc.WatchCreateRequest(key=b"a", start_revision=100, watch_id=2)))
        assert sorted((watch.next().watch_id, watch.next().watch_id, watch.next().watch_id)) == [1, 1, 2]
        watch.send(PROGRESS)
        client.put(b"a", b"2")
        after = watch.next()
        assert (after.watch_id, len(after.events)) == (1, 1)
        watch.close()
