"""`status` with backups, and `protect`."""

import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from balsad.balsadm.backup.formats.guard_records import GuardRecord, Role
from balsad.balsadm.backup.formats.observations import Delay
from balsad.balsadm.backup.protection.health import assess
from balsad.balsadm.cli.backup.protect_report import ProtectedTarget, Protection, protection_report
from balsad.balsadm.cli.diagnosis.status_backups import backups_report
from balsad.balsadm.cluster.verdict import ClusterState
from balsad.balsadm.output.report import Report, Table
from balsad.balsadm.texts import Note
from tests.kit.balsadm.catalogs import EPOCH_S, backup, history, ms, segment, timeline

NOW = datetime.fromtimestamp(EPOCH_S + 7740, UTC)
MEMBERS = Report(
    situation=[
        Note(f"status.{ClusterState.HEALTHY}", {"name": "prod", "alive": 3, "count": 3, "may_fail": 1, "leader": "n1"}),
        Table(
            [
                (f"n{number}", Note("health.healthy", {}), role, "3.5.21", "21 MB", f"https://10.0.0.{number}:2379")
                for number, role in enumerate(("leader", "follower", "follower"), 1)
            ],
            ("member", "health", "role", "version", "db-size", "endpoint"),
        ),
        Note("status.space", {"share": 1, "quota": "2.1 GB"}),
    ]
)
KEEP = {"within": "1d", "daily": 14, "weekly": 8}


@pytest.fixture(autouse=True)
def utc():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "UTC")
        time.tzset()
        yield
    time.tzset()


def health(url, active, restarts=(), revision=300, **manifest):
    backups = [backup(100, 0), backup(200, 7200, **manifest)]
    delays = tuple(Delay(since_ms=ms(second), time_ms=ms(second + 20)) for second in restarts)
    stored = timeline(1, backups, [segment(101, 200, 7100), segment(201, 300, 7600)], delays=delays)
    roles = {"n1": Role.STANDBY, "n2": Role.STANDBY, active: Role.ACTIVE}
    guards = [GuardRecord(id=host, host=host, role=roles[host], time=NOW.timestamp(), interval_s=60) for host in roles]
    return replace(assess(history(stored, url=url), revision, NOW.timestamp()), guards=tuple(guards))


@pytest.mark.parametrize("flag", ["", " -v", " --lang=zh"], ids=["en", "verbose", "zh"])
def test_healthy_status_with_two_targets(screen, flag):
    shown = screen(f"balsadm status{flag}")
    targets = [health("s3://backups/prod", "n2", restarts=(600, 3600)), health("/srv/backups", "n1")]
    shown.show(MEMBERS, backups_report(targets, NOW, shown.texts)).check(rows_max=14)


def test_status_names_what_is_not_stored(screen):
    shown = screen("balsadm status")
    targets = [health("/srv/backups", "n1", revision=400, left_out=("v2",))]
    shown.show(MEMBERS, backups_report(targets, NOW, shown.texts)).check()


def protection(*urls, **fields):
    tests = {url: Note("install.restored", {"name": "20261218T150002Z", "url": url, "keys": 1204}) for url in urls}
    return Protection(
        name="prod",
        cluster_file="/etc/balsad/clusters.toml",
        sheet="/etc/balsad/prod-recovery.txt",
        every="24h",
        time="00:00 UTC",
        targets=[ProtectedTarget(url=url, keep=KEEP, test=tests[url], is_directory=url[0] == "/") for url in urls],
        **fields,
    )


@pytest.mark.parametrize("flag", ["", " -v", " --lang=zh"], ids=["en", "verbose", "zh"])
def test_protect_with_two_targets(screen, flag):
    command = "balsadm protect prod --target s3://backups/prod"
    done = protection(
        "s3://backups/prod", "/srv/backups", is_encrypted=True, key_file="/etc/balsad/prod.key", second_guard=command
    )
    screen(f"{command} --copy /srv/backups --encrypt{flag}").show(protection_report(done)).check()


def test_protect_without_the_v2_keys(screen):
    done = protection("/srv/backups", lacks_v2=True)
    screen("balsadm protect prod --target /srv/backups").show(protection_report(done)).check()
