"""Finds the Kubernetes distribution (k3s, RKE2, k0s or Talos) that runs an etcd on a host, and reads its unit.

`detection.py` calls it for each host. The unit's command line and directories are needed to find the data, and to
print the distribution's own repair procedure.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.hosts.model.installers import DEFAULT_SERVICES, DistributionService, Installer
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.hosts.model.unit import Report
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import load_script
from balsad.base.yaml_loader import load_yaml

_SCRIPT: Final = load_script(__name__, "detection.sh")
_NOT_FOR_RESET: Final = re.compile(r"s|server|t|(agent-)?token|vpn-auth|datastore-.*|etcd-s3.*|cluster-reset.*")
"""Flags that a reset rejects or sets itself, or that hold secrets. The server reads its token from `server/token`."""


def read_distribution(probe: Probe) -> tuple[Installer, DistributionService | None]:
    """Return the distribution and its service, from the output of `probe_host` in detection.sh.

    The service is None unless systemd has the unit of one of its servers.
    """
    installer = Installer(probe.text("distribution") or "none")
    for name, text in probe.sections["distribution-unit"].items():
        kind = next(kind for kind in DEFAULT_SERVICES if name.startswith(kind))
        default, report = DEFAULT_SERVICES[kind], Report(text)
        subcommand = default.command[1]  # `server` or `controller`, and not that of an agent
        is_server = report.command.split()[1:2] == [subcommand]
        is_default_unit = kind is installer and name == f"{default.unit}.service"
        if report.command and (is_server or is_default_unit):
            return kind, _describe(probe, kind, name, report)
    return installer, None


def _describe(probe: Probe, installer: Installer, unit: str, report: Report) -> DistributionService:
    """Build the service from its unit: the distribution's defaults, overridden by its flags and config file."""
    default = DEFAULT_SERVICES[installer]
    # systemd shows the arguments without their quotes, so a value extends to the next flag.
    # Each match is the flag with its dashes, its name, and its value.
    flags = re.findall(r" (--?([\w-]+))(?:(?:=| (?!-))(.*?))?(?= --?\w|$)", report.command.strip())
    reset_flags = [
        f"{flag}={value}" if value else flag for flag, name, value in flags if not _NOT_FOR_RESET.fullmatch(name)
    ]
    environment_files = re.findall(
        r"(/\S+) \(ignore_errors", f"{report['EnvironmentFiles']} {report['EnvironmentFile']}"
    )
    files = probe.read(*environment_files)
    given = {name: value for _, name, value in flags}
    config = given.get("config") or given.get("c") or default.config_file
    root = given.get("data-dir") or given.get("d") or _configured_root(probe, config) or default.root
    return replace(
        default,
        unit=unit.removesuffix(".service"),
        config_file=config,
        root=root.rstrip("/"),
        command=(report.command.split()[0], default.command[1], *reset_flags),
        environment_files=tuple(path for path in environment_files if files.get(path, "").strip()),
    )


def _configured_root(probe: Probe, config: str) -> str | None:
    """The `data-dir` of the config file and its drop-ins, of which the last in alphabetical order wins."""
    probe.ask(_SCRIPT.call("probe_drop_ins", config))
    root = None
    for text in probe.read(config, *sorted(probe.sections["drop-in"])).values():
        with suppress(*PARSE_ERRORS):  # this file does not set it
            root = str(load_yaml(text)["data-dir"])
    return root
