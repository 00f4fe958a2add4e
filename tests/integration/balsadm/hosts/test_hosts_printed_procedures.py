"""The commands and steps that balsadm prints for kubeadm and k3s, on real files."""

import base64
import subprocess

import yaml

from balsad.balsadm.doctor.control_plane.causes import find_expired_certificates
from balsad.balsadm.doctor.control_plane.kubeadm_files import ApiServer
from balsad.balsadm.hosts.distributions import read_distribution
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.probe import Probe
from tests.kit.certs.pki import Pki, key_pem


def test_a_renewed_kubelet_keeps_using_the_file_that_it_rotates(tmp_path):
    pki, rotated, kubeconfig = Pki(), tmp_path / "current.pem", tmp_path / "kubelet.conf"
    pki.ca()
    key = pki.new_key()
    rotated.write_text(pki.leaf("system:node:a", key, days=-1))
    before = yaml.safe_dump({"users": [{"user": {"client-certificate": str(rotated), "client-key": str(rotated)}}]})
    kubeconfig.write_text(before)
    issued = {"client-certificate-data": pki.leaf("system:node:a", key), "client-key-data": key_pem(key)}
    embedded = {name: base64.b64encode(text.encode()).decode() for name, text in issued.items()}

    finding = find_expired_certificates(ApiServer(root=tmp_path, flags={}, port=0, version="v1"))
    kubeconfig.write_text(yaml.safe_dump({"users": [{"user": embedded}]}))  # as kubeadm writes it
    for command in str(finding.remedy).split(" && "):
        if command.startswith("sed "):
            subprocess.run(command, shell=True, check=True)

    assert (kubeconfig.read_text(), rotated.read_text()) == (before, "".join(issued.values()))


def test_the_last_drop_in_of_k3s_sets_its_data_directory(tmp_path):
    (tmp_path / "k3s.yaml.d").mkdir()
    for name, root in {"k3s.yaml": "/old", "k3s.yaml.d/1.yml": "/first", "k3s.yaml.d/2.yaml": "/last"}.items():
        (tmp_path / name).write_text(f"data-dir: {root}")
    probe, command = Probe(Machine("", "m1")), f"k3s server -c {tmp_path}/k3s.yaml"
    probe.sections["distribution-unit"]["k3s.service"] = (
        f"ExecStart={{ path=k3s ; argv[]={command} ; ignore_errors=no }}"
    )

    _, service = read_distribution(probe)

    assert (service.root, service.config_file) == ("/last", f"{tmp_path}/k3s.yaml")
