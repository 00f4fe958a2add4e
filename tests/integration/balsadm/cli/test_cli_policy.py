"""The backup policy: what a backup saves, encryption that is never dropped, the second target, and `protect`'s plan."""

import errno
import shlex
import shutil
import time
import tomllib
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest

from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.configuration.policy import load_policy
from balsad.balsadm.backup.formats.generations import Generation, agreed_settings, publish_generation
from balsad.balsadm.backup.formats.packing import can_decrypt, make_packer, new_identity
from balsad.balsadm.backup.formats.segment import Segment
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.protection.draft import begin, finish
from balsad.balsadm.backup.protection.keys import choose_keys
from balsad.balsadm.backup.protection.publication import plan_publications
from balsad.balsadm.backup.protection.sheet import refresh_sheet, second_guard_command, second_guard_user
from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.config.cluster_file import KnownCluster, toml_of
from balsad.balsadm.doctor.checks import CHECKS
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guard_process import guard_context
from tests.kit.samples import FORMAT_SAMPLES

pytest.importorskip("pyrage")
SAMPLE = FORMAT_SAMPLES / "backup" / "policy"


@pytest.fixture(scope="module")
def etcd():
    with Member() as member:
        member.put("/app/a", "1")
        yield member


@pytest.fixture(autouse=True)
def config(etcd, tmp_path, monkeypatch):
    path = tmp_path / "clusters.toml"
    monkeypatch.setenv("BALSAD_CONFIG", str(path))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    path.write_text(f'[clusters.prod]\nendpoints = ["{etcd.endpoint}"]\n')
    return path


@pytest.fixture
def recipient(tmp_path):
    text, public = new_identity()
    (tmp_path / "key").write_text(text)
    return public


def run(*words, code=0):
    answer = balsadm("-w", "json", *words)
    assert answer.code == code, answer.out + answer.error
    return answer.json


def failure(*words, code):
    return run(*words, code=code)["findings"][-1]["id"]


def back_up(*words, code=0):
    return run("backup", "run", "--no-restore-test", *words, code=code)


def policy_in(config):
    return tomllib.loads(config.read_text())["clusters"]["prod"]["backup"]


def with_policy(config, text):
    config.write_text(config.read_text().partition("[clusters.prod.backup")[0] + f"[clusters.prod.backup]\n{text}\n")


def test_the_first_backup_saves_all_its_settings(config, tmp_path, recipient):
    back_up("--target=one", f"--recipient={recipient}", "--identity=key", "--keep-daily=3", "--metrics-file=m.prom")
    shared = {"target": f"{tmp_path}/one", "recipients": [recipient], "keep": {"daily": 3}}

    assert policy_in(config) == shared | {"identity": f"{tmp_path}/key", "metrics-file": f"{tmp_path}/m.prom"}
    assert load_policy(DirectoryTarget("one"), "prod") == shared
    assert back_up()["result"]["recipients"] == [recipient]
    assert [backup["encrypted"] for backup in run("backup", "list")["result"]["backups"]] == [True]


@pytest.mark.parametrize("loss", ["the recipients", "the name", "the stored policy"])
def test_encryption_ends_only_on_request(loss, config, tmp_path, recipient):
    back_up("--target=one", f"--recipient={recipient}")
    with_policy(config, f'target = "{tmp_path}/one"')
    if loss == "the name":
        config.write_text(config.read_text().replace("clusters.prod", "clusters.renamed"))
    elif loss == "the stored policy":
        shutil.rmtree("one/policy")

    assert failure("backup", "run", code=3) == "encryption-dropped"
    assert failure("backup", "run", "--recipient=", code=2) == "empty-value"
    assert len(list(tmp_path.glob("one/2*"))) == 1
    back_up("--unencrypted")
    assert not back_up()["result"]["recipients"]


def test_the_stored_sample_is_read():
    assert load_policy(DirectoryTarget(str(SAMPLE)), "prod") == {
        "target": "s3://backups/prod",
        "time": "02:30",
        "recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"],
        "copy": {"target": "/srv/backups", "keep": {"daily": 30}},
    }


