"""Limits and permissions of a whole member that involve several of its services."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.proto import v3lock_pb2
from tests.kit.certs.authority import Authority
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import balsad, fetch, start
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow


def test_unlock_through_a_gateway_does_not_use_its_certificate(tmp_path: Path) -> None:
    ca = Authority(tmp_path)
    cert, key = ca.issue("server")
    flags = (f"--cert-file={cert}", f"--key-file={key}", f"--trusted-ca-file={ca.file}", "--client-cert-auth")
    with (
        start(balsad(), tmp_path / "data", "--bcrypt-cost=4", *flags) as member,
        grpc.secure_channel(member.address, ca.credentials("root"), [("grpc.enable_http_proxy", 0)]) as channel,
    ):
        with connect(member.address) as v3:
            v3.put(b"lock", b"")
            v3.call("Auth/UserAdd", rpc.AuthUserAddRequest(name="root", password="x"), rpc.AuthUserAddResponse)
            grant = rpc.AuthUserGrantRoleRequest(user="root", role="root")
            v3.call("Auth/UserGrantRole", grant, rpc.AuthUserGrantRoleResponse)
            v3.call("Auth/AuthEnable", rpc.AuthEnableRequest(), rpc.AuthEnableResponse)
        unlock = channel.unary_unary("/v3lockpb.Lock/Unlock")
        request = v3lock_pb2.UnlockRequest(key=b"lock").SerializeToString()

        with pytest.raises(grpc.RpcError, match="user name is empty"):
            unlock(request, timeout=60, metadata=[("grpcgateway-accept", "*/*")])
        assert v3lock_pb2.UnlockResponse.FromString(unlock(request, timeout=60)).header.revision == 3


def test_large_gateway_requests_are_served_or_rejected_and_counted(tmp_path: Path) -> None:
    value = base64.b64encode(bytes(3000)).decode()
    keys = [base64.b64encode(b"k%03d" % number).decode() for number in range(128)]
    txn = {"success": [{"request_put": {"key": key, "value": value}} for key in keys]}
    with start(balsad(), tmp_path / "data") as member:
        assert member.http("POST", "/v3/kv/txn", json.dumps(txn).encode())[0] == 200
        response = member.http("POST", "/v3/kv/range", b'{"key":"AA==","range_end":"AA=="}')[1]
        assert [(kv["key"], kv["value"]) for kv in response["kvs"]] == [(key, value) for key in keys]

        assert member.http("POST", "/v3/kv/txn", b'{"success":[%b{}]}' % (b"{}," * 200_000))[0] == 429
        assert member.http("POST", "/v2/members", bytes(200_000))[0] == 413
        urls = [f"http://127.0.0.1:{port}" for port in range(1, 102)]
        assert member.http("POST", "/v3/cluster/member/add", json.dumps({"peerURLs": urls}).encode())[0] == 400

        metrics = fetch(f"{member.client_url}/metrics")[1].decode().splitlines()
        assert 'balsad_client_limit_exceeded_total{limit="json-values"} 1' in metrics
        assert any(line.startswith('balsad_memory_budget_used_bytes{budget="raft_log"} ') for line in metrics)
        wait_until(lambda: "json-values" in member.logs(), process=member.process)
