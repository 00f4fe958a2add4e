"""Replacing and restoring files on a host, here this machine."""

from __future__ import annotations

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.files import apply_change, undo_change
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.installers import DEFAULT_SERVICES, Installer, Task, recognize, refuse_owned
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.texts import Texts
from tests.kit.certs.pki import Pki, days_left, key_pem

HERE = Machine("", "etcd01")


def contents(directory: Path) -> dict[str, str]:
    return {path.name: path.read_text() for path in directory.iterdir()}


def test_a_change_keeps_the_mode_the_link_and_the_old_file(tmp_path: Path) -> None:
    real, link = tmp_path / "real", tmp_path / "it's a link"
    real.write_text("a\n\n")
    real.chmod(0o440)
    link.symlink_to(real)
    change = FileChange.between(str(link), "a\n\n", "b\n\n")
    for _ in range(2):
        apply_change(HERE, change, "1")
    assert contents(tmp_path) == {"real": "b\n\n", link.name: "b\n\n", f"{link.name}.before-1": "a\n\n"}
    assert link.is_symlink()
    assert real.stat().st_mode & 0o777 == 0o440
    for _ in range(2):
        undo_change(HERE, change, "1")
    assert real.read_text() == "a\n\n"


def test_a_copy_has_the_mode_of_its_template_and_is_removed_by_undo(tmp_path: Path) -> None:
    template, copy = tmp_path / "env", tmp_path / "new dir" / "env"
    template.write_text("SECRET=1\n")
    template.chmod(0o600)
    change = FileChange.between(str(copy), "SECRET=1\n", "SECRET=1\nA=2\n", template=str(template))
    apply_change(HERE, change, "1")
    assert contents(copy.parent) == {"env": "SECRET=1\nA=2\n"}
    assert copy.stat().st_mode & 0o777 == 0o600
    undo_change(HERE, change, "1")
    assert contents(copy.parent) == {}


def test_a_file_that_was_edited_after_planning_is_left_alone(tmp_path: Path) -> None:
    (tmp_path / "unit").write_text("edited\n")
    with pytest.raises(Problem) as raised:
        apply_change(HERE, FileChange.between(str(tmp_path / "unit"), "a\n", "b\n"), "1")
    assert raised.value.id == "file-changed"
    assert contents(tmp_path) == {"unit": "edited\n"}


@pytest.mark.parametrize(
    ("path", "manifest", "installer"),
    [
        ("/etc/kubernetes/pki/etcd.pem", "", Installer.NONE),
        ("/etc/kubernetes/pki/etcd/server.crt", "etcd.yaml", Installer.KUBEADM),
        ("/etc/kubernetes/ssl/etcd/server.crt", "etcd.yaml", Installer.KUBEADM),
        ("/etc/ssl/etcd/ssl/member-a.pem", "", Installer.KUBESPRAY),
        ("/var/lib/rancher/rke2/server/tls/etcd/server-client.crt", "", Installer.RKE2),
        ("/system/secrets/etcd/server.crt", "", Installer.TALOS),
    ],
)
def test_installers_are_recognized_by_their_paths(path: str, manifest: str, installer: Installer) -> None:
    assert recognize([path], is_static_pod=bool(manifest)) is installer


def test_an_installer_that_owns_its_files_gets_its_own_command() -> None:
    with pytest.raises(Problem) as raised:
        refuse_owned(Installer.K3S, "a", Task.RENEW, "host")
    assert raised.value.code == REFUSED
    assert "k3s certificate rotate" in str(raised.value.facts["command"])


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
def test_the_renewed_ca_of_one_k0s_controller_trusts_the_others(tmp_path: Path) -> None:
    pki, directory = Pki(), tmp_path / "pki/etcd"
    directory.mkdir(parents=True)
    files = {"ca.crt": pki.ca(days=-1), "ca.key": key_pem(pki.key), "peer.crt": pki.leaf("other", pki.new_key())}
    for name, text in files.items():
        (directory / name).write_text(text)
    service = replace(DEFAULT_SERVICES[Installer.K0S], root=str(tmp_path))
    with pytest.raises(Problem) as raised:
        refuse_owned(Installer.K0S, "a", Task.RENEW_CA, "host", service=service)
    renewal = str(raised.value.facts["command"]).partition(" && systemctl")[0]
    assert str(directory) in renewal

    subprocess.run(f"{renewal} && openssl verify -CAfile ca.crt peer.crt", shell=True, check=True)

    assert days_left((directory / "ca.crt").read_text()) > 3000


@pytest.mark.parametrize("language", ["en", "zh"])
@pytest.mark.parametrize("distribution", ["k3s", "rke2", "talos"])
def test_a_distribution_has_a_procedure_for_every_task(distribution: str, language: str) -> None:
    member = KnownMember(name="node-1-0a1b2c3d", peer_urls=("https://127.0.0.9:2380",))
    messages = {}
    for task in Task:
        with pytest.raises(Problem) as raised:
            inspect_installation(member, {"distribution": distribution}).require_control(task)
        messages[task] = Texts(language)(f"problem.{raised.value.id}", **raised.value.facts)

    expected = "--nodes 127.0.0.9 reset" if distribution == "talos" else "kubectl delete node node-1`"
    assert expected in messages[Task.REPLACE_MEMBER]