@pytest.mark.long
def test_each_target_has_its_own_retention_and_works_without_the_other(config, tmp_path, etcd):
    copy = f'copy = {{ target = "{tmp_path}/two", keep = {{ within = "1d" }} }}'
    with_policy(config, f'target = "{tmp_path}/one"\nkeep = {{ within = "1ms" }}\nmetrics-file = "m.prom"\n{copy}')
    run("backup", "run")
    result = run("backup", "run")["result"]
    assert (result["kept"], result["copy"]["kept"]) == (1, 2)
    assert [own["copy"] for own in run("status")["result"]["targets"] if own["last_proven_backup"]] == [False, True]

    for lost, kept, metrics in (("two", "one", (1, 0)), ("one", "two", (0, 1))):
        etcd.put("/app/lost", lost)
        (tmp_path / lost).rename("away")
        run("backup", "run", code=1)
        assert run("get", "/app/lost", "--at=backup:latest", f"--target={kept}")["result"]["value"] == lost
        finding = "backup-copy-failing" if lost == "two" else "backup-target-unreachable"
        assert [own["id"] for own in run("status")["findings"]] == [finding]
        for name, value in zip(("backup", "backup_copy"), metrics, strict=True):
            assert f'balsad_{name}_last_run_success{{cluster="prod"}} {value}\n' in Path("m.prom").read_text()
        Path("away").rename(lost)


@pytest.mark.parametrize("flags", [(), ("--restore-test",)])
def test_retention_keeps_an_intact_backup_beside_one_that_was_found_damaged(etcd, flags):
    intact = back_up("--target=one")["result"]["name"]
    etcd.put("/app/b", "2")
    damaged = back_up()["result"]["name"]
    part = Path("one", damaged, "part-0001")
    part.write_bytes(part.read_bytes()[::-1])

    assert failure("backup", "verify", *flags, code=1) == "part-altered"

    assert run("backup", "show", damaged)["result"]["state"] == "failed"
    assert intact in run("backup", "prune", "--keep-monthly=1")["result"]["kept"]


def test_a_restore_test_needs_no_write_access(monkeypatch):
    def deny(path, _flags):  # Permissions do not apply to root.
        raise PermissionError(errno.EACCES, "Permission denied", path)

    back_up("--target=one")
    monkeypatch.setattr("balsad.balsadm.backup.targets.directory.private_opener", deny)
    assert failure("backup", "verify", "--restore-test", code=0) == "verification-not-stored"
    assert failure("backup", "run", code=1) == "target-not-writable"


def test_advice_names_the_target_that_was_given():
    Path("one").mkdir()
    listed = balsadm("backup", "list", "--target=one", "--max-age=1h").out
    assert listed.count("balsadm backup run --target=one") == listed.count("balsadm backup run") >= 2
    back_up("--target=one")
    assert "balsadm backup list --target=one" in balsadm("backup", "verify", "1999", "--target=one").error


def test_a_comparison_of_nothing_fails(etcd):
    back_up("--target=one")
    assert failure("backup", "verify", "--changes", code=1) == "changes-nothing-before"
    etcd.put("/app/b", "2")
    back_up()
    assert failure("backup", "verify", "--changes", code=1) == "changes-not-stored"
    assert failure("backup", "verify", "--changes", "--restore-test", code=2) == "flag-without-effect"
    assert failure("restore", "latest", "--prefix=/ap/", "--yes", code=2) == "prefix-not-in-source"
    assert failure("restore", "latest", "--prefix=/ap/", "--delete-new", "--yes", code=2) == "prefix-not-in-source"


@pytest.mark.parametrize(
    "command",
    [
        "restore latest --print out --without-lease",
        "backup run --unencrypted --recipient age1x",
        "backup schedule --remove --print cron",
        "guard install --remove --print systemd",
    ],
)
def test_a_flag_is_rejected_if_ignoring_it_would_change_the_result(command):
    assert failure(*command.split(), code=2) == "flag-without-effect"


