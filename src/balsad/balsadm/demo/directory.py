"""The demo's directory. Everything that the demo writes is inside it.

lock            held while the demo runs
env             sourced in a second terminal, to point balsadm and etcdctl at the demo
clusters.toml   the demo's cluster file; state/ and backups/ belong to it
pki/            a CA, and certificates for the members and the client
m1/ m1.sh m1.pid m1.log    a member's data, the script that starts and stops it, its process ID and its log
"""

from __future__ import annotations

import fcntl
import os
import shlex
import signal
import stat
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final

from balsad.balsadm.base.files import make_private_directory, replace_file
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.config import cluster_file as config
from balsad.client.sync import Client
from balsad.client.tls import client_context

CLUSTER: Final = "demo"
MEMBERS: Final = ("m1", "m2", "m3")
QUOTA_BYTES: Final = 16 << 20
"""Small, so that the database can be filled in seconds."""
_CERTIFICATE_DAYS: Final = 365
_CONTROL: Final = """#!/bin/sh
# Starts or stops one member of the demo, in place of a service manager.
running() {{ grep -qF -- {data_flag} "/proc/$(cat {pid} 2> /dev/null)/cmdline" 2> /dev/null; }}
if [ "$1" = stop ]; then
    if running; then kill "$(cat {pid})"; fi
    while running; do sleep 0.1; done
elif ! running; then
    unset $(env | sed -n 's/^\\(ETCD_[A-Za-z0-9_]*\\)=.*/\\1/p') ETCD_NAME
    setsid {command} >> {log} 2>&1 < /dev/null &
    echo $! > {pid}
fi
"""


