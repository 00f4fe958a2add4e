"""The permission matrix with authentication enabled, on balsad and on the newest etcd 3.5."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kit.checkers.auth_matrix import askers, matrix, prepare
from tests.kit.clients.auth_calls import ROOT
from tests.kit.processes.servers import balsad, newest, subjects

# nobody, wrong token, guest, reader, writer, certificate of reader, root
MATRIX = {
    "KV/Range": "NTD.D..",
    "KV/Range serializable": "NTD.D..",
    "KV/RangeStream": "NTD.D..",
    "KV/Put": "NTDD.D.",
    "KV/Put prev_kv": "NTDDDD.",
    "KV/DeleteRange": "NTDD.D.",
    "KV/Txn read": "NTD.D..",
    "KV/Txn write": "NTDD.D.",
    "KV/Txn compare": "NTDDDD.",
    "KV/Txn nested": "NTDD.D.",
    "KV/Compact": "NTDDDD.",
    "Watch/Watch": "NTD.D..",
    "Lease/LeaseGrant": "NT.....",
    "Lease/LeaseKeepAlive": "NTDD.D.",
    "Lease/LeaseKeepAlive no keys": "NT.....",
    "Lease/LeaseKeepAlive no lease": "NT.....",
    "Lease/LeaseTimeToLive": "NT.....",
    "Lease/LeaseTimeToLive keys": "NTD.D..",
    "Lease/LeaseTimeToLive no lease": "NT.....",
    "Lease/LeaseLeases": "NTD.D..",
    "Lease/LeaseRevoke": "NTDD.D.",
    "Lease/LeaseRevoke no lease": "NT.....",
    "Cluster/MemberList": "NT.....",
    "Cluster/MemberList linearizable": "NT.....",
    "Cluster/MemberAdd": ".......",
    "Cluster/MemberAdd good": "NTDDDD.",
    "Cluster/MemberRemove": "NTDDDD.",
    "Cluster/MemberUpdate": "NTDDDD.",
    "Cluster/MemberPromote": "NTDDDD.",
    "Maintenance/Alarm get": "NT.....",
    "Maintenance/Alarm activate": "NTDDDD.",
    "Maintenance/Alarm deactivate": "NTDDDD.",
    "Maintenance/Status": "NT.....",
    "Maintenance/Defragment": "ntdddd.",
    "Maintenance/Hash": "ntdddd.",
    "Maintenance/HashKV": "ntdddd.",
    "Maintenance/Snapshot": "ntdddd.",
    "Maintenance/MoveLeader": "NTDDDD.",
    "Maintenance/Downgrade": "NTDDDD.",
    "Auth/AuthEnable": "NTDDDD.",
    "Auth/AuthStatus": "NTDDDD.",
    "Auth/Authenticate": ".......",
    "Auth/UserAdd": "NTDDDD.",
    "Auth/UserGet own": "NTD.D..",
    "Auth/UserGet": "NTDDDD.",
    "Auth/UserList": "NTDDDD.",
    "Auth/UserDelete": "NTDDDD.",
    "Auth/UserChangePassword": "NTDDDD.",
    "Auth/UserGrantRole": "NTDDDD.",
    "Auth/UserRevokeRole": "NTDDDD.",
    "Auth/RoleAdd": "NTDDDD.",
    "Auth/RoleGet own": "NTD.D..",
    "Auth/RoleGet": "NTDDDD.",
    "Auth/RoleList": "NTDDDD.",
    "Auth/RoleDelete": "NTDDDD.",
    "Auth/RoleGrantPermission": "NTDDDD.",
    "Auth/RoleRevokePermission": "NTDDDD.",
    "v3lockpb.Lock/Lock": "ntdddd.",
    "v3lockpb.Lock/Unlock": "ntdd.d.",
    "v3electionpb.Election/Campaign": "ntdddd.",
    "v3electionpb.Election/Leader": "ntdddd.",
    "v3electionpb.Election/Proclaim": "ntdddd.",
    "v3electionpb.Election/Resign": "ntdddd.",
    "grpc.health.v1.Health/Check": ".......",
    "Auth/AuthDisable": "NTDDDD.",
}


# Since 3.6 Maintenance refuses in the words of all others; since 3.7 anybody may ask whether authentication is on.
LATER = {line: letters.replace("ntdddd", "NTDDDD") for line, letters in MATRIX.items() if line.startswith("Main")}
EXPECTED = {"3.5": MATRIX, "3.6": MATRIX | LATER, "3.7": MATRIX | LATER | {"Auth/AuthStatus": ".T....."}}


@pytest.mark.long
@pytest.mark.parametrize("line", EXPECTED)
@pytest.mark.parametrize("name", subjects())
def test_permission_matrix(name: str, line: str, tmp_path: Path) -> None:
    flags = (f"--etcd-level={line}",) if name == "balsad" else ()
    with askers(balsad() if name == "balsad" else newest(line), tmp_path, *flags) as (_, who, calls):
        token = calls.login(*ROOT)

        actual = matrix(who, lambda: prepare(calls, token))

    lacks_stream = name == "real" and line != "3.7"
    assert actual == EXPECTED[line] | ({"KV/RangeStream": "......."} if lacks_stream else {})
