"""The site of the recovery benchmark: three systemd hosts with etcd and sshd, and an operator's machine.

    10.0.0.31 m1 --+                  each host   etcd.service, with its data on the real disk
    10.0.0.32 m2 --+-- 10.0.0.254     operator    works on m1, or on 10.0.0.254
    10.0.0.33 m3 --+

It exists only inside a sandbox of the test kit.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import json
import os
import random
import shutil
import subprocess
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

from balsad.balsadm.history.opening.verifier import trim
from balsad.client import Client
from bench.loads.connection import LoadError
from tests.kit.hosts.systemd_hosts import SystemdHost, systemd_hosts
from tests.kit.processes.large_store import key_of, write_db

DATA_DIR: Final = "/srv/etcd"
LAST_KEY: Final = b"/registry/last"
_ROW_BYTES: Final = 10_320
"""What one key takes in the db file."""
_UNIT: Final = """[Service]
Type=notify
TimeoutStartSec=0
Restart=on-failure
EnvironmentFile=/etc/etcd.env
ExecStart=/usr/local/bin/etcd
"""
_SSHD: Final = """HostKey {keys}/host
AuthorizedKeysFile {keys}/user.pub
StrictModes no
UsePAM no
PasswordAuthentication no
PermitRootLogin yes
"""
_SSH: Final = """User root
IdentityFile {keys}/user
IdentitiesOnly yes
IdentityAgent none
UserKnownHostsFile {keys}/known_hosts
GlobalKnownHostsFile /dev/null
BatchMode yes
"""


class _Host(SystemdHost):
    BOOT = SystemdHost.BOOT.replace("{mounts}", "mkdir -p srv ../srv; mount --bind ../srv srv\n{mounts}")
    SSH = f'#!/bin/sh\nexec {shutil.which("ssh")} -F {{directory}}/keys/ssh_config "$@"\n'


@dataclass(frozen=True, slots=True)
class Site:
    hosts: Sequence[SystemdHost]
    directory: Path
    etcd: Path
    """The directory of the measured release."""
    quota_bytes: int

    @property
    def initial_cluster(self) -> str:
        return ",".join(f"{host.name}=http://{host.address}:2380" for host in self.hosts)

    @property
    def files(self) -> Path:
        """A directory on the real disk that has the same path on all machines."""
        return self.directory / "files"

    def install(self, etcd: Path) -> None:
        """Give all hosts the release in this directory, and their original unit and settings."""
        for host in self.hosts:
            client, peer = f"http://{host.address}:2379", f"http://{host.address}:2380"
            settings = {
                "NAME": host.name,
                "DATA_DIR": DATA_DIR,
                "LISTEN_CLIENT_URLS": client,
                "ADVERTISE_CLIENT_URLS": client,
                "LISTEN_PEER_URLS": peer,
                "INITIAL_ADVERTISE_PEER_URLS": peer,
                "INITIAL_CLUSTER": self.initial_cluster,
                "QUOTA_BACKEND_BYTES": self.quota_bytes,
            }
            host.write("/etc/etcd.env", "".join(f"ETCD_{name}={value}\n" for name, value in settings.items()))
            host.write("/etc/systemd/system/etcd.service", _UNIT)
            host.run(
                f"rm -rf /etc/systemd/system/etcd.service.d; ln -sf {etcd}/etcd {etcd}/etcdutl /usr/local/bin"
                " && systemctl daemon-reload"
            )

    def delete_keys(self) -> None:
        """Delete a quarter of the keys, and `LAST_KEY`. They are adjacent."""
        keys = {"key": b64encode(LAST_KEY).decode(), "range_end": b64encode(b"/registry/pods0").decode()}
        self._post("kv/deleterange", keys)

    def raise_space_alarm(self) -> None:
        member_id = self._post("maintenance/status", {})["header"]["member_id"]
        self._post("maintenance/alarm", {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member_id})

    def _post(self, path: str, request: object) -> Any:
        with closing(HTTPConnection(self.hosts[0].address, 2379, timeout=120)) as connection:
            connection.request("POST", f"/v3/{path}", json.dumps(request))
            response = connection.getresponse()
            if response.status != HTTPStatus.OK:
                raise LoadError(f"{path} has failed: {response.read().decode(errors='replace')}")
            return json.load(response)

    def erase(self, hosts: Sequence[SystemdHost]) -> None:
        """The members die, and their disks are replaced."""
        for host in hosts:
            host.run(f"systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf {DATA_DIR}/*", timeout_s=600)

    def reboot(self, host: SystemdHost) -> None:
        """The member dies, and is started again on its data."""
        host.run("systemctl kill -s KILL etcd; systemctl stop etcd; systemctl start --no-block etcd", timeout_s=600)

    def remove_leftovers(self) -> None:
        for host in self.hosts:
            host.run(f"rm -rf {DATA_DIR}/member.* {DATA_DIR}.old", timeout_s=600)


def serves_at(address: str) -> bool:
    """Whether a linearizable read at the member finds the last key."""
    try:
        with closing(HTTPConnection(address, 2379, timeout=2)) as connection:
            connection.request("POST", "/v3/kv/range", json.dumps({"key": b64encode(LAST_KEY).decode()}))
            return b'"kvs"' in connection.getresponse().read()
    except (OSError, HTTPException):
        return False


def accepts_write_at(address: str) -> bool:
    """A request that waits for a leader would delay the member's stop, so this one fails at once without one."""
    try:
        with closing(HTTPConnection(address, 2379, timeout=1)) as connection:
            body = json.dumps({"key": b64encode(b"/probe").decode()})
            connection.request("POST", "/v3/kv/put", body, {"Grpc-Metadata-hasleader": "true"})
            return b'"revision"' in connection.getresponse().read()
    except (OSError, HTTPException):
        return False


