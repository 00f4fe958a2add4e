"""Three stacked control planes behind a load balancer. Only inside `tests.kit.processes.sandbox`.

10.0.0.31 m1 --+                        Each host has containerd, the kubelet, balsadm, and ssh access to the others.
10.0.0.32 m2 --+-- 10.0.0.254:6443      There is no kube-proxy or CoreDNS, and pods reach only their own node.
10.0.0.33 m3 --+
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import yaml

from tests.kit import judges
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.containers import KUBELET_SETTINGS, Kubeadm, etcd_image, kubernetes_tool, load_image
from tests.kit.installations.machine import Machine
from tests.kit.kubeadm.balancer import PORT, Balancer
from tests.kit.processes.failures import describe
from tests.kit.processes.sandbox import ROOT
from tests.kit.waiting import wait_until

SERIES = "3.6"
BALANCER = "10.0.0.254"
PAUSE_IMAGE = "localhost/pause:1"
SLOW_S = 900.0
"""The deadline of whatever starts Kubernetes' programs, on a heavily loaded machine."""
_COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_PKI = "/etc/kubernetes/pki/etcd"
_NEW_JOURNALS = "find /var/lib/balsad/repairs -name journal.jsonl -newer /run/began"
_TOKEN = "abcdef.0123456789abcdef"
_CERTIFICATE_KEY = "0" * 64
_TIMEOUTS = dict.fromkeys(
    ("controlPlaneComponentHealthCheck", "kubeletHealthCheck", "kubernetesAPICall", "etcdAPICall", "tlsBootstrap"),
    "10m",
)
_RARE_COLLECTIONS = {"extraEnvs": [{"name": "GOGC", "value": "400"}]}
"""Go's garbage collector then takes less of the CPU."""
_KUBELET_UNIT = """[Service]
Environment=GOGC=400
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \\
    --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
Restart=always
StartLimitInterval=0
RestartSec=10
"""
_SSHD_UNIT = "[Service]\nRuntimeDirectory=sshd\nExecStart=/usr/sbin/sshd -D\n"
_SSHD_CONFIG = "HostKey /root/.ssh/id_ed25519\nPasswordAuthentication no\nKexAlgorithms curve25519-sha256\n"
# A loaded machine starts an API server slowly. As in a real cluster, a rebuild starts one member first.
_BALSADM = f"""#!/bin/sh
export BALSAD_TIMING=wait_s={SLOW_S:.0f},small_data_mib=0
exec {sys.executable} -c 'from balsad.balsadm.cli import main; main()' "$@"
"""


