"""Certificate files, keys and TLS connections on a host. A key never leaves it. All functions raise Problem."""

from __future__ import annotations

import base64
from collections.abc import Sequence
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = PERSIST + load_script(__name__, "pki.sh")


def read_pem(machine: Machine, path: str) -> str:
    """Return the certificates in a PEM file, without any key."""
    return machine.read(_SCRIPT.call("print_certificates", path))


def pem_labels(machine: Machine, path: str) -> list[str]:
    """List the labels of the blocks in a PEM file, such as CERTIFICATE."""
    return machine.read(_SCRIPT.call("print_labels", path)).splitlines()


def unwritable_directories(machine: Machine, path: str) -> list[str]:
    """Test the directories that hold a file and the target of its link, and list those that cannot be written."""
    return machine.read(_SCRIPT.call("unwritable_directories", path)).splitlines()


def client_pairs(machine: Machine, ca_directory: str) -> list[tuple[str, str]]:
    """The certificates and keys of the clients that kubeadm and kubespray install, and of running API servers."""
    lines = machine.read(_SCRIPT.call("client_pairs", ca_directory)).splitlines()
    return list(zip(lines[::2], lines[1::2], strict=False))


def api_server_ca_files(machine: Machine) -> list[str]:
    return list(dict.fromkeys(machine.read(_SCRIPT.call("api_server_ca_files")).splitlines()))


def replaced_since_start(machine: Machine, path: str, pid: str) -> str:
    """The kept version of a file that balsadm replaced after a process started; empty if there is none."""
    return machine.read(_SCRIPT.call("replaced_since_start", path, pid))


def host_time_s(machine: Machine) -> int:
    return int(machine.run(_SCRIPT.call("date", "+%s")))


def public_key_pem(machine: Machine, path: str) -> str | None:
    """Return the public half of a private key.

    Empty if that is missing, unreadable or encrypted; None without openssl.
    """
    printed = machine.read(_SCRIPT.call("print_public_key", path))
    return None if printed == "no-openssl" else printed


def sign(machine: Machine, key_path: str, data: bytes, *, is_raw: bool) -> bytes:
    """A signature of the SHA-256 digest, or (`is_raw`) of the data itself."""
    return base64.b64decode(machine.run(_SCRIPT.call("sign", key_path, "raw" if is_raw else "digest"), send=data))


def generate_key(machine: Machine, path: str, owner: str, options: Sequence[str]) -> None:
    """Create a private key for `owner`, unless the file exists. `options` are those of `openssl genpkey`."""
    machine.run(_SCRIPT.call("generate_key", path, owner, *options))


def tls_request(machine: Machine, url: str, page: str, key_path: str, chain_pem: str) -> str:
    """What `openssl s_client` prints when it requests a page with this client certificate, and its exit status."""
    return machine.run(_SCRIPT.call("tls_request", urlsplit(url).netloc, page, key_path), send=chain_pem.encode())
