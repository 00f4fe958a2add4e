"""A restore fetches the changes that a guard with another state directory has queued."""

from dataclasses import replace

import pytest

from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.balsadm.base.problem import Problem
from balsad.testing import Member
from tests.integration.balsadm.backup.test_interop_balsadm_backup import ask, places  # noqa: F401
from tests.kit.balsadm.following import QUICK, Archiving


class RefusingTarget(DirectoryTarget):
    is_refusing = False

    def put_new(self, name, data):
        if self.is_refusing:
            raise Problem("target", url=self.url, reason="read-only file system")
        return super().put_new(name, data)


@pytest.mark.long
def test_latest_has_the_changes_that_the_target_has_refused(tmp_path):
    (tmp_path / "target").mkdir()
    target = RefusingTarget(str(tmp_path / "target"))
    with Member() as etcd:
        guard = Archiving([etcd.url], target, tmp_path / "guard", timings=replace(QUICK, drain_s=0))
        guard.archiver.start()
        try:
            guard.wait_for(events.BackupFinished)
            guard.wait_until_stored(etcd.put("stored", "1"))
            target.is_refusing = True
            queued = etcd.put("queued", "1")
            guard.wait(lambda: list(tmp_path.glob("guard/changes/*/*.new")), "the queue")
        finally:
            guard.archiver.stop()

    restored = ask(
        "--endpoints", etcd.url, "restore", "latest", "--target", target.url, "--to-dir", tmp_path / "restored"
    )

    assert restored["delivered"]["revision"] == queued
