"""On k3s, RKE2 and Talos, a repair refuses and prints their procedure with the running cluster's names."""

import os

import pytest

from balsad.balsadm.config.cluster_file import load, update_cluster
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.hosts.recover_hosts import operated


@pytest.mark.slow
@pytest.mark.long
def test_the_procedure_names_the_survivor_and_the_member(tmp_path, monkeypatch):
    def refusal(*arguments):
        answer = balsadm("recover", *arguments, "--yes", "-w", "json")
        assert answer.code == 3, answer.error
        return answer.json["findings"][-1]["facts"]

    with operated(tmp_path, "3.6", monkeypatch) as hosts:
        (cluster,) = load(os.environ).clusters.values()
        talos = {name: {"distribution": "talos"} for name in cluster.settings["hosts"]}
        update_cluster(cluster.path, cluster.name, {"hosts": talos})

        assert int(refusal("member", hosts[0].name)["member_id"], 16)
        hosts[0].kill()
        hosts[1].kill()
        facts = refusal("quorum")

    assert (facts["survivor"], facts["nodes"]) == ("127.0.0.1", "127.0.0.1,127.0.0.1,127.0.0.1")
