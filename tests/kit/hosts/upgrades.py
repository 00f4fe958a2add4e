"""Additions to `TlsCluster` for upgrades: releases, users, a client that measures pauses, and cluster-wide checks."""

from __future__ import annotations

import io
import json
import ssl
import tarfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from balsad.client import Client
from balsad.client.loops import SmallLoop
from balsad.client.messages import Permission
from balsad.errors import RequestError
from tests.kit.hosts.tls_cluster import MANIFEST, UNIT, TlsCluster, server_command
from tests.kit.waiting import TIMEOUT_S, wait_until

PASSWORD = "correct horse"


def release_dir(series: str) -> str:
    """An unpacked etcd release."""
    return str(Path(server_command(series)[0]).parent)


def scripted_release(directory: Path, name: str, server: str, before_start: str = "") -> str:
    """A .tar.gz whose `etcd` runs a server, after `before_start` unless it is asked for its version."""
    script = f'#!/bin/sh\nif [ "$1" != --version ]; then {before_start or ":"}; fi\n'
    script += f'exec {" ".join(server_command(server))} "$@"\n'
    info = tarfile.TarInfo(f"{name}/etcd")
    info.size, info.mode = len(script), 0o755
    with tarfile.open(directory / f"{name}.tar.gz", "w:gz") as archive:
        archive.addfile(info, io.BytesIO(script.encode()))
    return str(directory / f"{name}.tar.gz")


def enable_users(cluster: TlsCluster) -> None:
    """balsadm logs in as root with a password from now on. The user `app` may write `load/`."""

    async def create(client: Client) -> None:
        for name in ("root", "app"):
            await client.auth.role_add(name)
            await client.auth.user_add(name, PASSWORD)
            await client.auth.user_grant_role(name, name)
        await client.auth.role_grant_permission("app", Permission.READWRITE, "load/", prefix=True)
        await client.auth.enable()

    if (cluster.directory / "password").exists():
        return  # an earlier scenario on this cluster has done it
    cluster.request(create)
    (cluster.directory / "password").write_text(PASSWORD)
    (cluster.directory / "password").chmod(0o600)
    with (cluster.directory / "clusters.toml").open("a") as file:
        file.write(f'user = "root"\npassword-file = "{cluster.directory}/password"\n')


def tls_context(cluster: TlsCluster) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=cluster.local["cacert"])
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 sets it, and this CA has no key usage
    context.load_cert_chain(cluster.local["cert"], cluster.local["key"])
    return context


@contextmanager
def application(cluster: TlsCluster) -> Iterator[list[float]]:
    """One long-lived client of the user `app` writes during the block. Yields each write's duration with retries."""
    enable_users(cluster)
    durations: list[float] = []
    stop = threading.Event()

    def write() -> None:
        loop, tls = SmallLoop(), tls_context(cluster)
        tls.set_alpn_protocols(["h2"])
        client = Client(cluster.urls, tls=tls, user="app", password=PASSWORD, loop=loop)
        began = 0.0
        while not stop.wait(0.1):
            key, began = f"load/app/{len(cluster.acknowledged)}".encode(), began or time.monotonic()
            try:
                loop.run(client.kv.put(key, "x", timeout=2))
            except RequestError as error:
                print(f"a write failed after {time.monotonic() - began:.2f} s: {error}", flush=True)
                continue
            cluster.acknowledged.add(key)
            durations.append(time.monotonic() - began)
            began = 0.0
        loop.run(client.close())

    def await_writes() -> None:
        count = len(durations)
        wait_until(lambda: len(durations) > count + 5, "the application writes")

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    try:
        await_writes()
        yield durations
        await_writes()
    finally:
        stop.set()
        thread.join()
    print(f"{len(durations)} writes; the longest client pause was {max(durations):.2f} s", flush=True)


def version_pages(cluster: TlsCluster) -> list[dict[str, str]]:
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls_context(cluster))
    )
    pages = []
    for url in cluster.urls:
        with opener.open(f"{url}/version", timeout=TIMEOUT_S) as response:
            pages.append(json.load(response))
    return pages


def assert_state(cluster: TlsCluster, servers: list[str], cluster_version: str) -> int:
    """Check the members' series (sorted), the cluster version, and equal hashes. Returns the revision."""
    pages = version_pages(cluster)
    assert sorted(page["etcdserver"][:3] for page in pages) == servers, pages
    assert {page["etcdcluster"][:3] for page in pages} == {cluster_version}, pages
    revision = cluster.request(lambda client: client.kv.get("x", timeout=TIMEOUT_S)).header.revision

    async def hash_of(client: Client) -> int:
        await client.kv.get("x", timeout=TIMEOUT_S)
        return (await client.maintenance.hash_kv(revision, timeout=TIMEOUT_S)).hash

    assert len({cluster.request(hash_of, [url]) for url in cluster.urls}) == 1
    return revision


def runs_balsad(cluster: TlsCluster) -> list[bool]:
    pairs = zip(cluster.hosts, cluster.pids(), strict=True)
    return ["python" in host.run(f"readlink /proc/{pid}/exe") for host, pid in pairs]


def configuration(cluster: TlsCluster) -> list[str]:
    """The text of each host's unit with its drop-ins, environment file, YAML file and manifest."""
    files = f"{UNIT} /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d/*.conf /etc/etcd.env"
    return [host.run(f"cat {files} /etc/etcd.yaml {MANIFEST}", check=False) for host in cluster.hosts]