def put_keys(address: str, size_bytes: int) -> None:
    """Write about this much through the API, so that the members' logs have it too."""

    async def put_all() -> None:
        pending = zip(range(size_bytes // _ROW_BYTES), values(random.Random(1)), strict=False)
        async with Client([f"http://{address}:2379"]) as client:

            async def put_next() -> None:
                for number, value in pending:
                    await client.put(key_of(number), value[:_ROW_BYTES])

            await asyncio.gather(*(put_next() for _ in range(32)))

    asyncio.run(put_all())


def values(chance: random.Random) -> Iterator[bytes]:
    """Endless values of 10 kB that compress to about a quarter."""
    words = [chance.randbytes(6).hex() for _ in range(3000)]
    for text in itertools.cycle([" ".join(chance.choices(words, k=700)).encode() for _ in range(500)]):
        yield chance.randbytes(400).hex().encode() + text


def write_snapshot(path: Path, size_bytes: int) -> None:
    """A snapshot of about this size."""
    write_keys(path, size_bytes // _ROW_BYTES, _ROW_BYTES)


def write_keys(path: Path, count: int, value_bytes_max: int) -> None:
    """A snapshot with this many keys, and `LAST_KEY`."""

    def changes() -> Iterator[tuple[bytes, bytes]]:
        for number, value in zip(range(count), values(random.Random(1)), strict=False):
            yield key_of(number), value[:value_bytes_max]
        yield LAST_KEY, b"1"

    write_db(path, changes())
    seal(path)


def seal(path: Path) -> None:
    """Make a snapshot of a db file."""
    trim(str(path))
    with path.open("r+b") as file:
        file.write(hashlib.file_digest(file, "sha256").digest())


@contextmanager
def open_site(directory: Path, etcd: Path, quota_bytes: int, rtt_s: float = 0.0) -> Iterator[Site]:
    """`etcd` is the directory of a release. The members have no data yet."""
    keys, files = directory / "keys", directory / "files"
    keys.mkdir()
    files.mkdir()
    for name in ("host", "user"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", keys / name], check=True)
    (keys / "known_hosts").write_text(f"10.0.0.* {(keys / 'host.pub').read_text()}")
    (keys / "ssh_config").write_text(_SSH.format(keys=keys))
    (keys / "sshd_config").write_text(_SSHD.format(keys=keys))
    mounts = [*map(str, (keys, files, directory / "bin", etcd))]
    with systemd_hosts(directory, mounts, kind=_Host, rtt_s=rtt_s) as hosts:
        site = Site(hosts, directory, etcd, quota_bytes)
        for host in hosts:
            # The operator's own profile would slow down each login.
            host.run(f"rm -f /root/.bashrc; mkdir -p /run/sshd {DATA_DIR} && /usr/sbin/sshd -f {keys}/sshd_config")
        site.install(etcd)
        os.sync()
        yield site
