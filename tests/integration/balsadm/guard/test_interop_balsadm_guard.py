"""A running guard beside one member: restarts, reloads, `backup follow`, and upgrades of the package."""

import io
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pyrage
import pytest

import balsad
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.balsadm.guard_process import running_guard
from tests.kit.fakes.webhook import Webhook
from tests.kit.hosts.recover_hosts import operated

pytestmark = [pytest.mark.slow, pytest.mark.long]
ROOT = Path(__file__).parents[4]
LAST_RELEASE = "571c258c"
BALSADM = (sys.executable, "-P", "-c", "from balsad.balsadm.cli import main; main()")


@pytest.fixture
def hook():
    with Webhook() as server:
        yield server


@pytest.fixture
def etcd():
    with Member() as member:
        yield member


@pytest.fixture
def config(etcd, tmp_path, monkeypatch):
    """The cluster file. Its last table is `backup`."""
    path = tmp_path / "clusters.toml"
    monkeypatch.setenv("BALSAD_CONFIG", str(path))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    assert balsadm("cluster", "add", "prod", "--endpoints", etcd.endpoint).code == 0
    (tmp_path / "target").mkdir()
    append(path, f'\n[clusters.prod.backup]\ntarget = "{tmp_path}/target"\n')
    return path


def append(path, text):
    with path.open("a") as file:
        file.write(text)


def states(hook, id):
    return [state for event_id, _, state in hook.events() if event_id == id]


def test_a_reload_adds_channels_and_an_invalid_file_is_one_alert_over_a_restart(config, hook, tmp_path):
    with Webhook() as switch, running_guard(tmp_path / "state") as guard:
        guard.wait_for_checks()
        assert balsadm("guard", "status").code == 0
        assert balsadm("guard").code == 3, "a second guard on this machine"
        append(config, f'[clusters.prod.guard]\nheartbeat = "{switch.url}"\n{hook.toml()}')
        guard.wait(lambda: switch.requests)
        valid = config.read_text()
        append(config, '[clusters.prdo.guard.actions]\nspace = "always"\n')
        guard.wait(lambda: states(hook, "guard-config"))
        guard.wait_for_checks(2)
        last = guard.state()
        current = {alert.id for alert in last.troubles if alert.seen == last.looked}
        assert current <= {"guard-config", "no-backup", "backup-same-disk", "disk-slow"}, "doctor still works"
    config.write_text(valid)
    with running_guard(tmp_path / "state") as guard:
        guard.wait(lambda: "over" in states(hook, "guard-config"))
    assert states(hook, "guard-config") == ["found", "over"]


def test_changes_are_encrypted_once_recipients_are_added(config, etcd, tmp_path):
    def files():
        return set((tmp_path / "target" / "changes").rglob("[0-9]*-[0-9]*-*"))

    def store_a_change():
        before = files()
        guard.wait(lambda: etcd.put("key", "value") and files() - before)
        return max(files() - before).read_bytes()

    with running_guard(tmp_path / "state") as guard:
        assert not store_a_change().startswith(b"age-encryption.org")
        append(config, f'recipients = ["{pyrage.x25519.Identity.generate().to_public()}"]\n')
        guard.wait(lambda: "Reloaded" in guard.log())
        guard.wait_for_checks(2)
        assert store_a_change().startswith(b"age-encryption.org")


def test_the_only_guard_alerts_although_backup_follow_is_the_active_archiver(config, hook, tmp_path):
    append(config, hook.toml())
    with running_guard(tmp_path / "follow", (*BALSADM, "backup", "follow")) as follow:
        follow.wait(lambda: list((tmp_path / "target").glob("*/manifest.json")))
        with running_guard(tmp_path / "state") as guard:
            guard.wait_for_checks()
            append(config, "not TOML")
            guard.wait(lambda: states(hook, "guard-config"))


