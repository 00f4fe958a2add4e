"""A unit is refused if and only if real systemd does not restart it."""

from __future__ import annotations

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from tests.e2e.operator.on_host.this_host import UNIT, install, sh

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
HOST = MemberHost(name="m1", data_dir="/srv/etcd")
SERVICE = "[Service]\nType=exec\nExecStart=/bin/sleep infinity\n"
BLOCKING = [
    "EnvironmentFile=/srv/gone",
    "EnvironmentFile=/srv/*.env",
    "ExecStartPre=/srv/gone a",
    "ExecStartPost=/etc/passwd",
    "WorkingDirectory=/srv/gone",
    "ReadWritePaths=/srv/gone",
    "User=gone",
    "Group=gone",
    "[Unit]\nRefuseManualStart=yes",
    "[Unit]\nRefuseManualStop=yes",
    "[Unit]\nRequires=gone.service",
    "[Unit]\nConditionPathExists=/srv/gone",
    "[Unit]\nConditionHost=|gone",
    "[Unit]\nAssertPathIsMountPoint=/srv/etcd",
]
HARMLESS = [
    "EnvironmentFile=-/srv/gone\nEnvironmentFile=/etc/os-rel*\nWorkingDirectory=-/srv/gone\nReadWritePaths=-/srv/gone",
    "ExecStartPre=-/srv/gone\nExecStartPre=true\nUser=nobody",
    "DynamicUser=yes\nUser=dynamic\nStateDirectory=dynamic\nWorkingDirectory=/var/lib/dynamic",
    "[Unit]\nConditionPathExists=/srv/gone\nConditionHost=\nWants=gone.service",
    "[Unit]\nConditionPathExists=|/srv/gone\nConditionPathExists=|/etc\nAssertPathExists=/etc/systemd/system/%n",
]


def restarts() -> bool:
    return sh("systemctl restart etcd && systemctl is-active etcd", check=False) == "active"


@pytest.mark.parametrize("lines", BLOCKING)
def test_a_directive_that_prevents_the_start_is_named(lines: str) -> None:
    install({UNIT: f"{SERVICE}{lines}\n"})

    with pytest.raises(Problem, match="unit-cannot-start") as raised:
        supervisor_of(HOST).require_startable()

    assert raised.value.facts["directives"] in lines.split()
    assert not restarts()


@pytest.mark.parametrize("lines", HARMLESS)
def test_other_directives_are_accepted(lines: str) -> None:
    install({UNIT: f"{SERVICE}{lines}\n"})

    supervisor_of(HOST).require_startable()

    assert restarts()


def test_a_unit_may_require_the_data_that_a_repair_restores() -> None:
    install({UNIT: f"{SERVICE}WorkingDirectory=/srv/etcd\n[Unit]\nConditionPathExists=/srv/etcd/member/snap\n"})

    supervisor_of(HOST).require_startable()

    sh("mkdir -p /srv/etcd/member/snap")
    assert restarts()


def test_a_transient_unit_is_refused() -> None:
    sh("systemctl daemon-reload && systemd-run -u etcd sleep infinity")

    with pytest.raises(Problem, match="unit-transient"):
        supervisor_of(HOST).require_startable()

    sh("systemctl stop etcd")
    assert not restarts()
