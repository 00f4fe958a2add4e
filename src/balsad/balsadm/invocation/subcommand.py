"""Runs another balsadm command in a child process: its memory is returned, and a daemon keeps running meanwhile."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from balsad.balsadm.base.interpreter import python_command
from balsad.balsadm.base.problem import FAILED, Problem
from balsad.balsadm.cluster.connection import login_of
from balsad.balsadm.cluster.session import KUBERNETES_FLAGS
from balsad.balsadm.invocation.context import UNATTENDED, Context

CONNECTION: Final = (
    *KUBERNETES_FLAGS,
    *("cluster", "endpoints", "cacert", "cert", "key", "user", "password", "insecure-skip-tls-verify"),
    *("discovery-srv", "dial-timeout", "command-timeout", "target", "target-option", "identity", "lang"),
)
"""The flags that select the cluster and its backup target."""


def run_balsadm(
    context: Context,
    problem: str,
    passed_on: Sequence[str],
    *args: str,
    timeout_s: float | None = None,
    holds: Sequence[int] = (),
) -> dict[str, Any]:
    """The JSON output of a command. Raises a Problem with the ID `problem` if there is none.

    `passed_on`: flags of this command that the child gets too. `holds`: descriptors, such as locks, that it inherits.
    """
    password = ""
    with suppress(Problem):  # The child reports what is missing.
        password = login_of(context.session.connection, context.output.console)[1]
    program = python_command("-c", "from balsad.balsadm.cli import main; main()")
    command = [*program, *context.given(*passed_on), "-w", "json", *args]
    try:
        done = subprocess.run(
            command,
            input=f"{password}\n",
            capture_output=True,
            text=True,
            timeout=timeout_s,
            pass_fds=holds,
            env={**os.environ, UNATTENDED: "1"},
        )
    except subprocess.TimeoutExpired as error:
        raise Problem(problem, code=FAILED, reason=f"{timeout_s:.0f} s") from error
    try:
        output: dict[str, Any] = json.loads(done.stdout)
    except ValueError as error:
        reason = " ".join(done.stderr.split()) or f"exit code {done.returncode}"
        raise Problem(problem, code=FAILED, reason=reason) from error
    return output


def run_backup(context: Context, subcommand: str, passed_on: Sequence[str], *args: str) -> dict[str, Any]:
    """The result of `balsadm backup SUBCOMMAND` for the context's target alone. Raises Problem with its first error."""
    settings = context.backups
    if settings.copy_url and not context.flag("target"):
        args = (f"--target={settings.text('target')}", *args)
        passed_on = [name for name in passed_on if not (settings.is_copy and name.startswith(("keep-", "target-")))]
    output = run_balsadm(context, f"follow-{subcommand}", passed_on, "backup", subcommand, *args)
    for finding in output["findings"]:
        if finding["id"] == "target-full":
            raise Problem(finding["id"], **finding["facts"])
    if errors := error_texts(context, output):
        raise Problem(f"follow-{subcommand}", reason=errors[0])
    result: dict[str, Any] = output["result"]
    return result


def finding_text(context: Context, finding: dict[str, Any]) -> str:
    """The message of a finding in a command's JSON output."""
    return context.text.finding(finding["id"], finding["about"], finding["facts"])


def error_texts(context: Context, output: dict[str, Any]) -> list[str]:
    return [finding_text(context, finding) for finding in output["findings"] if finding["severity"] == "error"]