@pytest.mark.parametrize(
    "command",
    [
        "restore latest --to-dir out --delete-new",
        "restore latest --to-dir out --only=m1",
        "backup run --no-restore-test --read-all",
        "backup schedule --print cron --secret=backups",
        "backup show latest --identity=key",
        "backup prune --identity=key",
    ],
)
def test_a_harmless_flag_is_accepted_with_a_warning(command):
    back_up("--target=one")

    answer = balsadm(*command.split())

    assert answer.code == 0, answer.error
    assert f"{command.split()[-1].partition('=')[0]} has no effect" in answer.error


def test_a_key_is_checked_against_the_backups(config, tmp_path, recipient):
    # The guard puts its flags before the subcommand.
    for_own_key = run("--identity", "key", "backup", "run", "--no-restore-test", "--target=one")["result"]
    assert (for_own_key["packed"][-1], for_own_key["recipients"]) == ("age", [recipient])
    assert not back_up("--identity=key", f"--recipient={recipient}")["findings"]
    (tmp_path / "other").write_text(new_identity()[0])

    assert failure("backup", "check", "--identity=other", code=1) == "other-key"
    with_policy(config, f'target = "{tmp_path}/one"')
    assert failure("backup", "check", "--identity=other", code=1) == "other-key"
    run("backup", "check", "--identity=key")


@pytest.mark.parametrize(
    ("every", "crontab", "calendar"),
    [("24h", "35 8", "8:35:00"), ("6h", "35 2-23/6", "2/6:35:00"), ("15m", "5-59/15 *", "*:5/15:00")],
)
def test_schedules_follow_the_time_of_day(every, crontab, calendar, config):
    with_policy(config, f'every = "{every}"\ntime = "08:35"')

    assert balsadm("backup", "schedule", "--print", "cron").out.startswith(f"{crontab} * * * ")
    assert f"OnCalendar=*-*-* {calendar}\n" in balsadm("backup", "schedule", "--print", "systemd").out


def test_cluster_add_warns_of_credentials_that_cannot_back_up(config):
    async def enable(client):
        for user in ("root", "app"):
            await client.auth.user_add(user, "password")
        await client.auth.user_grant_role("root", "root")
        await client.auth.enable()

    with Member("--bcrypt-cost=4") as member:
        member.call(enable)
        for user, expected in (("root", ["password-not-saved"]), ("app", ["password-not-saved", "backup-access"])):
            flags = (f"--endpoints={member.endpoint}", f"--user={user}:password", "--command-timeout=60s")
            added = run("cluster", "add", user, *flags)
            assert [finding["id"] for finding in added["findings"]] == expected


# ---- the plan of `protect`; tests/e2e/operator/scenario_protect.py carries it out


@pytest.fixture
def units(tmp_path, monkeypatch):
    """A machine on which no unit is running."""
    (tmp_path / "units").mkdir()
    monkeypatch.setattr(systemd, "UNITS", str(tmp_path / "units"))
    monkeypatch.setattr(systemd, "systemctl", lambda *_, **__: "inactive")
    return tmp_path / "units"


def planned(*words):
    return {line.strip() for step in run("protect", *words, "--dry-run")["result"]["plan"] for line in step.split("\n")}


def test_a_new_machine_continues_with_the_stored_policy(units, config, tmp_path, recipient, etcd):
    with_policy(config, f'target = "{tmp_path}/one"\nrecipients = ["{recipient}"]\ntime = "02:30"\nkeep.daily = 3')
    back_up()
    config.unlink()
    before = sorted(tmp_path.rglob("*"))
    plan = planned("--endpoints", etcd.endpoint, "--target=one", "--encrypt")

    assert plan >= {f"backup.recipients = {recipient}", "backup.time = 02:30", "backup.keep.daily = 3"}
    assert sorted(tmp_path.rglob("*")) == before
    (tmp_path / "key").write_text(new_identity()[0])
    words = "protect", "--endpoints", etcd.endpoint, "--target=one", "--identity=key", "--dry-run"
    assert failure(*words, code=2) == "protect-other-key"