class ControlPlanes:
    def __init__(self, hosts, directory):
        self.hosts, self._spares, self.directory = hosts[:3], hosts[3:], directory
        self.version = re.match(r"v[\d.]+", hosts[0].run(f"{kubernetes_tool('kubeadm')} version -o short"))[0]
        Balancer(BALANCER, [host.address for host in hosts])
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)

    def build(self):
        first, *others = self.hosts
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._install, self.hosts))
        first.run("kubeadm init --config /etc/kubeadm.yaml --upload-certs", timeout_s=SLOW_S)
        for host in others:
            self.join(host)

    def _install(self, host):
        """Set up the programs and images, as before any kubeadm command."""
        for group in host.control_groups():
            if (group / "cpu.shares").exists():  # or the whole host would count as one process
                (group / "cpu.shares").write_text("2048")
        host.run("rm -rf /etc/cni /var/lib/etcd /root/.ssh; echo 1 > /proc/sys/net/ipv4/ip_forward")
        host.copy(ROOT / "tests/kit/pods/node/bridge.conflist", "/etc/cni/net.d/bridge.conflist", "644")
        Kubeadm().start_runtime(host)
        load_image(host, Kubeadm.loader, etcd_image(SERIES), judges.judge(SERIES))
        for name in _COMPONENTS:
            load_image(host, Kubeadm.loader, f"localhost/{name}:{self.version}", kubernetes_tool(name))
        for name in ("kubeadm", "kubelet", "kubectl"):
            host.run(f"ln -sf {kubernetes_tool(name)} /usr/bin")
        host.write("/etc/systemd/system/kubelet.service", _KUBELET_UNIT)
        host.write("/etc/kubeadm.yaml", self._init_config(host))
        host.write("/etc/kubeadm-join.yaml", self._join_config(host))
        (pause,) = re.findall(r"\S+/pause:\S+", host.run("kubeadm config images list --config /etc/kubeadm.yaml"))
        host.run(f"ctr --namespace k8s.io images tag {PAUSE_IMAGE} {pause}")

        public_key = (self.directory / "key.pub").read_text()
        host.copy(self.directory / "key", "/root/.ssh/id_ed25519", "600")
        host.write("/root/.ssh/authorized_keys", public_key)
        host.write("/root/.ssh/known_hosts", f"10.0.0.* {public_key}")
        host.write("/etc/ssh/sshd_config", _SSHD_CONFIG)
        host.write("/etc/systemd/system/sshd.service", _SSHD_UNIT)
        host.write("/usr/bin/balsadm", _BALSADM)
        host.run("chmod 755 /usr/bin/balsadm; usermod -p '*' root; systemctl daemon-reload; systemctl start sshd")

    def _init_config(self, host):
        node = {
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": host.address},
            "bootstrapTokens": [{"token": _TOKEN}],
            "certificateKey": _CERTIFICATE_KEY,
            "skipPhases": ["addon"],
            **_node_settings(),
        }
        # With the default timing, a loaded machine would lose its leaders.
        election = _flags({"leader-elect-lease-duration": "30s", "leader-elect-renew-deadline": "25s"})
        timing = _flags({"election-timeout": "2000", "heartbeat-interval": "200"})
        cluster = {
            "kind": "ClusterConfiguration",
            "kubernetesVersion": self.version,
            "controlPlaneEndpoint": f"{BALANCER}:{PORT}",
            "imageRepository": "localhost",
            "encryptionAlgorithm": "ECDSA-P256",
            "etcd": {"local": {"imageTag": etcd_image(SERIES).partition(":")[2], **timing}},
            "apiServer": _RARE_COLLECTIONS,
            "controllerManager": election | _RARE_COLLECTIONS,
            "scheduler": election | _RARE_COLLECTIONS,
            "dns": {"disabled": True},
            "proxy": {"disabled": True},
        }
        return yaml.safe_dump_all([_KUBEADM_API | node, _KUBEADM_API | cluster, KUBELET_SETTINGS])

    def _join_config(self, host):
        token = {"token": _TOKEN, "apiServerEndpoint": f"{BALANCER}:{PORT}", "unsafeSkipCAVerification": True}
        node = {
            "kind": "JoinConfiguration",
            "discovery": {"bootstrapToken": token},
            "controlPlane": {
                "localAPIEndpoint": {"advertiseAddress": host.address},
                "certificateKey": _CERTIFICATE_KEY,
            },
            **_node_settings(),
        }
        return yaml.safe_dump(_KUBEADM_API | node)

    def join(self, host):
        host.run("kubeadm join --config /etc/kubeadm-join.yaml", timeout_s=SLOW_S)

    def replace_host(self, lost):
        """Disconnect a host for good, and return the spare one, which gets its name and has not joined yet."""
        spare = self._spares.pop()
        spare.run(f"hostname {lost.name}; echo {lost.name} > /etc/hostname; echo 127.0.0.1 {lost.name} >> /etc/hosts")
        self._install(spare)
        lost.disconnect()
        lost.run("systemctl stop kubelet; pkill -KILL '^(etcd|kube-.*)$'")
        spare.name = lost.name
        self.hosts[self.hosts.index(lost)] = spare
        return spare

    def regenerate_manifest(self, host):
        """Write etcd's manifest as `kubeadm upgrade node` does: its `initial-cluster` names only this member."""
        old_pid = host.member_pid()
        host.run("kubeadm init phase etcd local --config /etc/kubeadm.yaml")
        wait_until(lambda: host.member_pid() not in ("", old_pid), "etcd restarts", timeout_s=SLOW_S, interval_s=1)
        self.await_member(host)

    def etcdctl(self, host, *arguments, check=True):
        """The output of a command against the member on this host."""
        files = (f"--cacert={_PKI}/ca.crt", f"--cert={_PKI}/peer.crt", f"--key={_PKI}/peer.key")
        timeouts = ("--dial-timeout=30s", "--command-timeout=60s") if check else ()
        words = (str(judges.judge(SERIES, "etcdctl")), "--endpoints=https://127.0.0.1:2379", *files, *timeouts)
        return host.run(shlex.join([*words, *arguments]), check=check)

    def await_member(self, host):
        wait_until(
            lambda: self.etcdctl(host, "get", "none", "-w", "json", check=False),
            f"{host.name} serves",
            timeout_s=SLOW_S,
            interval_s=1,
        )

    def member_ids(self, host):
        """By name."""
        members = json.loads(self.etcdctl(host, "member", "list", "-w", "json"))["members"]
        return {member.get("name"): f"{member['ID']:x}" for member in members}

    def empty(self, *hosts):
        """Delete the members' data at the same moment. The kubelets start them again."""
        for host in hosts:
            host.run("pkill -STOP -x etcd", check=False)
        for host in hosts:
            host.run("rm -rf /var/lib/etcd/member; pkill -KILL -x etcd || :")

    def balsadm(self, host, *arguments, codes=(0,), interrupt_at=""):
        """Run balsadm on a host, without a cluster file. Returns its output, parsed if it is JSON.

        It gets Ctrl+C once a line of its journal matches the pattern `interrupt_at`.
        """
        began, line = time.monotonic(), shlex.join(["balsadm", *arguments]) + " < /dev/null"
        if interrupt_at:
            host.run("touch /run/began")
            has_line = f"grep -qs {shlex.quote(interrupt_at)} /dev/null $({_NEW_JOURNALS})"
            watch = f"while kill -0 $$ && ! {has_line}; do sleep 0.1; done; kill -INT $$"
            line = f"({watch}) > /dev/null 2>&1 & exec env --default-signal=INT {line}"
        done = host.finish(line, timeout_s=2 * SLOW_S)
        print(f"{host.name}$ balsadm {' '.join(arguments)}  # exit {done.returncode}, {time.monotonic() - began:.0f} s")
        print(done.stderr + done.stdout[:3000], flush=True)
        assert done.returncode in codes, describe(done)
        return json.loads(done.stdout) if "json" in arguments else done.stderr + done.stdout


_KUBEADM_API = {"apiVersion": "kubeadm.k8s.io/v1beta4"}


def _node_settings():
    registration = {
        "criSocket": "unix:///run/containerd/containerd.sock",
        "taints": [],
        "ignorePreflightErrors": ["SystemVerification", "NumCPU", "Swap"],
    }
    return {"nodeRegistration": registration, "timeouts": _TIMEOUTS}


def _flags(values):
    return {"extraArgs": [{"name": name, "value": value} for name, value in values.items()]}


@contextmanager
def control_planes(directory, *, has_spare=False):
    with systemd_hosts(directory, count=4 if has_spare else 3, kind=Machine) as hosts:
        cluster = ControlPlanes(hosts, directory)
        cluster.build()
        yield cluster


def missing_programs():
    """What the control planes need besides the programs of the installation `kubeadm`."""
    paths = ("/usr/sbin/sshd", "/usr/lib/cni/bridge", *map(kubernetes_tool, _COMPONENTS))
    return [path for path in paths if not os.path.exists(path)] + [name for name in ("ssh",) if not shutil.which(name)]
