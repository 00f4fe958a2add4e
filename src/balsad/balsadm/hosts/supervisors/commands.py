"""Members that commands stop and start: those of the cluster file, of a container runtime, or of OpenRC.

`CommandSupervisor` runs those commands. They hide the member's settings, so the other functions infer what they
can from environment files, and from the text of the start command and its script.

`host.stop` and `host.start` are the commands; either may be empty. An `EtcdServer` is what is known of a server. With
`settings=None` it says that the stored settings are not known completely.
"""

from __future__ import annotations

import os
import re
import shlex
from dataclasses import replace
from hashlib import sha256
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey, describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.owner_records import record_owner, recorded_owner
from balsad.balsadm.hosts.programs import release_of_service
from balsad.balsadm.hosts.supervisors.interface import LOG_LINES, Scan, ServiceInstaller, Surveyor
from balsad.balsadm.hosts.supervisors.shell import ShellSupervisor
from balsad.balsadm.hosts.supervisors.static_pod.supervisor import KUBEADM_MANIFEST, StaticPodSupervisor
from balsad.balsadm.hosts.supervisors.systemd.supervisor import SystemdSupervisor
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.balsadm.hosts.transport.script import Script, assign, load_script

_ENVIRONMENT_FILES: Final = ("/etc/default/etcd", "/etc/etcd/etcd.conf", "/etc/etcd.env")
_QUESTIONS: Final = load_script(__name__, "commands_probe.sh")
_CONTROL: Final = load_script(__name__, "commands.sh")
_OWN_STOP: Final = load_script(__name__, "commands_stop.sh")
_OWN_START: Final = load_script(__name__, "commands_start.sh")
_STARTS_SERVER: Final = re.compile(r"-(data-dir|config-file)[= ]|ETCD_DATA_DIR")
"""Shows that a command starts the server itself, and does not ask a service manager."""
_CHANGES_USER: Final = re.compile(
    r"(?<![\w.-])(su|sudo|doas|runuser|setpriv|gosu|su-exec|chpst|(s6-)?(setuidgid|applyuidgid)|setuser|chroot|capsh"
    r"|start-stop-daemon|supervise-daemon|daemon|daemonize|systemd-run|docker|podman|nerdctl|bwrap|unshare|nsenter"
    r"|systemctl|service|rc-service|supervisorctl|monit|sv|s6-svc|svc)(?![\w./-])"
)
"""Programs that may run the server as another user."""
_CHANGES_ROOT: Final = re.compile(r"(?<![\w.-])(docker|podman|nerdctl|chroot|bwrap|nsenter)(?![\w./-])")
"""Programs after which a path belongs to another root directory."""
_PROGRAM: Final = re.compile(r"(?<!\S)(/[\w./+-]*/(?:etcd|balsad))[ \t]+[-\\]")
_FLAG: Final = re.compile(r"--([a-z-]+-(?:file|urls))[= ]+([^\s\"'\\]+)")


def read_services(probe: Probe, service: str) -> list[EtcdServer]:
    """Describe the server of a host without a systemd unit; an empty list if nothing shows one.

    The evidence is the first environment file that sets an ETCD_ variable, and an OpenRC service, which also gives the
    commands. An init script cannot be asked for its settings, so they are incomplete.
    """
    files = probe.sections["file"]
    sets_variable = re.compile(r"(?m)^\s*(export\s+)?ETCD_")
    paths = [path for path in _ENVIRONMENT_FILES if sets_variable.search(files.get(path, ""))][:1]
    texts = {path: re.sub(r"(?m)^\s*export\s+", "", files[path]) for path in paths}
    settings = MemberSettings(arguments=("init",), environment_files=tuple(paths), files=texts)
    server = replace(describe_server(settings, source="".join(paths) or service), settings=None)
    if status := probe.text("openrc"):
        sudo = "sudo -n " if probe.text("sudo") else ""
        command = f"{sudo}rc-service {shlex.quote(service.removesuffix('.service'))}"
        is_stopped = "status: stopped" in status
        return [replace(server, unit=service, stop=f"{command} stop", start=f"{command} start", is_stopped=is_stopped)]
    return [server] if paths else []


def read_start_command(host: MemberHost) -> EtcdServer | None:
    """The flags in the cluster file's start command and the script that it runs, where they are unambiguous."""
    pairs = set(_FLAG.findall(_start_text(host)))
    flags = dict(pairs)
    # A value with a variable, or a file with a relative path, cannot be resolved from the text.
    is_literal = all("$" not in value and (name.endswith("-urls") or value.startswith("/")) for name, value in pairs)
    has_conflicting_values = len(flags) < len(pairs)
    if has_conflicting_values or not is_literal or "initial-advertise-peer-urls" not in flags:
        return None
    arguments = ("etcd", f"--name={host.name}", *(f"--{name}={value}" for name, value in flags.items()))
    server = describe_server(MemberSettings(arguments=arguments), source=host.start)
    return replace(server, data_dir=host.data_dir, settings=None)


def release_in_start_command(host: MemberHost) -> Release | None:
    """The release of the server that the start command or its script runs, if it names exactly one by its path."""
    text = _start_text(host)
    if _CHANGES_ROOT.search(text):  # the path is not this host's
        return None
    if len(programs := set(_PROGRAM.findall(text))) == 1:
        return release_of_service(machine_of(host), programs.pop())
    # `python -m balsad` is balsad of an unknown version.
    return Release(version="", balsad="-") if re.search(r" -m balsad\s", text) else None


