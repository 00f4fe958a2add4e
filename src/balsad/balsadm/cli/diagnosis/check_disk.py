"""`balsadm check-disk [DIR]`: whether a disk syncs fast enough for etcd's WAL."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import find_running
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.launcher import file_access
from balsad.balsadm.operations.engine.file_access import open_files, with_files_in_use
from balsad.balsadm.output.printer import Output
from balsad.balsadm.performance.disk_check import (
    DURATION_S_MIN,
    P99_S_MAX,
    SyncTimes,
    is_in_memory,
    measure,
    wal_directory,
)
from balsad.balsadm.survey.member_search.member_hosts import inspect_members

_PERCENTILES: Final = {"p50": 50, "p99": 99, "p999": 99.9, "max": 100}


@dataclass(frozen=True, slots=True)
class _Disk:
    machine: Machine
    directory: str
    running: Sequence[str]
    """The running members that may use it."""

    @property
    def name(self) -> str:
        return self.machine.member or self.directory


def run(context: Context) -> None:
    output, names = context.output, context.flags.texts("only")
    duration_s = parse_duration(context.flag("duration"))
    if duration_s < DURATION_S_MIN:
        raise Problem("check-disk-duration", code=USAGE)
    if context.args and names:
        raise Problem("check-disk-both", code=USAGE)
    disks = [_local_disk(context.args[0])] if context.args else _member_disks(context.session, names)
    steps = [
        context.text("check-disk.step", path=disk.directory, host=disk.machine.place, seconds=f"{duration_s:g}")
        for disk in disks
    ]
    running = sorted({name for disk in disks for name in disk.running})
    if running:
        output.note("check-disk.warning", members=", ".join(running))
    access = file_access(context)
    in_use = with_files_in_use([MemberHost(name=disk.name, ssh=disk.machine.ssh) for disk in disks])
    access.announce(in_use)
    if running or in_use or context.flags.on("dry-run"):
        context.confirm([access.step(in_use), *steps] if in_use else steps)
    open_files(in_use)
    results = []
    for disk in disks:  # one at a time, so that a majority is undisturbed
        output.note("check-disk.measuring", name=disk.name)
        with context.reporting():
            if is_in_memory(disk.machine, disk.directory):
                output.find("disk-in-memory", severity="info", about=disk.name)
            results.append((disk, measure(disk.machine, disk.directory, duration_s)))
    _show(output, results)


def _local_disk(directory: str) -> _Disk:
    """Return the disk of a local directory, with the running members whose data may be on the same device."""
    if not os.path.isdir(directory):
        raise Problem("check-disk-directory", code=USAGE, path=directory)

    def may_share_disk(path: str) -> bool:
        try:
            return os.stat(path).st_dev == os.stat(directory).st_dev
        except OSError:
            return True

    running = [
        server.name or server.source
        for server in find_running()
        if may_share_disk(server.data_dir) or may_share_disk(server.wal_dir or f"{server.data_dir}/member/wal")
    ]
    return _Disk(Machine("", ""), os.path.abspath(directory), running)


def _member_disks(session: ClusterSession, names: Sequence[str]) -> list[_Disk]:
    """Return the WAL directory of each named member, or of all members. Raises Problem if one is unknown."""
    members = {member.name: member for member in inspect_members(session, connect(session, may_be_down=True))}
    disks = []
    for name in dict.fromkeys(names or members):
        if name not in members:
            raise Problem("no-such-member", code=USAGE, name=name, known=", ".join(sorted(members)))
        member = members[name]
        paths = member.running if member.running and member.running.data_dir else member.host
        if not paths.data_dir:
            raise member.problem or Problem("check-disk-unknown", code=REFUSED, member=name)
        may_run = member.running is not None or member.problem is not None
        try:
            directory = paths.wal_dir or wal_directory(machine_of(member.host), paths.data_dir)
        except FilesInUse:
            directory = f"{paths.data_dir}/member/wal"
        disks.append(_Disk(machine_of(member.host), directory, [name] if may_run else []))
    return disks


def _show(output: Output, results: Sequence[tuple[_Disk, SyncTimes]]) -> None:
    output.result["disks"] = [
        {
            "member": disk.machine.member,
            "host": disk.machine.place,
            "path": disk.directory,
            "syncs": len(times.seconds),
            **{f"{name}_s": times.percentile(percent) for name, percent in _PERCENTILES.items()},
            "fast_enough": times.is_fast_enough,
        }
        for disk, times in results
    ]
    rows = [
        (disk.name, str(len(times.seconds)), *(f"{_ms(times, percent):.2f} ms" for percent in _PERCENTILES.values()))
        for disk, times in results
    ]
    output.table(("disk", "syncs", *_PERCENTILES), rows, header=True)
    for disk, times in results:
        ms, limit_ms = _ms(times, 99), round(1000 * P99_S_MAX)
        if times.is_fast_enough:
            output.say("check-disk.passed", name=disk.name, ms=ms, limit_ms=limit_ms)
        else:
            output.find("disk-too-slow", severity="error", about=disk.name, ms=ms, limit_ms=limit_ms)


def _ms(times: SyncTimes, percent: float) -> float:
    return round(1000 * times.percentile(percent), 2)
