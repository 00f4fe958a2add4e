"""Finds the Kubernetes distribution that runs an etcd on a host, and reads its unit."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

import yaml

from balsad.balsadm.hosts.model.installers import DEFAULT_SERVICES, DistributionService, Installer
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.hosts.model.unit import Report
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "detection.sh")
_NOT_FOR_RESET: Final = re.compile(r"s|server|t|(agent-)?token|vpn-auth|datastore-.*|etcd-s3.*|cluster-reset.*")
"""Flags that a reset rejects or sets itself, or that hold secrets. The server reads its token from `server/token`."""


def read_distribution(probe: Probe) -> tuple[Installer, DistributionService | None]:
    """From the sections of `probe_host`. There is no service unless systemd has the unit of a server."""
    installer = Installer(probe.text("distribution") or "none")
    for name, text in probe.sections["distribution-unit"].items():
        kind = next(kind for kind in DEFAULT_SERVICES if name.startswith(kind))
        default, report = DEFAULT_SERVICES[kind], Report(text)
        is_server = default.command[1] in report.command.split()[1:2]
        if report.command and (is_server or (kind is installer and name == f"{default.unit}.service")):
            return kind, _describe(probe, kind, name, report)
    return installer, None


def _describe(probe: Probe, installer: Installer, unit: str, report: Report) -> DistributionService:
    default = DEFAULT_SERVICES[installer]
    # systemd shows the arguments without their quotes, so a value extends to the next flag.
    flags = re.findall(r" (--?([\w-]+))(?:(?:=| (?!-))(.*?))?(?= --?\w|$)", report.command.strip())
    kept = [f"{flag}={value}" if value else flag for flag, name, value in flags if not _NOT_FOR_RESET.fullmatch(name)]
    paths = re.findall(r"(/\S+) \(ignore_errors", f"{report['EnvironmentFiles']} {report['EnvironmentFile']}")
    files = probe.read(*paths)
    given = {name: value for _, name, value in flags}
    config = given.get("config") or given.get("c") or default.config_file
    root = given.get("data-dir") or given.get("d") or _configured_root(probe, config) or default.root
    return replace(
        default,
        unit=unit.removesuffix(".service"),
        config_file=config,
        root=root.rstrip("/"),
        command=(report.command.split()[0], default.command[1], *kept),
        environment_files=tuple(path for path in paths if files.get(path, "").strip()),
    )


def _configured_root(probe: Probe, config: str) -> str | None:
    """The `data-dir` of the config file and its drop-ins, of which the last in alphabetical order wins."""
    probe.ask(_SCRIPT.call("probe_drop_ins", config))
    root = None
    for text in probe.read(config, *sorted(probe.sections["drop-in"])).values():
        with suppress(*PARSE_ERRORS):  # this file does not set it
            root = str(yaml.safe_load(text)["data-dir"])
    return root