def test_a_backup_that_fails_verification_is_an_alert(config, hook, tmp_path):
    append(config, hook.toml())
    with running_guard(tmp_path / "state") as guard:
        guard.wait(lambda: "Full backup" in guard.log())
        for part in (tmp_path / "target").glob("*/part-*"):
            part.unlink()
        guard.wait(lambda: states(hook, "backup-verification-failed"))
        alerts = balsadm("-w", "json", "guard", "status").json["result"]["troubles"]
        assert "backup-verification-failed" in [alert["id"] for alert in alerts]


def test_a_cluster_that_was_replaced_is_reported_and_archived_while_idle(hook, tmp_path, monkeypatch):
    def segment_directories():
        return {path.parent for path in target.glob("changes/*/[0-9]*-[0-9]*-*")}

    monkeypatch.setenv("no_proxy", "127.0.0.1")
    target = tmp_path / "target"
    target.mkdir()
    with operated(tmp_path, "3.5", monkeypatch, size=1) as cluster:
        append(cluster.config, f'[clusters.prod.backup]\ntarget = "{target}"\n{hook.toml()}')
        with running_guard(tmp_path / "guard") as guard:
            guard.wait(lambda: "Full backup" in guard.log())
            cluster.put("key", "old")
            guard.wait(segment_directories)
        cluster.recreate()
        for number in range(20):
            cluster.put("key", f"new {number}")
        with running_guard(tmp_path / "guard") as guard:
            guard.wait(lambda: states(hook, "timeline-started") and guard.log().count("Full backup") >= 2)
            guard.wait_for_checks()
        assert len(segment_directories()) == 2
        assert states(hook, "timeline-started") == ["found"]


def install(site, source):
    """Replace the package as pip does with a wheel."""
    shutil.copytree(source, site / "new", ignore=shutil.ignore_patterns("__pycache__"))
    if (site / "balsad").exists():
        (site / "balsad").rename(site / "old")
    (site / "new").rename(site / "balsad")


def test_a_guard_restarts_itself_after_an_upgrade(config, tmp_path):
    site, source = tmp_path / "site", Path(balsad.__file__).parent
    install(site, source)
    with running_guard(tmp_path / "state", PYTHONPATH=str(site)) as guard:
        guard.wait_for_checks()
        install(site, source)
        guard.wait(lambda: guard.log().count("Guarding prod.") == 2)
        guard.wait_for_checks()


@pytest.mark.soak
@pytest.mark.parametrize("actions", ["", 'member = "always"'], ids=["alerts", "actions"])
def test_a_guard_of_the_last_release_survives_an_upgrade(actions, hook, tmp_path, monkeypatch):
    archive = subprocess.run(["git", "archive", f"{LAST_RELEASE}:src"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip("the git history with the first release is not available")
    site, target = tmp_path / "site", tmp_path / "target"
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as tar:
        tar.extraction_filter = lambda member, _: member
        tar.extractall(site)
    target.mkdir()
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with operated(tmp_path, "3.5", monkeypatch) as cluster:
        append(cluster.config, f'[clusters.prod.backup]\ntarget = "{target}"\n{hook.toml()}')
        append(cluster.config, f"[clusters.prod.guard.actions]\n{actions}\n")
        with running_guard(tmp_path / "guard", PYTHONPATH=str(site)) as guard:
            guard.wait(lambda: "Full backup" in guard.log())
            guard.wait_for_checks()
            install(site, Path(balsad.__file__).parent)
            guard.wait(lambda: guard.log().count("Guarding prod.") == 2)
            guard.wait_for_checks(2)

            cluster[2].kill()
            guard.wait(lambda: ("member-down", "m3", "found") in hook.events())
            # A backup that is running would create the directory again.
            guard.wait(lambda: guard.log().rfind("Full backup") > guard.log().rfind("Taking a full backup"))
            target.rename(tmp_path / "unmounted")
            guard.wait(lambda: any("target" in id + about for id, about, _ in hook.events()))
            guard.wait_for_checks(2)
        assert "Traceback" not in guard.log()
        assert states(hook, "member-down") == ["found"]
