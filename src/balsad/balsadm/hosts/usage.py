"""What a member's process uses of its host: CPU, memory, volumes and sockets. All functions raise Problem.

`read_usage` runs usage.sh on the host, and `parse_usage` turns its output into a report. The last section has
other questions about a member's process and files.
"""

from __future__ import annotations

import ipaddress
import os
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.model import config_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.hosts.model.usage import VOLUME_PARTS, HostUsage, Socket, Volume
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import Script, load_script

CLOSED_WINDOW_S: Final = 1
"""For how long a report watches for connections that end."""
KILL_REPORTED_S: Final = 3600
"""For this long after a member's start, it is reported that its previous process was killed."""
_RESTART_DELAY_S: Final = 600
"""The kubelet waits up to five minutes."""
_CLOCK_DRIFT_S: Final = 60
"""Between the kernel log and the start time of a process."""
_TICKS_PER_S: Final = 100
_UNLIMITED_BYTES: Final = 1 << 60
_KILL: Final = re.compile(r"\[ *(\d+)\.\d+\].*oom-kill:.*task_memcg=(.*),task=(.*),pid=")
_CLEAN_EXIT: Final = re.compile(": (Deactivated successfully|Succeeded)")
_SCRIPT: Final = load_script(__name__, "usage.sh")

_Cgroup = Mapping[str, str]
"""By file name its line, and by `FILE:NAME` the value in a file of names and values."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SocketTable:
    """By the client's address and port, as `socket_name` writes them."""

    open: Mapping[str, Socket]
    closed: Mapping[str, Socket] = field(default_factory=dict)
    """Those that ended in the CLOSED_WINDOW_S before."""
    own: frozenset[str] = frozenset()
    """The connections of the process to itself, which the other fields lack."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageReport:
    """One measurement of a member. `sockets` is None if they were not listed, and `sockets_error` may say why."""

    is_running: bool
    usage: HostUsage = field(default_factory=HostUsage)
    throttled_s: float = 0.0
    """The periods in which the quota was used up, since the cgroup was created."""
    sockets: SocketTable | None = None
    sockets_error: str = ""
    cost_s: float = 0.0
    """The CPU time that this report took on the host."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UsageQuery:
    """The parts of a report that cost more, or need not be repeated."""

    last_exit: bool = False
    """Whether to find out if its previous process ran out of memory."""
    sockets: bool = False
    """Whether to list its clients' connections."""
    closed_sockets: bool = False
    """Whether to add those that end within CLOSED_WINDOW_S."""


def read_usage(host: MemberHost, server: EtcdServer, query: UsageQuery) -> UsageReport:
    """Measure a member in one call to its host. `host` has its directories, and `server` is its process."""
    wal_dir = _wal_dir(host)
    calls: list[str] = [_SCRIPT.call("probe_limits", pid=server.pid)]
    if host.data_dir:
        calls.append(_call("probe_volumes", host.data_dir, wal_dir))
    if query.last_exit:
        calls.append(_call("probe_last_exit", server.unit, KILL_REPORTED_S, _RESTART_DELAY_S))
    if query.sockets and (listeners := _listeners(server)):
        # Filters in the syntax of `ss`.
        incoming = " or ".join(f"src {ip}:{port}" if ip else f"sport = :{port}" for ip, port in listeners)
        if query.closed_sockets:
            calls.append(_call("probe_closed_sockets", f"( {incoming} )", CLOSED_WINDOW_S))
        calls.append(_call("probe_sockets", f"( {incoming} )"))
        if server.settings is not None:  # a program that embeds etcd is also its client
            outgoing = " or ".join(f"dport = :{port}" for _, port in listeners)
            calls.append(_call("probe_own_sockets", f"( {outgoing} )"))
    probe = Probe(machine_of(host)).ask(*calls, _call("probe_cost"), is_live=True)
    return parse_usage(probe.sections, f"{host.data_dir}/member/snap/db", wal_dir)


def _call(function: str, *arguments: object) -> str:
    """Build the call of a function that an earlier call of the same probe has defined."""
    return Script().call(function, *arguments)


def _wal_dir(host: MemberHost) -> str:
    return host.wal_dir or f"{host.data_dir}/member/wal"


def _listeners(server: EtcdServer) -> list[tuple[str, int]]:
    """The IP address, which is empty for any, and the port of each TCP listener for clients."""
    urls = [server.flags.get("listen-client-urls") or "http://localhost:2379"]
    listeners = []
    for url in ",".join([*urls, server.flags.get("listen-client-http-urls", "")]).split(","):
        with suppress(ValueError):
            parts = urlsplit(url.strip())
            if parts.scheme in ("http", "https") and parts.port:
                listeners.append((_specific_ip(parts.hostname or ""), parts.port))
    return listeners


def _specific_ip(name: str) -> str:
    """Return an IP address as `ss` writes it; empty for a name, and for the address that stands for any."""
    with suppress(ValueError):
        if not (address := ipaddress.ip_address(name)).is_unspecified:
            return f"[{address}]" if address.version == 6 else str(address)
    return ""


