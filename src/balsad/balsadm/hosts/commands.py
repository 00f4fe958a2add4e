"""Members that commands stop and start: those of the cluster file, of a container runtime, or of OpenRC."""

from __future__ import annotations

import re
import shlex
from dataclasses import replace
from typing import Final

from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.probe import Probe
from balsad.balsadm.hosts.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.settings import MemberSettings
from balsad.balsadm.hosts.supervisor import ShellSupervisor

_ENVIRONMENT_FILES: Final = ("/etc/default/etcd", "/etc/etcd/etcd.conf", "/etc/etcd.env")
PROBE: Final = f"""show {" ".join(_ENVIRONMENT_FILES)}
if [ ! -d /run/systemd/system ] && command -v rc-service > /dev/null; then
    section openrc
    if [ -e "/etc/init.d/${{service%.service}}" ]; then rc-service "${{service%.service}}" status 2>&1; fi
fi"""
# Not in the script's directory: it is removed, and an etcd that was started in it would have no working directory.
_STOP: Final = """stop_etcd() {{
    (cd / && timeout "$wait_s" sh -ec {command}) || {{
        code=$?
        case $code in 124 | 143) echo "the stop command did not finish within $wait_s s" >&2 ;; esac
        exit $code
    }}
    await_exit 'check the stop command'
}}"""
_FLAG: Final = re.compile(r"--([a-z-]+-(?:file|urls))[= ]+([^\s\"'\\]+)")
_SCRIPTS: Final = (
    'for f in {paths}; do if [ -f "$f" ]; then grep -I -e -file -e -urls "$f" | head -c 65536; fi; done; true'
)
_START: Final = "start_etcd() (\ncd /\n{command}\n)"


def read_services(probe: Probe, service: str) -> list[EtcdServer]:
    """The server of a host without a unit. An init script cannot be asked for its settings, so they are incomplete."""
    files = probe.sections["file"]
    paths = [path for path in _ENVIRONMENT_FILES if re.search(r"(?m)^\s*(export\s+)?ETCD_", files.get(path, ""))][:1]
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
    scripts = [word for word in host.start.split() if word.startswith("/")]
    text = host.start + "\n" + (host.machine.run(_SCRIPTS.format(paths=shlex.join(scripts))) if scripts else "")
    pairs = set(_FLAG.findall(text))
    flags = dict(pairs)
    is_literal = all("$" not in value and (name.endswith("-urls") or value.startswith("/")) for name, value in pairs)
    if len(flags) < len(pairs) or not is_literal or "initial-advertise-peer-urls" not in flags:
        return None
    arguments = ("etcd", f"--name={host.name}", *(f"--{name}={value}" for name, value in flags.items()))
    server = describe_server(MemberSettings(arguments=arguments), source=host.start)
    return replace(server, data_dir=host.data_dir, settings=None)


class CommandSupervisor(ShellSupervisor):
    def __init__(self, host: MemberHost, detected: ShellSupervisor) -> None:
        """`detected` supplies the other command if the cluster file has only one."""
        super().__init__(host)
        self._detected = detected

    def functions(self) -> str:
        host = self.host
        parts = [] if host.stop and host.start else [self._detected.functions()]
        return "\n".join([*parts, own_functions(host), "restart_etcd() { stop_etcd; start_etcd; }"])

    def _run(self, script: str) -> None:
        # With sudo, a start command that was written for the ssh user would run the server as root.
        replace(self.host.machine, as_root=False).run(script)


def own_functions(host: MemberHost) -> str:
    stop = _STOP.format(command=shlex.quote(host.stop)) if host.stop else ""
    start = _START.format(command=host.start) if host.start else ""
    return f"{stop}\n{start}"
