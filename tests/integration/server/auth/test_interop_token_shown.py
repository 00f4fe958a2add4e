"""A token is ignored while authentication is disabled, so a client that still sends one keeps working."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import ROOT, AuthCalls, connect
from tests.kit.processes.servers import Member, balsad, fetch, newest, start

PUT = rpc.PutRequest(key=b"a", value=b"b")
GET = rpc.RangeRequest(key=b"a")
CALLS: list[tuple[str, Any]] = [
    ("KV/Put", PUT),
    ("KV/Put", rpc.PutRequest(key=b"a", prev_kv=True)),
    ("KV/Put", rpc.PutRequest()),
    ("KV/Range", GET),
    ("KV/Range", rpc.RangeRequest(key=b"a", serializable=True)),
    ("KV/Range", rpc.RangeRequest(key=b"a", range_end=b"z")),
    ("KV/DeleteRange", rpc.DeleteRangeRequest(key=b"a")),
    ("KV/Txn", rpc.TxnRequest(success=[rpc.RequestOp(request_range=GET)])),
    ("KV/Txn", rpc.TxnRequest(success=[rpc.RequestOp(request_put=PUT)])),
    ("KV/Compact", rpc.CompactionRequest(revision=1)),
    ("Lease/LeaseGrant", rpc.LeaseGrantRequest(TTL=100, ID=5)),
    ("Lease/LeaseTimeToLive", rpc.LeaseTimeToLiveRequest(ID=9)),
    ("Lease/LeaseLeases", rpc.LeaseLeasesRequest()),
    ("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=5)),
    ("Cluster/MemberUpdate", rpc.MemberUpdateRequest(ID=5, peerURLs=["http://localhost:1"])),
    ("Cluster/MemberRemove", rpc.MemberRemoveRequest(ID=5)),
    ("Maintenance/Alarm", rpc.AlarmRequest()),
    ("Maintenance/Defragment", rpc.DefragmentRequest()),
    ("Auth/AuthStatus", rpc.AuthStatusRequest()),
    ("Auth/UserAdd", rpc.AuthUserAddRequest(name="u", password="p")),
    ("Auth/UserDelete", rpc.AuthUserDeleteRequest(name="u")),
    ("Auth/AuthDisable", rpc.AuthDisableRequest()),
]
SHOWN: list[dict[str, str]] = [
    {},
    {"token": "abc.1"},
    {"token": "abc"},
    {"token": ""},
    {"authorization": "Bearer abc.1"},
]


def told(calls: AuthCalls, member: Member) -> list[Any]:
    responses: list[Any] = []
    for metadata in SHOWN:
        responses += [(method, metadata, calls.outcome(method, request, **metadata)) for method, request in CALLS]
    watched = [calls.watch(rpc.WatchCreateRequest(key=b"a"), token) for token in (None, "abc.1")]
    responses += [(response.created, response.canceled, response.cancel_reason) for response in watched]
    assert calls.call("Maintenance/HashKV", rpc.HashKVRequest(), "abc.1").hash
    status, body, _ = fetch(
        f"{member.client_url}/v3/kv/range", "POST", b'{"key":"YQ=="}', {"Authorization": "Basic dTpwdw=="}
    )
    responses.append((status, json.loads(body)["kvs"]))
    # Root's token is ignored once authentication is disabled again.
    calls.enable()
    token = calls.login(*ROOT)
    responses.append(calls.outcome("KV/Put", PUT, token))
    responses.append(calls.outcome("Auth/AuthDisable", rpc.AuthDisableRequest(), token))
    responses += [calls.outcome("KV/Range", GET, token), calls.outcome("KV/Put", PUT, token)]
    return responses


def test_a_token_is_ignored_while_authentication_is_disabled(tmp_path: Path) -> None:
    responses: list[list[Any]] = []
    for name, who in (("ours", balsad()), ("theirs", newest("3.5"))):
        with start(who, tmp_path / name) as member, connect(member.address) as calls:
            responses.append(told(calls, member))
    for ours, theirs in zip(*responses, strict=True):
        assert ours == theirs
