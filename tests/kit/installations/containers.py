"""Installations that run etcd in a container, under Docker or a real kubelet. The images have no shell."""

import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
from pathlib import Path

import pytest
import yaml

from tests.kit import judges
from tests.kit.installations.services import UNIT, Installation, environment_file, unit_file, variable

MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
_CONTAINERD = """version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
disable_apparmor = true
disable_hugetlb_controller = true
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
"""
KUBELET_SETTINGS = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "staticPodPath": os.path.dirname(MANIFEST),
    "cgroupDriver": "cgroupfs",
    "resolvConf": "",
    "makeIPTablesUtilChains": False,
    "failSwapOn": False,
    "oomScoreAdj": 0,
    # Images cannot be pulled again, and a full machine must not evict pods.
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%", "imagefs.available": "0%"},
}
_WITHOUT_API_SERVER = {"authentication": {"webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"}}


def kubernetes_tool(name):
    return f"{os.environ.get('KUBERNETES_BIN', '/nonexistent')}/{name}"


def etcd_image(series):
    return f"localhost/etcd:{judges.release(series)}-0"


def load_image(host, loader, name, program, arguments=()):
    """Make an image of one program and its libraries, and pass it to the command `loader` on the host."""
    # ldd omits the dynamic loader of a program without libraries, such as kube-apiserver.
    listed = subprocess.run(["ldd", program, "/bin/sh"], capture_output=True, text=True).stdout
    libraries = sorted(set(re.findall(r"(/\S+) \(0x", listed)))
    installed = f"/usr/local/bin/{Path(program).name}"
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", dereference=True) as archive:
        for source, path in [(program, installed), *zip(libraries, libraries, strict=True)]:
            archive.add(source, os.path.normpath(path))
    config = {
        "os": "linux",
        "architecture": "amd64",
        "config": {"Env": ["PATH=/usr/local/bin"], "Cmd": [installed, *arguments]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
    }
    files = {
        "manifest.json": json.dumps([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]).encode(),
        "config.json": json.dumps(config).encode(),
        "layer.tar": layer.getvalue(),
    }
    with tempfile.NamedTemporaryFile() as image:
        with tarfile.open(image.name, "w") as archive:
            for path, content in files.items():
                entry = tarfile.TarInfo(path)
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
        host.copy(image.name, "/tmp/image.tar")
    host.run(f"{loader} < /tmp/image.tar && rm /tmp/image.tar")


class InContainer(Installation):
    user = "root"
    programs = ("dockerd", "containerd", "runc")
    loader = "docker load"

    def require(self):
        super().require()
        if missing := [name for name in self.programs if not shutil.which(name)]:
            pytest.skip(f"{', '.join(missing)} not installed")

    def start_runtime(self, host):
        start = "ExecStart=/usr/sbin/dockerd --bridge=none --iptables=false --ip-forward=false --oom-score-adjust=0"
        host.write("/etc/systemd/system/docker.service", unit_file("Type=notify", start, "Delegate=yes"))
        host.run("systemctl daemon-reload && systemctl start docker")

    def install_program(self, host):
        self.start_runtime(host)
        for series in (self.series, self.next_series):
            load_image(host, self.loader, etcd_image(series), judges.judge(series))
        host.run(f"install -d -m 700 {self.data_dir}")

    def next_release(self):
        return etcd_image(self.next_series)


class ContainerUnderUnit(InContainer):
    title = "A container under a unit"

    def configure(self, host, settings):
        host.write("/etc/etcd.env", environment_file({**settings, "data-dir": "/etcd-data"}))
        volumes = f"-v {self.data_dir}:/etcd-data -v /etc/etcd/ssl:/etc/etcd/ssl:ro"
        run = f"run --rm --name etcd --net=host --env-file=/etc/etcd.env {volumes} {etcd_image(self.series)}"
        commands = ("ExecStartPre=-/usr/bin/docker rm -f etcd", f"ExecStart=/usr/bin/docker {run} {self.program}")
        host.write(UNIT, unit_file(*commands, "ExecStop=/usr/bin/docker stop etcd", "Restart=always", "RestartSec=5"))

    def stop(self, host):
        host.run("systemctl stop etcd")


class Compose(InContainer):
    title = "Docker Compose"
    programs = (*InContainer.programs, "docker-compose")
    data_dir = "/srv/etcd/data"

    def configure(self, host, settings):
        service = {
            "image": etcd_image(self.series),
            "container_name": "etcd_etcd_1",  # the versions of Compose would name it differently
            "network_mode": "host",
            "restart": "unless-stopped",
            "environment": {variable(name): value for name, value in {**settings, "data-dir": "/etcd-data"}.items()},
            "volumes": ["./data:/etcd-data", "/etc/etcd/ssl:/etc/etcd/ssl:ro"],
        }
        host.write("/srv/etcd/docker-compose.yml", yaml.safe_dump({"services": {"etcd": service}}))

    def start(self, host):
        host.run("cd /srv/etcd && docker-compose up --detach")

    def stop(self, host):
        host.run("docker stop --time 0 etcd_etcd_1")


class Kubeadm(InContainer):
    """kubeadm writes the manifests and certificates. The first host's API server is down until `start_api_server`."""

    title = "kubeadm"
    programs = ("containerd", "ctr", "runc", "busybox")
    loader = "ctr --namespace k8s.io images import -"
    ca, ca_key = "/etc/kubernetes/pki/etcd/ca.crt", "/etc/kubernetes/pki/etcd/ca.key"
    cert, key = "/etc/kubernetes/pki/etcd/server.crt", "/etc/kubernetes/pki/etcd/server.key"

    def require(self):
        super().require()
        if not all(os.path.exists(self._tool(name)) for name in ("kubeadm", "kubelet", "kube-apiserver", "kubectl")):
            pytest.skip("KUBERNETES_BIN does not name a directory with kubeadm, kubelet, kube-apiserver and kubectl")

    def _tool(self, name):
        return kubernetes_tool(name)

    def start_runtime(self, host):
        host.write("/etc/containerd/config.toml", _CONTAINERD)
        service = unit_file("Type=notify", "ExecStart=/usr/bin/containerd", "Delegate=yes", "KillMode=process")
        host.write("/etc/systemd/system/containerd.service", service)
        host.run("systemctl daemon-reload && systemctl start containerd")
        load_image(host, self.loader, "localhost/pause:1", shutil.which("busybox"), ("sleep", "2147483647"))
        host.run(f"ln -s null /dev/kmsg; ip route add default dev near-{host.name}")

    def configure(self, host, settings):
        kubeadm = self._tool("kubeadm")
        version = re.match(r"v[\d.]+", host.run(f"{kubeadm} version -o short"))[0]
        host.write("/etc/kubeadm.yaml", self._kubeadm_config(host, settings, version))
        host.write("/var/lib/kubelet/config.yaml", yaml.safe_dump(KUBELET_SETTINGS | _WITHOUT_API_SERVER))
        kubelet = f"ExecStart={self._tool('kubelet')} --config=/var/lib/kubelet/config.yaml --node-ip={host.address}"
        phases = ["certs all", "etcd local"]
        if host.name == "m1":
            phases += ["kubeconfig all", "control-plane apiserver"]
            kubelet += " --kubeconfig=/etc/kubernetes/kubelet.conf"
        host.run(f"rm {self.cert} {self.key}")
        for phase in phases:
            host.run(f"{kubeadm} init phase {phase} --config /etc/kubeadm.yaml")
        host.write("/etc/systemd/system/kubelet.service", f"[Service]\n{kubelet}\nRestart=always\nRestartSec=10\n")

    def _kubeadm_config(self, host, settings, version):
        names = ("initial-cluster", "election-timeout", "heartbeat-interval")
        etcd = {
            "imageTag": etcd_image(self.series).partition(":")[2],
            "extraArgs": [{"name": name, "value": settings[name]} for name in names],
        }
        node = {
            "kind": "InitConfiguration",
            "localAPIEndpoint": {"advertiseAddress": host.address},
            "nodeRegistration": {"name": host.name, "criSocket": "unix:///run/containerd/containerd.sock"},
        }
        cluster = {
            "kind": "ClusterConfiguration",
            "kubernetesVersion": version,
            "imageRepository": "localhost",
            "encryptionAlgorithm": "ECDSA-P256",
            "etcd": {"local": etcd},
        }
        return yaml.safe_dump_all({"apiVersion": "kubeadm.k8s.io/v1beta4", **part} for part in (node, cluster))

    def start(self, host):
        host.run("systemctl daemon-reload && systemctl start kubelet")

    def stop(self, host):
        """The kubelet starts the member again, so a member with damaged data ends up in a crash loop."""
        host.run("pkill -KILL -x etcd", check=False)

    @property
    def kubectl(self):
        return f"{self._tool('kubectl')} --kubeconfig /etc/kubernetes/super-admin.conf --cache-dir /tmp/kubectl"

    def start_api_server(self, host):
        manifest = yaml.safe_load(host.run("cat /etc/kubernetes/manifests/kube-apiserver.yaml"))
        load_image(host, self.loader, manifest["spec"]["containers"][0]["image"], self._tool("kube-apiserver"))
        host.run("systemctl restart kubelet")
        host.wait(f"sleep 2; {self.kubectl} get namespace default")