class CommandSupervisor(ShellSupervisor):
    """Controls a member through `host.stop` and `host.start`. interface.py documents the methods.

    If only one of the two is set, the static pod or the unit does the other half.
    """

    def __init__(self, host: MemberHost, survey: Surveyor) -> None:
        super().__init__(host, survey)
        self._detected = (StaticPodSupervisor if host.manifest else SystemdSupervisor)(host, survey)
        """Supplies the other command if the cluster file has only one."""
        self.runs_image = self._detected.runs_image
        self.retries_forever = self._detected.retries_forever
        self.restarts_quickly = self._detected.restarts_quickly
        self.starts_stored_settings = not host.start

    @classmethod
    def controls(cls, host: MemberHost) -> bool:
        return bool(host.stop or host.start)

    @classmethod
    def questions(cls, host: MemberHost) -> str:
        return _QUESTIONS.call("probe_services", host.service.removesuffix(".service"), *_ENVIRONMENT_FILES)

    @classmethod
    def detect(cls, scan: Scan) -> list[EtcdServer]:
        return [] if any(server.unit for server in scan.found) else read_services(scan.probe, scan.host.service)

    def functions(self) -> Script:
        """Return the shell functions that control the member: the detected ones, overridden by its own commands."""
        host = self.host
        detected = Script() if host.stop and host.start else self._detected.functions()
        return detected + own_functions(host)

    def log(self, lines: int = LOG_LINES) -> list[str]:
        """The output of the last start command, which includes that of a server that it left in the background."""
        if not self.host.start:
            return self._detected.log(lines)
        return self._machine.read(own_functions(self.host).call("start_log", lines), is_live=True).splitlines()

    def start_command(self) -> str:
        host = self.host
        return host.over_ssh(host.start, is_quoted=True) if host.start else self._detected.start_command()

    def restart_command(self) -> str:
        host = self.host
        if not host.start:
            return self._detected.restart_command()
        return host.over_ssh(f"{host.stop} && {host.start}" if host.stop else host.start, is_quoted=True)

    def stop_command(self) -> str:
        host = self.host
        return host.over_ssh(host.stop, is_quoted=True) if host.stop else self._detected.stop_command()

    def installer(self) -> ServiceInstaller | None:
        return None if self.host.start else self._detected.installer()

    def require_upgradable(self, member: Installation) -> None:
        super().require_upgradable(member)
        if self.host.start and not self.runs_image:  # nothing shows that it starts the unit that would be edited
            raise Problem("upgrade-no-unit", code=REFUSED, member=member.name, command=self.host.start)

    def lacks_image(self, image: str, running: EtcdServer | None) -> bool:
        return self._detected.lacks_image(image, running)

    def pull_command(self, image: str) -> str:
        return self._detected.pull_command(image)

    def runs_control_plane(self) -> bool:
        host = replace(self.host, manifest=self.host.manifest or KUBEADM_MANIFEST)
        return StaticPodSupervisor(host, self._survey).runs_control_plane()

    def read_start_command(self) -> EtcdServer | None:
        return read_start_command(self.host)

    def data_user(self, member: Installation, survey: HostSurvey) -> str:
        """Return the user who must own the member's data.

        Without a start command of its own, the base class decides. Otherwise it is the first that applies of: the user
        of the running process; the one in a unit, manifest or container; the ssh user, if the start command changes no
        user; and the user that was recorded when the member last ran.
        """
        if not self.host.start:
            return super().data_user(member, survey)
        if member.running is not None and member.running.user:
            if not _is_defined(member):  # nothing else will show the user once the member has stopped
                record_owner(self.host, member.running.user)
            return member.running.user
        if _is_defined(member):
            return super().data_user(member, survey)
        recorded = recorded_owner(self.host)
        # `sudo_user` is the ssh user's UID:GID if the scripts run through sudo, and is otherwise empty.
        if (survey.sudo_user or recorded) and self._keeps_user(member):
            return survey.sudo_user
        return recorded

    def _keeps_user(self, member: Installation) -> bool:
        """Whether the server runs as the ssh user, because the start command starts it without a change of user."""
        if not self.host.start or _is_defined(member):
            return super()._keeps_user(member)
        text = re.sub(r"(?m)^\s*#.*", "", _start_text(self.host))
        return bool(_STARTS_SERVER.search(text)) and not _CHANGES_USER.search(text)

    @property
    def _machine(self) -> Machine:
        """The host, on which the member's commands run as the ssh user, unless both only call sudo."""
        # With sudo, a start command that was written for the ssh user would run the server as root.
        # Commands that only call sudo are run as root, because their own sudo could not ask for a password.
        is_sudo = all(re.fullmatch(r"sudo [\w@=:,./ -]+", command) for command in (self.host.stop, self.host.start))
        return replace(machine_of(self.host), as_root=is_sudo and self.host.uses_sudo)


def _is_defined(member: Installation) -> bool:
    """Whether a unit, a manifest or a container describes the member's next start."""
    return member.next_start is not None and member.next_start.settings is not None


def _start_text(host: MemberHost) -> str:
    """The start command, and the scripts that it names."""
    scripts = [word for word in host.start.split() if word.startswith("/")]
    texts = machine_of(host).read(_QUESTIONS.call("print_scripts", *scripts)) if scripts else ""
    return f"{host.start}\n{texts}"


def own_functions(host: MemberHost) -> Script:
    """Replaces `stop_etcd` and `start_etcd` with the commands that the host has."""
    if not host.stop and not host.start:
        return Script()
    log_name = f"start-{sha256(os.fsencode(host.data_dir or host.name)).hexdigest()[:12]}.log"
    script = assign(stop_command=host.stop, start_command=host.start, log_name=log_name) + _CONTROL
    stop = _OWN_STOP if host.stop else Script()
    start = _OWN_START if host.start else Script()
    return script + stop + start
