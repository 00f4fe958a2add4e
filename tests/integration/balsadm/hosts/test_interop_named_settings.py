"""Real etcd's error for a wrong setting leads to the line that has it, wherever the settings are stored."""

import subprocess

import pytest

from balsad.balsadm.hosts.model.config_file import key_of
from balsad.balsadm.hosts.model.servers import describe_server
from balsad.balsadm.hosts.model.settings import MemberSettings, variable_name
from balsad.balsadm.hosts.programs import unknown_flags
from balsad.balsadm.hosts.supervisors.static_pod.pod_settings import PodSettings
from balsad.balsadm.hosts.supervisors.systemd.unit_settings import UnitSettings
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.survey.host_visits.logged_errors import with_logged_error, with_named_settings
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, with_log
from balsad.balsadm.survey.readings.host import HostEvidence
from balsad.balsadm.texts import Texts
from tests.kit.processes.servers import HeldPort, real
from tests.kit.waiting import TIMEOUT_S

pytestmark = [pytest.mark.real, pytest.mark.long]


def in_unit(path, values):
    text = "[Service]\nExecStart=/usr/bin/etcd" + "".join(f" \\\n  --{name}={value}" for name, value in values.items())
    return UnitSettings(service="etcd.service", unit_paths=(path,), files={path: text})


def in_environment_file(path, values):
    lines = [f"{variable_name(name)}={value}\n" for name, value in values.items()]
    text = "".join(lines) + "".join(f"#{line}" for line in lines)
    return MemberSettings(arguments=("etcd",), environment_files=(path,), files={path: text})


def in_config_file(path, values):
    keys = {name: ":\n  ".join(filter(None, key_of(name))) for name in values}
    text = "".join(f"{keys[name]}: {value}\n" for name, value in values.items())
    with open(path, "w") as file:
        file.write(text)
    return MemberSettings(arguments=("etcd", f"--config-file={path}"), files={path: text})


def in_manifest(path, values):
    flags = "".join(f"    - --{name}={value}\n" for name, value in values.items())
    return PodSettings.parse(path, f"spec:\n  containers:\n  - command:\n    - etcd\n{flags}")


def in_container(_path, values):
    return MemberSettings(arguments=("etcd",), environment={variable_name(name): values[name] for name in values})


@pytest.mark.parametrize(
    ("store", "name", "value"),
    [
        (in_unit, "no-such-flag", "1"),
        (in_unit, "election-timeout", "120"),
        (in_unit, "quota-backend-bytes", "8G"),
        (in_unit, "config-file", "/nonexistent/etcd.yaml"),
        (in_unit, "name", "other"),
        (in_environment_file, "cipher-suites", "TLS_AES_128_GCM_SHA256,ECDHE-RSA-AES256-GCM-SHA384"),
        (in_environment_file, "snapshot-count", "many"),
        (in_environment_file, "auto-compaction-retention", "1day"),
        (in_environment_file, "listen-client-urls", "http://etcd.invalid:2379"),
        (in_environment_file, "initial-cluster-state", "exist"),
        (in_config_file, "heartbeat-interval", "100ms"),
        (in_config_file, "tls-min-version", "TLSv1.2"),
        (in_config_file, "log-level", "verbose"),
        (in_config_file, "auto-compaction-mode", "hourly"),
        (in_config_file, "advertise-client-urls", "127.0.0.1:2379"),
        (in_manifest, "initial-advertise-peer-urls", "127.0.0.1:2380"),
        (in_manifest, "log-outputs", "/nonexistent/etcd.log"),
        (in_manifest, "client-cert-auth", "yes"),
        (in_manifest, "listen-metrics-urls", "tcp://127.0.0.1:2381"),
        (in_container, "max-request-bytes", "10M"),
        (in_container, "tls-max-version", "1.3"),
    ],
)
def test_the_error_leads_to_the_setting(tmp_path, store, name, value):
    ports, path = (HeldPort(), HeldPort()), str(tmp_path / "settings")
    client, peer = (f"http://127.0.0.1:{port.number}" for port in ports)
    values = {"name": "etcd", "data-dir": f"{tmp_path}/data", "initial-cluster": f"etcd={peer}"}
    values |= {"listen-client-urls": client, "advertise-client-urls": client, "initial-cluster-token": "s3cret"}
    values |= {"listen-peer-urls": peer, "initial-advertise-peer-urls": peer, name: value}
    settings = store(path, values)
    command = [*real(recent=True).command, *settings.command[1:]]
    log = subprocess.run(command, env=settings.environ, capture_output=True, text=True, timeout=TIMEOUT_S).stderr

    diagnosis = with_log(MemberDiagnosis(member="etcd", host="host"), log.splitlines())
    diagnosis = with_named_settings(diagnosis, describe_server(settings, source="container etcd"), Texts("en"))

    assert name in diagnosis.settings and len(diagnosis.settings) <= 2, (diagnosis, log[-1500:])
    if store is in_container:
        assert diagnosis.setting_places == f"container etcd ({variable_name(name)})"
    else:
        lines = [line.rstrip(" \\") for line in settings.files[path].splitlines()]
        number = next(at for at, line in enumerate(lines, 1) if line.endswith((f"={value}", f": {value}")))
        assert f"{path}, line {number} (" in diagnosis.setting_places
    assert with_logged_error(HostEvidence(), diagnosis).has_failed_on_settings
    assert "s3cret" not in repr(diagnosis)


def test_all_flags_that_the_program_lacks_are_named_at_once():
    flags = {"old-one": "a", "snapshot-count": "many", "name": "m1", "ca-file": "/ca.pem"}

    assert unknown_flags(Machine("", "-"), real(recent=True).command[0], flags) == ["old-one", "ca-file"]
