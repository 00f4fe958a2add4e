"""Three TLS members of one installation and a spare host, observed with etcd's own etcdctl."""

import json
import os
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.kit import judges
from tests.kit.certs.pki import CLIENT, Pki, key_pem
from tests.kit.hosts.systemd_hosts import systemd_hosts
from tests.kit.installations.catalog import INSTALLATIONS
from tests.kit.installations.machine import Machine
from tests.kit.processes import sandbox
from tests.kit.processes.balsadm_runs import run_balsadm
from tests.kit.processes.failures import describe, json_output
from tests.kit.waiting import wait_until

WATCHED = ("/etc", "/opt/etcd*", "/srv", "/data", "/var/lib/etcd", "/usr/local/lib/etcd*", "/lib/systemd/system/etcd*")
_PODMAN_LOCK = " /etc/cni/net.d/cni.lock"
"""podman creates this empty file when it lists containers for the first time."""


class InstalledCluster:
    """Members are named after their hosts. balsadm runs on another machine, and knows the cluster as `prod`."""

    def __init__(self, installation, hosts, directory, more_settings=()):
        self.installation, self.hosts, self.directory = installation, hosts, directory
        self.members = hosts[:3]
        self.pki = Pki()
        self.files = {name: directory / f"{name}.pem" for name in ("cacert", "cert", "key")}
        self._login = []
        self._more_settings = dict(more_settings)
        os.environ |= {"BALSAD_CONFIG": str(directory / "clusters.toml"), "BALSAD_STATE_DIR": str(directory / "state")}

    def install(self):
        ca, key = self.pki.ca(), self.pki.new_key()
        client = (ca, self.pki.leaf("operator", key, usages=(CLIENT,)), key_pem(key))
        for path, text in zip(self.files.values(), client, strict=True):
            path.write_text(text)
        shared = self._issue("etcd", self.members) if self.installation.has_shared_certificate else None
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.installation.prepare, self.hosts))
            list(pool.map(lambda host: self._install_member(host, ca, shared), self.members))
            list(pool.map(self.installation.start, self.members))
        for host in self.members:
            wait_until(lambda host=host: self.etcdctl(host, "put", "ready", "", check=False), f"{host.name} serves")
        if password := self.installation.password:
            for arguments in (("user", "add", f"root:{password}"), ("auth", "enable")):
                self.etcdctl(self.members[0], *arguments)
            self._login = [f"--user=root:{password}"]
        self._write_cluster_file()

    def _issue(self, name, hosts):
        key = self.pki.new_key()
        return self.pki.leaf(name, key, ["127.0.0.1", *(host.address for host in hosts)]), key_pem(key)

    def install_member(self, host, settings):
        """Install and start one more member. `settings` name its cluster."""
        self._install_member(host, self.files["cacert"].read_text(), None, settings)
        self.installation.start(host)

    def _install_member(self, host, ca, shared, overrides=()):
        installation, settings = self.installation, self._settings(host) | dict(overrides)
        installation.install_program(host)
        paths = (installation.ca, installation.ca_key, settings["cert-file"], settings["key-file"])
        texts = (ca, key_pem(self.pki.key), *(shared or self._issue(host.name, [host])))
        for path, text in zip(paths, texts, strict=True):
            host.write(path, text)
        host.run(f"chmod 600 {paths[1]} {paths[3]} && chown {installation.user}: {paths[3]}")
        installation.configure(host, settings)

    def _settings(self, host):
        tls = {
            "cert-file": self.installation.cert.format(name=host.name),
            "key-file": self.installation.key.format(name=host.name),
            "trusted-ca-file": self.installation.ca,
            "client-cert-auth": "true",
        }
        return {
            "name": host.name,
            "data-dir": self.installation.data_dir,
            "listen-client-urls": f"{client_url(host)},https://127.0.0.1:2379",
            "advertise-client-urls": client_url(host),
            "listen-peer-urls": peer_url(host),
            "initial-advertise-peer-urls": peer_url(host),
            "initial-cluster": ",".join(f"{member.name}={peer_url(member)}" for member in self.members),
            "initial-cluster-state": "new",
            "election-timeout": "2000",
            "heartbeat-interval": "200",
            **self._more_settings,
            **tls,
            **{f"peer-{name}": value for name, value in tls.items()},
        }

    def _write_cluster_file(self):
        text = f"[clusters.prod]\nendpoints = {json.dumps([client_url(host) for host in self.members])}\n"
        text += "".join(f'{name} = "{path}"\n' for name, path in self.files.items())
        if self.installation.password:
            (self.directory / "password").touch(0o600)
            (self.directory / "password").write_text(self.installation.password)
            text += f'user = "root"\npassword-file = "{self.directory}/password"\n'
        (self.directory / "target").mkdir()
        text += f'[clusters.prod.backup]\ntarget = "{self.directory}/target"\n'
        if self.installation.ssh_user:
            for host in self.hosts:
                text += f'[clusters.prod.hosts.{host.name}]\nssh = "{self.ssh(host)}"\n'
                text += self.installation.host_settings
        (self.directory / "clusters.toml").write_text(text)

    def ssh(self, host):
        return f"{self.installation.ssh_user}@{host.address}".lstrip("@")

    def tls_context(self):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.files["cacert"])
        context.load_cert_chain(self.files["cert"], self.files["key"])
        return context

    def etcdctl(self, host, *arguments, check=True):
        """The output of a command against one member. Without `check`, None if it fails."""
        flags = [f"--endpoints={client_url(host)}", *(f"--{name}={path}" for name, path in self.files.items())]
        flags += ["--dial-timeout=10s", "--command-timeout=20s"] if check else []
        command = [judges.judge("3.5", "etcdctl"), *flags, *self._login, *arguments]
        done = subprocess.run(command, capture_output=True, text=True)
        assert not check or done.returncode == 0, describe(done)
        return None if done.returncode else done.stdout

    def balsadm(self, *arguments, codes=()):
        """The exit code and the JSON output of a command. `codes` restricts the exit code."""
        began = time.monotonic()
        done = run_balsadm("-w", "json", *arguments)
        print(f"$ balsadm {' '.join(arguments)}  # exit code {done.returncode}, {time.monotonic() - began:.0f} s")
        print(done.stderr + (done.stdout[:3000] if done.returncode else ""), end="", flush=True)
        return done.returncode, json_output(done, *codes)

    def fingerprint(self, host):
        """What a refused command must leave as it is: the files and the member's process."""
        files = {line for line in host.checksums(*WATCHED) if not line.endswith(_PODMAN_LOCK)}
        return {*files, f"pid {host.member_pid()}"}


def client_url(host):
    return f"https://{host.address}:2379"


def peer_url(host):
    return f"https://{host.address}:2380"


@contextmanager
def installed_cluster(name, directory, more_settings=()):
    """Inside the sandbox: a serving cluster."""
    with systemd_hosts(directory, count=4, kind=Machine) as hosts:
        cluster = InstalledCluster(INSTALLATIONS[name], hosts, directory, more_settings)
        cluster.install()
        yield cluster


def require_hosts():
    if not Path("/lib/systemd/systemd").exists():
        pytest.skip("systemd is not installed")
    if not Path("/sys/fs/cgroup/unified").exists():
        pytest.skip("the hosts need the hybrid cgroup hierarchy")


def run_in_sandbox(module, installation, argument, directory):
    """Run `python -m MODULE INSTALLATION,ARGUMENT DIRECTORY`. Skips the test where that is impossible."""
    require_hosts()
    INSTALLATIONS[installation].require()
    sandbox.run(f"{installation},{argument}", directory, 2400.0, body=module)
