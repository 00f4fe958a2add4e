"""An operation on a failed leader waits for the election instead of reporting a lost quorum."""

import pytest

from balsad.balsadm.base.timing import TIMING
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("command", ["recover member", "member remove"])
def test_the_plan_waits_for_an_election(command, tmp_path, monkeypatch):
    monkeypatch.setattr(TIMING, "settle_s", 90)
    # The election takes longer than a probe of the members.
    with operated(tmp_path, "3.7", monkeypatch, "--election-timeout=8000") as cluster:
        leader = cluster.leader()
        leader.kill()
        result = balsadm(*command.split(), leader.name, "--dry-run")

    assert result.code == 0, result.error
