"""A real kube-apiserver on three members with TLS, each under a real memory limit.

With BALSAD_SOAK=1 the members are compiled, have 1 GiB each, and hold 400 Secrets of 700 kB and 30,000 pods of 10 kB.
Otherwise they have a quarter of the memory and of the Secrets, which still exceed the client budget, and few pods.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from balsad.base.wire import bytes_field
from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.balsadm import kubernetes
from tests.kit.certs.pki import Pki, key_pem
from tests.kit.clients.v3 import V3, connect
from tests.kit.clusters.clusters import Cluster, Seat
from tests.kit.processes.cgroups import memory_group, peak_memory
from tests.kit.processes.servers import Program, balsad
from tests.kit.tiers import FULL_SOAK, sized

LIMIT_MIB, SECRETS, PODS = sized((256, 100, 1000), full=(1024, 400, 30_000))


def program() -> Program:
    if not FULL_SOAK:
        return balsad()
    root = Path(__file__).parents[3]
    built = subprocess.check_output([sys.executable, "tools/compiled_build.py"], cwd=root, text=True)
    return Program("balsad", ("env", f"PYTHONPATH={built.splitlines()[-1]}", *balsad().command))


def write_certificates(directory: Path) -> list[Path]:
    """A CA, and one key and certificate for all parties."""
    pki = Pki()
    key = pki.new_key()
    files = {"ca.pem": pki.ca(), "key.pem": key_pem(key), "cert.pem": pki.leaf("etcd", key, ["127.0.0.1"])}
    for name, text in files.items():
        (directory / name).write_text(text)
    return [directory / name for name in files]


def with_tls(text: str) -> str:
    return text.replace("http://", "https://")


def tls_flags(members: Cluster, seat: Seat, ca: Path, key: Path, certificate: Path) -> list[str]:
    flags = [f"--initial-cluster={members.initial}"]
    flags += [f"--{name}-client-urls={seat.client_url}" for name in ("listen", "advertise")]
    flags += [f"--{name}-peer-urls={seat.peer_url}" for name in ("listen", "initial-advertise")]
    settings = (f"trusted-ca-file={ca}", f"key-file={key}", f"cert-file={certificate}", "client-cert-auth")
    return [*map(with_tls, flags), *(prefix + setting for prefix in ("--", "--peer-") for setting in settings)]


def fields(*values: bytes) -> bytes:
    """A protobuf message with these fields, numbered from 1."""
    return b"".join(bytes_field(number, value) for number, value in enumerate(values, 1) if value)


def fill(v3: V3, kind: bytes, count: int, spec: bytes) -> None:
    """Store objects in Kubernetes' encoding, which is much faster than creating them through the API server."""
    batch = min(100, (1 << 20) // len(spec))
    for first in range(0, count, batch):
        txn = rpc.TxnRequest()
        for number in range(first, min(count, first + batch)):
            name = b"object-%d" % number
            value = b"k8s\0" + fields(fields(b"v1", kind), fields(fields(name, b"", b"default", b"", name), spec))
            txn.success.add(request_put={"key": b"/registry/%bs/default/%b" % (kind.lower(), name), "value": value})
        v3.txn(txn)


def check_serves(members: Cluster, api: kubernetes.Kubernetes, name: str) -> None:
    """Write an object, and list everything."""
    manifest = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}})
    members.until("a write", lambda: api.kubectl("apply", "--validate=false", "--server-side", "-f-", text=manifest))
    for resource, count in (("secrets", SECRETS), ("pods", PODS)):
        assert len(api.kubectl("get", resource, "--no-headers").splitlines()) == count


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.timeout(3600)
def test_the_api_server_serves_through_its_restart_and_the_loss_of_the_leader(tmp_path: Path) -> None:
    kubernetes.find("kube-apiserver")
    server, (ca, key, certificate) = program(), write_certificates(tmp_path)
    credentials = grpc.ssl_channel_credentials(ca.read_bytes(), key.read_bytes(), certificate.read_bytes())
    seats = [Seat(name) for name in ("m0", "m1", "m2")]
    members = Cluster(tmp_path, seats, ("--heartbeat-interval=100", "--election-timeout=3000"))
    api_arguments = (
        ",".join(with_tls(seat.client_url) for seat in seats),
        *(f"--etcd-cafile={ca}", f"--etcd-keyfile={key}", f"--etcd-certfile={certificate}"),
        "--encryption-provider-config=",
    )
    with contextlib.ExitStack() as stack:
        groups = [stack.enter_context(memory_group(LIMIT_MIB << 20)) for _ in seats]
        stack.callback(members.stop)
        stack.enter_context(peak_memory(groups))
        clients = {}
        for seat, group in zip(seats, groups, strict=True):
            member = members.start(seat.name, group.confine(server), *tls_flags(members, seat, ca, key, certificate))
            clients[member] = v3 = stack.enter_context(connect(member.address, credentials))
        members.until("the members serve", lambda: all(client.members().members for client in clients.values()))
        fill(v3, b"Secret", SECRETS, fields(b"data", bytes(700_000)))
        fill(v3, b"Pod", PODS, fields(b"", fields(b"main", b"image", b"x" * 10_000)))

        with kubernetes.running(tmp_path, *api_arguments) as api:
            check_serves(members, api, "first")
        with kubernetes.running(tmp_path, *api_arguments) as api:
            check_serves(members, api, "restarted")
            leader_id = v3.status().leader
            leader = next(member for member, client in clients.items() if client.status().header.member_id == leader_id)
            leader.kill()
            check_serves(members, api, "without-leader")

            assert len(api.get("configmaps", "first", "restarted", "without-leader")["items"]) == 3
        assert [member for member in clients if member.process.poll() is not None] == [leader]
