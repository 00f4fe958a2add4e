"""Run the same command lines with two implementations of the tools, each on its own server, and compare the output.

A line is shell; `etcdctl` and `etcdutl` in it are the tool under comparison, and
ETCDCTL_ENDPOINTS names its server (`$EP` does too, for lines that set --endpoints).
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.kit.processes.servers import clean_environment

LINE_TIMEOUT_S = 120.0


@dataclass(frozen=True)
class Printed:
    """The exit status and output of a command line."""

    status: int
    out: str
    err: str


class Tool:
    """One implementation of etcdctl and etcdutl, and the address of its server."""

    def __init__(self, name: str, directory: Path, commands: dict[str, list[str]], endpoint: str = "") -> None:
        self.name = name
        self.directory = directory / name
        self.endpoint = endpoint
        bin_dir = self.directory / "bin"
        bin_dir.mkdir(parents=True)
        for tool, command in commands.items():
            path = bin_dir / tool
            path.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
            path.chmod(0o755)
        self.env = {
            **clean_environment(),
            "PATH": f"{bin_dir}{os.pathsep}{os.environ['PATH']}",
            "EP": endpoint,
            "LC_ALL": "C",
        }
        if endpoint:
            self.env["ETCDCTL_ENDPOINTS"] = endpoint

    def start(self, line: str) -> subprocess.Popen[bytes]:
        """Start a shell for the line, in its own process group."""
        return subprocess.Popen(
            ["bash", "-c", line],
            cwd=self.directory,
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )

    def finish(self, process: subprocess.Popen[bytes]) -> Printed:
        """Wait for it, and mask what differs between two runs of the same tool."""
        try:
            out, err = process.communicate(timeout=LINE_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            out, err = process.communicate()
            err += b"\n(killed: it took too long)"
        return Printed(process.returncode, self.mask(out), _without_logs(self.mask(err)))

    def run(self, line: str) -> Printed:
        return self.finish(self.start(line))

    def mask(self, data: bytes) -> str:
        text = data.decode("utf-8", "backslashreplace")
        if self.endpoint:
            text = text.replace(self.endpoint.removeprefix("http://").removeprefix("https://"), "EP")
        for pattern, replacement in MASKS:
            text = re.sub(pattern, replacement, text)
        return text


MASKS: Sequence[tuple[str, str]] = (
    (r"127\.0\.0\.1:\d{4,5}", "HOST"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d{4})", "TIME"),
    (r"took = \S+|\"took\":\"[^\"]*\"|\"Took\" : \S+|\d+(\.\d+)?(ms|\u00b5s)\b", "TOOK"),
    (r"(?<=\. took )\d+(\.\d+)?s\b", "TOOK"),
    (r"\b\d+(\.\d+)? (k|M|G)?B\b", "SIZE"),
    (r"(\"(?:raft_term|raftTerm|raftIndex|raftAppliedIndex|dbSize|dbSizeInUse|leader|hash)\":)\d+", r"\1N"),
    (r"(\"(?:RaftTerm|RaftIndex|RaftAppliedIndex|DBSize|DBSizeInUse|Leader|Hash)\" : )\d+", r"\1N"),
    (r"(\"(?:ClusterID|MemberID|ID)\" : )[0-9a-f]+", r"\1N"),
    (r"(\"(?:cluster_id|member_id|ID|id|memberID|lease)\":)\d{6,}", r"\1N"),
    (r"\b[0-9a-f]{11,16}\b", "ID"),  # printed without leading zeros
    (r"\b\d{17,20}\b", "ID"),
    (r"-{4,}", "----"),
    (r"\u2500{4,}", "\u2500"),
    (r" {2,}", " "),
)


# What 3.5 has not stands behind all the rest, under titles of its own.
ADDED = re.compile(
    r"\n(COMMANDS BEYOND ETCD|OPTIONS BEYOND ETCD|Commands beyond etcd|Flags beyond etcd) 3\.5:\n.*", re.DOTALL
)


def without_additions(text: str) -> str:
    # etcdctl's help ends with an empty line, etcdutl's does not.
    return ADDED.sub(lambda match: "\n" if match[1].isupper() else "", text)


def _without_logs(text: str) -> str:
    """Standard error without the log lines of the Go client."""
    return "\n".join(line for line in text.splitlines() if not line.startswith('{"level"'))


def ours_commands() -> dict[str, list[str]]:
    return {
        tool: [sys.executable, "-c", f"import sys; sys.argv[0] = {tool!r}; from balsad.ctl.{tool} import main; main()"]
        for tool in ("etcdctl", "etcdutl")
    }


def compare(ours: Tool, theirs: Tool, line: str) -> Printed:
    """Run the line with both tools, and assert that the results are equal."""
    processes = [tool.start(line) for tool in (ours, theirs)]
    mine, want = (tool.finish(process) for tool, process in zip((ours, theirs), processes, strict=True))
    assert mine == want, f"{line}\n  theirs: {want}\n  ours:   {mine}"
    return mine
