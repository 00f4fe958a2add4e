"""Every etcd of a machine: where its data, certificates and audit log are, how it is reached, what starts and stops it.

These files are read, as far as this user may, in this order:

    command line and environment of a running process        also the file that --config-file names
    /etc/kubernetes/manifests                                 static pods, as kubeadm writes them
    systemd units that start etcd, and the files with their environment

`inventory.machine` brings copies of these files from another machine, and what its containers are.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from string import Template
from typing import Any, Final
from urllib.parse import urlsplit

from balsad.balsadm.hosts.containers import RUNTIMES, Container

MANIFESTS: Final = "etc/kubernetes/manifests"
STOPPED_MANIFESTS: Final = "etc/kubernetes"
"""The directory to which a repair moves a manifest, with `.stopped` appended to its name, so that the pod ends."""
UNITS: Final = ("etc/systemd/system", "run/systemd/system", "usr/lib/systemd/system", "lib/systemd/system")
ENVIRONMENTS: Final = ("etc/default/etcd", "etc/etcd/etcd.conf", "etc/etcd.env")
KUBEADM: Final = "etc/kubernetes/pki/etcd"
_NAMES: Final = ("etcd", "balsad")
_SERVER_ENVIRONMENT: Final = {"ETCD_DATA_DIR", "ETCD_ADVERTISE_CLIENT_URLS", "ETCD_INITIAL_ADVERTISE_PEER_URLS"}
"""Variables that only a server has, where a script starts it."""
_RUNS_ETCD: Final = re.compile(r"""(?:^|[\s/"'])(?:etcd|balsad)(?!\s+(?:gateway|grpc-proxy))(?=$|[\s"'])""")
_OWN_UNIT: Final = re.compile(r":(?:/[^/]+\.slice)*/([^/]+\.service)$")
_CONTAINER_ID: Final = re.compile("[0-9a-f]{64}")
DEFAULT_SERVICE: Final = "etcd.service"


@dataclass(frozen=True, slots=True, kw_only=True)
class EtcdServer:
    """One server: how a client on its machine reaches it, what runs it, and where that was found."""

    name: str
    endpoints: tuple[str, ...]
    cacert: str = ""
    cert: str = ""
    key: str = ""
    peer_urls: tuple[str, ...] = ()
    data_dir: str = ""
    wal_dir: str = ""
    audit_log: str = ""
    unit: str = ""
    """The systemd unit that runs it, or would."""
    manifest: str = ""
    """The file of its static pod, in the directory that kubelet reads."""
    user: str = ""
    """The owner of its data, where the unit or the container says so."""
    container_id: str = ""
    """The container in which it runs, by its control group."""
    container: str = ""
    """The name of its container, as reported by its runtime; the directories are those of the host then."""
    stop: str = ""
    start: str = ""
    """What stops and starts the container, unless a unit does."""
    is_stopped: bool = False
    """Whether an operator stopped the container."""
    source: str = ""
    """`pid 4711`, or the file or container that would start it."""
    pid: str = ""
    flags: Mapping[str, str] = field(default_factory=dict)


def find_local(root: str = "/") -> list[EtcdServer]:
    """All servers that run, else what kubeadm would run; `root` is where the file system begins."""
    return _running(root) or list(_from_manifests(root))


def find_all(root: str = "/", service: str = DEFAULT_SERVICE, containers: Sequence[Container] = ()) -> list[EtcdServer]:
    """All that run, and those that would once they are started; `service` is a unit that may not name etcd."""
    pods = list(_from_manifests(root))
    names = dict.fromkeys((service, *_units_that_start(root, _RUNS_ETCD)))
    units = [server for name in names if (server := _from_unit(root, name)) is not None]
    if not units and (server := _from_environment_files(root)) is not None:
        units = [server]
    stopped = [server for container in containers if (server := _from_container(root, container)) is not None]
    running = [_with_container(root, _with_pod(server, pods), containers) for server in _running(root)]
    return [*running, *pods, *stopped, *units]


def _with_pod(running: EtcdServer, pods: Sequence[EtcdServer]) -> EtcdServer:
    """Add the manifest of a process, and its data dir as the host has it: in the pod it may have another path."""
    identifying = ("name", "data-dir", "initial-advertise-peer-urls")
    for pod in pods:
        if not running.unit and all(running.flags.get(name) == pod.flags.get(name) for name in identifying):
            return replace(running, manifest=pod.manifest, data_dir=pod.data_dir, wal_dir=pod.wal_dir)
    return running


def of_member(found: Sequence[EtcdServer], name: str, urls: Sequence[str]) -> EtcdServer | None:
    """The settings of a member; None where all are of others."""
    return next(iter(all_of_member(found, name, urls)), None)


def all_of_member(found: Sequence[EtcdServer], name: str, urls: Sequence[str]) -> list[EtcdServer]:
    """The settings that match a member equally well: by address, else by name, else those without a name."""

    def addresses(url_list: Sequence[str]) -> set[str]:
        return {urlsplit(url).netloc for url in url_list}

    def is_by_name(server: EtcdServer) -> bool:
        # A process with that name and another address is another cluster's; a unit may await its new address.
        return server.name == name and not (server.pid and server.peer_urls)

    def is_bare(server: EtcdServer) -> bool:
        return not server.pid and not server.peer_urls

    by_address = [server for server in found if addresses(urls) & addresses((*server.peer_urls, *server.endpoints))]
    return by_address or [*filter(is_by_name, found)] or [*filter(is_bare, found)]


def _running(root: str) -> list[EtcdServer]:
    return [server for pid in _processes(root) if (server := _from_process(root, pid)) is not None]


def _processes(root: str) -> list[str]:
    try:
        return sorted((name for name in os.listdir(os.path.join(root, "proc")) if name.isdigit()), key=int)
    except OSError:
        return []


def _from_process(root: str, pid: str) -> EtcdServer | None:
    directory = Path(root, "proc", pid)
    try:
        # balsad shows etcd's command line in place of its own, which was longer.
        argv = (directory / "cmdline").read_bytes().rstrip(b"\0").decode(errors="surrogateescape").split("\0")
    except OSError:
        return None
    args = _server_args(argv)
    if args is None:
        return None
    try:
        lines = (directory / "environ").read_bytes().decode(errors="surrogateescape").split("\0")
        environ = dict(line.split("=", 1) for line in lines if "=" in line)
    except OSError:
        environ = {}
    settings, unit = _settings(root, args, environ, _working_directory(directory)), _unit(root, directory)
    server = _describe(root, settings, _working_directory(directory), unit, f"pid {pid}", pid)
    container_id = "".join(_CONTAINER_ID.findall(_read(directory / "cgroup"))[-1:])
    return replace(server, user=_user(_unit_text(root, unit)) if unit else "", container_id=container_id)


def _server_args(args: list[str]) -> list[str] | None:
    """The flags of a server's command line, None for any other program."""
    if not args:
        return None
    rest = args[1:]
    if os.path.basename(args[0]).startswith("python"):
        while rest and rest[0].startswith("-") and rest[0] != "-m":
            rest = rest[1:]
        if not rest or (rest[:2] != ["-m", "balsad"] and os.path.basename(rest[0]) not in _NAMES):
            return None
        rest = rest[2:] if rest[0] == "-m" else rest[1:]
    elif os.path.basename(args[0]) not in _NAMES:
        return None
    # `etcd gateway` and `etcd grpc-proxy` have no data.
    return None if rest and not rest[0].startswith("-") else rest


def _working_directory(process: Path) -> str:
    try:
        return os.readlink(process / "cwd")
    except OSError:
        return "/"


def _unit(root: str, process: Path) -> str:
    """The systemd unit that runs a process, from its control group; empty if that unit is no etcd's."""
    group = _read(process / "cgroup").strip().splitlines()[-1:]
    # The systemd of a user or of a container has units, too, which the machine's does not know.
    match = _OWN_UNIT.search(group[0]) if group else None
    if match is None:
        return ""
    last = match[1]
    return last if re.search("etcd|balsad", last) or _RUNS_ETCD.search(_starts(_unit_text(root, last))) else ""


def _user(unit: str) -> str:
    return next((line[len("User=") :].strip() for line in reversed(unit.splitlines()) if line.startswith("User=")), "")


def _starts(unit: str) -> str:
    return "\n".join(line for line in unit.splitlines() if line.startswith("ExecStart="))


def _settings(root: str, args: Sequence[str], environ: Mapping[str, str], directory: str) -> dict[str, str]:
    """Flags over environment over config file, by the flag's name."""
    flags: dict[str, str] = {}
    for at, arg in enumerate(args):
        if not arg.startswith("-"):
            continue
        name, equals, value = arg.lstrip("-").partition("=")
        follows = args[at + 1] if at + 1 < len(args) and not args[at + 1].startswith("-") else "true"
        flags[name] = value if equals else follows
    given = {name[5:].lower().replace("_", "-"): value for name, value in environ.items() if name.startswith("ETCD_")}
    given |= flags
    path = given.get("config-file", "")
    return _from_config_file(_below(root, os.path.join(directory, path))) if path else given


def _below(root: str, path: str) -> str:
    return os.path.join(root, path.lstrip("/"))


def _from_config_file(path: str) -> dict[str, str]:
    import yaml

    try:
        data = yaml.safe_load(Path(path).read_text())
    except (OSError, yaml.YAMLError):
        return {}
    if not isinstance(data, dict):
        return {}
    settings = {name: str(value) for name, value in data.items() if isinstance(value, str | int)}
    security = data.get("client-transport-security")
    if isinstance(security, dict):
        settings |= {name: str(value) for name, value in security.items()}
    return settings


def _describe(
    root: str, settings: Mapping[str, str], directory: str, unit: str, source: str, pid: str = ""
) -> EtcdServer:
    def path(name: str) -> str:
        value = settings.get(name, "")
        return os.path.join(directory, value) if value else ""

    listed = settings.get("advertise-client-urls") or settings.get("listen-client-urls") or "http://localhost:2379"
    endpoints = tuple(url.replace("//0.0.0.0:", "//127.0.0.1:") for url in _urls(listed))
    is_secure = any(url.startswith("https") for url in endpoints)
    files: dict[str, Any] = {"cacert": path("trusted-ca-file"), "cert": path("cert-file"), "key": path("key-file")}
    return EtcdServer(
        name=settings.get("name", "default"),
        endpoints=endpoints,
        peer_urls=_urls(settings.get("initial-advertise-peer-urls", "")),
        wal_dir=path("wal-dir"),
        data_dir=path("data-dir") or os.path.join(directory, f"{settings.get('name', 'default')}.etcd"),
        audit_log=path("audit-log-path"),
        unit=unit,
        source=source,
        pid=pid,
        flags=settings,
        **(_kubeadm_files(root) or files if is_secure else {}),
    )


def _urls(text: str) -> tuple[str, ...]:
    return tuple(url.strip() for url in text.split(",") if url.strip())


def _kubeadm_files(root: str) -> dict[str, Any]:
    """The client's certificate that kubeadm makes for health checks."""
    names = {"cacert": "ca.crt", "cert": "healthcheck-client.crt", "key": "healthcheck-client.key"}
    files = {name: os.path.join(root, KUBEADM, file) for name, file in names.items()}
    return files if all(os.access(file, os.R_OK) for file in files.values()) else {}


def stopped_manifest(manifest: str) -> str:
    """The path of a manifest while a repair keeps its pod from running."""
    return f"/{STOPPED_MANIFESTS}/{os.path.basename(manifest)}.stopped"


def _manifests(root: str) -> Iterator[tuple[Path, str]]:
    """Files that may be a static pod's, each with the path at which kubelet reads it."""
    for path in sorted(Path(root, MANIFESTS).glob("[!.]*")):
        yield path, f"/{MANIFESTS}/{path.name}"
    for path in sorted(Path(root, STOPPED_MANIFESTS).glob("*.stopped")):
        yield path, f"/{MANIFESTS}/{path.name.removesuffix('.stopped')}"


def _from_manifests(root: str) -> Iterator[EtcdServer]:
    import yaml

    for path, manifest in _manifests(root):
        text = _read(path)
        if "etcd" not in text and "balsad" not in text:
            continue
        try:
            pod: Any = yaml.safe_load(text)
            container = pod["spec"]["containers"][0]
            command = [str(arg) for arg in (*container["command"], *container.get("args", ()))]
            mounts = _mounts(pod["spec"], container)
        except (yaml.YAMLError, KeyError, IndexError, TypeError):
            continue
        args = _server_args(command)
        if args is None:  # an API server, which names etcd in its flags
            continue
        server = _describe(root, _settings(root, args, {}, "/"), "/", "", f"/{path.relative_to(root)}")
        yield replace(
            server,
            manifest=manifest,
            data_dir=_on_host(server.data_dir, mounts),
            wal_dir=_on_host(server.wal_dir, mounts),
            audit_log=_on_host(server.audit_log, mounts),
        )


def _mounts(pod: Mapping[str, Any], container: Mapping[str, Any]) -> dict[str, str]:
    """The directories of a pod's container, mapped to those on its host."""
    volumes = {
        volume["name"]: volume["hostPath"]["path"] for volume in pod.get("volumes") or () if "hostPath" in volume
    }
    mounts = container.get("volumeMounts") or ()
    return {
        str(mount["mountPath"]).rstrip("/"): os.path.join(str(volumes[mount["name"]]), str(mount.get("subPath", "")))
        for mount in mounts
        if mount["name"] in volumes
    }


def _on_host(path: str, mounts: Mapping[str, str]) -> str:
    """A path of a container as its host has it."""
    for directory in sorted(mounts, key=len, reverse=True):
        if _is_below(path, directory):
            return mounts[directory].rstrip("/") + path[len(directory) :]
    return path


def _is_below(path: str, directory: str) -> bool:
    return path == directory or path.startswith(directory + "/")


def _from_container(root: str, container: Container) -> EtcdServer | None:
    """The server that a container runs, or would; None for any other program."""
    args = _server_args(list(container.command))
    if args is None and not container.environ.keys() & _SERVER_ENVIRONMENT:
        return None
    settings = _settings(root, args or [], container.environ, container.folder)
    server = _describe(root, settings, container.folder, "", f"container {container.name}")
    placed = _on_its_host(root, server, container)
    return placed if placed.container else None


def _with_container(root: str, running: EtcdServer, containers: Sequence[Container]) -> EtcdServer:
    """Add the container of a process."""
    return next(
        (_on_its_host(root, running, container) for container in containers if container.id == running.container_id),
        running,
    )


def _on_its_host(root: str, server: EtcdServer, container: Container) -> EtcdServer:
    """Add the commands that stop and start its container, unless its data is not in a host directory."""
    directories = [path for path in (server.data_dir, server.wal_dir) if path]
    if not all(any(_is_below(path, mount) for mount in container.mounts) for path in directories):
        return server
    unit = _unit_around(root, container)
    command = "" if unit or container.is_temporary else f"{container.runtime} {{}} {container.name}"
    return replace(
        server,
        container=container.name,
        unit=unit,
        user=container.user,
        is_stopped=container.is_stopped,
        data_dir=_on_host(server.data_dir, container.mounts),
        wal_dir=_on_host(server.wal_dir, container.mounts),
        audit_log=_on_host(server.audit_log, container.mounts),
        stop=command.format("stop"),
        start=command.format("start"),
    )


def _unit_around(root: str, container: Container) -> str:
    """The unit that runs a container, and may start it again; empty without one."""
    name = rf"""["']?{re.escape(container.name)}(?:["'\s]|$)"""
    runs_it = re.compile(rf"/(?:{'|'.join(RUNTIMES)})\s.*(?:--name[\s=]|\bstart (?:-\S+ )*){name}")
    # podman-compose sets the label on every container, although the unit rarely exists; if it does, it
    # runs the whole project and does not restart a single container.
    is_compose = container.unit.startswith("podman-compose@")
    return next(_units_that_start(root, runs_it), "" if is_compose else container.unit)


_ASSIGNED: Final = re.compile(r"^\s*(?:export\s+)?(\w+)=(.*)$", re.MULTILINE)


def _units_that_start(root: str, command: re.Pattern[str]) -> Iterator[str]:
    """Units with such a command."""
    for directory in UNITS:
        for path in sorted(Path(root, directory).glob("*.service")):
            starts = re.sub("%[Np]", path.stem, _starts(_read(path).replace("\\\n", " ")))
            if "@." not in path.name and command.search(starts.replace("%n", path.name)):
                yield path.name


def _unit_text(root: str, service: str) -> str:
    """A unit's file and its drop-ins; that of `etcd@a.service` may be the template `etcd@.service`."""
    base, at, rest = service.partition("@")
    instance = rest.removesuffix(".service")
    names = [service, *([f"{base}@.service"] if at else [])]
    units = [path for name in names for directory in UNITS if (path := Path(root, directory, name)).is_file()][:1]
    units += sorted(
        path for name in names for directory in UNITS for path in Path(root, directory, f"{name}.d").glob("*.conf")
    )
    text = "\n".join(_read(path).replace("\\\n", " ") for path in units)
    return text.replace("%i", instance).replace("%I", instance) if at else text


def _from_unit(root: str, service: str) -> EtcdServer | None:
    """A unit's settings. Its command line overrides its environment files, which override its own variables."""
    text = _unit_text(root, service)
    lines = [line.strip().partition("=")[::2] for line in text.splitlines()]
    starts = [value for name, value in lines if name == "ExecStart" and value]
    if not starts:
        return None
    environ: dict[str, str] = {}
    for name, value in lines:
        if name == "Environment":
            environ |= dict(assignment.split("=", 1) for assignment in _words(value) if "=" in assignment)
    for name, value in lines:
        if name == "EnvironmentFile" and value:
            environ |= _assigned(Path(_below(root, value.lstrip("-"))))
    args = _server_args(_words(Template(starts[-1].lstrip("@-:+!")).safe_substitute(environ))) or []
    directory = next((value for name, value in reversed(lines) if name == "WorkingDirectory" and value), "/")
    server = _describe(root, _settings(root, args, environ, directory), directory, service, service)
    return replace(server, user=_user(text))


def _from_environment_files(root: str) -> EtcdServer | None:
    """The server of an environment file, where another program than systemd starts it."""
    for name in ENVIRONMENTS:
        environ = _assigned(Path(root, name))
        if any(variable.startswith("ETCD_") for variable in environ):
            return _describe(root, _settings(root, [], environ, "/"), "/", "", f"/{name}")
    return None


def _assigned(path: Path) -> dict[str, str]:
    return {name: " ".join(_words(value)) for name, value in _ASSIGNED.findall(_read(path))}


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


def _words(text: str) -> list[str]:
    try:
        return shlex.split(text)
    except ValueError:
        return text.split()
