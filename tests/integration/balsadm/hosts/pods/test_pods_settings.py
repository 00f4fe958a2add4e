"""What balsadm derives from a pod template and from the cluster file, without Kubernetes."""

import os
import shutil

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import connection_of
from balsad.balsadm.commands.flags import common_flags
from balsad.balsadm.config.cluster_file import ClusterFile
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.supervisors.statefulset.claim_marks import ClaimMarks
from balsad.balsadm.hosts.supervisors.statefulset.obstacles import require_forwardable
from balsad.balsadm.hosts.transport.pods.held import hold_patch
from balsad.balsadm.hosts.transport.pods.helper import helper_manifest
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.kubectl.api import current_kubeconfig
from balsad.ctl.flags import FlagSet
from tests.kit.balsadm.balsadm_kit import balsadm

CLUSTER_FILE = """[clusters.prod]
endpoints = ["https://etcd-0.etcd:2379"]
user = "root"

[clusters.prod.kubernetes]
statefulset = "apps/etcd"
context = "test"
kubeconfig = "/dev/null"
container = "etcd"
helper-image = "localhost/busybox:1"
uid = "a658edae-df1b-437a-b596-fa99d9a511b1"
cacert = "configmap/ca/ca.crt"
cert = "secret/root-client/tls.crt"
key = "secret/root-client/tls.key"
password = "env/ETCD_ROOT_PASSWORD"
operator-paused = true
harmless-hook = true
backs-kubernetes = false
"""


@pytest.fixture
def statefulset():
    routes.select(routes.open_statefulset({"statefulset": "apps/etcd", "context": "test"}))
    yield routes.selected()
    routes.close()


def member(statefulset, entries=None, volumes=(), **container):
    template = {"metadata": {}, "spec": {"containers": [{"name": "etcd", "image": "etcd", **container}]}}
    template["spec"]["volumes"] = volumes
    spec = {"template": template, "serviceName": "peers", "volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    statefulset.read = lambda: {"metadata": {"name": "etcd", "uid": "1"}, "spec": spec}
    statefulset.entries = lambda source: entries.get(source, {})
    return MemberPod(statefulset, "etcd-1")


@pytest.mark.parametrize(
    ("command", "data_dir"),
    [
        (["etcd", "--data-dir", "$(ROOT)/x"], "/v/x"),
        (["--data-dir=$(ROOT)"], "/v"),
        (["sh", "-c", 'exec etcd --data-dir "${ROOT}/$HOSTNAME"'], "/v/etcd-1"),
        (["sh", "-c", "ROOT=/w; etcd --data-dir $ROOT"], "/$ROOT"),
        (["sh", "-c", "etcd --data-dir /a || etcd --data-dir /b"], "/$"),
        (["etcd"], ""),
    ],
)
def test_the_data_dir_is_read_from_the_command_or_stays_unresolved(statefulset, command, data_dir):
    assert member(statefulset, args=command, env=[{"name": "ROOT", "value": "/v"}]).server.data_dir == data_dir


def test_settings_and_files_are_followed_into_config_maps_and_secrets(statefulset):
    entries = {
        "configmap/variables": {"CONFIG_FILE": b"/etc/etcd.yml"},
        "configmap/files": {"config": b"data-dir: /data\nclient-transport-security: {cert-file: /pki/server.pem}"},
        "secret/tls": {"tls.crt": b""},
    }
    sources = [{"secret": {"name": "tls", "items": [{"key": "tls.crt", "path": "server.pem"}]}}]
    pod = member(
        statefulset,
        entries,
        [{"name": "config", "configMap": {"name": "files"}}, {"name": "pki", "projected": {"sources": sources}}],
        envFrom=[{"prefix": "ETCD_", "configMapRef": {"name": "variables"}}],
        volumeMounts=[
            {"name": "config", "mountPath": "/etc/etcd.yml", "subPath": "config"},
            {"name": "pki", "mountPath": "/pki/"},
            {"name": "data", "mountPath": "/data"},
        ],
    )

    assert pod.file_reference(pod.server.path("cert-file")) == "secret/tls/tls.crt"
    assert (pod.claim_of(pod.server.data_dir), pod.claim_of("/database")) == ("data-etcd-1", "")


def test_a_member_that_advertises_only_a_service_gets_the_name_of_its_pod(statefulset):
    pod = member(
        statefulset, args=["--advertise-client-urls=https://etcd:443", "--listen-client-urls=https://[::]:4001"]
    )
    assert pod.endpoint == "https://etcd-1.peers.apps.svc:4001"


@pytest.mark.parametrize("suffix", ["", ":v3.5.1", "@sha256:ab", ":v3@sha256:ab"])
def test_a_hold_changes_only_the_tag(statefulset, suffix):
    patch = hold_patch(statefulset, member(statefulset, image=f"localhost:5000/etcd{suffix}").pod)

    assert patch["spec"]["containers"] == [{"name": "etcd", "image": "localhost:5000/etcd:held-by-balsadm"}]
    assert patch["metadata"]["annotations"]["balsad/image"] == f"localhost:5000/etcd{suffix}"


def test_a_member_that_no_port_forward_can_reach_is_refused(statefulset):
    flag = "--listen-client-urls=http://$(POD_IP):2379"
    require_forwardable(member(statefulset, args=[f"{flag},http://127.0.0.1:2379"]))
    with pytest.raises(Problem, match="pod-not-on-loopback"):
        require_forwardable(member(statefulset, args=[flag]))


@pytest.mark.parametrize(
    ("claims", "sources"),
    [
        (None, []),
        ([], [{"emptyDir": {}}]),
        (["data-etcd-1"], [{"persistentVolumeClaim": {"claimName": "data-etcd-1"}}]),
    ],
)
def test_a_helper_gets_only_the_requested_claims_and_no_token(statefulset, claims, sources):
    token = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {}}, {"configMap": {"name": "ca"}}]}}
    mounts = [{"name": "token", "mountPath": "/token"}, {"name": "data", "mountPath": "/data"}]

    helper = helper_manifest(member(statefulset, volumes=[token], volumeMounts=mounts), "busybox", "1", claims)

    assert helper["spec"]["volumes"] == [{"name": "data", **source} for source in sources]