def parse_usage(sections: Mapping[str, Mapping[str, str]], database: str, wal_dir: str) -> UsageReport:
    """Build the report from the output of usage.sh, which is given by the kind and the name of each section."""
    text = defaultdict(str, {kind: named.get("", "").strip() for kind, named in sections.items()})
    # /proc/PID/stat of a process that is neither a zombie nor dead: its name, and its start time in ticks.
    process = re.fullmatch(r"\d+ \((.*)\) [^ZX](?: \S+){18} (\d+) .*", text["stat"], re.DOTALL)
    if process is None:
        return UsageReport(is_running=False)
    name, started_s = process[1], int(process[2]) / _TICKS_PER_S
    host_fields: dict[str, str] = dict(re.findall(r"(\w+):\s+(\S+)", text["host"]))
    allowed, online = _cpus(host_fields.get("Cpus_allowed_list", "")), _cpus(text["online"])
    cpu_groups, memory_groups = _cgroups(text["cgroup"], "cpu"), _cgroups(text["cgroup"], "memory")
    quota_cores, throttled_s = min(_quotas(cpu_groups), default=(0.0, 0.0))
    used, limit = max(_memory_limits(memory_groups), key=_used_share, default=(0, 0))
    snapshots = re.findall(r"-([0-9a-f]{16})\.snap$", sections.get("sizes", {}).get("snapshots", ""), re.MULTILINE)
    usage = HostUsage(
        cores=len(allowed & online or allowed),
        quota_cores=quota_cores,
        memory_limit=limit,
        memory_used=used,
        host_memory=1024 * int(host_fields.get("MemTotal", 0)),
        host_available=1024 * int(host_fields.get("MemAvailable") or host_fields.get("MemTotal") or 0),
        has_cgroup=bool(cpu_groups and memory_groups),
        uptime_s=round(max(0.0, float(text["uptime"].partition(" ")[0] or 0) - started_s)),
        was_killed="kills" in sections and _was_killed(text, memory_groups, name, started_s),
        snapshot_index=max((int(index, 16) for index in snapshots), default=0),
        volumes=tuple(_volumes(sections, text["volumes"], database, wal_dir)),
    )
    # The shell's `times` prints durations such as `0m0.012s`.
    cost_s = sum(60 * int(minutes) + float(rest) for minutes, rest in re.findall(r"(\d+)m(\d+\.?\d*)", text["cost"]))
    report = UsageReport(is_running=True, usage=usage, throttled_s=throttled_s, cost_s=cost_s)
    if not text["listing"].endswith("works"):
        return replace(report, sockets_error=text["listing"].partition("\n")[0])
    own = frozenset(map(socket_name, text["own"].split()))
    sockets = SocketTable(open=_sockets(text["sockets"], own), closed=_sockets(text["closed"], own), own=own)
    return replace(report, sockets=sockets)


def _cpus(ranges: str) -> set[int]:
    """Parse a list of CPUs such as `0-3,8`."""
    pairs = re.findall(r"(\d+)(?:-(\d+))?", ranges)
    return {cpu for first, last in pairs for cpu in range(int(first), int(last or first) + 1)}


# ---- cgroups, v1 and v2


def _cgroups(text: str, controller: str) -> list[_Cgroup]:
    """Parse the files of one controller: for the member's own cgroup, and then for those above it."""
    groups: dict[str, dict[str, str]] = defaultdict(dict)
    for depth, file, line in re.findall(rf"(?m)^{controller} (\d+) (\S+) (.*)", text):
        name, _, value = line.partition(" ")
        groups[depth] |= {file: line, f"{file}:{name}": value}
    return list(groups.values())


def _count(group: _Cgroup, *names: str) -> int:
    """Add up these values of a cgroup, as far as they are numbers."""
    return sum(int(group[name]) for name in names if group.get(name, "").isdecimal())


def _quotas(groups: Sequence[_Cgroup]) -> Iterator[tuple[float, float]]:
    """Yield each CPU quota in cores, with the seconds for which it has been used up."""
    for group in groups:
        text = group.get("cpu.max") or f"{group.get('cpu.cfs_quota_us')} {group.get('cpu.cfs_period_us')}"
        if match := re.fullmatch(r"(\d+) ([1-9]\d*)", text):
            period_us = int(match[2])
            yield int(match[1]) / period_us, _count(group, "cpu.stat:nr_throttled") * period_us / 1e6


def _memory_limits(groups: Sequence[_Cgroup]) -> Iterator[tuple[int, int]]:
    """What the kernel cannot reclaim, and the limit. The mapped database is page cache."""
    for group in groups:
        limits = (_count(group, name) for name in ("memory.max", "memory.high", "memory.limit_in_bytes"))
        if limit := min((limit for limit in limits if 0 < limit < _UNLIMITED_BYTES), default=0):
            is_v1 = "memory.limit_in_bytes" in group
            names = ("total_rss", "total_shmem") if is_v1 else ("anon", "shmem", "sock", "slab_unreclaimable")
            yield _count(group, *(f"memory.stat:{name}" for name in names)), limit


