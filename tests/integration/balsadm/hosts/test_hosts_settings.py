"""Editing settings in units, environment files, YAML files and manifests."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
import yaml

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.settings import MemberSettings
from balsad.balsadm.hosts.supervisors.static_pod.pod_settings import PodSettings
from balsad.balsadm.hosts.supervisors.systemd.supervisor import parse_environment, read_units
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.probe import Probe
from balsad.server.config.config_file import read_config

UNIT = "/usr/lib/systemd/system/etcd.service"
DROP_IN = "/etc/systemd/system/etcd.service.d/zz-balsadm.conf"
FLAGS = """[Service]
ExecStart=/usr/bin/etcd \\
  --name etcd01 \\
# --debug \\
  --enable-v2 \\
  --data-dir=/data
Restart=always
"""
WITH_ENVIRONMENT = (
    '[Service]\nEnvironment=ETCD_DEBUG=true "A=b c"\nEnvironmentFile=-/etc/etcd.env\nExecStart=/bin/etcd\n'
)
ENVIRONMENT = '# comment\nETCD_NAME="etcd01"\nETCD_DATA_DIR=/data\nSECRET=hunter2\n'
WITH_CONFIG = "[Service]\nExecStart=/bin/etcd --config-file /etc/etcd.yml\n"
CONFIG = "# comment\nname: etcd01  # short\nenable-v2: true\npeer-transport-security:\n  cert-file: /a.pem\n"
POD = """spec:
  containers:
  - command:
    - etcd
    - --name=etcd01
    - --enable-v2=true
    image: etcd:3.5
    volumeMounts:
    - {mountPath: /pki, name: certs}
  volumes:
  - {name: certs, hostPath: {path: /etc/pki/etcd}}
