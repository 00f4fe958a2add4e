"""Recognition of the tool that installed a member, which decides who may change its files."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.hosts.model.host import MemberHost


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
_JOIN_PORTS: Final = {Installer.K3S: 6443, Installer.RKE2: 9345}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterNames:
    """The names in a distribution's procedure. Where one is unknown, the procedure has a placeholder."""

    addresses: tuple[str, ...] = ()
    """The hosts of all members."""
    survivor: str = ""
    """The host of the responding member with the newest data."""
    member_id: str = ""


def find_local_distribution() -> tuple[Installer, dict[str, Any]] | None:
    """k3s or RKE2, with a client's connection settings, if it runs an etcd on this machine."""
    for installer, data_dir in DATA_DIRS.items():
        if os.path.exists(f"{data_dir}/config"):  # the certificates also exist with SQLite
            tls = os.path.normpath(f"{data_dir}/../../tls/etcd")
            files = {"cacert": f"{tls}/server-ca.crt", "cert": f"{tls}/client.crt", "key": f"{tls}/client.key"}
            return installer, {"endpoints": ("https://127.0.0.1:2379",), **files}
    return None


def recognize(paths: Iterable[str], *, is_static_pod: bool) -> Installer:
    """The installer that puts a server's files at these paths."""
    text = " ".join(paths)
    for part, installer in _PATHS.items():
        if part in text:
            return installer
    return Installer.KUBEADM if is_static_pod and "/pki/etcd/" in text else Installer.NONE


def start_command(installer: Installer, host: MemberHost) -> str:
    """What the operator types on this machine to start the etcd of an installer that owns its files."""
    if installer in _UNITS:
        return host.command_from_here(f"systemctl start {_UNITS[installer]}")
    return f"talosctl --nodes {quote(host.place)} service etcd start"


def own_command(installer: Installer, task: Task) -> str:
    """The command with which an installer that owns its files performs the task."""
    return _COMMANDS[installer][task]


def refuse_owned(
    installer: Installer, member: str, task: Task, address: str, names: ClusterNames | None = None
) -> None:
    """Raises Problem, with the installer's own procedure, if balsadm must leave the task to the installer."""
    if not installer.owns_files:
        return
    # k3s and RKE2 name a member after its node, with a random suffix.
    node = quote(address if installer is Installer.TALOS else re.sub("-[0-9a-f]{8}$", "", member))
    facts = {"member": member, "installer": installer.value}
    if task in _COMMANDS[installer]:
        command = own_command(installer, task).replace("NODE", "NODE" if task is Task.ADD_MEMBER else node)
        raise Problem("installer-owns", code=REFUSED, command=command, **facts)
    names = names or ClusterNames()
    # Any host can restore a snapshot.
    first = address if task is Task.RESTORE else names.survivor
    others = [other for other in names.addresses if other != first] if first and names.addresses else ["OTHERS"]
    facts |= {
        "nodes": quote(",".join(names.addresses) or "NODES"),
        "survivor": quote(first or "SURVIVOR"),
        "others": ", ".join(others) or "-",
        "member_id": names.member_id or "MEMBER-ID",
    }
    if installer is Installer.TALOS:
        raise Problem(f"talos-{task}", code=REFUSED, node=node, **facts)
    facts["url"] = f"https://{f'[{first}]' if ':' in first else first or 'SURVIVOR'}:{_JOIN_PORTS[installer]}"
    raise Problem(f"rancher-{task}", code=REFUSED, node=node, host=address, unit=_UNITS[installer], **facts)
