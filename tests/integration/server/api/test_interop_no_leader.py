"""A member without a leader returns the same status codes as real etcd, so that Go clients retry writes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import connect
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.processes.servers import Program, balsad, clean_environment, real
from tests.kit.real import real_etcdctl

REQUESTS: Final[dict[str, Any]] = {
    "KV/Put": rpc.PutRequest(key=b"a"),
    "KV/DeleteRange": rpc.DeleteRangeRequest(key=b"a"),
    "KV/Txn": rpc.TxnRequest(success=[rpc.RequestOp(request_put=rpc.PutRequest(key=b"a"))]),
    "KV/Range": rpc.RangeRequest(key=b"a"),
    "KV/Compact": rpc.CompactionRequest(revision=1),
    "Lease/LeaseGrant": rpc.LeaseGrantRequest(TTL=100),
    "Lease/LeaseRevoke": rpc.LeaseRevokeRequest(ID=5),
    "Lease/LeaseTimeToLive": rpc.LeaseTimeToLiveRequest(ID=5),
    "Maintenance/Alarm": rpc.AlarmRequest(),
    "Auth/AuthStatus": rpc.AuthStatusRequest(),
    "Auth/UserAdd": rpc.AuthUserAddRequest(name="u", password="p"),
    "Auth/UserList": rpc.AuthUserListRequest(),
    "Auth/RoleAdd": rpc.AuthRoleAddRequest(name="r"),
    "Auth/RoleGet": rpc.AuthRoleGetRequest(role="r"),
}


def leave_alone(members: Cluster) -> tuple[str, str]:
    """Pause the leader and a follower, until the third member knows of no leader. Returns it and the follower."""
    leader = members.leader()
    lone, other = (name for name in members.members if name != leader)
    for name in (leader, other):
        os.kill(members.members[name].process.pid, signal.SIGSTOP)
    with connect(members.members[lone].address) as calls:
        members.until("no leader", lambda: not calls.call("Maintenance/Status", rpc.StatusRequest()).leader)
    return lone, other


def refusals(members: Cluster, lone: str) -> dict[str, Any]:
    with connect(members.members[lone].address) as calls, ThreadPoolExecutor(len(REQUESTS)) as threads:
        return dict(zip(REQUESTS, threads.map(calls.outcome, REQUESTS, REQUESTS.values()), strict=True))


def put(member_url: str, ours: bool) -> subprocess.Popen[str]:
    code = "import sys; from balsad.ctl.etcdctl import main; sys.exit(main())"
    tool = (sys.executable, "-c", code) if ours else (real_etcdctl(),)
    command = (*tool, f"--endpoints={member_url}", "--command-timeout=100s", "put", f"from-{ours}", "1")
    return subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=clean_environment()
    )


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.real
def test_requests_without_a_leader_fail_as_with_etcd(tmp_path: Path) -> None:
    """A write that was never proposed fails with DeadlineExceeded, the only code after which clients retry it."""

    def collect_errors(program: Program) -> dict[str, Any]:
        (tmp_path / program.name).mkdir()
        with cluster(tmp_path / program.name, dict.fromkeys(("a", "b", "c"), program)) as members:
            lone, follower = leave_alone(members)
            puts = [put(members.seat(lone).client_url, ours) for ours in (False, True)]
            try:
                errors = refusals(members, lone)
                # Not the old leader: it could take the puts before it finds that it no longer leads, and lose them.
                os.kill(members.members[follower].process.pid, signal.SIGCONT)
                assert [process.communicate()[0].splitlines()[-1] for process in puts] == ["OK", "OK"]
            finally:
                for process in puts:
                    process.kill()
            return errors

    # After a deadline 3.5.1 answers with the code Unknown, which its clients do not repeat.
    reference = real(recent=True)
    with ThreadPoolExecutor(2) as threads:
        ours, theirs = threads.map(collect_errors, (balsad(), reference))

    assert ours == theirs
    assert ours["KV/Put"] == ("DEADLINE_EXCEEDED", "context deadline exceeded")
