"""http:// URLs on a member with certificates: the warnings and the clients served match real etcd."""

from __future__ import annotations

import json
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.certs.certificate_kinds import ordinary
from tests.kit.clients.auth_calls import connect
from tests.kit.processes.servers import Program, balsad, newest, start


def look(program: Program, directory: Path, *flags: str) -> tuple[list[str], bool]:
    """The warnings about http URLs, and whether the peer URL serves clients."""
    with start(program, directory, *flags) as member:
        lines = [json.loads(line) for line in member.log_path.read_text().splitlines()]
        warnings = sorted(line["msg"] for line in lines if line["msg"].startswith("scheme is "))
        with connect(f"127.0.0.1:{member.peer_port.number}") as calls:
            try:
                calls.call("KV/Range", rpc.RangeRequest(key=b"secret"))
            except grpc.RpcError:
                return warnings, False
            return warnings, True


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.parametrize(
    ("line", "sides", "serves_clients"),
    [("3.5", ("",), True), ("3.5", ("", "peer-"), False), ("3.6", ("",), False)],
)
def test_http_urls_beside_certificates(line: str, sides: tuple[str, ...], serves_clients: bool, tmp_path: Path) -> None:
    """A peer URL serves clients up to 3.5, and only where peers have no certificates."""
    cert, key, trust = ordinary().write(tmp_path)
    flags: tuple[str, ...] = ()
    for side in sides:
        flags += (f"--{side}cert-file={cert}", f"--{side}key-file={key}", f"--{side}trusted-ca-file={trust}")
        flags += (f"--{side}client-cert-auth",)

    ours = look(balsad(), tmp_path / "ours", f"--etcd-level={line}", *flags)

    assert ours == look(newest(line), tmp_path / "theirs", *flags)
    assert (len(ours[0]), ours[1]) == (2 * len(sides), serves_clients)
