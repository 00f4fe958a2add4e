"""The replicas of a StatefulSet compared with the member list, without Kubernetes."""

from types import SimpleNamespace

import pytest

from balsad.balsadm.base.next_command import ReplicaChange
from balsad.balsadm.cli.diagnosis.health_report import redundancy_steps
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.doctor.checks import STATUS_CHECKS, diagnose
from balsad.balsadm.hosts.supervisors.statefulset.replicas import replica_findings, with_all_replicas
from balsad.balsadm.survey.readings.cluster import Facts, Server
from tests.kit.balsadm.surveys import survey

MEMBERS = tuple(KnownMember(name=f"etcd-{at}", peer_urls=(f"http://etcd-{at}.etcd:2380",)) for at in range(3))


@pytest.fixture
def statefulset():
    container = {
        "name": "etcd",
        "image": "etcd",
        "args": ["--initial-advertise-peer-urls=http://$(HOSTNAME).etcd:2380"],
    }
    resource = {"metadata": {}, "spec": {"replicas": 3, "template": {"spec": {"containers": [container]}}}}
    statefulset = routes.open_statefulset({"statefulset": "apps/etcd", "context": "test"})
    statefulset.read = lambda: resource
    yield statefulset
    routes.close()


def test_a_pod_whose_member_was_removed_is_reported(statefulset):
    facts = Facts(now=0, replica_findings=tuple(replica_findings(statefulset, MEMBERS[1:])))

    (finding,) = diagnose(facts, STATUS_CHECKS)

    assert (finding.id, str(finding.remedy)) == ("pod-not-member", "balsadm recover member etcd-0")


@pytest.mark.parametrize("url", ["http://etcd-0.etcd:2380", "http://127.0.0.1:2380"])
def test_a_member_without_a_name_may_be_that_pod(statefulset, url):
    assert not list(replica_findings(statefulset, [KnownMember(name="", peer_urls=(url,)), *MEMBERS[1:]]))


def test_a_new_cluster_includes_every_replica(statefulset):
    assert with_all_replicas(statefulset, Membership(members=MEMBERS[1:2])).places == Membership(members=MEMBERS).places


def test_a_scale_down_explains_the_outage(statefulset):
    statefulset.resource["spec"]["replicas"] = 0
    members = tuple(Server(name=member.name, id=member.name) for member in MEMBERS)
    findings = tuple(replica_findings(statefulset, MEMBERS))

    (finding,) = diagnose(Facts(now=0, state=ClusterState.UNKNOWN, members=members, replica_findings=findings))

    assert str(finding.remedy) == "kubectl --context=test -n apps scale statefulset etcd --replicas=3"
    assert {symptom.id for symptom in finding.symptoms} == {"no-leader", "member-down"}


@pytest.mark.parametrize(("claims", "count"), [({"persistentvolumeclaims/data-etcd-2": {}}, 3), ({}, 2)])
def test_a_replica_that_its_hook_has_removed_is_scaled_up_too(statefulset, monkeypatch, claims, count):
    statefulset.resource["spec"] |= {"replicas": 1, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    monkeypatch.setattr(type(statefulset), "api", property(lambda _: SimpleNamespace(find=claims.get)), raising=False)

    (finding,) = replica_findings(statefulset, MEMBERS[:2])

    assert str(finding.remedy).endswith(f"--replicas={count}")


def test_pods_are_not_advised_to_add_a_member():
    assert isinstance(redundancy_steps(survey("up", "up"))[0].command, ReplicaChange)