class DemoDirectory:
    """One per user, at a fixed path, so that `balsadm demo break` finds it from any terminal."""

    def __init__(self) -> None:
        self.path = Path(tempfile.gettempdir(), f"balsadm-demo-{os.getuid()}")
        self.cluster_file = self.path / "clusters.toml"
        self.env_file = self.path / "env"

    def lock(self) -> BinaryIO:
        """Create the directory and hold it until the returned file is closed. Raises Problem."""
        make_private_directory(str(self.path))
        self._check_owner()
        file = open(self.path / "lock", "ab")  # noqa: SIM115
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            file.close()
            raise Problem("demo-running", code=REFUSED, path=str(self.path)) from None
        return file

    def require_running(self) -> None:
        """Raises Problem unless a demo holds the directory and has finished starting."""
        if self.env_file.exists():
            self._check_owner()
            with open(self.path / "lock", "ab") as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    return
        raise Problem("demo-not-running", code=REFUSED)

    def _check_owner(self) -> None:
        """The path is predictable, and scripts in it are executed."""
        status = self.path.lstat()
        if not stat.S_ISDIR(status.st_mode) or status.st_uid != os.getuid() or status.st_mode & 0o077:
            raise Problem("demo-directory", code=REFUSED, path=str(self.path))

    def pki(self, name: str) -> str:
        return str(self.path / "pki" / name)

    def control(self, member: str, action: str) -> list[str]:
        return ["sh", str(self.path / f"{member}.sh"), action]

    def log_of(self, member: str) -> Path:
        return self.path / f"{member}.log"

    def pid_of(self, member: str) -> int | None:
        """The member's process, if it runs. A recorded ID may belong to another program by now."""
        with suppress(OSError, ValueError):
            pid = int((self.path / f"{member}.pid").read_text())
            if os.fsencode(self._data_flag(member)) in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
        return None

    def kill(self, member: str) -> None:
        while (pid := self.pid_of(member)) is not None:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
            time.sleep(0.05)

    def _data_flag(self, member: str) -> str:
        return f"--data-dir={self.path / member}"

    def client(self) -> Client:
        """A client of the demo, whatever the user's own cluster file and variables select."""
        cluster = config.load({"BALSAD_CONFIG": str(self.cluster_file)}).get(CLUSTER)
        tls = client_context(cacert=self.pki("ca.pem"), cert=self.pki("client.pem"), key=self.pki("client-key.pem"))
        return Client(cluster.endpoints, tls=tls, timeout=30)

    def variables(self) -> dict[str, str]:
        """The environment that selects the demo."""
        cluster = config.load({"BALSAD_CONFIG": str(self.cluster_file)}).get(CLUSTER)
        return {
            "BALSAD_CONFIG": str(self.cluster_file),
            "BALSAD_STATE_DIR": str(self.path / "state"),
            "BALSAD_CLUSTER": CLUSTER,
            "ETCDCTL_ENDPOINTS": ",".join(cluster.endpoints),
            "ETCDCTL_CACERT": self.pki("ca.pem"),
            "ETCDCTL_CERT": self.pki("client.pem"),
            "ETCDCTL_KEY": self.pki("client-key.pem"),
        }

    def populate(self, server: Sequence[str], client_ports: Mapping[str, int], peer_ports: Mapping[str, int]) -> None:
        """Write the certificates, the members' scripts and the cluster file. `server` is the command that runs etcd."""
        self._write_certificates()
        client_urls = {member: f"https://127.0.0.1:{port}" for member, port in client_ports.items()}
        peer_urls = {member: f"https://127.0.0.1:{port}" for member, port in peer_ports.items()}
        hosts = {}
        for member in MEMBERS:
            script = _CONTROL.format(
                command=shlex.join([*server, *self._flags(member, client_urls[member], peer_urls)]),
                data_flag=shlex.quote(self._data_flag(member)),
                log=shlex.quote(str(self.log_of(member))),
                pid=shlex.quote(str(self.path / f"{member}.pid")),
            )
            replace_file(str(self.path / f"{member}.sh"), script.encode())
            commands = {action: shlex.join(self.control(member, action)) for action in ("stop", "start")}
            hosts[member] = {"data-dir": str(self.path / member), **commands}
        settings = {
            "endpoints": list(client_urls.values()),
            "cacert": self.pki("ca.pem"),
            "cert": self.pki("client.pem"),
            "key": self.pki("client-key.pem"),
            "backup": {"target": str(self.path / "backups"), "keep": {"within": "1d"}},
            "hosts": hosts,
        }
        config.add(str(self.cluster_file), CLUSTER, settings, make_default=True)

    def write_env_file(self) -> None:
        lines = ["unset ETCDCTL_USER ETCDCTL_PASSWORD ETCDCTL_DISCOVERY_SRV ETCDCTL_API"]
        lines += [f"export {name}={shlex.quote(value)}" for name, value in self.variables().items()]
        programs = os.path.dirname(os.path.abspath(sys.argv[0]))
        if os.path.isfile(os.path.join(programs, "balsadm")):  # After `make demo`, it is not on the PATH.
            lines.append(f'export PATH={shlex.quote(programs)}:"$PATH"')
        replace_file(str(self.env_file), "".join(f"{line}\n" for line in lines).encode())

    def _write_certificates(self) -> None:
        from balsad.base.tls.generate import create_ca, issue

        make_private_directory(self.pki(""))
        ca = create_ca("balsadm demo CA", days=10 * _CERTIFICATE_DAYS)
        pairs = {"ca": ca, "client": issue(ca, "root", days=_CERTIFICATE_DAYS)}
        pairs |= {member: issue(ca, member, ("127.0.0.1", "localhost"), days=_CERTIFICATE_DAYS) for member in MEMBERS}
        for name, pair in pairs.items():
            replace_file(self.pki(f"{name}.pem"), pair.certificate_pem)
            replace_file(self.pki(f"{name}-key.pem"), pair.key_pem)

    def _flags(self, member: str, client_url: str, peer_urls: Mapping[str, str]) -> list[str]:
        flags = [
            f"--name={member}",
            self._data_flag(member),
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={peer_urls[member]}",
            f"--initial-advertise-peer-urls={peer_urls[member]}",
            "--initial-cluster=" + ",".join(f"{name}={url}" for name, url in peer_urls.items()),
            f"--quota-backend-bytes={QUOTA_BYTES}",
            "--auto-compaction-retention=1h",
        ]
        for prefix in ("--", "--peer-"):
            flags += [
                f"{prefix}cert-file={self.pki(f'{member}.pem')}",
                f"{prefix}key-file={self.pki(f'{member}-key.pem')}",
                f"{prefix}trusted-ca-file={self.pki('ca.pem')}",
                f"{prefix}client-cert-auth",
            ]
        return flags
