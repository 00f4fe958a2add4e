"""`balsadm restart` refuses settings with which a member would not start, and accepts all others."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.release import Release
from balsad.balsadm.hosts.model.servers import EtcdServer, describe_server
from balsad.balsadm.hosts.supervisors.systemd.supervisor import parse_environment
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.operations.upgrade import stored_settings
from tests.kit.processes.servers import newest

pytestmark = pytest.mark.slow
Check = Callable[..., Problem | None]
UNIT, CONFIG = "/etcd.service", "/etcd.yaml"
HTTPS = "--listen-client-urls=https://127.0.0.1:2379"


@pytest.fixture(params=["etcd", "balsad"])
def check(request: pytest.FixtureRequest, tmp_path: Path) -> Check:
    """Returns the refusal for a unit with these arguments and directives, if there is one."""
    program = tmp_path / "etcd"
    if request.param == "etcd":
        program.symlink_to(newest("3.6").command[0])
    else:
        program.write_text("#!/usr/bin/python3\nfrom balsad.main import main\n")
    release = Release(version="3.6.0", balsad="-" if request.param == "balsad" else "")
    server = EtcdServer(name="a", endpoints=(), pid=str(os.getpid()))

    def run(arguments: str, directives: str = "", config=None, changes: dict | None = None, is_running=True):
        files = {UNIT: f"[Service]\n{directives}\nExecStart={program} {arguments}\n".replace("TMP", str(tmp_path))}
        files |= {} if config is None else {CONFIG: config}
        environment = parse_environment(directives.partition("Environment=")[2])
        settings = UnitSettings(files=files, service="etcd.service", unit_paths=(UNIT,), environment=environment)
        running = server if is_running else None
        member = Installation(host=MemberHost(name="a"), running=running, next_start=describe_server(settings))
        try:
            stored_settings.check_stored_settings(member, changes or {}, release)
        except Problem as problem:
            assert problem.code == REFUSED
            return problem
        return None

    (tmp_path / "data" / "member").mkdir(parents=True)
    return run


@pytest.mark.parametrize(
    ("arguments", "directives", "culprit"),
    [
        ("--snapshot-cuont=5", "", "snapshot-cuont"),
        ("--quota-backend-bytes 8GB", "", "8GB"),
        ("--client-cert-auth true", "", "--client-cert-auth=true"),
        ("--name=a stray", "", "stray"),
        ("--heartbeat-interval=500", "", "election-timeout"),
        ("--log-level=verbose", "", "verbose"),
        ("--listen-peer-urls=http://etcd01:2380", "", "etcd01"),
        ("", "Environment=ETCD_SNAPSHOT_COUNT=many", "ETCD_SNAPSHOT_COUNT"),
        ("--name=a", "Environment=ETCD_NAME=a", "ETCD_NAME"),
    ],
)
def test_an_invalid_unit_is_refused(check: Check, arguments: str, directives: str, culprit: str) -> None:
    problem = check(arguments, directives)

    assert (problem.id, problem.facts["paths"]) == ("restart-settings-invalid", UNIT)
    assert culprit in problem.facts["reason"]


@pytest.mark.parametrize(
    ("config", "culprit"),
    [
        ("name: a\n  data-dir: /data\n", "line 2"),
        ("client-transport-security:\n\tauto-tls: true\n", "line 2"),
        ("snapshot-count: many\n", "snapshot-count"),
        ("election-timeout: 100\n", "election-timeout"),
    ],
)
def test_an_invalid_config_file_is_refused(check: Check, config: str, culprit: str) -> None:
    problem = check(f"--config-file={CONFIG}", config=config)

    assert (problem.id, problem.facts["paths"]) == ("restart-settings-invalid", CONFIG)
    assert culprit in problem.facts["reason"]


@pytest.mark.parametrize("name", ["config-file", "data-dir", "cert-file"])
def test_a_missing_path_is_refused(check: Check, name: str) -> None:
    problem = check(f"{HTTPS} --{name}=TMP/missing")

    assert (problem.id, problem.facts["name"]) == ("restart-path-missing", name)


@pytest.mark.parametrize(
    ("arguments", "directives"),
    [
        (f"--name a --data-dir TMP/data {HTTPS} --cert-file=TMP/etcd --client-cert-auth --max-wals 3", ""),
        ("--heartbeat-interval=500", "Environment=ETCD_ELECTION_TIMEOUT=5000"),
        ("--listen-peer-urls=http://%H:2380 --data-dir=%S/etcd --max-wals ${WALS} $ARGS", ""),
        ("--cert-file=TMP/unused", "Environment=ETCD_UNKNOWN=1 ETCD_ENABLE_V2=maybe ETCD_MAX_WALS="),
        (f"{HTTPS} --cert-file=TMP/generated", "ExecStartPre=/usr/bin/make-certificates"),
    ],
)
def test_a_valid_unit_is_accepted(check: Check, arguments: str, directives: str) -> None:
    assert check(arguments, directives) is None


@pytest.mark.parametrize(
    "config", ["", "unknown-key: 1\nproxy: off\n", "name:\ta\n", '{\n\t"name": "a"\n}', "name: a\n---\nname: b\n"]
)
def test_a_valid_config_file_is_accepted(check: Check, config: str) -> None:
    assert check(f"--config-file={CONFIG}", "Environment=ETCD_MAX_WALS=ignored", config) is None


@pytest.mark.parametrize("check", ["balsad"], indirect=True)
def test_an_unparsable_value_is_not_checked_as_the_default(check: Check) -> None:
    variables = "Environment=ETCD_HEARTBEAT_INTERVAL=250 ETCD_ELECTION_TIMEOUT=2500ms"

    assert "2500ms" in check("", variables).facts["reason"]
    assert check("", variables, is_running=False) is None  # its log has the cause


def test_changes_are_accepted_only_if_they_correct_the_error(check: Check) -> None:
    assert check("--max-wals=many", changes={"max-wals": "3"}) is None
    assert check("--max-wals=many", changes={"snapshot-count": "3"}).id == "restart-settings-invalid"


@pytest.mark.parametrize("check", ["etcd"], indirect=True)
def test_a_key_that_the_installed_program_does_not_read_is_refused(check: Check) -> None:
    assert check(f"--config-file={CONFIG}", config="name: a", changes={"peer-cert-allowed-cn": "a"}) is None
    problem = check(f"--config-file={CONFIG}", config="name: a", changes={"discovery-fallback": "exit"})
    assert problem.id == "setting-without-key"
