"""The metrics of a real etcd shortly after its start."""

from __future__ import annotations

import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.kit.judges import judge
from tests.kit.waiting import TIMEOUT_S, wait_until


def _free_ports(count: int) -> list[int]:
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [int(bound.getsockname()[1]) for bound in sockets]
    for bound in sockets:
        bound.close()
    return ports


@contextmanager
def real_member(directory: Path, *flags: str) -> Iterator[str]:
    """Start a real etcd, and yield its client URL once it is healthy."""
    client, peer = _free_ports(2)
    client_url, peer_url = f"http://127.0.0.1:{client}", f"http://127.0.0.1:{peer}"
    command = [
        judge("3.5"),
        f"--data-dir={directory}/data",
        f"--listen-client-urls={client_url}",
        f"--advertise-client-urls={client_url}",
        f"--listen-peer-urls={peer_url}",
        f"--initial-advertise-peer-urls={peer_url}",
        f"--initial-cluster=default={peer_url}",
        "--log-level=error",
        *flags,
    ]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            _wait_until_healthy(client_url)
            yield client_url
        finally:
            process.kill()


def _get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
        return str(response.read().decode())


def _wait_until_healthy(url: str) -> None:
    wait_until(lambda: "true" in _get(f"{url}/health"), "the real etcd is healthy", ignoring=OSError)


def real_scrape(directory: Path) -> str:
    with real_member(directory, "--metrics=extensive") as url:
        # The cluster's version is decided a moment after the start.
        return wait_until(lambda: "etcd_cluster_version" in (text := _get(f"{url}/metrics")) and text)
