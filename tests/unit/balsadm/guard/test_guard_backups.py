"""Problems of the backups become alerts that say what is wrong."""

import time
from contextlib import closing

from balsad.balsadm.backup.changes import events
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.doctor.health import gather
from balsad.balsadm.guard.backups import Backups
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.survey.api_facts import initial_facts
from tests.kit.balsadm.guard_process import guard_context


def test_a_failed_verification_is_an_alert_until_one_succeeds(clusters):
    backups = Backups(guard_context(), Timings(), 0.0)
    backups._on_event(events.VerificationFailed(Problem("no-folder", path="/mnt/backups"), "20261226T092810Z"))
    (alert,) = backups.alerts(time.time())
    assert (alert.id, alert.severity) == ("guard-verify", "error")
    assert "/mnt/backups" in alert.text
    backups._on_event(events.Verified("20261227T092810Z"))
    assert backups.alerts(time.time()) == []


def test_a_missing_target_is_explained_in_words(clusters, tmp_path):
    (tmp_path / "target").rmdir()
    context = guard_context()
    with closing(context.session):
        (unread,) = gather(context, initial_facts(context), frozenset({"backups"})).unread
    assert unread.reason == context.text("problem.no-folder", path=tmp_path / "target")


def test_a_failed_backup_is_an_alert_until_none_is_missing(clusters):
    backups = Backups(guard_context(), Timings(), 0.0)
    backups._on_event(events.BackupFailed(Problem("no-folder", path="/mnt/backups")))
    assert [alert.id for alert in backups.alerts(time.time())] == ["guard-backup"]
    backups._on_event(events.BackupNotDue())
    assert backups.alerts(time.time()) == []
