"""The audit log of a running member records the user and the operation on every API, and no secrets."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import connect
from tests.kit.processes.servers import Member, balsad, start
from tests.kit.waiting import TIMEOUT_S, wait_until

Entry = dict[str, Any]
SECRET = "5ecret-value"


def entries(path: Path) -> list[Entry]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def until(path: Path, condition: Callable[[Entry], bool], seconds: float = TIMEOUT_S) -> Entry:
    """The first entry that is like that; it is written shortly after the answer."""
    return wait_until(
        lambda: [entry for entry in entries(path) if condition(entry)], path.read_text, timeout_s=seconds
    )[0]


def facts(entry: Entry) -> Entry:
    """What does not differ from run to run."""
    return {name: value for name, value in entry.items() if name not in ("time", "address")}


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "audit.log"


def flags(path: Path, *more: str) -> tuple[str, ...]:
    return (f"--audit-log-path={path}", "--log-level=warn", *more)


def nested_txn() -> rpc.TxnRequest:
    """Changes /in and /x, and would have changed /other and /deep."""
    inner = rpc.TxnRequest(
        compare=[rpc.Compare(key=b"/in", target=rpc.Compare.VERSION, version=5)],
        success=[rpc.RequestOp(request_put=rpc.PutRequest(key=b"/deep", value=SECRET.encode()))],
        failure=[rpc.RequestOp(request_put=rpc.PutRequest(key=b"/in", value=SECRET.encode()))],
    )
    return rpc.TxnRequest(
        compare=[rpc.Compare(key=b"/x1", target=rpc.Compare.VALUE, value=SECRET.encode())],
        success=[
            rpc.RequestOp(request_txn=inner),
            rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=b"/x", range_end=b"/y")),
        ],
        failure=[rpc.RequestOp(request_delete_range=rpc.DeleteRangeRequest(key=b"/other"))],
    )


def test_every_kind_of_write_is_audited_without_its_value(tmp_path: Path, path: Path) -> None:
    with start(balsad(), tmp_path / "data", *flags(path)) as member:
        with connect(member.address) as v3:
            v3.call("KV/Put", rpc.PutRequest(key=b"/x1", value=SECRET.encode()), rpc.PutResponse)
            v3.call("KV/Put", rpc.PutRequest(key=b"\xff\x00", value=SECRET.encode(), prev_kv=True), rpc.PutResponse)
            v3.call("KV/Txn", nested_txn(), rpc.TxnResponse)
            v3.call("KV/Range", rpc.RangeRequest(key=b"/x1"), rpc.RangeResponse)
            lease = v3.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(TTL=600), rpc.LeaseGrantResponse).ID
            v3.call("KV/Put", rpc.PutRequest(key=b"/l", value=SECRET.encode(), lease=lease), rpc.PutResponse)
            v3.call("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=lease), rpc.LeaseRevokeResponse)
        key = base64.b64encode(b"/json").decode()
        value = base64.b64encode(SECRET.encode()).decode()
        member.http("POST", "/v3/kv/put", json.dumps({"key": key, "value": value}).encode())
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        member.http("PUT", "/v2/keys/old", f"value={SECRET}".encode(), form)
    text = path.read_text()
    assert SECRET not in text and value not in text
    lease_id = f"{lease:x}"
    assert [facts(entry) for entry in entries(path)] == [
        {"call": "Put", "key": "/x1", "before": 1, "after": 2, "result": "OK"},
        {"call": "Put", "key": {"base64": "/wA="}, "before": 2, "after": 3, "result": "OK"},
        {
            "call": "Txn",
            "compared": [{"key": "/x1"}, {"key": "/in"}],
            "operations": [
                {"call": "Put", "key": "/in"},
                {"call": "DeleteRange", "key": "/x", "range_end": "/y", "deleted": 1},
            ],
            "left_out": [{"call": "DeleteRange", "key": "/other"}, {"call": "Put", "key": "/deep"}],
            "before": 3,
            "after": 4,
            "result": "OK",
        },
        {"call": "LeaseGrant", "request": {"ttl": 600, "id": lease_id}, "before": 4, "after": 4, "result": "OK"},
        {"call": "Put", "key": "/l", "lease": lease_id, "before": 4, "after": 5, "result": "OK"},
        {
            "call": "LeaseRevoke",
            "keys": ["/l"],
            "deleted": 1,
            "request": {"id": lease_id},
            "before": 5,
            "after": 6,
            "result": "OK",
        },
        {"call": "Put", "key": "/json", "before": 6, "after": 7, "result": "OK"},
        {"call": "v2 PUT", "key": "/old", "index": 4, "status": 201, "result": "OK"},
    ]
    assert all(entry["address"].startswith("127.0.0.1:") for entry in entries(path))


def test_revoking_a_lease_with_many_keys_logs_the_first_thousand(tmp_path: Path, path: Path) -> None:
    """Such a revocation is applied in slices."""
    with start(balsad(), tmp_path / "data", *flags(path)) as member, connect(member.address) as v3:
        lease = v3.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(TTL=600), rpc.LeaseGrantResponse).ID
        for first in range(0, 6000, 100):
            puts = [rpc.PutRequest(key=b"/k%04d" % number, lease=lease) for number in range(first, first + 100)]
            v3.call("KV/Txn", rpc.TxnRequest(success=[rpc.RequestOp(request_put=put) for put in puts]), rpc.TxnResponse)
        v3.call("Lease/LeaseRevoke", rpc.LeaseRevokeRequest(ID=lease), rpc.LeaseRevokeResponse)

        entry = until(path, lambda entry: entry["call"] == "LeaseRevoke")

    assert entry["keys"] == [f"/k{number:04d}" for number in range(1000)]
    assert (entry["deleted"], entry["before"], entry["after"]) == (6000, 61, 62)


def test_keys_deleted_by_lease_expiry_are_logged(tmp_path: Path, path: Path) -> None:
    with start(balsad(), tmp_path / "data", *flags(path)) as member, connect(member.address) as v3:
        lease = v3.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(TTL=5), rpc.LeaseGrantResponse).ID
        v3.call("KV/Put", rpc.PutRequest(key=b"/gone", lease=lease), rpc.PutResponse)
        entry = until(path, lambda entry: entry.get("reason") == "expired")
        assert entry["keys"] == ["/gone"]
        assert (entry["before"], entry["after"]) == (2, 3)
        assert "address" not in entry


def test_denied_requests_log_the_user_and_no_password(tmp_path: Path, path: Path) -> None:
    with start(balsad(), tmp_path / "data", *flags(path)) as member:
        for command in (
            f"user add root:{SECRET}",
            "user grant-role root root",
            f"user add ann:{SECRET}",
            "role add r",
            "role grant-permission r readwrite /ann/ /ann0",
            "user grant-role ann r",
            "auth enable",
        ):
            member.etcdctl(*command.split())
        member.etcdctl(f"--user=ann:{SECRET}", "put", "/ann/a", SECRET)
        member.etcdctl(f"--user=ann:{SECRET}", "put", "/bob/b", SECRET, check=False)
        member.etcdctl(f"--user=ann:{SECRET}", "get", "/bob/b", check=False)
        member.etcdctl(f"--user=ann:{SECRET}", "get", "/ann/a")
        member.etcdctl("--user=ann:wr0ng", "get", "/ann/a", check=False)
        member.etcdctl(f"--user=ann:{SECRET}", "defrag", check=False)
        member.etcdctl(f"--user=ann:{SECRET}", "watch", "/bob/b", check=False)
        _refuse_token(member)
    text = path.read_text()
    assert SECRET not in text and "wr0ng" not in text
    requests = [entry for entry in entries(path) if entry["call"] != "Authenticate"]
    assert [(entry["call"], entry.get("user"), entry.get("key"), entry["result"]) for entry in requests][-6:] == [
        ("Put", "ann", "/ann/a", "OK"),
        ("Put", "ann", "/bob/b", "PermissionDenied"),
        ("Range", "ann", "/bob/b", "PermissionDenied"),
        ("Defragment", "ann", None, "Unknown"),
        ("Watch", "ann", "/bob/b", "PermissionDenied"),
        ("Put", None, "/ann/a", "Unauthenticated"),
    ]
    logins = [entry for entry in entries(path) if entry["call"] == "Authenticate"]
    assert {entry["request"]["name"] for entry in logins} == {"ann"}
    assert [entry["result"] for entry in logins].count("InvalidArgument") == 1


def _refuse_token(member: Member) -> None:
    with connect(member.address) as v3:
        stub = v3.channel.unary_unary(
            "/etcdserverpb.KV/Put",
            request_serializer=rpc.PutRequest.SerializeToString,
            response_deserializer=rpc.PutResponse.FromString,
        )
        with pytest.raises(grpc.RpcError):
            stub(rpc.PutRequest(key=b"/ann/a"), metadata=(("token", f"{SECRET}.1"),), timeout=TIMEOUT_S)


def test_reads_are_audited_when_enabled(tmp_path: Path, path: Path) -> None:
    with start(balsad(), tmp_path / "data", *flags(path, "--audit-log-reads")) as member:
        member.etcdctl("get", "/a")
        member.etcdctl("get", "/a", "--prefix")
    reads = [facts(entry) for entry in entries(path) if entry["call"] == "Range"]
    assert reads == [
        {"call": "Range", "key": "/a", "before": 1, "after": 1, "result": "OK"},
        {"call": "Range", "key": "/a", "range_end": "/b", "before": 1, "after": 1, "result": "OK"},
    ]


def test_a_full_audit_disk_does_not_stop_the_member(tmp_path: Path) -> None:
    with start(balsad(), tmp_path / "data", "--audit-log-path=/dev/full") as member:
        for number in range(5):
            member.etcdctl("put", "/a", str(number))
        assert member.etcdctl("get", "/a", "--print-value-only") == "4\n"
        assert "balsad_audit_log_lost_total 0" in _metrics(member)
    errors = [line for line in member.logs(1000).splitlines() if '"level":"error"' in line]
    assert [json.loads(line)["msg"] for line in errors if "cannot write the audit log" in line] == [
        "cannot write the audit log; the member continues, and entries may be lost"
    ]


def _metrics(member: Member) -> str:
    import urllib.request

    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"{member.client_url}/metrics", timeout=TIMEOUT_S) as response:
        return str(response.read().decode())


def test_an_unwritable_audit_path_prevents_startup(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with start(balsad(), tmp_path / "data", *flags(tmp_path / "file" / "audit.log"), healthy=False) as member:
        assert member.process.wait(120) == 1
    assert f"--audit-log-path: cannot write to {tmp_path}/file/audit.log: not a directory" in member.logs()
    assert not (tmp_path / "data" / "member").exists()
