"""Recognizes the tool that installed a member, which decides who may change its files.

k3s, RKE2, k0s and Talos rewrite etcd's files at each start. balsadm therefore refuses to change their members,
and `refuse_owned` gives the distribution's own procedure instead. Words in capitals there are placeholders.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.base.urls import bracketed
from balsad.balsadm.hosts.model.host import MemberHost


class Installer(StrEnum):
    NONE = "none"
    KUBEADM = "kubeadm"
    KUBESPRAY = "kubespray"
    K3S = "k3s"
    RKE2 = "rke2"
    K0S = "k0s"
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
    """What an operation would do to a member. Some values are the last part of a text ID."""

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
        Task.UPGRADE: (
            "curl -sfL https://get.k3s.io | INSTALL_K3S_VERSION=VERSION K3S_VARIABLES sh -s - EXISTING-ARGUMENTS"
        ),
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
    Installer.K0S: {
        Task.RESTART: "systemctl restart k0scontroller",
        Task.UPGRADE: "k0s stop && curl -sSLf https://get.k0s.sh | K0S_VERSION=VERSION sh && k0s start",
        Task.RENEW: "systemctl restart k0scontroller",
        # k0s never renews a CA, but issues the other certificates at each start. With the same key, the controllers
        # keep trusting each other. Source: k0s certificate.Manager.
        Task.RENEW_CA: (
            "cd /var/lib/k0s/pki/etcd && openssl x509 -in ca.crt -signkey ca.key -days 3650 -out ca.crt.new"
            " && cp -p ca.crt ca.crt.old && cp ca.crt.new ca.crt && systemctl restart k0scontroller"
        ),
        Task.ADD_MEMBER: "k0s install controller --token-file FILE && k0s start",
        Task.REMOVE_MEMBER: "k0s etcd leave --peer-address NODE",
        Task.MOVE_MEMBER: "k0s etcd leave --peer-address NODE; k0s install controller --token-file FILE && k0s start",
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
    "/var/lib/k0s/": Installer.K0S,
    "/system/secrets/etcd/": Installer.TALOS,
    "/etc/ssl/etcd/ssl/": Installer.KUBESPRAY,
}
_JOIN_PORTS: Final = {Installer.K3S: 6443, Installer.RKE2: 9345}
SNAPSHOT_PATH: Final = "/var/lib/etcd-restore.db"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterNames:
    """The names in a distribution's procedure. Where one is unknown, the procedure has a placeholder."""

    addresses: tuple[str, ...] = ()
    """The hosts of all members."""
    survivor: str = ""
    """The host of the member with the newest data."""
    member_id: str = ""
    peer_url: str = ""
    export: str = ""
    """The command that writes the source of a restore to SNAPSHOT_PATH."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DistributionService:
    """The systemd unit with which a distribution runs its etcd."""

    unit: str
    root: str
    """The distribution's own data directory."""
    etcd_subdirectory: str
    config_file: str
    command: tuple[str, ...]
    """The unit's command line, without secrets and without the flags that join a cluster."""
    environment_files: tuple[str, ...] = ()

    @property
    def data_dir(self) -> str:
        return f"{self.root}/{self.etcd_subdirectory}"

    def with_flags(self, *flags: str) -> str:
        """A shell command that runs the server once with the unit's settings, such as its address and node name."""
        command = command_line(*self.command, *flags)
        sources = "".join(f". {quote(path)}; " for path in self.environment_files)
        return f"(set -a; {sources}unset K3S_URL RKE2_URL; {command})" if sources else command


DEFAULT_SERVICES: Final = {
    Installer.K3S: DistributionService(
        unit="k3s",
        config_file="/etc/rancher/k3s/config.yaml",
        root="/var/lib/rancher/k3s",
        etcd_subdirectory="server/db/etcd",
        command=("k3s", "server"),
    ),
    Installer.RKE2: DistributionService(
        unit="rke2-server",
        config_file="/etc/rancher/rke2/config.yaml",
        root="/var/lib/rancher/rke2",
        etcd_subdirectory="server/db/etcd",
        command=("rke2", "server"),
    ),
    Installer.K0S: DistributionService(
        unit="k0scontroller",
        config_file="/etc/k0s/k0s.yaml",
        root="/var/lib/k0s",
        etcd_subdirectory="etcd",
        command=("k0s", "controller"),
    ),
}


DATA_DIRS: Final = {installer: service.data_dir for installer, service in DEFAULT_SERVICES.items()}


