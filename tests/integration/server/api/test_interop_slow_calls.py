"""Log lines about slow requests, compared with real etcd."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from balsad.client import compare, get_request, put_request
from balsad.client.sync import Client
from balsad.errors import RequestError
from tests.kit.processes.servers import Member, Program, balsad, newest, start
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real

OWN = ("ts", "caller", "start time", "time spent", "took", "remote", "response size", "response")


def ask(member: Member) -> None:
    with Client(member.client_url, timeout=TIMEOUT_S) as client:
        client.kv.put("a", "1")
        client.kv.put("a", "22", prev_kv=True)
        client.kv.get("a", limit=3)
        with pytest.raises(RequestError):
            client.kv.get("a", revision=1000)
        client.kv.txn([compare("a", "value", "=", "5")], [put_request("b", "1")], [get_request("a")])
        client.kv.txn([], [get_request("a"), get_request("b")])
        client.kv.delete("a")
        client.cluster.members()
        client.kv.compact(2)


def told(member: Member, message: str) -> list[str]:
    """The lines with this message, less what is each member's own, and what it asks for its health."""
    lines = [json.loads(line) for line in member.log_path.read_text("utf-8").splitlines() if f'"{message}"' in line]
    shown = [json.dumps({name: value for name, value in line.items() if name not in OWN}) for line in lines]
    return [re.sub(r"ID:\d+", "ID", line) for line in shown if not re.search("cluster_|limit:1 keys_only", line)]


@pytest.mark.parametrize("release", ["3.6", "3.7"])
def test_lines_about_slow_calls_are_those_of_etcd(release: str, tmp_path: Path) -> None:
    """At log level debug, every call is logged."""
    stats: list[list[str]] = []
    applied: list[list[str]] = []
    for who in (newest(release), Program("balsad", (*balsad().command, f"--etcd-level={release}"))):
        directory = tmp_path / who.name.replace(" ", "-")
        with start(who, directory, "--log-level=debug", "--warning-apply-duration=1ns") as member:
            ask(member)
            member.stop()
            stats.append(told(member, "request stats"))
            applied.append(told(member, "apply request took too long"))
    assert stats[1] == stats[0]
    assert applied[1] == applied[0]


@pytest.mark.long
@pytest.mark.parametrize("who", ["balsad", "etcd"])
def test_a_call_over_the_warning_duration_is_logged(who: str, tmp_path: Path) -> None:
    """A password's hash takes its time."""
    program = newest("3.6") if who == "etcd" else balsad()
    with start(program, tmp_path / "data", "--bcrypt-cost=14") as member:
        with Client(member.client_url, timeout=60) as client:
            client.auth.user_add("ann", "x")
        lines = wait_until(lambda: told(member, "request stats"))
        assert any('"level": "warn"' in line and "/etcdserverpb.Auth/UserAdd" in line for line in lines)
