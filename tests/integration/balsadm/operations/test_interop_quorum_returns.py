"""A quorum that returns while `recover` reads the hosts ends the diagnosis of an outage."""

import os
import signal

import pytest

from balsad.balsadm.survey.host_visits import all_hosts
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.slow, pytest.mark.long]


def test_a_cluster_whose_majority_resumes_meanwhile_is_examined_again(tmp_path, monkeypatch):
    visit_hosts = all_hosts.visit_hosts
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        cluster.put("key", "value")
        frozen = [int(host.pid_path.read_text()) for host in cluster.hosts[1:]]

        def resume_and_visit(*arguments):
            if frozen:
                while frozen:
                    os.kill(frozen.pop(), signal.SIGCONT)
                cluster.wait()
                cluster.put("key", "newer")
            return visit_hosts(*arguments)

        monkeypatch.setattr(all_hosts, "visit_hosts", resume_and_visit)
        for pid in frozen:
            os.kill(pid, signal.SIGSTOP)

        result = balsadm("doctor", "no-leader", "member-down", "-w", "json")

        assert not frozen
        assert (result.code, result.json["findings"]) == (0, [])
