"""Recognition of the tool that installed a member, which decides who may change its files."""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import StrEnum
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote


class Installer(StrEnum):
    NONE = "none"
    KUBEADM = "kubeadm"
    KUBESPRAY = "kubespray"
    K3S = "k3s"
    RKE2 = "rke2"
    TALOS = "talos"

    @property
    def owns_files(self) -> bool:
        """Whether it rewrites settings and certificates at each start, so that balsadm must not edit them."""
        return self in _COMMANDS

    @property
    def reverts_settings(self) -> bool:
        """Whether its next run or upgrade overwrites edited settings. Warn with the finding `installer-reverts`."""
        return self in (Installer.KUBEADM, Installer.KUBESPRAY)


class Task(StrEnum):
    RESTART = "restart"
    RENEW = "renew"
    RENEW_CA = "renew-ca"
    ADD_MEMBER = "add-member"
    REMOVE_MEMBER = "remove-member"
    MOVE_MEMBER = "move-member"
    UPGRADE = "upgrade"
    REPLACE_MEMBER = "replace-member"
    RECOVER_QUORUM = "recover-quorum"
    RESTORE = "restore"


_COMMANDS: Final = {
    Installer.K3S: {
        Task.RESTART: "systemctl restart k3s",
        Task.UPGRADE: "curl -sfL https://get.k3s.io | INSTALL_K3S_VERSION=VERSION sh -s - EXISTING-ARGUMENTS",
        Task.RENEW: "systemctl stop k3s && k3s certificate rotate --service etcd && systemctl start k3s",
        Task.RENEW_CA: "k3s certificate rotate-ca --path DIR",
        Task.ADD_MEMBER: "k3s server --server https://SERVER:6443 --token TOKEN",
        Task.REMOVE_MEMBER: "kubectl delete node NODE",
        Task.MOVE_MEMBER: "kubectl delete node NODE; k3s server --server https://SERVER:6443 --token TOKEN",
    },
    Installer.RKE2: {
        Task.RESTART: "systemctl restart rke2-server",
        Task.UPGRADE: (
            "curl -sfL https://get.rke2.io | INSTALL_RKE2_VERSION=VERSION sh - && systemctl restart rke2-server"
        ),
        Task.RENEW: (
            "systemctl stop rke2-server && rke2 certificate rotate --service etcd && systemctl start rke2-server"
        ),
        Task.RENEW_CA: "rke2 certificate rotate-ca --path DIR",
        Task.ADD_MEMBER: "rke2 server --server https://SERVER:9345 --token TOKEN",
        Task.REMOVE_MEMBER: "kubectl delete node NODE",
        Task.MOVE_MEMBER: "kubectl delete node NODE; rke2 server --server https://SERVER:9345 --token TOKEN",
    },
    Installer.TALOS: {
        Task.RESTART: "talosctl --nodes NODE reboot",
        Task.UPGRADE: "talosctl --nodes NODE upgrade --image IMAGE",
        Task.RENEW: "talosctl --nodes NODE reboot",
        Task.RENEW_CA: "talosctl --nodes NODE edit machineconfig",
        Task.ADD_MEMBER: "talosctl --nodes NODE apply-config --insecure --file controlplane.yaml",
        Task.REMOVE_MEMBER: "talosctl --nodes NODE etcd leave",
        Task.MOVE_MEMBER: "talosctl --nodes NODE edit machineconfig",
    },
}
_PATHS: Final = {
    "/rancher/rke2/": Installer.RKE2,
    "/rancher/k3s/": Installer.K3S,
    "/system/secrets/etcd/": Installer.TALOS,
    "/etc/ssl/etcd/ssl/": Installer.KUBESPRAY,
}
DATA_DIRS: Final = {
    Installer.K3S: "/var/lib/rancher/k3s/server/db/etcd",
    Installer.RKE2: "/var/lib/rancher/rke2/server/db/etcd",
}
_UNITS: Final = {Installer.K3S: "k3s", Installer.RKE2: "rke2-server"}
# k3s embeds etcd, so there is no process to find, and after a disaster there may be no data directory either.
PROBE: Final = """section distribution
for name in k3s rke2; do
    if [ -d /var/lib/rancher/$name/server ]; then echo $name; break; fi
done
if [ -d /system/secrets/etcd ]; then echo talos; fi"""


def recognize(paths: Iterable[str], *, is_static_pod: bool) -> Installer:
    """The installer that puts a server's files at these paths."""
    text = " ".join(paths)
    for part, installer in _PATHS.items():
        if part in text:
            return installer
    return Installer.KUBEADM if is_static_pod and "/pki/etcd/" in text else Installer.NONE


def own_command(installer: Installer, task: Task) -> str:
    """The command with which an installer that owns its files performs the task."""
    return _COMMANDS[installer][task]


def refuse_owned(installer: Installer, member: str, task: Task, address: str) -> None:
    """Raises Problem, with the installer's own procedure, if balsadm must leave the task to the installer."""
    if not installer.owns_files:
        return
    # k3s and RKE2 name a member after its node, with a random suffix.
    node = quote(address if installer is Installer.TALOS else re.sub("-[0-9a-f]{8}$", "", member))
    facts = {"member": member, "installer": installer.value}
    if task in _COMMANDS[installer]:
        command = own_command(installer, task).replace("NODE", "NODE" if task is Task.ADD_MEMBER else node)
        raise Problem("installer-owns", code=REFUSED, command=command, **facts)
    if installer is Installer.TALOS:
        raise Problem(f"talos-{task}", code=REFUSED, node=node, **facts)
    raise Problem(f"rancher-{task}", code=REFUSED, node=node, host=address, unit=_UNITS[installer], **facts)
