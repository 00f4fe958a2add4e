"""Measurements on a host, for `top` and `check disk`. All functions raise Problem."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import CALL_S, Machine
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "diagnostics.sh")


@dataclass(frozen=True, slots=True)
class ProcessReport:
    """The result of `read_recent_log` (`log` and `now`) or of `find_hung_sync` (`hangs_in_sync`)."""

    is_running: bool
    log: str = ""
    now: str = ""
    """The host's time, in ISO format."""
    hangs_in_sync: bool = False


def read_recent_log(machine: Machine, server: EtcdServer, pattern: str) -> ProcessReport:
    """The lines of a process's log that match an awk pattern, and the first one with a time."""
    values = {"pid": server.pid, "container": server.container_id, "output": _log_file(server), "pattern": pattern}
    probe = Probe(machine).ask(_SCRIPT.call("probe_log", **values), is_live=True)
    return ProcessReport(bool(probe.text("running")), log=probe.text("log"), now=probe.text("now"))


def find_hung_sync(machine: Machine, server: EtcdServer, hung_s: int) -> ProcessReport:
    """Test whether the process has been waiting for a sync of its disk for `hung_s` seconds."""
    probe = Probe(machine).ask(_SCRIPT.call("probe_hung_sync", hung_s, pid=server.pid), is_live=True)
    return ProcessReport(bool(probe.text("running")), hangs_in_sync=bool(probe.text("hung")))


def _log_file(server: EtcdServer) -> str:
    """Return the path below /proc of the file or standard output to which the server logs; empty for neither."""
    output = ""
    for name in server.flags.get("log-outputs", "").split(","):
        if name == "stdout":
            output = f"/proc/{server.pid}/fd/1"
        elif name not in ("", "default", "stderr", "systemd/journal"):
            base = "root" if name.startswith("/") else "cwd"
            return f"/proc/{server.pid}/{base}/{name}"
    return output


def file_system_type(machine: Machine, directory: str) -> str:
    return machine.read(_SCRIPT.call("file_system_type", directory))


def has_gnu_dd(machine: Machine) -> bool:
    return "coreutils" in machine.read(_SCRIPT.call("dd_version"))


def time_syncs(machine: Machine, directory: str, *, file_bytes: int, block_bytes: int, seconds: int) -> list[float]:
    """The durations of appends to a preallocated file, each with its fdatasync. Needs GNU dd."""
    command = _SCRIPT.call("time_syncs", directory, file_bytes, block_bytes, seconds)
    output = machine.run(command, timeout_s=seconds + CALL_S)
    return [float(text) for text in re.findall(r"copied, ([0-9.e-]+) s", output)]