def _used_share(used_and_limit: tuple[int, int]) -> float:
    used, limit = used_and_limit
    return used / limit


def _was_killed(text: Mapping[str, str], groups: Sequence[_Cgroup], name: str, started_s: float) -> bool:
    """Whether the member's previous process was killed for lack of memory.

    The last end of its unit shows that, or the kernel log, or the counter of a cgroup that has outlived the
    restart.
    """
    if text["exits"]:
        return not _CLEAN_EXIT.search(text["exits"])
    if not groups:
        return False
    own, path = groups[0], groups[0]["path"]
    for killed_at, killed_path, killed_name in _KILL.findall(text["kills"]):
        # Each container of a pod has a new cgroup. A cgroup namespace hides the beginning of a path.
        is_same_pod = "kubepods" in path and os.path.dirname(killed_path).endswith(os.path.dirname(path))
        is_shortly_before_start = -_CLOCK_DRIFT_S <= started_s - int(killed_at) <= _RESTART_DELAY_S
        if killed_name == name and is_shortly_before_start and (is_same_pod or killed_path.endswith(path)):
            return True
    has_own_limit = any(_memory_limits([own]))
    return has_own_limit and _count(own, "memory.events:oom_kill", "memory.oom_control:oom_kill") > 0


# ---- volumes


def _volumes(sections: Mapping[str, Mapping[str, str]], listed: str, database: str, wal_dir: str) -> Iterator[Volume]:
    """Yield the volume of the database, and that of the WAL if it is another one. `listed` has their block counts."""
    devices: dict[str, str] = {}  # by path
    parts: dict[str, dict[str, int]] = defaultdict(dict)  # by device: the bytes of each of VOLUME_PARTS
    for part in VOLUME_PARTS:
        named = re.findall(r"(?m)^(\d+) (.*)", sections.get("devices", {}).get(part, ""))
        devices |= {path: device for device, path in named}
        for size_kib, path in re.findall(r"(?m)^(\d+)\t(.*)", sections.get("sizes", {}).get(part, "")):
            sizes = parts[devices.get(path, "")]
            sizes[part] = sizes.get(part, 0) + 1024 * int(size_kib)
    for block_bytes, total_blocks, unused_blocks, available_blocks, path in re.findall(
        r"(?m)^(\d+) (\d+) (\d+) (\d+) (.*)", listed
    ):
        if database in devices and path in devices and (sizes := parts.pop(devices[path], {})):
            used = int(block_bytes) * (int(total_blocks) - int(unused_blocks))
            yield Volume(
                path=wal_dir if path == wal_dir else database.removesuffix("/member/snap/db"),
                used=used,
                free=int(block_bytes) * int(available_blocks),
                parts={**sizes, "other": max(0, used - sum(sizes.values()))},
            )


# ---- sockets


def socket_name(place: str) -> str:
    """`[::ffff:10.0.0.9]:5000` -> `10.0.0.9:5000`"""
    address, _, port = place.rpartition(":")
    return f"{address.partition('%')[0].strip('[]').removeprefix('::ffff:')}:{port}"


def _sockets(text: str, own: frozenset[str]) -> dict[str, Socket]:
    """Parse the connections by client, without those in `own`."""
    rows = re.findall(r"(?m)^(\S+:\d+) (\d+) (\d+) (\d+) (\d+)$", text)
    sockets = {socket_name(place): Socket(*map(int, counters)) for place, *counters in rows}
    return {name: socket for name, socket in sockets.items() if name not in own}


# ---- other questions about the process


def find_embedded_server(machine: Machine, name: str, data_dir: str) -> EtcdServer | None:
    """The process that has this data dir open, with the config file that k3s and RKE2 write there."""
    probe = Probe(machine).ask(_SCRIPT.call("probe_embedding", data_dir))
    if not (pid := probe.text("pid")):
        return None
    flags: Mapping[str, str] = {}
    with suppress(*PARSE_ERRORS):
        flags = config_file.read_values(probe.text("config"))
    return EtcdServer(name=name, endpoints=(), data_dir=data_dir, flags=flags, pid=pid, unit=probe.text("unit"))


def fetch_page(host: MemberHost, server: EtcdServer, url: str) -> tuple[int, str]:
    """The host's Unix time, and the body of a URL that the process serves without TLS."""
    now, _, body = machine_of(host).run(_SCRIPT.call("fetch_page", url, pid=server.pid)).partition("\n")
    return int(now), body


def snapshot_has_v2_keys(host: MemberHost, member_dir: str) -> bool:
    """Search the newest raft snapshot of a `member` directory, without copying it."""
    return bool(machine_of(host).read(_SCRIPT.call("find_v2_in_snapshot", member_dir), is_live=True))


def may_have_v2_keys(host: MemberHost) -> bool:
    """A search of the member's files that copies nothing. It can mistake a value for such a key."""
    return bool(machine_of(host).run(_SCRIPT.call("find_v2_traces", f"{host.data_dir}/member", _wal_dir(host))))
