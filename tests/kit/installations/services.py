"""Installations that run etcd as a systemd service. Where there is no package, the installer's layout is rebuilt."""

import os
from pathlib import Path

import pytest

from tests.kit.hosts.tls_cluster import server_command
from tests.kit.processes.sandbox import ROOT

UNIT = "/etc/systemd/system/etcd.service"
_TLS_SETTINGS = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")


def variable(name):
    return f"ETCD_{name.upper().replace('-', '_')}"


def environment_file(settings, quote=""):
    return "".join(f"{variable(name)}={quote}{value}{quote}\n" for name, value in settings.items())


def yaml_file(settings):
    plain = {name: value for name, value in settings.items() if name.removeprefix("peer-") not in _TLS_SETTINGS}
    lines = [f"{name}: {value}" for name, value in plain.items()]
    for section, prefix in (("client", ""), ("peer", "peer-")):
        lines += [f"{section}-transport-security:", *(f"  {name}: {settings[prefix + name]}" for name in _TLS_SETTINGS)]
    return "\n".join(lines) + "\n"


def unit_file(*service):
    head = ["[Unit]", "Description=etcd", "After=network.target", "", "[Service]"]
    return "\n".join([*head, *service, "", "[Install]", "WantedBy=multi-user.target", ""])


class Installation:
    title = ""
    """Its row in docs/reference/installations.md."""
    series, next_series = "3.5", "3.6"
    program = "/usr/local/bin/etcd"
    data_dir = "/var/lib/etcd"
    user = "etcd"
    ssh_user = ""
    host_settings = ""
    """Lines that the cluster file needs for each host."""
    password = ""
    dependents = ()
    ca, ca_key = "/etc/etcd/ssl/ca.crt", "/etc/etcd/ssl/ca.key"
    cert, key = "/etc/etcd/ssl/server.crt", "/etc/etcd/ssl/server.key"
    has_shared_certificate = False

    def require(self):
        """Skip the test if a prerequisite is missing."""
        server_command(self.series)
        server_command(self.next_series)

    def prepare(self, host):
        """Set up the operating system, on members and spare hosts alike."""
        host.run("dpkg --purge etcd-server etcd-client; rm -rf /var/lib/etcd; ! id etcd || userdel etcd")

    def install_program(self, host):
        host.copy(server_command(self.series)[0], self.program)
        host.run(f"id {self.user} || useradd --system --user-group {self.user}")
        host.run(f"install -d -m 700 -o {self.user} -g {self.user} {self.data_dir}")

    def configure(self, host, settings):
        raise NotImplementedError

    def start(self, host):
        units = " ".join(("etcd", *self.dependents))
        host.run(f"systemctl daemon-reload; systemctl reset-failed; systemctl enable -q --now --no-block {units}")

    def stop(self, host):
        """End the member abruptly, and keep it down."""
        host.run("systemctl stop --no-block etcd; systemctl kill -s KILL etcd; systemctl stop etcd", check=False)

    def running_dependents(self, host):
        return [unit for unit in self.dependents if host.run(f"systemctl is-active {unit}", check=False) == "active\n"]

    def next_release(self):
        """The value of `upgrade --to`."""
        return os.path.dirname(server_command(self.next_series)[0])


class DebianPackage(Installation):
    title = "Debian's `etcd-server` package"
    series, next_series = "3.4", "3.5"
    data_dir = "/var/lib/etcd/default"

    def prepare(self, host):
        """Each host inherits the package from this machine."""
        assert "etcd.service" not in host.run("dpkg --verify etcd-server"), "the package's unit was edited"

    def install_program(self, host):
        pass

    def configure(self, host, settings):
        # The unit sets the name and the data directory.
        own = {name: value for name, value in settings.items() if name not in ("name", "data-dir", "election-timeout")}
        arguments = f'DAEMON_ARGS="--election-timeout {settings["election-timeout"]}"\n'
        host.write("/etc/default/etcd", host.run("cat /etc/default/etcd") + environment_file(own, '"') + arguments)


class BalsadPackage(DebianPackage):
    title = "balsad's `.deb` package"
    series, next_series = "3.5", "3.6"

    def require(self):
        super().require()
        self._package()

    def _package(self):
        return next(Path(ROOT, "dist").glob("balsad_*_amd64.deb"), None) or pytest.skip("needs the .deb: make dist")

    prepare = Installation.prepare

    def install_program(self, host):
        host.copy(self._package(), "/tmp/balsad.deb", "644")
        host.run("dpkg --force-unsafe-io --install /tmp/balsad.deb && rm /tmp/balsad.deb", timeout_s=600)


