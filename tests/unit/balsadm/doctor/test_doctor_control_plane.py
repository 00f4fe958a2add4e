"""What `recover` says about Kubernetes once its etcd is healthy. scenario_control_plane.py runs the commands."""

import errno
import re
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import Mock

import pytest
import yaml

from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.doctor.control_plane.check import check_control_plane
from tests.kit.certs.pki import Pki, key_pem

ETCD = "https://127.0.0.1:2379"
OLD, NEW = "127.0.0.2", "127.0.0.3"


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
        for name in ("scheduler", "controller-manager", "apiserver"):
            path = tmp_path / f"manifests/kube-{name}.yaml"
            path.write_text(yaml.safe_dump({"spec": {"containers": [{"command": command, "image": "api:v1.34.3"}]}}))
        yield path


def check(manifest, url=ETCD):
    return check_control_plane(Mock(), [url], manifest.parents[1])


def test_an_api_server_that_never_becomes_ready_is_an_error(manifest):
    assert [(finding.id, finding.severity) for finding in check(manifest)] == [("apiserver-not-ready", "error")]


def test_the_api_server_of_another_etcd_is_ignored(manifest):
    assert check(manifest, "https://127.0.0.1:12379") == []


@pytest.mark.parametrize(("right", "wrong"), [(":2379", ":2397"), ("etcd-servers", "etcd-server")])
def test_an_api_server_that_misses_the_etcd_of_kubeadm_is_an_error(manifest, right, wrong):
    manifest.with_stem("etcd").write_text(f"- --advertise-client-urls={ETCD}")
    manifest.write_text(manifest.read_text().replace(right, wrong))

    assert [(finding.id, finding.severity) for finding in check(manifest)] == [("apiserver-other-etcd", "error")]


def test_a_manifest_beyond_the_limits_is_named(manifest):
    manifest.with_stem("kube-scheduler").write_text("[" * 600)
    manifest.with_stem("kube-controller-manager").write_bytes(bytes(2 << 20))

    large, deep = check(manifest)

    assert "larger than the limit" in large.facts["reason"]
    assert (deep.id, deep.facts["path"]) == ("control-plane-manifest", str(manifest.with_stem("kube-scheduler")))


def test_a_manifest_that_was_moved_away_is_only_mentioned(manifest):
    manifest.unlink()

    assert [(finding.id, finding.severity) for finding in check(manifest)] == [("control-plane-unchecked", "info")]


@pytest.mark.parametrize("name", ["kube-apiserver", "kube-scheduler"])
def test_an_invalid_manifest_is_named_with_its_line(manifest, name):
    manifest = manifest.with_stem(name)
    manifest.write_text(manifest.read_text().replace(" - --secure-port", "- --secure-port"))

    assert [(finding.facts["path"], finding.facts["line"]) for finding in check(manifest)] == [(str(manifest), 6)]


def test_expired_certificates_get_the_command_of_kubeadm(manifest, tmp_path):
    pki = Pki()
    pki.ca()
    (tmp_path / "pki/apiserver.crt").write_text(pki.leaf("api", pki.new_key(), days=-1))

    (finding,) = check(manifest)

    assert (finding.severity, finding.facts["files"]) == ("error", "apiserver.crt")
    assert str(finding.remedy).startswith("kubeadm certs renew all && ")


def configure(manifest, *, advertised, kubeconfigs, certificate):
    """Sets the address in each place."""
    root, pki, text = manifest.parents[1], Pki(), manifest.read_text()
    manifest.write_text(text.replace("- kube-apiserver", f"- kube-apiserver\n    - --advertise-address={advertised}"))
    server = f"https://{kubeconfigs}:{re.search('secure-port=(.*)', text)[1]}"
    for name in ("scheduler.conf", "admin.conf"):
        (root / name).write_text(yaml.safe_dump({"clusters": [{"cluster": {"server": server}}]}))
    key = pki.new_key()
    (root / "pki/apiserver.crt").write_text(pki.leaf("api", key, ["kubernetes", certificate]))
    (root / "pki/apiserver.key").write_text(key_pem(key))


@pytest.fixture
def old_address_is_lost(monkeypatch):
    """As with ip_nonlocal_bind: the address can be bound, but has no route."""
    connect = socket.socket.connect

    def connect_unless_lost(self, address):
        if address[0] == OLD:
            raise OSError(errno.ENETUNREACH, "lost")
        connect(self, address)

    monkeypatch.setattr(socket.socket, "connect", connect_unless_lost)


@pytest.mark.usefixtures("old_address_is_lost")
@pytest.mark.parametrize(
    ("advertised", "kubeconfigs", "certificate", "programs"),
    [
        (OLD, OLD, OLD, ["mv", "kubeadm", "sed"]),
        (NEW, OLD, OLD, ["mv", "kubeadm", "sed"]),
        (NEW, OLD, NEW, ["sed"]),
        (NEW, NEW, OLD, ["mv", "kubeadm"]),
    ],
)
def test_a_changed_address_gets_the_commands_that_remain(manifest, advertised, kubeconfigs, certificate, programs):
    configure(manifest, advertised=advertised, kubeconfigs=kubeconfigs, certificate=certificate)
    manifest.write_text(manifest.read_text().replace(ETCD, f"https://{advertised}:2379"))

    (finding,) = check(manifest)

    assert [command.split()[0] for command in str(finding.remedy).split(" && ")[:-1]] == programs


def test_a_certificate_that_was_moved_aside_keeps_its_names(manifest, tmp_path):
    configure(manifest, advertised=NEW, kubeconfigs=NEW, certificate="other-name")
    (tmp_path / "pki/apiserver.crt").rename(tmp_path / "pki/apiserver.crt.old")

    (finding,) = check(manifest)

    assert str(finding.remedy).startswith("kubeadm ") and "=kubernetes,other-name" in str(finding.remedy)


class Ready(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()


@pytest.mark.parametrize(("address", "ids"), [("127.0.0.1", []), (NEW, ["apiserver-unreachable"])])
def test_a_ready_api_server_must_be_reachable_as_the_kubeconfigs_name_it(manifest, tmp_path, address, ids):
    with HTTPServer(("127.0.0.1", 0), Ready) as server:
        manifest.write_text(re.sub("secure-port=.*", f"secure-port={server.server_port}", manifest.read_text()))
        configure(manifest, advertised="127.0.0.1", kubeconfigs=address, certificate="127.0.0.1")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(tmp_path / "pki/apiserver.crt", tmp_path / "pki/apiserver.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.handle_request, daemon=True).start()

        assert [finding.id for finding in check(manifest)] == ids


def test_a_flag_that_is_commented_out_does_not_count(manifest):
    other = "https://127.0.0.1:12379"
    manifest.write_text(f"{manifest.read_text()}    # - --etcd-servers={other}\n")

    assert check(manifest, other) == []