STAMP, HOLDER = "20261218-151200_1a2b3c4d", "alice@ops1 2026-12-18 15:12:00 UTC #1a2b3c4d"


@pytest.mark.parametrize(
    ("annotations", "holder", "is_placed"),
    [
        ({}, "", None),
        ({"balsad/lock": ""}, "", False),
        ({"balsad/lock": f"1797606720 {HOLDER}", "balsad/data": "20261101-120000_00000001"}, HOLDER, False),
        ({"balsad/lock": f"0 {HOLDER}", "balsad/data": f"{STAMP} begun"}, HOLDER, None),
        ({"balsad/lock": "", "balsad/data": STAMP}, "", True),
    ],
)
def test_the_annotations_of_a_claim_are_read(statefulset, annotations, holder, is_placed):
    pod = member(statefulset, volumeMounts=[{"name": "data", "mountPath": "/data"}])
    statefulset.api.find = {"persistentvolumeclaims/data-etcd-1": {"metadata": {"annotations": annotations}}}.get
    marks = ClaimMarks(pod, "/data")

    assert (marks.read().text, marks.read().has_history, marks.is_placed(STAMP)) == (
        holder,
        bool(annotations),
        is_placed,
    )


def test_the_default_kubeconfig_is_the_one_that_kubectl_reads(tmp_path, monkeypatch):
    """The kubectl of k3s has a default of its own."""
    if (real := shutil.which("kubectl", path=f"{os.environ.get('KUBERNETES_BIN', '')}:{os.environ['PATH']}")) is None:
        pytest.skip("kubectl not in KUBERNETES_BIN or on the PATH")
    (tmp_path / "k3s.yaml").write_text("{apiVersion: v1, kind: Config, current-context: default}")
    (tmp_path / "kubectl").write_text(f'#!/bin/sh\nKUBECONFIG=${{KUBECONFIG:-{tmp_path}/k3s.yaml}} exec {real} "$@"')
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.delenv("KUBECONFIG", raising=False)

    assert current_kubeconfig() == f"{tmp_path}/k3s.yaml"


def test_a_loopback_peer_url_does_not_make_this_machine_the_host(statefulset):
    assert configured_host("etcd-0", ["http://localhost:2380"], {"ssh": ""}).ssh == "pod:apps/etcd-0"


def test_reading_another_cluster_from_the_file_does_not_redirect_connections(statefulset):
    connection_of(FlagSet(common_flags()), {}, ClusterFile())
    assert routes.selected() is statefulset


def test_only_commands_that_connect_need_kubectl(tmp_path, monkeypatch):
    for program in ("sh", "rm"):
        os.symlink(f"/bin/{program}", tmp_path / program)
    (tmp_path / "clusters.toml").write_text(CLUSTER_FILE)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("PATH", str(tmp_path))

    assert balsadm("cluster", "show").code == 0
    answer = balsadm("ls", "-w", "json")
    assert (answer.code, answer.json["findings"][0]["id"]) == (2, "no-kubectl")


@pytest.mark.parametrize("name", ["etcd", "a/b/c", "-n/etcd", "apps/"])
def test_an_invalid_name_is_a_usage_error(name, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    answer = balsadm("cluster", "add", "prod", f"--kubernetes={name}", "--context=test", "-w", "json")
    assert (answer.code, answer.json["findings"][0]["id"]) == (2, "statefulset-name")
