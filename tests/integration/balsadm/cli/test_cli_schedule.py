"""`balsadm backup schedule`: the generated schedules run at the right times and select the same cluster."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml

from balsad.balsadm.backup.schedule import systemd as units
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import Answer, balsadm

FILE = """
[clusters.prod]
endpoints = ["https://127.0.0.1:1"]
cacert = "/etc/kubernetes/pki/etcd/ca.crt"
[clusters.prod.backup]
target = "/backup/etcd"
keep = { hourly = 24 }
"""


@pytest.fixture(autouse=True)
def known(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "clusters.toml").write_text(FILE)
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_LANG", "en")
    monkeypatch.delenv("BALSAD_STATE_DIR", raising=False)
    for name in list(os.environ):
        if name.lower().endswith("_proxy") or name.startswith(("SSL_CERT_", "AWS_")):
            monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("every", "fields", "calendar"),
    [
        ("30m", "*/30 * * * *", "*-*-* *:0/30:00"),
        ("1h", "0 * * * *", "*-*-* *:0:00"),
        ("6h", "0 */6 * * *", "*-*-* 0/6:0:00"),
        ("1d", "0 0 * * *", "*-*-* 0:0:00"),
    ],
)
def test_cron_and_systemd_run_at_the_interval(every: str, fields: str, calendar: str) -> None:
    cron = balsadm("backup", "schedule", "--every", every, "--print", "cron").out
    systemd = balsadm("backup", "schedule", "--every", every, "--print", "systemd").out

    assert cron.startswith(f"{fields} env BALSAD_CONFIG=/")
    assert cron.endswith(f"-C prod backup run --once-per {every} > /dev/null\n")
    assert f"OnCalendar={calendar}\n" in systemd
    assert f"-C prod backup run --once-per {every}\n" in systemd


@pytest.mark.parametrize("every", ["7m", "5h", "2d", "0s", "500ms", "often"])
def test_an_interval_that_cron_cannot_express_is_rejected(every: str) -> None:
    result = balsadm("backup", "schedule", "--every", every, "--print", "cron")

    assert (result.code, result.out, result.error.count("\n")) == (2, "", 1)


def test_the_cron_job_includes_the_cluster_file_and_its_directories() -> None:
    config, job = yaml.safe_load_all(balsadm("backup", "schedule", "--print", "kubernetes").out)
    pod = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    mounts = {mount["mountPath"]: mount.get("readOnly") for mount in pod["containers"][0]["volumeMounts"]}

    assert config["kind"] == "Secret"
    assert tomllib.loads(config["stringData"]["clusters.toml"]) == tomllib.loads(FILE)
    assert mounts == {
        "/etc/balsad": None,
        "/etc/kubernetes/pki/etcd": True,
        "/backup/etcd": False,
        "/var/lib/balsad": False,
    }
    assert job["spec"]["schedule"] == "0 * * * *"


def manifests_of(*command: str) -> tuple[dict, dict, dict]:
    """The Secret, the data of the ConfigMap, and the workload."""
    secret, printed = (balsadm(*command, "--print", kind) for kind in ("secret", "kubernetes"))
    assert (secret.code, printed.code) == (0, 0), secret.error + printed.error
    *others, workload = yaml.safe_load_all(printed.out)
    settings = next((other["data"] for other in others if other["kind"] == "ConfigMap"), {})
    return yaml.safe_load(secret.out), settings, workload


def rewrite(tmp_path: Path, backup: str, cluster: str = "prod") -> None:
    text = FILE.partition("[clusters.prod.backup]")[0] + f"[clusters.prod.backup]\n{backup}\n"
    (tmp_path / "clusters.toml").write_text(text.replace("clusters.prod", f"clusters.{cluster}"))


def test_the_pod_has_all_files_and_keys_in_a_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "key").write_text("AGE-SECRET-KEY-1")
    (tmp_path / "credentials").write_text("[ops]\naws_access_key_id = a\n[others]\naws_access_key_id = b\n")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
    monkeypatch.setenv("AWS_REGION", "eu-west-2")
    rewrite(tmp_path, f'target = "s3://b/x"\nprofile = "ops"\nidentity = "{tmp_path}/key"', "Prod_1")
    secret, settings, job = manifests_of("backup", "schedule")
    container = job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0]
    data = secret["stringData"]

    assert re.fullmatch(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?", job["metadata"]["name"])
    assert (secret["kind"], data["identity"]) == ("Secret", "AGE-SECRET-KEY-1")
    assert data["aws-credentials"] == "[ops]\naws_access_key_id = a\n"
    assert (
        tomllib.loads(settings["clusters.toml"])["clusters"]["Prod_1"]["backup"]["identity"] == "/etc/balsad/identity"
    )
    variables = {variable["name"]: variable.get("value") for variable in container["env"]}
    assert variables == {"AWS_REGION": "eu-west-2", "AWS_SHARED_CREDENTIALS_FILE": "/etc/balsad/aws-credentials"}


def test_secrets_from_the_environment_stay_out_of_readable_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, f"value of {name}")
    rewrite(tmp_path, 'target = "s3://b/x"')
    printed = {kind: balsadm("backup", "schedule", "--print", kind) for kind in ("systemd", "cron", "kubernetes")}
    secret = yaml.safe_load(balsadm("backup", "schedule", "--print", "secret").out)

    assert "value of" not in printed["systemd"].out + printed["cron"].out + printed["kubernetes"].out
    assert "EnvironmentFile=/etc/balsad/balsad-backup-prod.env\n" in printed["systemd"].out
    assert "will not have AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY" in printed["cron"].error
    assert secret["stringData"]["AWS_SECRET_ACCESS_KEY"] == "value of AWS_SECRET_ACCESS_KEY"
    assert "--print secret" in printed["kubernetes"].error


def test_a_service_that_is_copied_has_the_names_of_its_secrets(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Without that file systemd does not start it."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "secret")
    rewrite(tmp_path, 'target = "s3://b/x"')
    for command in (("guard", "install"), ("backup", "schedule", "--follow"), ("backup", "schedule")):
        printed = balsadm(*command, "--print", "systemd").out
        (path,) = re.findall("^EnvironmentFile=(.*)$", printed, re.M)
        assert f"# {path} (chmod 600)\nAWS_ACCESS_KEY_ID=...\n" in printed


def test_a_pod_without_a_target_is_refused(tmp_path: Path) -> None:
    rewrite(tmp_path, "")
    result = balsadm("backup", "schedule", "--print", "kubernetes")
    assert (result.code, result.out) == (2, "")


def test_credentials_that_the_timer_cannot_have_are_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SSH_AUTH_SOCK", "/tmp/agent")
    rewrite(tmp_path, 'target = "sftp://backup@host/x"')
    path = tmp_path / "clusters.toml"
    path.write_text(path.read_text().replace("cacert", 'user = "root"\ncacert'))
    stderr = balsadm("backup", "schedule", "--print", "systemd").error

    assert "password-file" in stderr
    assert "ssh-key" in stderr


@pytest.mark.parametrize("more", [[], ["--follow"]], ids=["timer", "follower"])
def test_a_relative_directory_resolves_the_same_for_the_service(
    more: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    printed = balsadm("backup", "schedule", "--print", "systemd", "--target", "backups", *more).out
    assert f" --target {tmp_path}/backups\n" in printed


def test_units_quote_special_characters(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("no systemd-analyze here: Debian has it in the package systemd")
    target = 'sftp://host/a%20b $HOME "c"'
    printed = balsadm("backup", "schedule", "--print", "systemd", "--target", target).out
    service = printed.partition("\n# ")[0]
    assert r' --target "sftp://host/a%%20b $$HOME \"c\""' in service
    command = re.search(r"ExecStart=(\S+)", service)
    assert command is not None
    unit = tmp_path / "balsad-backup-prod.service"
    unit.write_text(service.replace(command[1], sys.executable))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


SYSTEMCTL = """#!{python}
# Runs a oneshot service as systemd 219 does: nothing of the caller's environment, output to a journal.
import re, subprocess, sys
from pathlib import Path
directory, args = Path("{directory}"), sys.argv[1:]
with open(directory / "calls", "a") as file:
    print(*args, file=file)
