"""Stopping and starting a member with real systemd, as root and through sudo."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import write_file
from balsad.balsadm.hosts.model.installers import Task
from balsad.balsadm.hosts.transport.machine import machine_of
from tests.e2e.operator.on_host.this_host import DROP_IN, ETCD, FLAGS, UNIT, inspect, install, service, sh
from tests.kit.waiting import wait_until

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
PLAIN = service(f"ExecStart={ETCD} {FLAGS} --data-dir=/srv/etcd")


def await_state(units: str, *states: str) -> None:
    wait_until(lambda: sh(f"systemctl is-active {units}", check=False).split() == list(states), f"{units}: {states}")


@pytest.mark.parametrize("action", ["restart", "stop and start", "start by a later command", "undo"])
def test_the_dependents_that_ran_before_run_again(action: str) -> None:
    relations = {"app1": "Requires=etcd", "app2": "BindsTo=app1", "app3": "PartOf=etcd", "app4": "Requires=etcd"}
    text = "[Unit]\n{}.service\nAfter=etcd.service\n[Service]\nExecStart=/bin/sleep infinity\n"
    install(
        {UNIT: PLAIN} | {f"/etc/systemd/system/{app}.service": text.format(line) for app, line in relations.items()}
    )
    sh("systemctl start etcd app1 app2 app3")
    installation = inspect()
    supervisor, names = supervisor_of(installation.host), ["app1.service", "app2.service", "app3.service"]
    assert list(installation.host.dependents) == names

    if action == "restart":
        supervisor.restart()
    elif action == "undo":
        files = installation.stored.edit({"max-wals": "invalid"})
        supervisor.reconfigure(files, "1")
        await_state("etcd app1", "failed", "inactive")
        supervisor.reconfigure(files, "1", undo=True)
    else:
        supervisor.stop()
        assert supervisor.stopped_dependents() == names
        (supervisor if action == "stop and start" else supervisor_of(inspect().host)).start()

    await_state("etcd app1 app2 app3 app4", *["active"] * 4, "inactive")
    assert supervisor.pid() not in ("", installation.running.pid)


@pytest.mark.parametrize("action", ["stop", "restart"])
def test_a_stop_that_hangs_ends_at_the_timeout(action: str) -> None:
    install({UNIT: PLAIN, DROP_IN: service("KillSignal=SIGWINCH", "TimeoutStopSec=infinity")})
    sh("systemctl start etcd")
    installation = inspect()

    getattr(supervisor_of(installation.host), action)(1)

    await_state("etcd", "failed" if action == "stop" else "active")
    assert not os.path.exists(f"/proc/{installation.running.pid}")


def test_the_start_timeout_is_lifted_only_during_the_block() -> None:
    install({UNIT: PLAIN, DROP_IN: service("TimeoutStartSec=7")})
    show = "systemctl show --value -p TimeoutStartUSec etcd"

    with supervisor_of(inspect().host).unlimited_start():
        assert sh(show) == "infinity"
        assert list(inspect().stored.files) == [UNIT, DROP_IN]
    assert sh(show) == "7s"


@pytest.fixture
def deploy(monkeypatch: pytest.MonkeyPatch) -> None:
    """ssh logs in to this host as an ordinary user with the umask 027."""
    login = 'cd /; umask 027; exec setpriv --reuid deploy --regid deploy --clear-groups sh -c "$last"'
    install({UNIT: PLAIN, "/srv/bin/ssh": f'#!/bin/sh\n[ "$1" != -G ] || exit 0\nfor last; do :; done\n{login}\n'})
    sh('id deploy || useradd --user-group deploy; echo "127.0.0.1 $(hostname)" >> /etc/hosts; systemctl start etcd')
    monkeypatch.setenv("PATH", f"/srv/bin:{os.environ['PATH']}")


@pytest.mark.usefixtures("deploy")
def test_missing_permission_is_reported_as_such() -> None:
    assert inspect(ssh="deploy@self").problem.id == "host-permission"
    sh("systemctl stop etcd")
    assert inspect(ssh="deploy@self").problem.id == "host-permission"


@pytest.mark.usefixtures("deploy")
def test_an_ordinary_user_works_through_sudo() -> None:
    install({"/etc/sudoers.d/deploy": "deploy ALL=(ALL) NOPASSWD: ALL\n"})
    host = inspect(ssh="deploy@self").require_control(Task.RESTART)

    supervisor_of(host).stop()
    write_file(machine_of(host), "/etc/etcd/pki/ca.pem", "text", "1")

    await_state("etcd", "inactive")
    assert sh("stat -c '%U %a' /etc/etcd /etc/etcd/pki").split("\n") == ["root 755"] * 2
    assert supervisor_of(host).start_command() == "ssh deploy@self sudo systemctl start etcd"
    supervisor_of(inspect(ssh="deploy@self", stop="true", start="touch /tmp/started").host).start()
    assert Path("/tmp/started").owner() == "deploy"
