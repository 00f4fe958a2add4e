"""Members that the kubelet runs as static pods.

The kubelet runs every file in its manifest directory whose name does not begin with a dot. A member is stopped by
moving its manifest to the parent directory, with `.stopped` appended to its name.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.liveness import RESTART_WINDOW_S, RESTARTS_MIN
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.files import START_MARK, exists, kept_path, read_file, without_start_mark
from balsad.balsadm.hosts.model.config_file import describe_parse_error
from balsad.balsadm.hosts.model.file_change import FileChange
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.settings import PARSE_ERRORS
from balsad.balsadm.hosts.processes import Process
from balsad.balsadm.hosts.supervisors.interface import (
    LIFE_EVENTS,
    LOG_LINES,
    STOP_WAIT_S,
    MemberState,
    RestartRecord,
    Scan,
)
from balsad.balsadm.hosts.supervisors.shell import ShellSupervisor
from balsad.balsadm.hosts.supervisors.static_pod.pod_settings import PodSettings
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import Script, assign, load_script
from balsad.base.yaml_loader import load_yaml

KUBEADM_MANIFEST: Final = "/etc/kubernetes/manifests/etcd.yaml"
_RUNTIME_PREFIX: Final = re.compile(r"^\S+ std(?:out|err) [FP] ")
"""What the container runtime writes before each line of a log."""
_KUBELET: Final = load_script(__name__, "kubelet.sh")
_CONTROL_PLANE: Final = load_script(__name__, "control_plane.sh")
CONTROL: Final = PERSIST + assign(start_mark=START_MARK) + _KUBELET + load_script(__name__, "control.sh")


def _outside(manifest: str) -> str:
    """The same name in the parent directory, which the kubelet does not read."""
    directory, name = os.path.split(manifest)
    return os.path.join(os.path.dirname(directory), name)


class StaticPodSupervisor(ShellSupervisor):
    """The `Supervisor` of a static pod. It stops and starts the member with the shell functions in `CONTROL`."""

    runs_image = True
    retries_forever = True
    restarts_quickly = False

    @classmethod
    def controls(cls, host: MemberHost) -> bool:
        return bool(host.manifest)

    @classmethod
    def questions(cls, host: MemberHost) -> str:
        return _KUBELET.call("probe_manifests")

    @classmethod
    def detect(cls, scan: Scan) -> list[EtcdServer]:
        """Return the static pods that run a server, or else a member whose manifest is gone, if there is one."""
        if pods := read_pods(scan.probe):
            return pods
        # An old manifest beside an etcd that something else runs is no member.
        if any(server.peer_urls for server in scan.found):
            return []
        absent = _read_absent_pod(scan.probe)
        if absent is None or not all(cls.has_started(absent, process) for process in scan.processes):
            return []
        return [absent]

    @classmethod
    def has_started(cls, server: EtcdServer, process: Process) -> bool:
        """Whether the process has the pod's identifying settings, and no unit of etcd runs it."""
        if server.settings is None or re.search("etcd|balsad", process.unit):
            return False
        identifying = ("name", "data-dir", "initial-advertise-peer-urls", "config-file")
        stored, running = server.settings.given, process.settings.given
        return all(stored.get(name) == running.get(name) or "$(" in stored.get(name, "") for name in identifying)

    def functions(self) -> Script:
        return CONTROL

    def state(self) -> MemberState:
        state = super().state()
        if not exists(self._machine, self.host.manifest):
            return replace(state, description=f"{state.description} ({self.host.manifest} is missing)")
        if not state.running and not self._machine.read(_KUBELET.call("kubelet_process"), is_live=True):
            return replace(state, description=f"{state.description} (no kubelet process was found)")
        return state

    def log(self, lines: int = LOG_LINES) -> list[str]:
        path = self._log_path()
        text = self._machine.read(_KUBELET.call("tail", "-n", lines, path), is_live=True) if path else ""
        return [_RUNTIME_PREFIX.sub("", line) for line in text.splitlines()]

    def restart_record(self) -> RestartRecord | None:
        """The kubelet names each log after its count of restarts, and keeps that of the previous run."""
        directory, name = os.path.split(self._log_path())
        count = name.removesuffix(".log")
        if not count.isdecimal() or int(count) < RESTARTS_MIN:
            return None
        previous = f"{directory}/{int(count) - 1}.log"
        log = self._machine.read(_KUBELET.call("recent_run", previous, RESTART_WINDOW_S, LIFE_EVENTS), is_live=True)
        lines = [_RUNTIME_PREFIX.sub("", line) for line in log.splitlines()]
        return RestartRecord(count=int(count), lines=lines, has_only_last_run=True)

    def log_command(self) -> str:
        path = self._log_path()
        return self.host.command_from_here(shlex.join(["tail", "-n", str(LOG_LINES), path])) if path else ""

    def start_command(self) -> str:
        """The command starts the kubelet. There is none for a restart, which a change of the manifest causes."""
        command = "rc-service kubelet start" if self.host.has_openrc else "systemctl start kubelet"
        return self.host.command_from_here(command)

    def _log_path(self) -> str:
        """The newest log of its container, in /var/log/pods/NAMESPACE_POD-NODE_UID/CONTAINER."""
        manifest = self.host.manifest
        text = read_file(self._machine, manifest) or read_file(self._machine, self.stopped_path(manifest)) or ""
        try:
            pod = load_yaml(text)
            container = pod["spec"]["containers"][PodSettings.parse(manifest, text).container_index]["name"]
            prefix = f"{pod['metadata'].get('namespace', 'default')}_{pod['metadata']['name']}-"
        except PARSE_ERRORS:
            return ""
        paths = self._machine.read(_KUBELET.call("container_logs", prefix, container), is_live=True).splitlines()
        # The pod `etcd-events` has the prefix of the pod `etcd`, and the same node.
        return min(paths, key=lambda path: len(path.rpartition("_")[0]), default="")

    def reconfigure(
        self, files: Sequence[FileChange], stamp: str, *, undo: bool = False, timeout_s: float = STOP_WAIT_S
    ) -> None:
        if not files:
            self.restart(timeout_s)
            return
        # The kubelet would restart the pod as soon as the manifest changes, and then a second time.
        self.stop(timeout_s)
        self.change_files(files, stamp, undo=undo)
        self.start()

    @contextmanager
    def unlimited_start(self) -> Iterator[None]:
        self._call("lift_start_timeout")
        try:
            yield
        finally:
            with suppress(HostUnreachable):  # later starts then have no limit either
                self._call("restore_start_timeout")

    def stopped_path(self, path: str) -> str:
        return f"{_outside(path)}.stopped" if path == self.host.manifest else path

    def kept_path(self, path: str, stamp: str) -> str:
        return kept_path(_outside(path) if path == self.host.manifest else path, stamp)

    def runs_control_plane(self) -> bool:
        return exists(self._machine, self._api_manifest)

    @property
    def _api_manifest(self) -> str:
        return os.path.join(os.path.dirname(self.host.manifest), "kube-apiserver.yaml")

    def has_api_server(self) -> bool:
        return bool(self._call_control_plane("has_api_server"))

    def restart_control_plane(self) -> None:
        self._call_control_plane("restart_control_plane")

    def why_api_server_not_ready(self) -> str | None:
        response = self._call_control_plane("probe_api_server")
        if response == "ok":
            return None
        failed_checks = re.findall(r"\[-\]([\w/-]+)", response)
        return f"/readyz: {' '.join(failed_checks) or ' '.join(response.split())[:200]}"

    def _call_control_plane(self, function: str) -> str:
        script = _CONTROL_PLANE.call(function, api_manifest=self._api_manifest)
        return self._machine.run(script, timeout_s=STOP_WAIT_S).strip()

    def pull_command(self, image: str) -> str:
        return self.host.command_from_here(f"crictl pull {quote(image)}")

    def lacks_image(self, image: str, running: EtcdServer | None) -> bool:
        if running is not None and not running.container_id:  # no container runtime runs it
            return False
        return not self._machine.read(_KUBELET.call("has_image", image))


