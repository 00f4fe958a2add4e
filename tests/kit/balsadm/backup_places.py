"""Local backup targets: a directory, S3 (moto), Azure (Azurite), GCS (fake-gcs-server) and SFTP (OpenSSH).

Each fixture yields the arguments of `open_target`, a URL and settings, so that another process can open it too.
"""

from __future__ import annotations

import base64
import hmac
import importlib.util
import json
import os
import pwd
import shutil
import socket
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from email.utils import formatdate
from pathlib import Path
from typing import Any

import pytest

from balsad.base.ports import HeldPort
from tests.kit.fakes.gcs_put import with_xml_put
from tests.kit.waiting import TIMEOUT_S, wait_for_success, wait_until

Place = tuple[str, dict[str, Any]]


@contextmanager
def directory(scratch: Path) -> Iterator[Place]:
    path = scratch / "backups"
    path.mkdir()
    yield str(path), {}


@contextmanager
def s3(scratch: Path) -> Iterator[Place]:
    if importlib.util.find_spec("moto") is None or importlib.util.find_spec("flask") is None:
        pytest.skip("moto's server is not installed: pip install 'moto[server]'")
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        host, port = server.get_host_and_port()
        endpoint = f"http://{host}:{port}"
        _ask(f"{endpoint}/moto-api/reset", "POST", {})  # All of its servers in one process share their buckets.
        _ask(f"{endpoint}/backups", "PUT", {})
        keys = {"access-key-id": "testing", "secret-access-key": "testing"}
        yield "s3://backups/etcd/prod", {"endpoint": endpoint, "region": "us-east-1", **keys}
    finally:
        server.stop()


@contextmanager
def sftp(scratch: Path, launcher: Sequence[str] = ()) -> Iterator[Place]:
    """`launcher` is a command that runs the server."""
    sshd = shutil.which("sshd", path="/usr/sbin:/usr/local/sbin:/sbin")
    if sshd is None or shutil.which("ssh-keygen") is None:
        pytest.skip("OpenSSH's server is not installed (package openssh-server)")
    if os.geteuid() == 0:
        os.makedirs("/run/sshd", mode=0o755, exist_ok=True)
    for key in ("host", "user"):
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", scratch / key], check=True)
    port = HeldPort()
    config = scratch / "sshd_config"
    config.write_text(
        f"Port {port.number}\nListenAddress 127.0.0.1\nHostKey {scratch}/host\nAuthorizedKeysFile {scratch}/user.pub\n"
        f"PidFile {scratch}/sshd.pid\nStrictModes no\nUsePAM no\nPasswordAuthentication no\nPermitRootLogin yes\n"
        "Subsystem sftp internal-sftp\n"
    )
    known = scratch / "known_hosts"
    known.write_text(f"[127.0.0.1]:{port.number} {(scratch / 'host.pub').read_text()}")
    (scratch / "backups").mkdir()
    with open(scratch / "sshd.log", "wb") as log:
        server = subprocess.Popen([*launcher, sshd, "-D", "-e", "-f", config], stdin=subprocess.DEVNULL, stderr=log)
    try:
        log = scratch / "sshd.log"
        wait_until(lambda: "Server listening" in log.read_text(), log.read_text, process=server)
        user = pwd.getpwuid(os.geteuid()).pw_name
        url = f"sftp://{user}@127.0.0.1:{port.number}{scratch}/backups"
        yield url, {"ssh-key": str(scratch / "user"), "known-hosts": str(known)}
    finally:
        server.terminate()
        server.wait(TIMEOUT_S)
        port.release()


@contextmanager
def azure(scratch: Path) -> Iterator[Place]:
    """Azurite, Microsoft's own emulator."""
    program = shutil.which("azurite-blob")
    if program is None:
        pytest.skip("Azurite is not installed: npm install -g azurite")
    key = base64.b64encode(b"a key of an account that only this server knows").decode()
    (scratch / "key").write_text(f"{key}\n")
    flags = ["--blobHost", "127.0.0.1", "--location", str(scratch), "--silent", "--disableTelemetry"]
    flags += ["--skipApiVersionCheck", "--disableProductStyleUrl"]
    with _emulator(scratch, [program, *flags, "--blobPort"], {"AZURITE_ACCOUNTS": f"testing:{key}"}) as endpoint:
        _new_container(f"{endpoint}/testing", "testing", key, "backups")
        settings = {"endpoint": f"{endpoint}/testing", "account": "testing", "account-key-file": str(scratch / "key")}
        yield "az://backups/etcd/prod", settings


def _new_container(url: str, account: str, key: str, name: str) -> None:
    fields = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    signed = "\n".join(
        ["PUT", *[""] * 11, *(f"{field}:{value}" for field, value in fields.items())]
        + [f"/{account}/{account}/{name}", "restype:container"]
    )
    signature = base64.b64encode(hmac.digest(base64.b64decode(key), signed.encode(), "sha256")).decode()
    _ask(f"{url}/{name}?restype=container", "PUT", {**fields, "Authorization": f"SharedKey {account}:{signature}"})


@contextmanager
def gcs(scratch: Path) -> Iterator[Place]:
    """fake-gcs-server, the emulator that Google's client libraries recommend. It does not authenticate."""
    program = shutil.which("fake-gcs-server")
    if program is None:
        pytest.skip("fake-gcs-server is not installed: go install github.com/fsouza/fake-gcs-server@latest")
    private = subprocess.run(["openssl", "genrsa", "2048"], check=True, capture_output=True, text=True).stdout
    account = {"type": "service_account", "client_email": "backup@testing.invalid", "private_key_id": "1"}
    (scratch / "account.json").write_text(json.dumps({**account, "private_key": private}))
    flags = [
        "-scheme",
        "http",
        "-host",
        "127.0.0.1",
        "-public-host",
        "127.0.0.1",
        "-backend",
        "memory",
        "-log-level",
        "error",
    ]
    with _emulator(scratch, [program, *flags, "-port"], {}) as endpoint:
        _ask(f"{endpoint}/storage/v1/b?project=testing", "POST", {}, json.dumps({"name": "backups"}).encode())
        with with_xml_put(int(endpoint.rpartition(":")[2])) as url:
            yield "gs://backups/etcd/prod", {"endpoint": url, "service-account": str(scratch / "account.json")}


@contextmanager
def _emulator(scratch: Path, command: list[str], environ: dict[str, str]) -> Iterator[str]:
    """Start a server whose last argument is its port, and yield its URL once it accepts connections."""
    port = HeldPort()
    # It would not share a port that is held.
    port.release()
    endpoint = f"http://127.0.0.1:{port.number}"
    with open(scratch / "emulator.log", "wb") as log:
        server = subprocess.Popen(
            [*command, str(port.number)],
            env={**os.environ, **environ},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
    try:
        wait_for_success(
            lambda: socket.create_connection(("127.0.0.1", port.number), timeout=5).close(),
            OSError,
            (scratch / "emulator.log").read_text,
            process=server,
        )
        yield endpoint
    finally:
        server.terminate()
        server.wait(TIMEOUT_S)


def _ask(url: str, method: str, fields: dict[str, str], body: bytes = b"") -> None:
    """Send a request that bypasses any proxy and must succeed."""
    request = urllib.request.Request(url, data=body or None, headers=fields, method=method)
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT_S).close()


PLACES = {"directory": directory, "s3": s3, "azure": azure, "gcs": gcs, "sftp": sftp}
