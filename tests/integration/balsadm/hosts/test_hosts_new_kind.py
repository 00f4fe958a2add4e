"""A new kind of host is one class and one entry in the list of supervisors."""

import shlex
import sys
import uuid

import pytest

from balsad.balsadm.hosts import detection
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.supervisors.shell import ShellSupervisor
from balsad.balsadm.hosts.transport.script import Script
from tests.kit.hosts.supervisor_contract import check_supervisor
from tests.kit.waiting import wait_until

SCRIPT = Script("""
probe_jobs() { section job "$1/job"; cat "$1/job"; }
start_etcd() {
    if grep -qs . "/proc/$(cat "$unit.pid" || echo none)/cmdline"; then return; fi
    sh -c "exec $(cat "$unit")" < /dev/null > /dev/null 2>&1 &
    echo $! > "$unit.pid"
}
stop_etcd() { if [ -n "$pid" ]; then kill "$pid"; fi; await_exit 'kill it'; }
""")


class JobSupervisor(ShellSupervisor):
    """Runs the command line in a file named `job`. The file's path is the name of the service."""

    directory = ""

    @classmethod
    def controls(cls, host):
        return host.service.endswith("/job")

    @classmethod
    def questions(cls, host):
        return SCRIPT.call("probe_jobs", cls.directory)

    @classmethod
    def detect(cls, scan):
        return [
            describe_server(MemberSettings(arguments=tuple(shlex.split(text))), source=path, unit=path)
            for path, text in scan.probe.sections["job"].items()
        ]

    @classmethod
    def has_started(cls, server, process):
        return server.settings.arguments == process.settings.arguments

    def functions(self):
        return SCRIPT

    def start_command(self):
        return self.host.command_from_here(f"sh {self.host.service}")


@pytest.mark.slow
@pytest.mark.long
def test_a_new_supervisor_is_detected_and_fulfils_the_contract(tmp_path, monkeypatch):
    monkeypatch.setattr(detection, "SUPERVISORS", (JobSupervisor, *detection.SUPERVISORS))
    monkeypatch.setattr(JobSupervisor, "directory", str(tmp_path))
    url = f"unix://job-{uuid.uuid4().hex}:0"
    (tmp_path / "etcd").write_text("import time\ntime.sleep(600)\n")
    flags = ["--name=job", f"--data-dir={tmp_path}/data", f"--initial-advertise-peer-urls={url}"]
    (tmp_path / "job").write_text(shlex.join([sys.executable, f"{tmp_path}/etcd", *flags]))

    host = find_host("job", [url], {"ssh": ""})
    supervisor = detection.supervisor_of(host)
    assert (type(supervisor), host.data_dir) == (JobSupervisor, f"{tmp_path}/data")

    supervisor.start()
    try:
        check_supervisor(host, lambda: wait_until(supervisor.pid, "the job runs"), has_log=False)
    finally:
        supervisor.stop()
