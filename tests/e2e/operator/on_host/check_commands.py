"""What `doctor` and the planners report about a real host."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rejoining import require_rejoins
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.membership.addresses import readdressed
from balsad.balsadm.operations.membership.program import require_installable
from tests.e2e.operator.on_host.this_host import (
    CLIENT,
    CONFIG,
    DROP_IN,
    ETCD,
    FLAGS,
    PEER,
    UNIT,
    VARIABLES,
    inspect,
    install,
    service,
    sh,
)

pytest_plugins = ["tests.e2e.operator.on_host.this_host"]
COMMAND = f"{ETCD} {FLAGS} --data-dir=/srv/etcd"


def balsadm(arguments: str) -> dict:
    program = f"BALSAD_STATE_DIR=/srv/state {sys.executable} -c 'from balsad.balsadm.cli import main; main()'"
    return json.loads(sh(f"{program} --endpoints={CLIENT} -w json {arguments}", check=False))


def test_doctor_reports_what_would_block_a_repair() -> None:
    install({UNIT: service(f"ExecStart={COMMAND}")})
    sh("systemctl start etcd")
    assert balsadm("doctor repair-blocked")["code"] == 0

    Path(UNIT).write_text(service(f"ExecStart={COMMAND} --max-wals=many"))
    (finding,) = balsadm("doctor repair-blocked")["findings"]
    assert finding["facts"]["problem"] == "unit-not-reloaded"

    sh(finding["remedy"])
    findings = {finding["id"]: finding for finding in balsadm("doctor")["findings"]}
    assert findings["repair-blocked"]["facts"]["problem"] == "restart-settings-invalid"


def test_doctor_names_the_flags_that_a_config_file_overrides() -> None:
    start = f"ExecStart={ETCD} --config-file=/srv/conf --data-dir=/srv/etcd --max-wals=9"
    install({UNIT: service(start), "/srv/conf": f"{CONFIG}data-dir: /srv/etcd\n"})
    sh("systemctl start etcd")

    report = balsadm("doctor flags-ignored")

    assert (report["code"], [finding["facts"]["flags"] for finding in report["findings"]]) == (0, ["--max-wals"])


def test_the_upgrade_check_reads_the_process_of_a_start_script() -> None:
    script = f"#!/bin/sh\necho >> /srv/runs\nexec {COMMAND} --experimental-corrupt-check-time=5m\n"
    install({UNIT: service("ExecStart=/srv/start"), "/srv/start": script})
    sh("systemctl start etcd")

    (finding,) = balsadm("upgrade --check --to 3.7")["findings"]

    assert (finding["id"], finding["facts"]["name"]) == ("upgrade-setting-removed", "experimental-corrupt-check-time")
    assert Path("/srv/runs").read_text() == "\n"


def test_a_member_gets_the_new_name_that_a_repair_gives_it() -> None:
    install({UNIT: service(f"ExecStart={COMMAND}")})
    sh("systemctl start etcd && systemctl stop etcd")

    report = balsadm(f"recover quorum --members new={PEER} --yes --command-timeout=2s")

    assert report["code"] == 0, report
    (member,) = json.loads(sh(f"curl -s -d '{{}}' {CLIENT}/v3/cluster/member/list"))["members"]
    assert member["name"] == "new"


@pytest.mark.parametrize(("option", "expected"), [("noexec", "unusable"), ("ro", "unusable"), ("size=1m", "full")])
def test_a_program_directory_that_cannot_work_is_refused(option: str, expected: str, tmp_path: Path) -> None:
    host = MemberHost(name="m1", program_dir=f"{tmp_path}/new")
    require_installable(host, ETCD)
    sh(f"mount -t tmpfs -o {option} tmpfs {tmp_path}")
    try:
        with pytest.raises(Problem, match=f"program-dir-{expected}"):
            require_installable(host, ETCD)
    finally:
        sh(f"umount {tmp_path}")


def test_a_new_member_serves_in_the_client_network_of_its_model() -> None:
    sh("ip address add 10.0.1.31/24 dev near-m1")
    model = dict.fromkeys(("initial-advertise-peer-urls", "listen-peer-urls"), "http://10.0.0.30:2380")
    model |= dict.fromkeys(("advertise-client-urls", "listen-client-urls"), "http://10.0.1.30:2379")

    changes = readdressed(model, [PEER], Machine("", "m1"), is_new_host=True)

    assert changes == {name: url.replace(".30:", ".31:") for name, url in model.items()}


def refusal(arguments: str) -> str:
    pid, report = sh("pgrep -x etcd"), balsadm(f"{arguments} --yes")
    assert (report["code"], sh("pgrep -x etcd")) == (3, pid), report
    return report["findings"][-1]["id"]


def test_a_member_that_would_not_return_is_not_stopped() -> None:
    install({UNIT: service(f"ExecStart={COMMAND}")})
    sh("systemctl start etcd")

    install({DROP_IN: service("EnvironmentFile=/srv/gone")})
    assert refusal("restart") == refusal("recover reset") == "unit-cannot-start"
    assert balsadm("doctor repair-blocked")["findings"][0]["facts"]["problem"] == "unit-cannot-start"

    install({DROP_IN: service("Environment=ETCD_FORCE_NEW_CLUSTER=true")})
    assert refusal("restart") == "forces-new-cluster"
    assert balsadm("restart --unset force-new-cluster --observe 0 --yes")["code"] == 0

    sh("mount --bind /srv/etcd/member/wal /srv/etcd/member/wal")
    try:
        assert refusal("recover reset") == "data-unmovable"
    finally:
        sh("umount -l /srv/etcd/member/wal")


def test_an_edited_address_is_refused_while_the_old_one_is_in_use() -> None:
    config, new = f"{CONFIG}data-dir: /srv/etcd\n", CLIENT.replace("2379", "2479")
    install({UNIT: service(f"ExecStart={ETCD} --config-file=/srv/conf"), "/srv/conf": config})
    sh("systemctl start etcd")
    member = inspect()

    for url in (f"{new},{CLIENT}", "http://0.0.0.0:2379"):
        require_rejoins(member, {"listen-client-urls": url}, [CLIENT])
    require_rejoins(member, {"advertise-client-urls": new}, [new])  # a proxy
    for name in ("listen-client-urls", "listen-peer-urls"):
        for url in (new, "http://127.0.0.1:2379", None):
            with pytest.raises(Problem, match="listener-dropped"):
                require_rejoins(member, {name: url}, [])

    install({"/srv/conf": config.replace(CLIENT, new)})
    assert refusal("restart") == "listener-dropped"
    require_rejoins(inspect(), {}, [new])


@pytest.mark.parametrize(
    ("directive", "script", "is_editable"),
    [
        ("", f"exec {COMMAND}", False),
        ("", f'exec {COMMAND} "$@"', True),
        ("", f'exec {ETCD} --config-file=/srv/conf "$@"', False),
        ("", f'export ETCD_QUOTA_BACKEND_BYTES=0; exec {COMMAND} "$@"', False),
        ("EnvironmentFile=/srv/env", f"exec {ETCD}", True),
        ("EnvironmentFile=/srv/env", f"ETCD_QUOTA_BACKEND_BYTES=0 exec {ETCD}", False),
    ],
)
def test_a_setting_is_changed_only_if_the_start_script_passes_it_on(directive, script, is_editable) -> None:
    files = {
        "/srv/start": f"#!/bin/sh\n{script}\n",
        "/srv/conf": f"{CONFIG}data-dir: /srv/etcd\n",
        "/srv/env": f"{VARIABLES}ETCD_DATA_DIR=/srv/etcd\nETCD_QUOTA_BACKEND_BYTES=0\n",
    }
    install({UNIT: service(directive, "ExecStart=/srv/start"), **files})
    sh("systemctl start etcd")
    member, changes = inspect(), {"quota-backend-bytes": "999999"}

    if is_editable:
        supervisor_of(member.host).reconfigure(member.require_stored().edit(changes), "1")
        assert "quota_backend_bytes 999999\n" in sh(f"systemctl start etcd && curl -s {CLIENT}/metrics")
    else:
        with pytest.raises(Problem, match="settings-behind-wrapper"):
            member.require_stored().edit(changes)
