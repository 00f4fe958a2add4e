"""One member as most clusters run it: clients over TLS, or with a user's token.

Certificates are not verified: the benchmark measures traffic, not handshakes.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final

from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.proto.auth_pb2 import Permission
from bench.cells.single import describe_clients, measure, warm_up
from bench.harness.settings import Cell, Settings
from bench.loads.connection import call
from bench.loads.load import Target
from bench.loads.workloads import PUT_ONE, RANGE_LINEARIZABLE, Workload, fill
from bench.reports import thresholds
from bench.reports.figures import Samples
from tests.kit.certs.authority import Authority
from tests.kit.processes.servers import HeldPort, Member, Ports

GROUP: Final = "secure"
CLIENTS: Final = ((1, 1), (10, 10), (100, 10))
_AUTH: Final = "/etcdserverpb.Auth/"

Members = dict[str, tuple[Member, Target]]
"""By build: a member and how to reach it. The target's connection and stream counts are placeholders."""
Start = Callable[[Settings], AbstractContextManager[Members]]


class TlsPorts(Ports):
    """A second client port, which uses TLS."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.tls_port = HeldPort()
        urls = f"http://127.0.0.1:{self.client_port.number},https://127.0.0.1:{self.tls_port.number}"
        self.flags = (
            f"--listen-client-urls={urls}",
            f"--cert-file={directory / 'cert'}",
            f"--key-file={directory / 'key'}",
        )


@contextlib.contextmanager
def over_tls(settings: Settings) -> Iterator[Members]:
    with settings.temporary_directory() as directory:
        certificate, key = Authority().issue_pem("server")
        (directory / "cert").write_bytes(certificate)
        (directory / "key").write_bytes(key)
        ports = {contender.build: TlsPorts(directory) for contender in settings.contenders}
        with settings.members(ports=ports) as members:
            for member in members.values():
                fill(member.address)
            yield {
                build: (member, Target(f"127.0.0.1:{ports[build].tls_port.number}", 1, 1, is_tls=True))
                for build, member in members.items()
            }


def enable_authentication(address: str) -> str:
    """Enable authentication, and return the token of a user who may read and write all keys."""
    call(address, _AUTH + "RoleAdd", rpc.AuthRoleAddRequest(name="app").SerializeToString())
    everything = Permission(permType=Permission.READWRITE, key=b"\0", range_end=b"\0")
    grant = rpc.AuthRoleGrantPermissionRequest(name="app", perm=everything)
    call(address, _AUTH + "RoleGrantPermission", grant.SerializeToString())
    for user in ("root", "app"):
        call(address, _AUTH + "UserAdd", rpc.AuthUserAddRequest(name=user, password=user).SerializeToString())
        call(address, _AUTH + "UserGrantRole", rpc.AuthUserGrantRoleRequest(user=user, role=user).SerializeToString())
    call(address, _AUTH + "AuthEnable", b"")
    request = rpc.AuthenticateRequest(name="app", password="app")
    response = call(address, _AUTH + "Authenticate", request.SerializeToString())
    return rpc.AuthenticateResponse.FromString(response).token


@contextlib.contextmanager
def with_authentication(settings: Settings) -> Iterator[Members]:
    with settings.members() as members:
        for member in members.values():
            fill(member.address)
        yield {
            build: (member, Target(member.address, 1, 1, token=enable_authentication(member.address)))
            for build, member in members.items()
        }


def cell(start: Start, security: str, workload: Workload, connections: int, streams: int) -> Cell:
    def run(settings: Settings) -> Samples:
        with start(settings) as members:
            targets = {
                build: Target(template.address, connections, streams, template.is_tls, template.token)
                for build, (_, template) in members.items()
            }
            for target in targets.values():
                # h2load hangs if its duration expires during a handshake.
                warm_up(settings, workload, [target], seconds=1.0)

            return settings.run_rounds(
                lambda contender: measure(
                    settings,
                    workload,
                    [targets[contender.build]],
                    [members[contender.build][0].process.pid],
                    members[contender.build][0].address,
                )
            )

    name = f"{workload.name} {security}, {describe_clients(connections, streams)}"
    return Cell(GROUP, name, thresholds.single(workload.kind, connections * streams), run)


def cells(is_quick: bool) -> list[Cell]:
    return [
        cell(start, security, workload, connections, streams)
        for start, security in ((over_tls, "over TLS"), (with_authentication, "with a token"))
        for workload in (PUT_ONE, RANGE_LINEARIZABLE)
        for connections, streams in CLIENTS
    ]
