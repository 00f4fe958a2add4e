"""Checks the program that a running member would start, before a command restarts it.

A package update replaces the program while the member keeps running. The next restart would then be an upgrade that
nobody has checked, and that the cluster cannot undo once all members have restarted.

A *series* is a major and minor version, such as 3.5. A `Release` has `balsad` set if the program is balsad, which these
checks exempt, and `image` if it comes from a container image. The *installed* release is that of the next start.

    check_installed_program   before a restart: the installed series must be the running one
    require_can_open          before a member gets data: it must not be older than the data
    require_not_newer         it must not be newer than all the given versions
    check_same_series         before a member starts in a new cluster: it should not be newer than the data
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.files import has_content
from balsad.balsadm.hosts.inspection import has_program_on_host, installed_release, reinspect, running_release
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release, series_name, series_of
from balsad.balsadm.hosts.supervisors.commands import release_in_start_command
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.output.reporter import Reporter


class ProgramTooOld(Problem):
    """A member's program cannot open the data that it would get."""


def check_installed_program(output: Reporter, host: MemberHost, running: str = "") -> Release | None:
    """The etcd release that the member will be after a restart; None for balsad and for an unknown program.

    `running` is the version that the member reports. For one that does not respond, its process's program is asked.
    Raises Problem if the program is missing or belongs to another release series.
    """
    installation = reinspect(host)
    installed = require_program(installation)
    if installed is None or installed.balsad:
        return None
    if not running and (release := running_release(installation)):
        running = release.version
    if not running:
        return installed
    if series_of(installed.version) != series_of(running):
        raise Problem("restart-other-series", code=REFUSED, member=host.name, running=running, found=installed.version)
    if installed.image:  # a tag need not name the exact version
        return replace(installed, version=running)
    if installed.version != running:
        output.find("restart-other-patch", about=host.name, running=running, found=installed.version)
    return installed


def next_release(member: Installation) -> Release | None:
    """The release with which a member starts, also through a `start` command; None if unknown. Raises Problem."""
    return require_program(member) or (release_in_start_command(member.host) if member.host.start else None)


def require_can_open(member: Installation, data_version: str) -> None:
    """Raises Problem if the member's program is missing, or too old for the data that it is about to get."""
    host, installed = member.host, next_release(member)
    if installed is not None and not installed.balsad and installed.series < series_of(data_version):
        facts = {"member": host.name, "host": host.place, "found": installed.version}
        raise ProgramTooOld("program-too-old", code=REFUSED, version=series_name(series_of(data_version)), **facts)


def require_not_newer(member: Installation, versions: Sequence[str]) -> None:
    """Raises Problem if the member's program is of a later series than all these. An image is the operator's choice."""
    host, installed, newest = member.host, require_program(member), max(map(series_of, versions), default=())
    if installed is None or installed.balsad or installed.image:
        return
    if _is_known_and_older(newest, installed.series):
        facts = {"member": host.name, "host": host.place, "found": installed.version}
        raise Problem("program-too-new", code=REFUSED, version=series_name(newest), **facts)


def check_same_series(member: Installation, data_version: str, former_version: str) -> Finding | None:
    """Check that a member of a new cluster would not start with a later release series than its data has.

    Raises Problem if it runs, and its program was replaced by a later series. For a member that is down, it
    returns a warning instead: its host may have been upgraded or reinstalled on purpose.

    `data_version` is the version of the data that it gets, and `former_version` the one that it ran before; that is
    empty if it is unknown.
    """
    host, installed = member.host, require_program(member)
    if installed is None or installed.balsad or installed.series <= series_of(data_version):
        return None
    # The installed program is newer than the data. That is accepted if the member has already run this series.
    if running := running_release(member):
        require_not_newer(member, [running.version])
    elif _is_known_and_older(series_of(former_version), installed.series):
        # It runs, but the release of its process is unknown. The former version stands in for that.
        if member.running is not None:
            require_not_newer(member, [former_version])
        facts = {"host": host.place, "found": installed.version, "version": former_version}
        return Finding(id="starts-newer-series", about=host.name, remedy="", facts=facts, is_risk=True)
    return None


def _is_known_and_older(series: tuple[int, ...], other: tuple[int, ...]) -> bool:
    """Whether `series` is older than `other`. False for the empty series, which an unknown version has."""
    return bool(series) and series < other


def require_program(installation: Installation) -> Release | None:
    """Return the release of the member's next start; None if that is unknown.

    Raises Problem if its program is missing.
    """
    release, stored, host = installed_release(installation), installation.stored, installation.host
    # `stored` are the settings of the next start. Without them, or if the program is not a file of the host, there is
    # no path to check.
    if stored is None or not has_program_on_host(installation):
        return release
    # The program has reported no version. That is an error only if its file is missing or empty.
    if release is None and os.path.isabs(stored.program):
        path = stored.host_path(stored.program)
        if not has_content(machine_of(host), path):
            raise Problem("restart-program-missing", code=REFUSED, member=host.name, path=path)
    return release