def read_pods(probe: Probe) -> list[EtcdServer]:
    """Describe the static pods that run a server, also the stopped ones. Without a valid one, list the invalid ones."""
    directory = probe.text("manifests")
    pods: dict[str, EtcdServer] = {}
    invalid = []
    for path, text in probe.read(*probe.sections["manifest"]).items():
        is_stopped = os.path.dirname(path) != directory
        manifest = f"{directory}/{os.path.basename(path).removesuffix('.stopped')}" if is_stopped else path
        try:
            pods.setdefault(manifest, _describe_pod(probe, path, manifest, text))
        except PARSE_ERRORS as error:  # also for an API server, which names etcd in its flags
            is_of_etcd = "--listen-peer-urls" in text or os.path.basename(manifest) == "etcd.yaml"
            if is_of_etcd and not isinstance(error, ValueError):  # a valid pod, but it runs another program
                obstacle = Problem("manifest-unparsable", code=REFUSED, **describe_parse_error(path, error))
                invalid.append(EtcdServer(name="etcd", endpoints=(), source=path, manifest=manifest, obstacle=obstacle))
    # The kubelet ignores an invalid copy beside a valid manifest.
    return [replace(pod, obstacle=_obstacle(probe, pod, list(pods.values()))) for pod in pods.values()] or invalid


