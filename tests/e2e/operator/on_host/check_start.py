"""A unit is refused if and only if real systemd does not restart it."""

from __future__ import annotations

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of, survey_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.host_visits.restarts import find_restarts
from tests.e2e.operator.on_host.this_host import UNIT, install, sh
from tests.kit.waiting import wait_until

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
HOST = MemberHost(name="m1", data_dir="/srv/etcd", is_certain=True)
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


@pytest.mark.parametrize("path", ["/srv/closed/a b/data", "/srv/link"])
@pytest.mark.parametrize("lines", ["", "Group=daemon", "SupplementaryGroups=bin daemon"])
def test_a_path_is_tested_through_its_parents_with_the_groups_of_the_unit(path: str, lines: str) -> None:
    install({UNIT: f"{SERVICE}User=nobody\nExecStartPre=/bin/ls '{path}/'\n{lines}\n"})
    sh("mkdir -p '/srv/closed/a b/data' && chgrp daemon /srv/closed && chmod 750 /srv/closed")
    sh("ln -sfn '/srv/closed/a b/data' /srv/link")

    assert supervisor_of(HOST).denied_paths([path]) == ({} if lines else {"/srv/closed": "directory"})
    assert restarts() == bool(lines)


def test_all_unreadable_files_are_named_even_behind_a_closed_directory() -> None:
    install({UNIT: f"{SERVICE}User=nobody\n"})
    sh("mkdir -p /srv/pki/peer && cd /srv/pki && touch ca 'a key' peer/key && chmod 600 'a key' && chmod 0 peer/key")
    sh("chmod 644 /srv/pki/ca && chmod 700 /srv/pki /srv/pki/peer")

    denied = supervisor_of(HOST).denied_paths(["/srv/pki/ca", "/srv/pki/a key", "/srv/pki/peer/key"])

    directories = dict.fromkeys(("/srv/pki", "/srv/pki/peer"), "directory")
    assert denied == {"/srv/pki/a key": "owner", "/srv/pki/peer/key": "mode", **directories}


@pytest.mark.parametrize(
    ("lines", "cause", "path"),
    [
        ("WorkingDirectory=/srv/gone", "no-directory", "/srv/gone"),
        ("WorkingDirectory=/srv/gone\nExecStartPre=/bin/true", "no-directory", "/srv/gone"),
        ("ExecStartPre=-/bin/ls /srv/gone\nExecStartPre=/bin/false", "failed", "/bin/false"),
        ("ExecStart=\nExecStart=/srv/gone", "no-program", "/srv/gone"),
        ("ExecStart=\nExecStart=/etc/passwd", "not-executable", "/etc/passwd"),
        ("ExecStart=\nExecStart=/srv/start", "no-interpreter", "/bin/sh^M"),
    ],
)
def test_the_path_behind_an_exit_code_of_systemd_is_named(lines: str, cause: str, path: str) -> None:
    install({UNIT: f"{SERVICE}{lines}\n"})
    sh(r"printf '#!/bin/sh\r\n' > /srv/start && chmod +x /srv/start")
    assert not restarts()

    fault = supervisor_of(HOST).state().start_fault

    assert (fault.cause, fault.path) == (cause, path)


def test_a_unit_that_never_finishes_starting_is_reported() -> None:
    install({UNIT: f"{SERVICE}Type=notify\nTimeoutStartSec=0\n"})
    sh("systemctl start --no-block etcd")
    wait_until(lambda: supervisor_of(HOST).state().running)

    assert find_restarts(HOST).cause == "start-pending"


def test_an_invalid_config_file_is_named_with_its_line() -> None:
    install({UNIT: "[Service]\nExecStart=/usr/bin/etcd --config-file /srv/e.yaml\n", "/srv/e.yaml": "name: a\n b: c\n"})

    (obstacle,) = (server.obstacle for server in survey_host(HOST).servers)

    assert (obstacle.id, obstacle.facts["path"], obstacle.facts["line"]) == ("config-file-unparsable", "/srv/e.yaml", 2)
