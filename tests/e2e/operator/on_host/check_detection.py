"""The host model and the script of `--print` find the directory that the real etcd uses, or refuse."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.host_script import script
from balsad.balsadm.hosts.inspection import installed_release
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Task
from tests.e2e.operator.on_host.this_host import (
    CLIENT,
    CONFIG,
    DROP_IN,
    ETCD,
    FLAGS,
    MANIFEST,
    PEER,
    UNIT,
    VARIABLES,
    inspect,
    install,
    service,
    sh,
)
from tests.kit.waiting import wait_until

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
ENV = "/etc/default/etcd"
DEBIAN = service(
    "Environment=DAEMON_ARGS= ETCD_NAME=%H ETCD_DATA_DIR=/srv/unused",
    "EnvironmentFile=-/etc/default/%p",
    f"ExecStart={ETCD} $DAEMON_ARGS",
)
PLAIN = service(f"ExecStart={ETCD} {FLAGS} --data-dir /srv/etcd")
WITH_DATA = f"{VARIABLES}ETCD_DATA_DIR=/srv/etcd\n"
POD = f"""spec:
  containers:
  - command:
    - etcd
    - --name=m1
    - --data-dir=/var/lib/etcd
    - --initial-advertise-peer-urls={PEER}
    volumeMounts:
    - mountPath: /var/lib/etcd
      name: data
  volumes:
  - hostPath:
      path: /srv/pod
    name: data
