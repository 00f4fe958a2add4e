"""Containers of docker and podman, as their runtimes describe them: running ones and stopped ones."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

RUNTIMES: Final = ("docker", "podman")
_MANAGED: Final = ("io.kubernetes.", "com.docker.swarm.")
"""Labels of containers that another user would start again."""
_BITNAMI: Final = "/bitnami/etcd/data"
"""The data dir in Bitnami's image, unless the environment names another."""

# A line of JSON for each. Of the environment only etcd's part, as secrets may be in it.
_FORMAT: Final = (
    '{"id":{{json .ID}},"name":{{json .Name}},"path":{{json .Path}},"args":{{json .Args}},"mounts":{{json .Mounts}},'
    '"folder":{{json .Config.WorkingDir}},"user":{{json .Config.User}},"labels":{{json .Config.Labels}},'
    '"is_temporary":{{json .HostConfig.AutoRemove}},"status":{{json .State.Status}},"code":{{json .State.ExitCode}},'
    '"env":[{{range .Config.Env}}{{if eq (index (split . "_") 0) "ETCD"}}{{json .}},{{end}}{{end}}""]}'
)
DESCRIBE: Final = f"""for runtime in {" ".join(RUNTIMES)}; do
    ids=$(timeout 10 $runtime ps -aq) && test -n "$ids" && echo $runtime && $runtime inspect --format '{_FORMAT}' $ids
done 2> /dev/null
true"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Container:
    """`mounts` maps directories in the container to directories on its host."""

    runtime: str
    id: str
    name: str
    command: tuple[str, ...]
    environ: Mapping[str, str]
    folder: str
    user: str
    """`1001:0`; empty for a name, which the host may not know."""
    mounts: Mapping[str, str]
    unit: str
    """The systemd unit that runs it, where podman records one."""
    is_temporary: bool
    """Whether it is removed as soon as it is stopped."""
    is_stopped: bool
    """Whether an operator stopped it; else it runs, or failed."""


def containers_in(output: str) -> list[Container]:
    """The containers in what `DESCRIBE` printed, without those that another program manages."""
    containers, runtime = [], ""
    for line in filter(None, output.splitlines()):
        if line in RUNTIMES:
            runtime = line
            continue
        fields = json.loads(line)
        labels, user = fields["labels"] or {}, fields["user"]
        if any(name.startswith(_MANAGED) for name in labels):
            continue
        environ = {"ETCD_DATA_DIR": _BITNAMI} if "/bitnami/" in fields["path"] else {}
        container = Container(
            runtime=runtime,
            id=fields["id"],
            name=fields["name"].lstrip("/"),
            command=(fields["path"], *(fields["args"] or ())),
            environ=environ | dict(text.split("=", 1) for text in fields["env"] if "=" in text),
            folder=fields["folder"] or "/",
            user=(user if ":" in user else f"{user}:0") if user.replace(":", "").isdecimal() else "",
            mounts={mount["Destination"].rstrip("/"): mount["Source"] for mount in fields["mounts"] or ()},
            unit=labels.get("PODMAN_SYSTEMD_UNIT", ""),
            is_temporary=fields["is_temporary"],
            is_stopped=fields["status"] == "exited" and fields["code"] in (0, 143),  # 143: ended by SIGTERM
        )
        containers.append(container)
    return containers
