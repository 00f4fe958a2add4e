"""What `recover` says about Kubernetes once its etcd is healthy. scenario_control_plane.py runs the commands."""

import socket
from types import SimpleNamespace

import pytest
import yaml

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.doctor.control_plane import check_control_plane
from tests.kit.certs.pki import Pki

ETCD = "https://127.0.0.1:2379"


@pytest.fixture
def manifest(tmp_path, monkeypatch):
    """Of an API server whose port is closed."""
    monkeypatch.setattr(TIMING, "wait_s", 0)
    for name in ("manifests", "pki"):
        (tmp_path / name).mkdir()
    (tmp_path / "pki/apiserver.crt").touch()
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        command = ["kube-apiserver", f"--etcd-servers={ETCD}", f"--secure-port={closed.getsockname()[1]}"]
        command += [f"--tls-cert-file={tmp_path}/pki/apiserver.crt"]
        path = tmp_path / "manifests/kube-apiserver.yaml"
        path.write_text(yaml.safe_dump({"spec": {"containers": [{"command": command, "image": "api:v1.34.3"}]}}))
        yield path


def check(manifest, url=ETCD):
    return check_control_plane(SimpleNamespace(note=lambda *_, **facts: None), [url], manifest.parents[1])


def test_an_api_server_that_never_becomes_ready_is_an_error(manifest):
    assert [(finding.id, finding.severity) for finding in check(manifest)] == [("apiserver-not-ready", "error")]


def test_the_api_server_of_another_etcd_is_ignored(manifest):
    assert check(manifest, "https://127.0.0.1:12379") == []


def test_a_manifest_that_was_moved_away_is_only_mentioned(manifest):
    manifest.unlink()

    assert [(finding.id, finding.severity) for finding in check(manifest)] == [("apiserver-unchecked", "info")]


def test_an_invalid_manifest_is_named_with_its_line(manifest):
    manifest.write_text(manifest.read_text().replace(" - --secure-port", "- --secure-port"))

    assert [(finding.facts["path"], finding.facts["line"]) for finding in check(manifest)] == [(str(manifest), 6)]


def test_expired_certificates_get_the_command_of_kubeadm(manifest, tmp_path):
    pki = Pki()
    pki.ca()
    (tmp_path / "pki/apiserver.crt").write_text(pki.leaf("api", pki.new_key(), days=-1))

    (finding,) = check(manifest)

    assert (finding.severity, finding.facts["files"]) == ("error", "apiserver.crt")
    assert finding.remedy.startswith("kubeadm certs renew all && ")