"""


def with_file(command: str, variables: str = WITH_DATA) -> dict[str, str]:
    return {UNIT: service(f"EnvironmentFile={ENV}", f"ExecStart={command}"), ENV: variables}


CASES = {
    "debian": {UNIT: DEBIAN, ENV: WITH_DATA},
    "spaces-and-export": {UNIT: DEBIAN, ENV: f"{VARIABLES}ETCD_DATA_DIR = '/srv/etcd'\nexport ETCD_DATA_DIR=/srv/x\n"},
    "arguments-in-variable": with_file(f"{ETCD} $ARGS", f'ARGS="{FLAGS} \\\n --data-dir /srv/etcd --max-wals=3"\n'),
    "specifier": {UNIT: service(f"ExecStart={ETCD} {FLAGS} \\\n# --data-dir=/srv/x \\\n --data-dir=/srv/%p")},
    "overridden-command": {UNIT: PLAIN.replace("/srv/etcd", "/srv/x"), DROP_IN: "[Service]\nExecStart=\n" + PLAIN},
    "reset-files": {
        UNIT: DEBIAN,
        ENV: VARIABLES,
        DROP_IN: service("EnvironmentFile=", *(f"Environment={line}" for line in WITH_DATA.split())),
    },
    "wildcard": {
        UNIT: service("EnvironmentFile=/etc/etcd/*.env", f"ExecStart={ETCD}"),
        "/etc/etcd/1.env": f"{VARIABLES}ETCD_DATA_DIR=/srv/x",
        "/etc/etcd/2.env": "ETCD_DATA_DIR=/srv/etcd\r\n",
    },
    "shell": with_file(f'/bin/bash -c "GOMAXPROCS=$(nproc) {ETCD}"'),
    "shell-with-flags": with_file(f'/bin/sh -c "exec {ETCD} --data-dir=\\"${{D}}\\""', f"{VARIABLES}D=/srv/etcd\n"),
    "launcher": with_file(f"/usr/bin/nice -n 1 {ETCD}"),
    "config-file": with_file(ETCD, "ETCD_CONFIG_FILE=/etc/etcd/conf\nETCD_DATA_DIR=/srv/x\n")
    | {"/etc/etcd/conf": f'{CONFIG}data-dir: "/srv/etcd"  # moved\n'},
}
BEYOND_THE_SCRIPT = {
    "space-in-path": {UNIT: PLAIN.replace("/srv/etcd", '"/srv/etcd 1"')},
    "default-directory": {UNIT: service("WorkingDirectory=/srv", f"ExecStart={ETCD} {FLAGS}")},
}
HIDDEN = {
    "unconfigured": {UNIT: DEBIAN.replace("%H", "m1")},
    "undefined-variable": {UNIT: PLAIN.replace("/srv/etcd", "${BASE}/etcd")},
    "start-script": with_file("/srv/etcd")
    | {"/srv/etcd": f"#!/bin/sh\ntouch /srv/ran\nETCD_DATA_DIR=/srv/own exec {ETCD}\n"},
    "container": with_file(f"/usr/bin/docker run --env-file {ENV} -v volume:/srv/etcd image etcd"),
}


def run_script(verb: str, url: str = PEER) -> subprocess.CompletedProcess[str]:
    Path("/tmp/m1.sh").write_text(script(MemberHost(name="m1", peer_urls=(url,)), "now"))
    return subprocess.run(["sh", "/tmp/m1.sh", verb], capture_output=True, text=True)


@pytest.mark.parametrize("name", CASES | BEYOND_THE_SCRIPT)
def test_the_directory_that_etcd_opens_is_found_and_an_edit_takes_effect(name: str) -> None:
    install((CASES | BEYOND_THE_SCRIPT)[name])
    stopped = inspect()
    host = stopped.require_control(Task.RESTART)

    supervisor_of(host).reconfigure(
        stopped.require_stored().edit({"quota-backend-bytes": "999999", "max-wals": None}), "1"
    )
    sh("systemctl start etcd")

    assert "etcd_server_quota_backend_bytes 999999\n" in sh(f"curl -s {CLIENT}/metrics")
    assert sh("find /srv -name db") == f"{host.data_dir}/member/snap/db"
    running = inspect()
    assert (running.require_control(Task.RESTART).data_dir, running.running.pid) == (host.data_dir, sh("pgrep -x etcd"))
    assert (running.unapplied_settings(), running.running.flags.get("max-wals")) == ([], None)
    assert installed_release(running).series == (3, 6)

    done = [run_script(verb) for verb in ("stop", "retire")]
    assert [run.returncode for run in done] == ([0, 0] if name in CASES else [1, 1]), done
    assert os.path.isdir(f"{host.data_dir}/member.now") == (name in CASES)


@pytest.mark.parametrize("name", HIDDEN)
def test_a_directory_without_evidence_is_refused(name: str) -> None:
    install(HIDDEN[name])

    installation = inspect()
    installed_release(installation)

    assert (installation.problem.id, installation.problem.code) == ("no-data-dir", REFUSED)
    assert run_script("stop").returncode == 1
    assert not os.path.exists("/srv/ran")


def test_an_alias_does_not_change_the_specifiers_of_a_stopped_unit() -> None:
    install({"/lib/systemd/system/etcd.service": f"{DEBIAN}[Install]\nAlias=etcd2.service\n", ENV: WITH_DATA})
    sh("systemctl enable etcd")

    assert inspect().require_control(Task.RESTORE).data_dir == "/srv/etcd"


def test_the_volume_of_a_removed_container_is_found_in_its_unit() -> None:
    install(with_file(f"/usr/bin/docker run --rm --name e --env-file {ENV} -v /srv/x:/srv/etcd:z image etcd"))

    host = inspect().require_control(Task.RESTORE)

    assert (host.service, host.data_dir) == ("etcd.service", "/srv/x")


def test_the_cluster_file_or_the_process_supplies_what_a_script_hides() -> None:
    install(HIDDEN["start-script"])
    assert inspect(data_dir="/srv/own").require_control(Task.RESTART).service == "etcd.service"

    sh("systemctl start etcd")
    assert inspect().require_control(Task.RESTART).data_dir == "/srv/own"
    assert inspect(data_dir="/srv/other").problem.id == "data-dir-differs"
    assert inspect("http://10.0.0.31:1", data_dir="/srv/other").problem.id == "no-service"  # another member's unit


@pytest.mark.parametrize(("name", "path"), [("debian", ENV), ("config-file", "/etc/etcd/conf")])
def test_a_member_that_would_restart_with_other_data_is_refused(name: str, path: str) -> None:
    install(CASES[name])
    sh(f"systemctl start etcd && sed -i s,/srv/etcd,/srv/new, {path}")

    assert inspect().problem.id == "data-dir-differs"


def test_an_unloaded_edit_is_refused_with_a_command_that_helps() -> None:
    install({UNIT: PLAIN})
    sh(f"systemctl start etcd && sed -i 's/--data-dir/--max-wals=3 &/' {UNIT}")

    sh(inspect().problem.facts["command"])

    assert (inspect().problem, inspect().unapplied_settings()) == (None, ["max-wals"])


def test_the_wal_identifies_a_member_whose_settings_have_another_address() -> None:
    install({"/etc/systemd/system/etcd@.service": PLAIN.replace("/srv/etcd", "/srv/%i")})
    sh("systemctl start etcd@a")
    header = json.loads(sh(f"curl -s -d '{{}}' {CLIENT}/v3/maintenance/status"))["header"]
    sh("systemctl kill -s KILL etcd@a")
    wait_until(lambda: not sh("pgrep -x etcd", check=False), "etcd exits")

    host = inspect("http://10.0.0.31:1", f"{int(header['member_id']):x}").require_control(Task.RESTART)

    assert (host.service, host.data_dir, host.is_stopped) == ("etcd@a.service", "/srv/a", False)
    assert inspect("http://10.0.0.31:1", "abc").problem.id == "data-of-others"


def test_a_pod_and_a_unit_with_the_same_member_name_are_told_apart() -> None:
    other = PEER.replace("2380", "2382")
    install({MANIFEST: POD, UNIT: PLAIN.replace(PEER, other)})
    sh("systemctl start etcd")

    assert [(item.host.manifest, item.host.data_dir) for item in (inspect(), inspect(other))] == [
        (MANIFEST, "/srv/pod"),
        ("", "/srv/etcd"),
    ]
    assert run_script("stop", "http://10.0.0.31:1").returncode == 1
    assert run_script("stop").returncode == 0
    assert (os.path.exists(MANIFEST), sh("systemctl is-active etcd")) == (False, "active")
    assert inspect().host.manifest == MANIFEST


def test_a_copy_of_the_manifest_is_refused_with_a_command_that_helps() -> None:
    install({MANIFEST: POD, f"{MANIFEST}.bak": POD, "/etc/kubernetes/manifests/.hidden": POD})
    assert run_script("stop").returncode == 1

    sh(inspect().problem.facts["command"])

    assert inspect().require_control(Task.RESTART).manifest == MANIFEST


def test_a_manifest_that_cannot_be_parsed_is_named_with_its_line() -> None:
    install({MANIFEST: "spec:\n  containers:\n  - command:\n    - etcd\n   - --name=m1\n"})

    problem = inspect().problem

    assert (problem.id, problem.facts["path"], problem.facts["line"]) == ("manifest-unparsable", MANIFEST, 5)


def test_the_reset_of_k3s_has_the_settings_of_its_unit_but_no_secret() -> None:
    unit = "/etc/systemd/system/k3s-edge.service"
    flags = "--node-name edge --token secret --server https://localhost:6443 -d /srv/k3s --node-label 'a=b c' --debug"
    install(
        {unit: f"[Service]\nEnvironmentFile=-{unit}.env\nExecStart=/bin/true server {flags}\n", f"{unit}.env": "A=b"}
    )

    with pytest.raises(Problem) as raised:
        inspect().require_control(Task.RECOVER_QUORUM)

    command = "/bin/true server --node-name=edge -d=/srv/k3s '--node-label=a=b c' --debug --cluster-reset"
    assert raised.value.facts["reset"] == f"(set -a; . {unit}.env; unset K3S_URL RKE2_URL; {command})"
    assert inspect().host_with_data().data_dir == "/srv/k3s/server/db/etcd"
    assert raised.value.facts["unit"] == "k3s-edge"


@pytest.mark.parametrize("distribution", ["k3s", "rke2"])
def test_a_distribution_is_recognized_before_an_unused_unit(distribution: str) -> None:
    install({UNIT: PLAIN, f"/var/lib/rancher/{distribution}/server/token": ""})

    with pytest.raises(Problem) as raised:
        inspect().require_control(Task.RESTORE)

    assert (raised.value.id, raised.value.facts["installer"]) == ("rancher-restore", distribution)
    assert run_script("stop").returncode == 1
    sh("systemctl start etcd")  # now it is the distribution's external datastore
    assert inspect().require_control(Task.RESTORE).data_dir == "/srv/etcd"


def test_a_moved_manifest_is_found_and_handed_over() -> None:
    install({"/etc/kubernetes/paused/etcd.yaml": POD})
    problem = inspect().problem
    assert problem.id == "manifest-moved"

    sh(problem.facts["command"])

    assert inspect().require_control(Task.RESTART).manifest == MANIFEST


def test_a_data_directory_on_no_volume_is_refused() -> None:
    install({MANIFEST: POD.replace("--data-dir=/var/lib/etcd", "--data-dir=/var/lib/etcd-restored")})

    assert inspect().problem.id == "data-off-volume"
    assert run_script("stop").returncode == 1
