"""Where etcdctl improves on the real one: it reports what it waits for, and requests no more than it needs."""

from __future__ import annotations

import contextlib
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
import pytest

from balsad.server.proto import rpc_pb2 as rpc
from tests.kit.clients.v3 import V3
from tests.kit.processes.servers import balsad, start
from tests.kit.processes.tool_pair import Tool, ours_commands
from tests.kit.waiting import wait_until


@pytest.fixture
def tool(tmp_path: Path) -> Iterator[Tool]:
    with start(balsad(), tmp_path / "data", "--bcrypt-cost=4") as member:
        yield Tool("ours", tmp_path, ours_commands(), member.address)


def test_a_value_can_be_printed_as_raw_bytes(tool: Tool) -> None:
    value = b"\0\xff\n no line's end"
    (tool.directory / "value").write_bytes(value)

    tool.run("etcdctl put a < value; etcdctl put ab 2; etcdctl get a --raw > copy")
    missing = tool.run("etcdctl get nosuch --raw")
    several = tool.run("etcdctl get --prefix a --raw")

    assert (tool.directory / "copy").read_bytes() == value
    assert (missing.status, missing.out, missing.err) == (1, "", "Error: key not found")
    assert (several.status, several.out, several.err) == (1, "", "Error: --raw writes one value, but 2 keys were found")


def test_a_snapshot_can_be_written_to_a_pipe(tool: Tool) -> None:
    saved = tool.run("etcdctl put a 1; mkfifo pipe; cat pipe > copy.db & etcdctl snapshot save pipe; wait; ls")
    shown = tool.run("etcdutl snapshot get copy.db a")
    piped = tool.run("etcdctl snapshot save /dev/stdout | cat > piped.db; etcdutl snapshot get piped.db a")
    redirected = tool.run("etcdctl snapshot save /dev/stdout > file.db; etcdutl snapshot get file.db a")

    assert (saved.status, saved.out.split()) == (0, ["OK", "bin", "copy.db", "pipe"])
    assert (shown.out, piped.out, redirected.out) == ("1", "1", "1")


def test_defrag_of_a_full_member_reports_its_alarm(tmp_path: Path) -> None:
    with start(balsad(), tmp_path / "data", "--quota-backend-bytes=100000") as member:
        tool = Tool("ours", tmp_path, ours_commands(), member.address)
        # The quota counts a write only after the next backend commit.
        put = "head -c 60000 /dev/zero | tr '\\0' x | etcdctl put a"
        wait_until(lambda: "database space exceeded" in tool.run(put).err, "the quota is exceeded")

        done = tool.run("etcdctl defrag")

    assert done.status == 0
    assert done.err == ("The NOSPACE alarm is still active. Writes are rejected until you run `etcdctl alarm disarm`.")


def test_a_token_can_replace_user_credentials(tool: Tool) -> None:
    tool.run("etcdctl put a 1; etcdctl user add root:r; etcdctl user grant-role root root; etcdctl auth enable")
    with contextlib.closing(V3(tool.endpoint)) as client:
        request = rpc.AuthenticateRequest(name="root", password="r")
        token = client.call("Auth/Authenticate", request, rpc.AuthenticateResponse).token

    assert tool.run("etcdctl get a").status == 1
    assert tool.run(f"etcdctl get a --auth-jwt-token={token}").out == "a\n1\n"


@pytest.mark.long
def test_a_mirror_requests_only_its_prefix(tool: Tool, tmp_path: Path) -> None:
    """It also starts at the given revision."""
    tool.run("etcdctl put p/a 1; etcdctl put p/b 2; etcdctl put p/c 3")
    tool.run("etcdctl role add r; etcdctl role grant-permission r read p/ --prefix; etcdctl user add u:u")
    tool.run("etcdctl user grant-role u r; etcdctl user add root:r; etcdctl user grant-role root root")
    tool.run("etcdctl auth enable")
    with start(balsad(), tmp_path / "copy") as copy:
        mirrors = [
            tool.start(f"etcdctl --user=u:u make-mirror --prefix p/ {options} {copy.address}")
            for options in ("", "--rev=3 --dest-prefix=late/")
        ]
        copied = ["late/b", "late/c", "p/a", "p/b", "p/c"]
        wait_until(
            lambda: copy.etcdctl("get", "--prefix", "", "--keys-only").split() == copied, "all keys are mirrored"
        )
        for mirror in mirrors:
            mirror.terminate()
            mirror.communicate()


@pytest.mark.parametrize("command", ["txn", "snapshot save x", "role list"])
def test_a_blocked_command_reports_what_it_waits_for(command: str, tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        tool = Tool("ours", tmp_path, ours_commands(), f"127.0.0.1:{silent.getsockname()[1]}")
        process = subprocess.Popen(
            ["bash", "-c", f"exec etcdctl --dial-timeout=100ms {command} <<< $'\\n\\n\\n'"],
            cwd=tool.directory,
            env=tool.env,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert process.stderr is not None
        message = next(line for line in process.stderr if not line.startswith("{"))
        silent.close()
        process.terminate()
        process.communicate()

    assert message == f"Still waiting for {tool.endpoint} to respond. Press Ctrl+C to cancel.\n"


def test_member_add_is_retried_on_a_newly_started_cluster(tmp_path: Path) -> None:
    refusals = [0, 1]

    def add(_request: bytes, call: grpc.ServicerContext) -> bytes:
        if refusals:
            refusals.pop()
            call.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: unhealthy cluster")
        return rpc.MemberAddResponse(member=rpc.Member(ID=1)).SerializeToString()

    server = grpc.server(ThreadPoolExecutor(1))
    handler = grpc.unary_unary_rpc_method_handler(add)
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler("etcdserverpb.Cluster", {"MemberAdd": handler}),)
    )
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    tool = Tool("ours", tmp_path, ours_commands(), f"127.0.0.1:{port}")

    added = tool.run("etcdctl member add x --peer-urls=http://127.0.0.1:9")
    server.stop(None)

    assert (added.status, refusals) == (0, [])
    assert added.err == "The cluster is unhealthy, or started less than 5 s ago. Retrying for a few seconds."
