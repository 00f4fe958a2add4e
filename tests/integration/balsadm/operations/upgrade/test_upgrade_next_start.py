"""Commands that restart members check the program that a member will start."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts import installed_program
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.programs import release_of_service
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.operations.engine.host_checks import check_host
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.upgrade import next_start
from tests.kit.hosts.described import described_hosts
from tests.kit.processes.servers import newest

pytestmark = pytest.mark.slow
HOST = MemberHost(name="a", data_dir="/data")


def unit_of(program: Path, pid: str = "") -> EtcdServer:
    return describe_server(MemberSettings(arguments=(str(program), "--data-dir=/data")), unit="etcd.service", pid=pid)


@pytest.fixture
def program(tmp_path: Path) -> Iterator[Path]:
    """The path that the member's unit starts."""
    with described_hosts(unit_of(tmp_path / "etcd")):
        yield tmp_path / "etcd"


def outcome(running: str, changes: dict | None = None) -> str:
    """The expected version, or the ID of the refusal."""
    try:
        return next_start.check_next_start(Mock(), changes or {}, Installation(host=HOST), running)
    except Problem as problem:
        return problem.id


def test_a_missing_program_is_refused(program: Path) -> None:
    assert outcome("3.5.0") == "restart-program-missing"


def test_a_replaced_program_is_accepted_only_within_its_series(program: Path) -> None:
    program.symlink_to(newest("3.6").command[0])

    assert outcome("3.5.0") == "restart-other-series"
    assert outcome("3.6.0").startswith("3.6.")
    assert outcome("3.6.0") != "3.6.0"


def check_rebuilt(**versions: str) -> Finding | None:
    intent = Intent(hosts=(HOST,), joined=(KnownMember(name=HOST.name),), is_new_cluster=True, **versions)
    return check_host(HOST, intent, ())


def test_a_new_cluster_warns_of_a_stopped_member_with_a_newer_program(program: Path) -> None:
    program.symlink_to(newest("3.6").command[0])

    assert check_rebuilt(data_version="3.0", former_version="3.5").id == "starts-newer-series"
    assert check_rebuilt(data_version="3.0", former_version="3.6") is None
    assert check_rebuilt(data_version="3.0") is None


def test_a_setting_of_another_release_is_refused(program: Path) -> None:
    program.symlink_to(newest("3.5").command[0])

    assert outcome("3.5.0", {"feature-gates": "InitialCorruptCheck=true"}) == "setting-unsupported"


def test_a_start_script_is_not_run(program: Path) -> None:
    program.write_text(f"#!/bin/sh\nrm {program}\n")
    program.chmod(0o755)

    assert outcome("3.5.0") == "3.5.0"
    assert program.exists()


def test_an_upgrade_check_does_not_run_a_start_script(tmp_path: Path) -> None:
    script = tmp_path / "start-etcd.sh"
    script.write_text(f"#!/bin/sh\nrm {script}\n")
    script.chmod(0o755)

    assert release_of_service(machine_of(HOST), str(script)) is None
    assert script.exists()


def test_the_version_of_a_member_that_does_not_respond_is_that_of_its_process(program: Path) -> None:
    program.symlink_to(newest("3.6").command[0])
    # This proxy stands in for the member: it is an etcd process that needs no data.
    command = [newest("3.5").command[0], "gateway", "start", "--listen-addr=127.0.0.1:0", "--endpoints=127.0.0.1:1"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            servers = (unit_of(program, str(process.pid)), unit_of(program))
            with described_hosts(*servers), pytest.raises(Problem, match="restart-other-series") as raised:
                installed_program.check_installed_program(Mock(), HOST)
            with described_hosts(*servers):
                with pytest.raises(Problem, match="program-too-new"):
                    check_rebuilt(data_version="3.0", former_version="3.5")
                assert check_rebuilt(data_version="3.6.0", former_version="3.6") is None
        finally:
            process.kill()

    assert raised.value.facts["running"].startswith("3.5.")
