"""A run that finds another one's claim succeeds only once there is a backup."""

from datetime import UTC, datetime

import pytest

from balsad.balsadm.backup.coordination import claims
from balsad.balsadm.backup.targets.directory import DirectoryTarget
from balsad.testing import Member
from tests.kit.balsadm.balsadm_kit import balsadm
from tests.kit.waiting import wait_until


def now():
    return datetime.now(UTC)


@pytest.mark.parametrize("flags", [["--once-per", "24h"], []], ids=["scheduled", "manual"])
def test_the_claim_of_a_dead_host_is_taken_over(flags, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_CONFIG", str(tmp_path / "clusters.toml"))
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path / "state"))
    monkeypatch.setattr(claims, "SILENCE_S", 0)
    target = DirectoryTarget(str(tmp_path / "target"))
    target.check(is_new=True)
    with Member() as etcd:
        added = balsadm("-w", "json", "cluster", "add", "prod", "--endpoints", etcd.endpoint).json["result"]
        dead = claims.claim(target, added["id"], "dead-host:/spool", now, 86400)
        answer = balsadm("-w", "json", "backup", "run", "--no-restore-test", "--target", target.url, *flags)

    name = answer.json["result"]["name"]
    assert (answer.code, name != dead.backup) == (0, True)
    assert target.get(f"{name}/manifest.json")


def test_a_runner_that_shows_signs_of_life_keeps_an_old_claim(tmp_path, monkeypatch):
    monkeypatch.setattr(claims, "RENEW_S", 0.01)
    target = DirectoryTarget(str(tmp_path))
    began, later = (datetime(2026, 12, 18, 15, minute, tzinfo=UTC) for minute in (0, 30))
    held = claims.claim(target, "1", "slow:/spool", lambda: began, 3600)
    with claims.renewing(target, held, lambda: later):
        wait_until(lambda: target.list("claims/alive/"), "the claim is renewed")

    other = claims.claim(target, "1", "other:/spool", lambda: later, 3600)
    assert (other.backup, other.renews, other.alive) == (held.backup, True, "20261218T153000Z")