@pytest.mark.parametrize(
    ("flags", "finding"),
    [
        ("", "protect-no-target"),
        ("--target=", "empty-value"),
        ("--target one --copy one/below", "protect-same-target"),
        ("--target one --copy-keep daily=3", "protect-no-copy"),
        ("--target one --copy two --copy-keep daily=x", "protect-keep-count"),
        ("--target one --target-option region=x", "flag-without-effect"),
        ("--target one --time 25:00", "time-of-day"),
        ("--target one --every 5h", "schedule-every"),
        ("--target one --keep-daily -1", "keep-count"),
        ("--target one --encrypt --unencrypted", "flag-without-effect"),
        ("--target one --recipient age1x", "recipient"),
        ("--target sftp://me:password@127.0.0.1:1/x", "protect-secret-url"),
        ("--target s3://b/x --target-option secret-access-key=x", "protect-secret-option"),
        ("--target s3://b/x --target-option endpoint=localhost", "protect-endpoint"),
        ("--target s3://b/x --target-option access-key-id=x", "protect-half-key"),
        ("--target one --like missing.toml", "protect-no-model"),
    ],
)
def test_protect_rejects(flags, finding, units, config):
    before = config.read_text()
    assert failure("protect", *flags.split(), "--yes", code=2) == finding
    assert (config.read_text(), list(units.iterdir())) == (before, [])


def test_status_reports_a_unit_whose_program_is_gone(units, config, tmp_path):
    program = tmp_path / "balsadm"
    program.write_text(f"#!{tmp_path}/old-venv/python\n")
    program.chmod(0o755)
    unit = f"[Service]\nEnvironment=BALSAD_CONFIG={config}\nExecStart={program} -C prod backup run --once-per 6h\n"
    (units / "balsad-backup-prod.service").write_text(unit)
    (finding,) = (own for own in run("status", code=1)["findings"] if own["id"] == "backup-job-broken")

    assert finding["facts"]["path"] == f"{tmp_path}/old-venv/python"
    assert finding["remedy"] == "balsadm backup schedule --every 6h"