def _describe_pod(probe: Probe, path: str, manifest: str, text: str) -> EtcdServer:
    """The server of the file at `path`, which the kubelet would read as `manifest`. Raises one of PARSE_ERRORS."""
    settings = PodSettings.parse(manifest, without_start_mark(text))
    settings = replace(settings, files={**settings.files, **probe.read_config(settings.config_path)})
    return describe_server(settings, source=path, manifest=manifest, user=settings.user)


def _read_absent_pod(probe: Probe) -> EtcdServer | None:
    """The member whose manifest an operator has moved away or deleted, with that as its obstacle."""
    manifest = f"{probe.text('manifests')}/etcd.yaml"
    files = probe.read(*probe.sections["moved-manifest"])
    # The section has the file's change time, which a move sets. An older copy may have outdated settings.
    for path in sorted(files, key=lambda path: probe.text("moved-manifest", path), reverse=True):
        try:
            pod = _describe_pod(probe, path, manifest, files[path])
        except PARSE_ERRORS:  # another file that mentions etcd's flags
            continue
        # Not back into the directory: if the data was moved too, etcd would start empty.
        command = command_line("mv", path, f"{_outside(manifest)}.stopped")
        obstacle = Problem("manifest-moved", code=REFUSED, path=path, manifest=manifest, command=command)
        return replace(pod, obstacle=obstacle)
    if not probe.has("kubeadm-data"):
        return None
    command = "grep -rlsI -e --listen-peer-urls /etc /root /home /tmp"
    obstacle = Problem("manifest-missing", code=REFUSED, manifest=manifest, command=command)
    return EtcdServer(name="etcd", endpoints=(), source=manifest, manifest=manifest, obstacle=obstacle)


def _obstacle(probe: Probe, pod: EtcdServer, pods: Sequence[EtcdServer]) -> Problem | None:
    """Find why the pod must not be changed: a duplicate manifest, a stopped kubelet, or data that is on no volume."""
    same_member = [other for other in pods if other.data_dir == pod.data_dir or other.has_address(pod.peer_urls)]
    original, *copies = sorted(same_member, key=lambda other: (len(other.manifest), other.manifest))
    if paths := [copy.manifest for copy in copies if copy.source == copy.manifest]:
        command = shlex.join(["mv", *paths, os.path.dirname(_outside(pod.manifest))])
        facts = {"path": original.manifest, "paths": ", ".join(paths), "command": command}
        return Problem("manifest-duplicate", code=REFUSED, **facts)
    state = probe.text("kubelet").split()
    if "LoadState=loaded" in state and "ActiveState=active" not in state:
        return Problem("kubelet-stopped", code=REFUSED, command="systemctl start kubelet")
    return _volume_obstacle(pod)


def _volume_obstacle(pod: EtcdServer) -> Problem | None:
    """Find a data or WAL directory that no volume keeps on the host.

    The host may have a directory with the name of the data directory, but the pod does not see it.
    """
    assert isinstance(pod.settings, PodSettings)
    with suppress(*PARSE_ERRORS):  # without its config file it has no known data directory, which is refused too
        for setting, directory in pod.settings.directories_off_host().items():
            command = command_line("grep", "-nE", f"{setting}|mountPath|path:", pod.source)
            return Problem(
                "data-off-volume", code=REFUSED, path=pod.source, setting=setting, directory=directory, command=command
            )
    return None
