"""Reads the settings that matter only at a member's first start. `table/first_start.py` compares them."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.shell import command_line
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.logs.named_settings import describe_places
from balsad.balsadm.survey.readings.host import Bootstrap
from balsad.balsadm.texts import Texts

_DEFAULTS: Final = {"initial-cluster-state": "new", "initial-cluster": "", "initial-cluster-token": "etcd-cluster"}


def read_bootstrap(installation: Installation, texts: Texts) -> Bootstrap | None:
    """Read the `initial-cluster*` settings, and build the commands that start, stop and reset the member.

    Return None if the settings of its next start are unknown, or if Kubernetes supplies them.
    """
    server, host = installation.next_start, installation.host
    if server is None or server.settings is None or host.pod:
        return None
    values = {name: server.flags.get(name, default) for name, default in _DEFAULTS.items()}
    values["initial-cluster"] = ",".join(sorted(values["initial-cluster"].split(",")))
    supervisor = supervisor_of(host)
    reset_commands = []
    if stop := supervisor.stop_command():
        reset_commands.append(stop)
        for path in filter(None, (host.wal_dir, f"{host.data_dir}/member")):
            move = command_line("mv", "-T", "--backup=numbered", path, f"{path}.unformed")
            reset_commands.append(host.command_from_here(move))
    return Bootstrap(
        values=values,
        places={name: describe_places(texts, server.settings, [name], server.source) for name in _DEFAULTS},
        start_command=supervisor.background_start_command(),
        stop_command=stop,
        reset_command=" && ".join(reset_commands),
    )