if args[0] == "start":
    text = (directory / args[1]).read_text()
    environ = dict(re.findall(r"^Environment=(\\w+)=(.*)$", text, re.M))
    command = re.search(r"^ExecStart=(.*)$", text, re.M)[1].split()
    with open(directory / "journal", "wb") as file:
        sys.exit(subprocess.run(command, env=environ, cwd="/", stdout=file, stderr=file).returncode)
if args[0] == "show" and "--value" not in args:
    print("ExecMainPID=1234")
"""


@pytest.fixture
def systemd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory of units, with a `systemctl` that starts services."""
    directory = tmp_path / "units"
    directory.mkdir()
    (tmp_path / "bin").mkdir()
    programs = {
        "systemctl": SYSTEMCTL.format(python=sys.executable, directory=directory),
        "journalctl": f"#!/bin/sh\ncase $* in *_PID=1234) cat {directory}/journal ;; esac\n",
        "balsadm": f"#!/bin/sh\nexec {sys.executable} -c 'from balsad.balsadm.cli import main; main()' \"$@\"\n",
    }
    for name, text in programs.items():
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setattr(sys, "argv", ["balsadm"])
    monkeypatch.setattr(units, "UNITS", str(directory))
    monkeypatch.setattr(units, "SECRETS", str(tmp_path / "secrets"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    return directory


@pytest.mark.long
def test_the_first_backup_runs_through_the_service(systemd: Path, tmp_path: Path) -> None:
    def enable(endpoint: str) -> Answer:
        (tmp_path / "clusters.toml").write_text(
            f'[clusters.prod]\nendpoints = ["{endpoint}"]\n[clusters.prod.backup]\ntarget = "{tmp_path}/backups"\n'
        )
        return balsadm("backup", "schedule", "--every", "1h")

    with Member() as etcd:
        enabled = enable(etcd.endpoint)
    failed = enable("127.0.0.1:1")

    assert enabled.code == 0, enabled.out + enabled.error
    assert len(list((tmp_path / "backups").glob("2*"))) == 1
    assert failed.code == 1
    last_line = (systemd / "journal").read_text().splitlines()[-1]
    assert f"its first backup failed: {last_line.rstrip('.')}" in failed.error
    assert balsadm("backup", "schedule", "--follow", "--remove").code == 1
    removals = [balsadm("backup", "schedule", "--remove", "-w", "json").json for _ in range(2)]
    assert [(own["code"], own["changed"]) for own in removals] == [(0, True), (0, False)]
    assert not list(systemd.glob("balsad-backup-*"))


@pytest.mark.long
def test_the_cause_is_shown_if_the_timer_has_begun_another_run(systemd: Path, tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "clusters.toml").write_text('[clusters.prod]\nendpoints = ["127.0.0.1:1"]\n')
    without_log, invocation_id = iter(["next-run"]), units.invocation_id
    monkeypatch.setattr(units, "invocation_id", lambda service: next(without_log, "") or invocation_id(service))

    failed = balsadm("backup", "schedule", "--target", tmp_path / "clusters.toml/backups")

    assert "its first backup failed: Cannot access" in failed.error


def pod_of(*command: str) -> tuple[dict, dict, dict]:
    """The data of the Secret and the ConfigMap, the spec around the pod template, and the pod spec."""
    secret, settings, workload = manifests_of(*command)
    spec = workload["spec"].get("jobTemplate", workload)["spec"]
    return secret["stringData"] | settings, spec, spec["template"]["spec"]


@pytest.mark.parametrize(
    "proxy", ["http://me:hunter2@127.0.0.1:1", "me:hunter2@127.0.0.1:1", "http://hunter2@localhost"]
)
def test_proxy_credentials_are_secrets(proxy: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", proxy)
    rewrite(tmp_path, 'target = "s3://b/x"')
    for kind in ("systemd", "cron"):
        result = balsadm("backup", "schedule", "--print", kind)
        assert "/etc/balsad/balsad-backup-prod.env" in result.out
        assert "hunter2" not in result.out + result.error
    data, spec, _ = pod_of("guard", "install")
    assert data["HTTPS_PROXY"] == proxy
    assert "hunter2" not in str(spec)


def test_the_cron_line_reads_its_secrets_from_a_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    program = tmp_path / "balsadm"
    program.write_text("#!/bin/sh\nprintenv AWS_ACCESS_KEY_ID >&2\n")
    program.chmod(0o755)
    (tmp_path / "balsad-backup-prod.env").write_text("AWS_ACCESS_KEY_ID='from the file'\n")
    monkeypatch.setattr(sys, "argv", [str(program)])
    monkeypatch.setattr(units, "SECRETS", str(tmp_path))
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    rewrite(tmp_path, 'target = "s3://b/x"')
    command = balsadm("backup", "schedule", "--print", "cron").out.split(" ", 5)[5]
    done = subprocess.run(["sh", "-c", command], env={"PATH": os.defpath}, capture_output=True, text=True, check=True)
    assert done.stderr == "from the file\n"


def test_a_target_with_a_password_is_rejected() -> None:
    result = balsadm("-w", "json", "backup", "schedule", "--print", "cron", "--target", "sftp://me:hunter2@localhost/x")
    assert (result.code, result.json["findings"][0]["id"]) == (2, "schedule-secret-target")


def test_a_private_ca_is_passed_on(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "ca.pem").write_text("the CA")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    assert f"Environment=SSL_CERT_FILE={tmp_path}/ca.pem\n" in balsadm("guard", "install", "--print", "systemd").out
    data, _, pod = pod_of("guard", "install")
    assert pod["containers"][0]["env"] == [{"name": "SSL_CERT_FILE", "value": "/etc/balsad/ca-bundle.pem"}]
    assert data["ca-bundle.pem"] == "the CA"


def test_a_hung_backup_is_ended_by_a_deadline() -> None:
    assert pod_of("backup", "schedule", "--every", "6h")[1]["activeDeadlineSeconds"] == 6 * 3600
    assert "TimeoutStartSec=3600\n" in balsadm("backup", "schedule", "--every", "10m", "--print", "systemd").out


def test_guards_run_on_different_control_plane_nodes_of_any_distribution() -> None:
    affinity = pod_of("guard", "install")[2]["affinity"]
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    (term,) = affinity["nodeAffinity"][required]["nodeSelectorTerms"]
    assert term["matchExpressions"] == [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]
    assert affinity["podAntiAffinity"][required][0]["topologyKey"] == "kubernetes.io/hostname"


def test_the_identity_flag_names_a_file_of_the_pod(tmp_path: Path) -> None:
    (tmp_path / "age.key").write_text("AGE-SECRET-KEY-1")
    data, _, pod = pod_of("backup", "schedule", "--identity", str(tmp_path / "age.key"))
    assert pod["containers"][0]["command"][-2:] == ["--identity", "/etc/balsad/identity"]
    assert data["identity"] == "AGE-SECRET-KEY-1"


def test_the_secret_moves_aside_for_certificates_in_its_directory(tmp_path: Path) -> None:
    (tmp_path / "clusters.toml").write_text(FILE.replace("/etc/kubernetes/pki/etcd", "/etc/balsad"))
    (container,) = pod_of("backup", "schedule")[2]["containers"]
    paths = [mount["mountPath"] for mount in container["volumeMounts"]]
    assert paths == ["/run/balsad", "/backup/etcd", "/etc/balsad", "/var/lib/balsad"]
    assert container["env"] == [{"name": "BALSAD_CONFIG", "value": "/run/balsad/clusters.toml"}]


def test_settings_that_cannot_work_in_the_image_are_reported(tmp_path: Path) -> None:
    guard = '[clusters.prod.guard.notify.by-mail]\ncommand = ["mail"]\n[clusters.prod.guard.actions]\nmember = "always"'
    (tmp_path / "clusters.toml").write_text(FILE + guard)
    channels, actions = balsadm("guard", "install", "--print", "kubernetes").error.splitlines()
    assert "by-mail" in channels
    assert "member" in actions