def find_local_distribution() -> tuple[Installer, dict[str, Any]] | None:
    """k3s, RKE2 or k0s, with a client's connection settings, if it runs an etcd on this machine."""
    for installer, service in DEFAULT_SERVICES.items():
        if installer is Installer.K0S:
            ca, client = f"{service.root}/pki/etcd/ca", f"{service.root}/pki/apiserver-etcd-client"
            has_etcd = os.path.exists(f"{ca}.crt")
        else:
            ca, client = (f"{service.root}/server/tls/etcd/{name}" for name in ("server-ca", "client"))
            has_etcd = os.path.exists(f"{service.data_dir}/config")  # the certificates also exist with SQLite
        if has_etcd:
            files = {"cacert": f"{ca}.crt", "cert": f"{client}.crt", "key": f"{client}.key"}
            return installer, {"endpoints": ("https://127.0.0.1:2379",), **files}
    return None


def recognize(paths: Iterable[str], *, is_static_pod: bool) -> Installer:
    """The installer that puts a server's files at these paths."""
    text = " ".join(paths)
    for part, installer in _PATHS.items():
        if part in text:
            return installer
    # kubespray sets kubeadm's certificatesDir to /etc/kubernetes/ssl.
    has_kubeadm_certificates = "/pki/etcd/" in text or "/etc/kubernetes/ssl/etcd/" in text
    return Installer.KUBEADM if is_static_pod and has_kubeadm_certificates else Installer.NONE


def start_command(installer: Installer, host: MemberHost) -> str:
    """What the operator types on this machine to start the etcd of an installer that owns its files."""
    if installer in DEFAULT_SERVICES:  # The unit is ready only once a quorum of the servers runs.
        return host.command_from_here(f"systemctl start --no-block {DEFAULT_SERVICES[installer].unit}")
    return f"talosctl --nodes {quote(host.place)} reboot --wait=false"  # its API cannot start etcd alone


def own_command(installer: Installer, task: Task) -> str:
    """The command with which an installer that owns its files performs the task."""
    return _COMMANDS[installer][task]


def refuse_owned(
    installer: Installer,
    member: str,
    task: Task,
    address: str,
    names: ClusterNames | None = None,
    service: DistributionService | None = None,
) -> None:
    """Raise Problem, with the installer's own procedure, if balsadm must leave the task to the installer.

    `address` is the member's host. `service` is the distribution's unit, if the host has shown it.
    """
    if not installer.owns_files:
        return
    # k3s and RKE2 name a member after its node, with a random suffix.
    node = quote(re.sub("-[0-9a-f]{8}$", "", member) if installer in _JOIN_PORTS else address)
    service = service or DEFAULT_SERVICES.get(installer)
    facts = {"member": member, "installer": installer.value}

    # The task takes one command, which is adapted to the host's unit and directory.
    if task in _COMMANDS[installer]:
        command = own_command(installer, task).replace("NODE", "NODE" if task is Task.ADD_MEMBER else node)
        if service is not None:
            command = re.sub(r"(systemctl \w+) \S+", lambda match: f"{match[1]} {quote(service.unit)}", command)
            command = command.replace(DEFAULT_SERVICES[installer].root, quote(service.root))
        raise Problem("installer-owns", code=REFUSED, command=command, **facts)

    # It takes a procedure on several hosts, which begins on `first`. Any host can restore a snapshot.
    names = names or ClusterNames()
    first = address if task is Task.RESTORE else names.survivor
    others = [other for other in names.addresses if other != first] if first and names.addresses else ["OTHERS"]
    facts |= {
        "nodes": quote(",".join(names.addresses) or "NODES"),
        "survivor": quote(first or "SURVIVOR"),
        "others": ", ".join(others) or "-",
        "member_id": names.member_id or "MEMBER-ID",
        "node": node,
        "file": SNAPSHOT_PATH,
        "export": names.export or f"balsadm restore BACKUP --to-file {SNAPSHOT_PATH}",
    }
    if service is None:  # only Talos has no unit
        raise Problem(f"talos-{task}", code=REFUSED, **facts)
    facts |= {"host": address, "unit": quote(service.unit), "root": quote(service.root)}
    if installer is Installer.K0S:
        if task is Task.RECOVER_QUORUM:  # k0s has no reset
            facts["export"] = command_line("balsadm", "restore", service.data_dir, "--to-file", SNAPSHOT_PATH)
        facts |= {"name": quote(member), "peers": quote(f"{member}={names.peer_url or 'PEER-URL'}")}
        kind = task if task is Task.REPLACE_MEMBER else Task.RESTORE
        raise Problem(f"k0s-{kind}", code=REFUSED, **facts)

    # k3s and RKE2 reset one server, which the others then join.
    join_host = bracketed(first)
    facts["config"] = service.config_file
    facts["url"] = f"https://{join_host or 'SURVIVOR'}:{_JOIN_PORTS[installer]}"
    # With S3 settings, the path would name an object in the bucket.
    source = (f"--cluster-reset-restore-path={SNAPSHOT_PATH}", "--etcd-s3=false") if task is Task.RESTORE else ()
    raise Problem(f"rancher-{task}", code=REFUSED, reset=service.with_flags("--cluster-reset", *source), **facts)