"""


def unit(text: str, packaged: tuple[str, ...] = ()) -> MemberSettings:
    files = {UNIT: text, "/etc/etcd.env": ENVIRONMENT, "/etc/etcd.yml": CONFIG}
    return UnitSettings(
        environment=parse_environment(" ".join(re.findall("Environment=(.*)", text))),
        environment_files=tuple(re.findall("EnvironmentFile=-(.*)", text)),
        member="etcd01",
        files=files,
        service="etcd.service",
        unit_paths=(UNIT,),
        is_packaged=packaged.__contains__,
    )


def edited(settings: MemberSettings, changes: dict, **more: str) -> dict[str, str]:
    found = settings.edit(changes, **more)
    return {item.path: item.patched(settings.files.get(item.template or item.path, "")) for item in found}


def test_flags_are_changed_added_and_removed_in_place() -> None:
    text = edited(unit(FLAGS), {"name": "a b%", "enable-v2": None, "max-wals": "9"}, program="/opt/etcd")[UNIT]
    command = '/opt/etcd \\\n  "--name=a b%%" \\\n  --data-dir=/data \\\n  --max-wals=9'
    assert text == f"[Service]\nExecStart={command}\nRestart=always\n"


@pytest.mark.parametrize("text", [FLAGS, WITH_ENVIRONMENT, WITH_CONFIG])
def test_settings_are_missing_from_files_that_were_reverted(text: str) -> None:
    changes = {"name": "b", "grpc-keepalive-timeout": "30s", "enable-v2": None}

    assert unit(text).missing(changes) == ["name", "grpc-keepalive-timeout"]
    assert unit(text).edited(changes).missing(changes) == []


def test_an_unchanged_value_changes_no_file() -> None:
    assert unit(FLAGS).edit({"name": "etcd01", "absent": None}) == ()


def test_a_packaged_unit_is_overridden_by_a_drop_in() -> None:
    files = edited(unit(FLAGS, (UNIT,)), {"max-wals": "9", "name": "b"})
    assert list(files) == [DROP_IN]
    assert files[DROP_IN].count("ExecStart=") == 2


def test_variables_stay_variables() -> None:
    files = edited(unit(WITH_ENVIRONMENT), {"name": "b", "max-wals": "9", "debug": None})
    assert files["/etc/etcd.env"] == "# comment\nETCD_NAME=b\nETCD_DATA_DIR=/data\nSECRET=hunter2\nETCD_MAX_WALS=9\n"
    assert files[UNIT] == WITH_ENVIRONMENT.replace("ETCD_DEBUG=true", "")


def test_a_plan_holds_no_unchanged_line() -> None:
    for packaged in ((), (UNIT, "/etc/etcd.env")):
        assert "hunter2" not in repr(unit(WITH_ENVIRONMENT, packaged).edit({"max-wals": "9"}))


def test_a_variable_of_a_packaged_unit_is_cleared_in_a_drop_in() -> None:
    assert edited(unit(WITH_ENVIRONMENT, (UNIT,)), {"debug": None}) == {
        DROP_IN: '[Service]\nEnvironment="ETCD_DEBUG="\n'
    }


def test_a_config_file_keeps_its_comments_and_types() -> None:
    changes = {"name": "007", "enable-v2": None, "max-wals": "9", "peer-key-file": "/k.pem", "cert-file": "/c.pem"}
    assert edited(unit(WITH_CONFIG), changes) == {
        "/etc/etcd.yml": '# comment\nname: "007"  # short\npeer-transport-security:\n  key-file: /k.pem\n'
        "  cert-file: /a.pem\nmax-wals: 9\nclient-transport-security:\n  cert-file: /c.pem\n"
    }


def test_a_manifest_is_edited_in_place() -> None:
    settings = PodSettings.parse("/pod", POD)
    text = edited(settings, {"enable-v2": None, "max-wals": "9"}, image="etcd:3.6")["/pod"]
    assert text == POD.replace("--enable-v2=true", "--max-wals=9").replace("3.5", "3.6")
    assert settings.host_path("/pki/ca.crt") == "/etc/pki/etcd/ca.crt"


WITH_VARIABLES = '[Service]\nEnvironment="ARGS=--enable-v2" WALS=3\nExecStart=/bin/etcd --max-wals ${WALS} $ARGS\n'


@pytest.mark.parametrize(
    ("name", "value", "variable"),
    [("max-wals", "9", "${WALS}"), ("max-wals", None, "${WALS}")],
)
def test_the_variable_that_prevents_an_edit_is_named(name: str, value: str | None, variable: str) -> None:
    with pytest.raises(Problem, match="setting-in-variable") as raised:
        unit(WITH_VARIABLES).edit({"snapshot-count": "5", name: value})
    assert raised.value.facts == {"member": "etcd01", "name": name, "variable": variable, "path": UNIT}


def test_a_flag_inside_a_variable_is_edited_there() -> None:
    assert edited(unit(WITH_VARIABLES), {"enable-v2": "false"})[UNIT] == WITH_VARIABLES.replace("-v2", "-v2=false")


def test_flags_of_a_wrapper_are_not_mistaken_for_settings() -> None:
    settings = unit("[Service]\nExecStart=/usr/bin/docker run --rm --name=etcd01 etcd:3.5 etcd --max-wals=1\n")
    with pytest.raises(Problem) as raised:
        settings.edit({"max-wals": "9"})
    assert raised.value.id == "settings-behind-wrapper"


def test_flag_values_get_the_types_that_a_config_file_needs() -> None:
    changes = {
        "auto-compaction-retention": "1",
        "log-outputs": "stderr",
        "grpc-keepalive-interval": "1h",
        "pre-vote": "0",
    }

    found = read_config(edited(unit(WITH_CONFIG), changes)["/etc/etcd.yml"].encode()).changes

    names = ("auto_compaction_retention", "log_outputs", "grpc_keepalive_interval_s", "pre_vote")
    assert [found[name] for name in names] == ["1", ("stderr",), 3600, False]


@pytest.mark.parametrize("value", ["x", None])
@pytest.mark.parametrize("name", ["raft-read-timeout", "client-crl-file", "socket-reuse-port", "discovery-token"])
def test_a_flag_that_etcd_would_ignore_in_a_config_file_is_refused(name: str, value: str | None) -> None:
    with pytest.raises(Problem) as raised:
        unit(WITH_CONFIG).edit({name: value})
    assert raised.value.id == "setting-without-key"


def test_a_flag_is_written_under_the_key_that_etcd_reads() -> None:
    changes = {"peer-cert-allowed-cn": "a,b", "experimental-snapshot-catchup-entries": "7"}
    settings = unit(WITH_CONFIG).edited(changes)

    document = yaml.safe_load(settings.files["/etc/etcd.yml"])

    assert document["peer-transport-security"]["allowed-cn"] == ["a", "b"]
    assert document["experimental-snapshot-catch-up-entries"] == 7
    assert changes.items() <= settings.values.items()


def test_the_program_behind_a_shell_is_replaced() -> None:
    text = '[Service]\nExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /bin/etcd"\n'
    assert edited(unit(text), {}, program="/opt/etcd") == {UNIT: text.replace("/bin/etcd", "/opt/etcd")}


def test_the_annotation_of_kubeadm_follows_the_client_urls() -> None:
    head = "metadata:\n  annotations:\n    kubeadm.kubernetes.io/etcd.advertise-client-urls: https://old:2379\n"
    text = edited(PodSettings.parse("/pod", head + POD), {"advertise-client-urls": "https://new:2379"})["/pod"]
    assert text.startswith(head.replace("old", "new"))


@pytest.mark.long
@pytest.mark.parametrize("annotations", ["", "  annotations:\n", "  annotations:\n     a: b\n"])
def test_each_start_makes_a_new_pod_and_an_edit_can_still_be_undone(annotations: str, tmp_path: Path) -> None:
    manifest, text = tmp_path / "manifests" / "etcd.yaml", f"metadata:\n{annotations}  name: etcd\n{POD}"
    manifest.parent.mkdir()
    manifest.write_text(text)
    host = MemberHost(name="a", data_dir=str(tmp_path), manifest=str(manifest))
    files, marks = PodSettings.parse(str(manifest), text).edit({"max-wals": "9"}), set()

    for undo in (False, True):
        supervisor_of(host).reconfigure(files, "1", undo=undo)
        marks.add(yaml.safe_load(manifest.read_text())["metadata"]["annotations"]["balsad/started"])

    assert len(marks) == 2
    assert read_file(machine_of(host), str(manifest)) == text
    assert list(manifest.parent.iterdir()) == [manifest]


def test_a_joining_pod_outlasts_its_startup_probe_until_its_next_start(tmp_path: Path) -> None:
    probes = "".join(
        f"    {kind}Probe:\n      failureThreshold: 24\n      httpGet:\n        port: 2381\n"
        for kind in ("liveness", "startup", "readiness")
    )
    manifest = tmp_path / "manifests" / "etcd.yaml"
    text = f"metadata:\n  name: etcd\nspec:\n  containers:\n  - name: etcd\n{probes}"
    manifest.parent.mkdir()
    manifest.write_text(text)
    host = MemberHost(name="a", data_dir=str(tmp_path), manifest=str(manifest))

    def limits_after_a_restart():
        supervisor_of(host).restart()
        assert read_file(machine_of(host), str(manifest)) == text
        (container,) = yaml.safe_load(manifest.read_text())["spec"]["containers"]
        return [container[f"{kind}Probe"]["failureThreshold"] for kind in ("liveness", "startup", "readiness")]

    with supervisor_of(host).unlimited_start():
        assert limits_after_a_restart() == limits_after_a_restart() == [24, 100000, 24]
    assert limits_after_a_restart() == [24, 24, 24]
    assert list(tmp_path.iterdir()) == [manifest.parent]


def test_the_report_of_systemd_219_is_understood() -> None:
    probe = Probe(Machine("", "-"))
    probe.sections["file"] = {UNIT: WITH_ENVIRONMENT, "/etc/etcd.env": ENVIRONMENT}
    probe.sections["unit"]["etcd.service"] = (
        f"Id=etcd.service\nLoadState=loaded\nFragmentPath={UNIT}\nEnvironment=ETCD_DEBUG=true A=b c\n"
        "ExecStart={ path=/bin/etcd ; argv[]=/bin/etcd ; ignore_errors=no ; pid=0 }\n"
        "EnvironmentFile=/etc/etcd.env (ignore_errors=yes)\n"
    )

    (server,) = read_units(probe, "etcd.service", [])

    assert (server.data_dir, server.settings.environ["A"]) == ("/data", "b c")


@pytest.mark.parametrize(
    "text",
    [
        "---\nname: a\nmax-wals: 1\n...\n",
        "name: a\nmax-wals:\t1\n---\nname: b\n",
        "  name: a\n  max-wals: 1",
        "name: a\npeer-transport-security:  # none\n  # cert-file:\nmax-wals: 1\n",
        "name: a\npeer-transport-security: {}\nmax-wals: 1\n",
        '{"name": "a", "max-wals": 1}',
        '{\n\t"max-wals": 1,\n\t"name": "a"\n}',
    ],
)
def test_a_config_file_of_any_layout_is_edited(text: str) -> None:
    settings = MemberSettings(arguments=("etcd", "--config-file=/conf"), files={"/conf": text})

    new = edited(settings, {"max-wals": None, "name": "new", "snapshot-count": "5", "peer-cert-file": "/a"})["/conf"]

    document = json.loads(new) if text.startswith("{") else next(yaml.safe_load_all(new))
    assert document == {"name": "new", "snapshot-count": 5, "peer-transport-security": {"cert-file": "/a"}}