class OperatorGuide(Installation):
    title = "Flags in a hand-written unit"
    data_dir, user = "/data/etcd/data", "root"
    ca, ca_key = "/etc/kubernetes/pki/ca.pem", "/etc/kubernetes/pki/ca-key.pem"
    cert, key = "/etc/kubernetes/pki/etcd.pem", "/etc/kubernetes/pki/etcd-key.pem"
    has_shared_certificate = True

    def configure(self, host, settings):
        start = " \\\n  ".join([self.program, *(f"--{name}={value}" for name, value in settings.items())])
        service = ("Type=notify", "WorkingDirectory=/data/etcd", f"ExecStart={start}", "Restart=on-failure")
        host.write("/usr/lib/systemd/system/etcd.service", unit_file(*service, "RestartSec=5"))


class Kubespray(Installation):
    title = "kubespray"
    user = "root"
    ca, ca_key = "/etc/ssl/etcd/ssl/ca.pem", "/etc/ssl/etcd/ssl/ca-key.pem"
    cert, key = "/etc/ssl/etcd/ssl/member-{name}.pem", "/etc/ssl/etcd/ssl/member-{name}-key.pem"

    def configure(self, host, settings):
        client = f"\nETCDCTL_ENDPOINTS=https://127.0.0.1:2379\nETCDCTL_CACERT={self.ca}\n"
        host.write("/etc/etcd.env", environment_file({**settings, "proxy": "off", "metrics": "basic"}) + client)
        service = ("Type=notify", "User=root", "EnvironmentFile=/etc/etcd.env", f"ExecStart={self.program}")
        host.write(UNIT, unit_file(*service, "NotifyAccess=all", "Restart=always", "RestartSec=10s"))


class Pigsty(Installation):
    title = "Pigsty"
    series, next_series = "3.6", "3.7"
    program, data_dir = "/usr/bin/etcd", "/data/etcd"

    def configure(self, host, settings):
        host.write("/etc/etcd/etcd.conf", "---\n" + yaml_file({**settings, "log-format": "json"}) + "...\n")
        start = f"ExecStart={self.program} --config-file /etc/etcd/etcd.conf"
        host.write(UNIT, unit_file("Type=notify", "User=etcd", start, "Restart=on-failure"))


class Autobase(Installation):
    title = "Autobase"
    dependents = ("patroni",)

    def configure(self, host, settings):
        host.write("/etc/etcd/etcd.conf", environment_file(settings, '"'))
        service = ("Type=notify", "WorkingDirectory=/var/lib/etcd", "EnvironmentFile=-/etc/etcd/etcd.conf", "User=etcd")
        start = f'ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) {self.program}"'
        host.write(UNIT, unit_file(*service, start, "Restart=on-failure"))
        dependent = "[Unit]\nRequires=etcd.service\nAfter=etcd.service\n[Service]\nExecStart=/bin/sleep infinity\n"
        host.write("/etc/systemd/system/patroni.service", dependent + "[Install]\nWantedBy=multi-user.target\n")


class ContribUnit(Installation):
    title = "etcd's `contrib` unit with overrides"
    series, next_series = "3.6", "3.7"
    program, data_dir = "/usr/bin/etcd", "/srv/etcd"

    def configure(self, host, settings):
        defaults = ("Environment=ETCD_DATA_DIR=/var/lib/etcd", "Environment=ETCD_NAME=%m")
        service = ("User=etcd", "Type=notify", *defaults, f"ExecStart={self.program}", "Restart=always")
        host.write("/usr/lib/systemd/system/etcd.service", unit_file(*service, "RestartSec=10s"))
        overrides = "".join(f'Environment="{variable(name)}={value}"\n' for name, value in settings.items())
        host.write(f"{UNIT}.d/override.conf", f"[Service]\n{overrides}")


class HardenedHost(Installation):
    title = "A hardened host"
    ssh_user = "deploy"
    host_settings = 'program-dir = "/usr/local/lib"\n'
    password = "correct horse"

    def require(self):
        super().require()
        if not os.path.exists("/usr/bin/sudo"):
            pytest.skip("sudo is not installed")

    def prepare(self, host):
        super().prepare(host)
        host.write("/etc/sudoers.d/deploy", "Defaults umask=0027\ndeploy ALL=(ALL) NOPASSWD: ALL\n")
        host.run("useradd --user-group deploy && echo 027 > /etc/umask && touch /etc/no-root-login")
        host.run("mount -t tmpfs -o noexec,mode=755 tmpfs /opt && mount -o remount,noexec /tmp")

    def configure(self, host, settings):
        host.write("/etc/etcd/etcd.yaml", yaml_file(settings))
        host.run("chgrp -R etcd /etc/etcd && chmod -R o= /etc/etcd")
        limits = ("UMask=0077", "ProtectSystem=strict", "ProtectHome=yes", "PrivateTmp=yes", "NoNewPrivileges=yes")
        start = f"ExecStart={self.program} --config-file=/etc/etcd/etcd.yaml"
        service = ("Type=notify", "User=etcd", *limits, f"ReadWritePaths={self.data_dir}", start, "Restart=on-failure")
        host.write(UNIT, unit_file(*service))
