"""Invalid credentials give exit code 2 and a message that identifies them."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from balsad.balsadm.commands import make_root
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import CONNECTION, run_balsadm
from balsad.balsadm.texts import Texts
from balsad.client import Client
from balsad.ctl.console import Console
from balsad.server.auth import passwords
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm


@pytest.fixture(scope="module")
def with_users() -> Iterator[str]:
    """The address of a member that knows root and ann, who may do nothing."""
    with Member("--bcrypt-cost=4") as member:

        async def work(client: Client) -> None:
            for name in ("root", "ann"):
                await client.auth.user_add(name, "secret")
            await client.auth.user_grant_role("root", "root")
            await client.auth.enable()

        member.call(work)
        yield member.endpoint


@pytest.mark.parametrize(
    ("user", "said"),
    [
        ([], "This cluster requires authentication"),
        (["--user=root:wrong"], "Authentication failed for the user root"),
        (["--user=ann:secret"], "The user ann lacks the permission"),
    ],
)
def test_a_rejected_user_is_reported(
    with_users: str, user: list[str], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    result = balsadm("get", "key", f"--endpoints={with_users}", *user)

    assert result.error.startswith(said)
    assert (result.code, result.out, result.error.count("\n")) == (2, "", 1)


def test_the_advice_for_a_slow_login_works(with_users: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    check = passwords.bcrypt.checkpw
    monkeypatch.setattr(passwords.bcrypt, "checkpw", lambda *arguments: time.sleep(2) or check(*arguments))
    command = ("get", "key", f"--endpoints={with_users}", "--user=root:secret", "--dial-timeout=100ms")

    error = balsadm(*command).error
    advised = re.findall(r"--\S+ \d+s", error)[-1].split()

    assert json.loads(balsadm(*command, *advised, "-w", "json").out)["findings"][0]["id"] == "no-key"
    assert "0.1 s" in error


def test_a_missing_certificate_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    path = tmp_path / "etcd.pem"
    result = balsadm("status", "--endpoints=https://127.0.0.1:0", f"--cert={path}", f"--key={path}")

    assert result.error.startswith(f"Cannot load the TLS files: open {path}: no such file or directory. ")
    assert (result.code, result.error.count("\n")) == (2, 1)


def test_a_password_is_typed_once_for_all_clients_and_commands(
    with_users: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`balsadm ui`, `guard` and `backup follow` create further clients when the terminal is unattended."""
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    command, _ = make_root().find(["status"])
    command.merged_flags.parse([f"--endpoints={with_users}", "--user=root"])
    context = Context(command, Console(), Texts("en"), "status")
    typed, end = os.pipe()
    os.write(end, b"secret\n")
    os.close(end)
    before = os.dup(0)
    os.dup2(typed, 0)
    try:
        results = [run_balsadm(context, "", CONNECTION, "get", "key") for _ in range(2)]
    finally:
        os.dup2(before, 0)
        os.close(before)
        os.close(typed)

    assert [result["findings"][0]["id"] for result in results] == ["no-key", "no-key"]
