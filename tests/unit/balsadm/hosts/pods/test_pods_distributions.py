"""The procedures of k3s, RKE2 and Talos name this cluster's nodes."""

import re

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.model.installers import ClusterNames, Installer, Task, refuse_owned
from balsad.balsadm.texts import Texts

NAMES = ClusterNames(addresses=("cp1", "cp2", "cp3"), survivor="cp2", member_id="8e9e")


@pytest.mark.parametrize("language", ["en", "zh"])
@pytest.mark.parametrize(
    ("installer", "task", "expected"),
    [
        ("k3s", Task.REPLACE_MEMBER, "delete node node1`.*https://cp2:6443"),
        ("rke2", Task.RECOVER_QUORUM, "cp1,cp2,cp3.*cp2.*--cluster-reset.*cp1(, |、)cp3.*https://cp2:9345"),
        ("k3s", Task.RESTORE, "cp1.*--cluster-reset-restore-path.*cp2(, |、)cp3.*https://cp1:6443"),
        ("k0s", Task.REPLACE_MEMBER, "cp2.*etcd leave --peer-address cp1"),
        ("k0s", Task.RECOVER_QUORUM, "restore /var/lib/k0s/etcd --to-file.*--to-dir /var/lib/k0s/etcd"),
        ("talos", Task.REPLACE_MEMBER, "--nodes cp2 etcd remove-member 8e9e.*--nodes cp1 reset"),
        ("talos", Task.RECOVER_QUORUM, "--nodes cp2 cp .*--nodes cp1,cp2,cp3 reset"),
        ("talos", Task.RESTORE, "--nodes cp1,cp2,cp3 reset.*--nodes cp1 bootstrap"),
    ],
)
def test_the_procedure_has_the_names(language, installer, task, expected):
    with pytest.raises(Problem) as raised:
        refuse_owned(Installer(installer), "node1-0a1b2c3d", task, "cp1", NAMES)

    assert re.search(expected, Texts(language)(f"problem.{raised.value.id}", **raised.value.facts), re.DOTALL)
