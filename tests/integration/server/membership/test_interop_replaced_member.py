"""A member that reuses a replaced member's address receives messages for the old member and keeps serving."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from balsad.server.peer.codec import frame_message
from balsad.server.raft.codec import encode_message
from balsad.server.raft.messages import Message, MessageType, Snapshot
from tests.integration.server.peer.test_interop_peer_refusals import ask, raw
from tests.kit.judges import judge
from tests.kit.processes.servers import Program, balsad, fetch, start

pytestmark = pytest.mark.real


@pytest.mark.parametrize("who", ["balsad", "etcd 3.5"])
def test_messages_for_the_replaced_member_are_refused(tmp_path: Path, who: str) -> None:
    program = balsad() if who == "balsad" else Program(who, (judge("3.5"),))
    with start(program, tmp_path / "data") as member:
        _, _, headers = fetch(member.peer_url + "/members")
        greeting = {
            "X-Etcd-Cluster-Id": headers["X-Etcd-Cluster-Id"],
            "X-Min-Cluster-Version": "3.0.0",
            "X-Server-From": "77",
            "X-Server-Version": "3.5.1",
        }
        # The commit index is far beyond the end of this member's log.
        beat = encode_message(Message(MessageType.HEARTBEAT, to=0xB, from_=0x77, term=9, commit=1000))
        snapshot = frame_message(Message(MessageType.SNAP, to=0xB, from_=0x77, term=9, snapshot=Snapshot(1000, 9)))
        for request, text in [
            (raw("POST", "/raft", greeting, beat), b"error processing raft message"),
            (raw("POST", "/raft/snapshot", greeting, snapshot + b"a db"), b"message to mismatch member"),
        ]:
            response = asyncio.run(ask("127.0.0.1", member.peer_port.number, request))
            assert response.startswith(b"HTTP/1.1 500 ")
            assert text in response
        member.etcdctl("put", "after", "it")
        assert '"mismatch-member-id":"b"' in member.logs()
