"""With the quota exhausted, the same requests are rejected and raise the NOSPACE alarm as in real etcd."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import AuthCalls, connect
from tests.kit.clients.quota_requests import cases
from tests.kit.processes.servers import Program, balsad, newest, start

STATES: Final = {
    # The quota, and whether the alarm is raised before each request.
    "under the alarm": ("0", True),
    "quota used up": ("1", False),
    "quota used up, under the alarm": ("1", True),
}


def outcomes(program: Program, directory: Path) -> dict[str, str]:
    """How each request ends in each state, and whether the alarm is raised afterwards."""
    results = {}
    with start(program, directory) as member, connect(member.address) as calls:
        calls.call("KV/Put", rpc.PutRequest(key=b"a", value=b"0"))
        for lease_id in range(len(STATES)):
            calls.call("Lease/LeaseGrant", rpc.LeaseGrantRequest(ID=lease_id + 1, TTL=100000))
    for lease_id, (state, (quota, is_raised)) in enumerate(STATES.items(), 1):
        flag = f"--quota-backend-bytes={quota}"
        with start(program, directory, flag, like=member) as member, connect(member.address) as calls:
            for case in cases(lease_id):
                alarm(calls, rpc.AlarmRequest.ACTIVATE if is_raised else rpc.AlarmRequest.DEACTIVATE)
                response = calls.outcome(case.method, case.request)
                outcome = response[1] if isinstance(response, tuple) else "done"
                raised = "on" if alarm(calls, rpc.AlarmRequest.GET) else "off"
                results[f"{state}: {case.name}"] = f"{outcome}, alarm {raised}"
    return results


def alarm(calls: AuthCalls, action: Any) -> Any:
    """Set, clear or ask for the alarm of the member; returns the alarms."""
    member_id = calls.call("Maintenance/Status", rpc.StatusRequest()).header.member_id
    kind: Any = rpc.NOSPACE
    return calls.call("Maintenance/Alarm", rpc.AlarmRequest(action=action, memberID=member_id, alarm=kind)).alarms


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize("line", ["3.5", "3.7"])
def test_requests_over_quota_fail_as_with_etcd(line: str, tmp_path: Path) -> None:
    theirs = outcomes(newest(line), tmp_path / "theirs")

    assert outcomes(balsad(), tmp_path / "ours") == theirs
