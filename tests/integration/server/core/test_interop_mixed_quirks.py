"""What a balsad member learns about its etcd peers, and entries of theirs that no generated message can express."""

import json

import pytest

from balsad.base.wire import bytes_field
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clusters.clusters import cluster
from tests.kit.differential.generator import PASSWORD, Request
from tests.kit.differential.members import members_of, program_of
from tests.kit.processes.servers import Program, balsad
from tests.kit.real import etcd_351
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def test_a_peer_of_an_old_patch_release_is_logged(tmp_path):
    with cluster(tmp_path, {"old": Program("etcd 3.5.1", (etcd_351(),)), "ours": balsad()}) as started:
        log = started.members["ours"].log_path
        wait_until(lambda: "minimum-version" in log.read_text())
        (line,) = [json.loads(line) for line in log.read_text().splitlines() if "minimum-version" in line]
        assert (line["level"], line["remote-peer-version"], line["minimum-version"]) == ("warn", "3.5.1", "3.5.36")


def test_v2_writes_stay_refused_after_a_restart_while_a_newer_peer_is_down(tmp_path):
    programs = {"a": balsad(), "b": balsad(), "c": program_of("balsad", "3.6")}
    with cluster(tmp_path, programs) as started:

        def write():
            return started.members["a"].http("PUT", "/v2/keys/k", b"value=1", FORM)[1]

        wait_until(lambda: list((tmp_path / "a/member").glob("newer-peer-*")), "a has recorded the version of c")
        started.make_leader("b")
        started.members["c"].kill()
        started.members["a"].kill()
        started.start("a", balsad()).wait_healthy()
        assert write()["errorCode"] == 107

        started.start("c", program_of("balsad", "3.5"))
        wait_until(lambda: "node" in write(), "v2 writes are accepted")


def test_balsad_members_accept_a_txn_that_would_crash_etcd(tmp_path):
    delete = {"request_delete_range": {"key": b"a", "range_end": b"\0"}}
    txn = rpc.TxnRequest(success=[delete, {"request_put": {"key": b"b", "ignore_lease": True}}])
    with members_of(tmp_path, "3.5", ("balsad", "balsad")) as members:
        members.call("balsad0", "KV/Put", rpc.PutRequest(key=b"b"))
        # Until the members have opened their streams, neither knows what the other runs.
        wait_until(lambda: not isinstance(members.outcome("balsad0", Request("KV/Txn", txn)), tuple))


def test_names_that_are_not_utf_8_are_applied(tmp_path):
    user, other, role = "张三".encode("gbk"), "李四".encode("gbk"), b"\xff\xfe"
    permission = bytes_field(2, b"\x08\x02" + bytes_field(2, b"k"))
    password = bytes_field(2, PASSWORD.encode())
    with members_of(tmp_path, "3.5", ("etcd", "balsad")) as members:

        def call(method, message):
            return members.clients["etcd0"].channel.unary_unary(f"/etcdserverpb.Auth/{method}")(message, timeout=60)

        call("RoleAdd", bytes_field(1, role))
        call("RoleGrantPermission", bytes_field(1, role) + permission)
        for name, held in ((b"root", b"root"), (user, role), (other, None)):
            call("UserAdd", bytes_field(1, name) + password)
            if held:
                call("UserGrantRole", bytes_field(1, name) + bytes_field(2, held))
        call("AuthEnable", b"")
        members.start("balsad1", members.stop("balsad1", killed=False))
        members.log_in("etcd0", ("root",))
        for label, name in (("user", user), ("other", other)):
            members.tokens[label] = rpc.AuthenticateResponse.FromString(
                call("Authenticate", bytes_field(1, name) + password)
            ).token
        for name in members.names:
            assert members.outcome(name, Request("KV/Put", rpc.PutRequest(key=b"k"), "user")).header.revision
            assert members.outcome(name, Request("KV/Put", rpc.PutRequest(key=b"k"), "other"))[0] == "PERMISSION_DENIED"
        for method, message in (("KV/Range", rpc.RangeRequest(key=b"k")), ("Auth/AuthStatus", rpc.AuthStatusRequest())):
            assert members.call("etcd0", method, message) == members.call("balsad1", method, message)
        assert len(members.call("balsad1", "Auth/UserList", rpc.AuthUserListRequest()).users) == 3


def test_a_txn_nested_beyond_the_recursion_limit_is_applied(tmp_path):
    txn = rpc.TxnRequest(success=[{"request_put": {"key": b"k", "value": b"v"}}]).SerializeToString()
    for _ in range(1200):
        txn = bytes_field(2, bytes_field(4, txn))
    with members_of(tmp_path, "3.5", ("etcd", "balsad"), "--max-txn-ops=2000") as members:
        members.call("etcd0", "KV/Put", rpc.PutRequest(key=b"k"))

        members.clients["etcd0"].channel.unary_unary("/etcdserverpb.KV/Txn")(txn, timeout=60)

        for name in members.names:
            assert members.call(name, "KV/Range", rpc.RangeRequest(key=b"k")).kvs[0].value == b"v"
