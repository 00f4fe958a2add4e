"""Commands that restart members check the program that a member will start."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.release import release_of_service
from balsad.balsadm.hosts.settings import MemberSettings
from balsad.balsadm.operations.engine import installed_program
from balsad.balsadm.operations.engine.member_hosts import InspectedMember
from balsad.balsadm.operations.upgrade import next_start
from tests.kit.processes.servers import newest

pytestmark = pytest.mark.slow


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The path that the member's unit starts."""
    files = {"/etcd.service": f"[Service]\nExecStart={tmp_path}/etcd\n"}
    settings = MemberSettings(member="a", files=files, service="etcd.service", unit_paths=tuple(files))
    monkeypatch.setattr(installed_program, "read_settings", lambda host: settings)
    return tmp_path / "etcd"


def outcome(running: str, changes: dict | None = None) -> str:
    """The expected version, or the ID of the refusal."""
    try:
        return next_start.check_next_start(Mock(), changes or {}, InspectedMember(host=MemberHost(name="a")), running)
    except Problem as problem:
        return problem.id


def test_a_missing_program_is_refused(program: Path) -> None:
    assert outcome("3.5.0") == "restart-program-missing"


def test_a_replaced_program_is_accepted_only_within_its_series(program: Path) -> None:
    program.symlink_to(newest("3.6").command[0])

    assert outcome("3.5.0") == "restart-other-series"
    assert outcome("3.6.0").startswith("3.6.")
    assert outcome("3.6.0") != "3.6.0"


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

    assert release_of_service(MemberHost(name="a").machine, str(script)) is None
    assert script.exists()


def test_the_version_of_a_member_that_does_not_respond_is_that_of_its_process(
    program: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program.symlink_to(newest("3.6").command[0])
    # This proxy stands in for the member: it is an etcd process that needs no data.
    command = [newest("3.5").command[0], "gateway", "start", "--listen-addr=127.0.0.1:0", "--endpoints=127.0.0.1:1"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            program.with_name("systemctl").write_text(f"#!/bin/sh\necho {process.pid}\n")
            program.with_name("systemctl").chmod(0o755)
            monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
            with pytest.raises(Problem, match="restart-other-series") as raised:
                installed_program.check_installed_program(Mock(), MemberHost(name="a"))
        finally:
            process.kill()

    assert raised.value.facts["running"].startswith("3.5.")
