"""The cluster of the differential test, with both corruption checks on, and calls to its members."""

from __future__ import annotations

import contextlib
import fcntl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.auth_calls import RESPONSES
from tests.kit.clients.v3 import V3
from tests.kit.clusters.clusters import Cluster, cluster
from tests.kit.differential.generator import PASSWORD, Request
from tests.kit.processes.servers import Program, balsad, newest
from tests.kit.waiting import wait_until

TIMEOUT_S = 60.0
UNKNOWN = "unknown"
"""The outcome of a call that an election or a stall has ended: it may or may not be applied."""
_PASSING = ("timed out", "leader changed", "no leader", "proposal dropped", "deadline exceeded", "too many requests")


def corruption_checks(line: str, interval: str = "300ms") -> tuple[str, ...]:
    if line == "3.5":
        return (
            f"--experimental-corrupt-check-time={interval}",
            f"--experimental-compact-hash-check-time={interval}",
            "--experimental-compact-hash-check-enabled=true",
        )
    return (
        f"--corrupt-check-time={interval}",
        f"--compact-hash-check-time={interval}",
        "--feature-gates=CompactHashCheck=true",
    )


def program_of(kind: str, line: str) -> Program:
    """etcd or balsad for a release line."""
    if kind == "etcd":
        return newest(line)
    return Program("balsad", (*balsad().command, f"--etcd-level={line}"))


class Members:
    """Members are named after their kind and position: etcd0, balsad1."""

    def __init__(self, started: Cluster) -> None:
        self.cluster = started
        self.names = list(started.members)
        self.clients = {name: V3(member.address) for name, member in started.members.items()}
        self.tokens: dict[str, str] = {}
        self._stubs: dict[tuple[str, str], Any] = {}

    def begin(self, name: str, request: Request) -> grpc.Future:
        stub = self._stubs.get((name, request.method))
        if stub is None:
            stub = self._stubs[name, request.method] = self.clients[name].channel.unary_unary(
                f"/etcdserverpb.{request.method}",
                request_serializer=type(request.message).SerializeToString,
                response_deserializer=RESPONSES[request.method].FromString,
            )
        return stub.future(request.message, TIMEOUT_S, self._metadata(request.user), wait_for_ready=True)

    def _metadata(self, user: str) -> list[tuple[str, str]]:
        return [("token", self.tokens[user])] if user in self.tokens else []

    def finish(self, call: grpc.Future) -> Any:
        """The response without what differs by member; the error's code and text; or UNKNOWN."""
        error = call.exception()
        if error is None:
            response = call.result()
            header = response.header
            header.cluster_id = header.member_id = header.raft_term = 0
            return response
        self.assert_running()
        if error.code() == grpc.StatusCode.UNAVAILABLE or any(text in error.details().lower() for text in _PASSING):
            return UNKNOWN
        return error.code().name, error.details()

    def assert_running(self) -> None:
        for member in self.cluster.members.values():
            assert member.process.poll() is None, f"a member has ended\n{member.logs()}"

    def outcome(self, name: str, request: Request) -> Any:
        """The outcome of a request that may be repeated."""
        outcomes = []

        def is_known() -> bool:
            outcomes.append(self.finish(self.begin(name, request)))
            return outcomes[-1] is not UNKNOWN

        wait_until(is_known, lambda: f"{name} responds to {request}\n{self.cluster.logs()}", timeout_s=3 * TIMEOUT_S)
        return outcomes[-1]

    def call(self, name: str, method: str, message: Any) -> Any:
        """The response to root's request, which may be repeated."""
        outcome = self.outcome(name, Request(method, message))
        assert not isinstance(outcome, tuple), f"{name} refuses {method} {message}: {outcome}"
        return outcome

    def log_in(self, name: str, users: tuple[str, ...]) -> None:
        """Get new tokens. A user who cannot log in has none."""
        for user in users:
            login = rpc.AuthenticateRequest(name=user, password=PASSWORD)
            outcome = self.outcome(name, Request("Auth/Authenticate", login, ""))
            if isinstance(outcome, tuple):
                self.tokens.pop(user, None)
            else:
                self.tokens[user] = outcome.token

    def watch(self, name: str, revision: int) -> Iterator[rpc.WatchResponse]:
        """The responses of a watch of all keys; cancel it."""
        stub = self.clients[name].channel.stream_stream(
            "/etcdserverpb.Watch/Watch", rpc.WatchRequest.SerializeToString, rpc.WatchResponse.FromString
        )
        create = {"key": b"\0", "range_end": b"\0", "start_revision": revision, "prev_kv": True}
        responses = stub(iter([rpc.WatchRequest(create_request=create)]), 5 * TIMEOUT_S, self._metadata("root"))
        created = next(responses)
        assert created.created and not created.canceled, f"{name}: {created}"
        return responses

    def move_leader(self, name: str) -> None:
        def leads() -> bool:
            status = self.begin(name, Request("Maintenance/Status", rpc.StatusRequest())).result()
            if status.leader == status.header.member_id:
                return True
            move = Request("Maintenance/MoveLeader", rpc.MoveLeaderRequest(targetID=status.header.member_id))
            for other in set(self.names) - {name}:
                self.finish(self.begin(other, move))
            return False

        wait_until(leads, lambda: f"{name} leads\n{self.cluster.logs()}", timeout_s=3 * TIMEOUT_S)

    def stop(self, name: str, *, killed: bool) -> Program:
        self.names.remove(name)
        self.clients.pop(name).close()
        self._stubs.clear()
        member = self.cluster.members.pop(name)
        if killed:
            member.kill()
        else:
            member.stop()
        with (member.data_dir / "member/snap/db").open("rb") as db:
            # A child that the member was starting when it was killed has the lock for a moment longer.
            fcntl.flock(db, fcntl.LOCK_EX)
        return member.program

    def start(self, name: str, program: Program) -> None:
        member = self.cluster.start(name, program)
        member.wait_healthy()
        self.clients[name] = V3(member.address)
        self.names = sorted([*self.names, name], key=lambda other: other[-1])


@contextlib.contextmanager
def members_of(directory: Path, line: str, kinds: tuple[str, ...], *flags: str) -> Iterator[Members]:
    programs = {f"{kind}{number}": program_of(kind, line) for number, kind in enumerate(kinds)}
    with cluster(directory, programs, *flags) as started:
        members = Members(started)
        try:
            yield members
        finally:
            for client in members.clients.values():
                client.close()