def test_doctor_works_in_an_image_without_a_shell(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    back_up()
    found = {finding["id"] for finding in run("doctor", "--skip-hosts", code=1)["findings"]}
    assert "no-backup" in found and found <= CHECKS.keys()


def test_a_missing_key_file_is_reported(config, tmp_path, recipient):
    with_policy(config, f'target = "{tmp_path}/one"\nidentity = "{tmp_path}/key"\nrecipients = ["{recipient}"]')
    run("backup", "run")

    def causes():
        return [finding["facts"].get("cause") for finding in balsadm("status", "-w", "json").json["findings"]]

    assert causes() == []
    (tmp_path / "key").unlink()
    assert causes() == ["key-missing"]


# ---- a policy that another host has replaced


def replace_policy(config, **changes):
    earlier = policy_in(config)
    generation = Generation().successor(earlier | changes, [agreed_settings(earlier)])
    publish_generation(DirectoryTarget(earlier["target"]), "prod", generation)


def test_a_host_with_a_replaced_key_stores_nothing_until_it_adopts_the_new_one(units, config, recipient):
    back_up("--target=one", f"--recipient={recipient}", "--identity=key")
    replace_policy(config, recipients=[new := new_identity()[1]])

    assert failure("backup", "run", code=3) == "policy-outdated"
    assert "policy-outdated" in [finding["id"] for finding in run("status")["findings"]]
    assert planned() >= {f"backup.recipients = {new}", "backup.identity = (removed)"}


def test_the_advised_second_guard_has_the_key_the_channels_and_the_metrics_file(units, recipient, tmp_path):
    backup = {"target": "one", "recipients": [recipient], "metrics-file": f"{tmp_path}/balsad.prom"}
    guard = {"notify": {"chat": {"webhook": "http://127.0.0.1:1/secret-token", "form": "slack"}}}
    first = KnownCluster(name="prod", path="", settings={"backup": backup, "guard": guard})
    (tmp_path / "first.toml").write_text(toml_of("prod", first.settings))
    command = second_guard_command(first, "first.toml")
    plan = planned(*shlex.split(command)[3:])

    assert plan >= {f"backup.recipients = {recipient}", "guard.notify.chat.form = slack"}
    assert f"backup.metrics-file = {tmp_path}/balsad.prom" in planned("--target=one", "--like=first.toml") & plan
    assert "secret-token" not in command + "".join(plan)


def test_the_advised_second_guard_logs_in_unless_its_own_certificate_will_do(config, tmp_path):
    def advised_user(**settings):
        first = KnownCluster(name="prod", path=str(config), settings={"backup": {"target": "one"}, **settings})
        with closing(guard_context().session) as session:
            command = second_guard_command(first, "first.toml", second_guard_user(session, first))
        return dict(pairwise(shlex.split(command))).get("--user")

    created = str(tmp_path / "pki" / "prod" / "client.pem")
    assert advised_user(user="backup") == "backup"
    assert advised_user(cert=created) is None
    with Member() as member:
        member.call(lambda client: client.auth.user_add("root", "secret"))
        member.call(lambda client: client.auth.user_grant_role("root", "root"))
        member.call(lambda client: client.auth.enable())
        (tmp_path / "password").write_text("secret")
        login = {"endpoints": [member.endpoint], "user": "root", "password-file": str(tmp_path / "password")}
        config.write_text(toml_of("prod", login))

        assert advised_user(cert=created) == "root"
        assert advised_user(cert="/etc/etcd/pki/member.pem") is None


def test_a_replaced_key_stays_replaced_in_a_new_target(units, config, recipient):
    back_up("--target=one", f"--recipient={recipient}")
    replace_policy(config, recipients=[new := new_identity()[1]])
    cluster, draft = ClusterIdentity(name="prod"), begin({"target": "two"}, policy_in(config) | {"recipients": [new]})

    finish(draft, cluster, str(config.parent), has_guard=True)

    (publication,) = plan_publications(draft, cluster)
    assert publication.generation.updates_for({"recipients": [recipient]})["recipients"] == [new]


def test_a_host_with_replaced_retention_removes_nothing(config):
    back_up("--target=one", "--keep-within=1ms")
    replace_policy(config, keep={"daily": 30})

    assert [back_up()["result"]["removed"] for _ in range(2)] == [[], []]
    assert failure("backup", "prune", code=3) == "policy-outdated"


def test_a_new_key_is_added_to_the_earlier_ones(tmp_path, recipient):
    policy = {"recipients": [recipient], "identity": str(tmp_path / "key")}

    choose_keys({"new-key": True}, policy, str(tmp_path / "prod.key"), is_adopted=False).apply()

    assert policy["recipients"] != [recipient]
    assert all(can_decrypt(keys, policy["identity"]) for keys in (policy["recipients"], [recipient]))
    assert (tmp_path / "prod.key").stat().st_mode & 0o777 == 0o600


def test_status_tries_the_key_on_the_newest_segment(config, tmp_path, recipient, etcd):
    result = back_up("--target=one", f"--recipient={recipient}", "--identity=key")["result"]
    revision = etcd.put("/app/c", "3")
    store = ChangeStore(DirectoryTarget("one"), result["timeline"]["directory"])
    store.put(Segment(revision, revision, int(time.time() * 1000)), make_packer([new_identity()[1]]).pack(b"changes"))

    assert "other-key" in [finding["facts"].get("cause") for finding in run("status", code=1)["findings"]]


def test_a_cluster_on_new_hosts_is_not_advised_to_restore_the_backups_of_the_old_one(config, tmp_path):
    back_up("--target=one")
    with Member() as other:
        cluster_id = other.call(lambda client: client.maintenance.status()).header.cluster_id
        config.write_text(f'[clusters.prod]\nendpoints = ["{other.endpoint}"]\nid = "{cluster_id:x}"\n')
        with_policy(config, f'target = "{tmp_path}/one"')
        findings = [own for own in run("status", code=1)["findings"] if "cause" not in own]

    assert [own["id"] for own in findings] == ["backups-of-other-cluster"]


def test_a_sheet_with_other_members_is_reported_and_rewritten(config, tmp_path, etcd):
    back_up("--target=one")
    (sheet := tmp_path / "prod-recovery.txt").write_text("Members:\n    gone=http://127.0.0.1:1\n")
    assert "recovery-sheet-stale" in [finding["id"] for finding in run("status")["findings"]]

    with closing(guard_context().session) as session:
        assert [refresh_sheet(session) for _ in range(2)] == [str(sheet), ""]
    assert etcd.peer_url in sheet.read_text()
