"""Two guards through the events of a year. See tests/kit/balsadm/year.

In the soak, `BALSAD_SEEDS=17` or `5-9` selects seeds.
"""

import os

import pytest

pytest.importorskip("pyrage")

from tests.kit.balsadm.year import events
from tests.kit.tiers import sized

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1200)]


def seeds():
    first, _, last = os.environ.get("BALSAD_SEEDS", sized("0", full="0-299")).partition("-")
    return range(int(first), int(last or first) + 1)


def test_a_new_key_and_a_rehearsal_leave_the_backups_restorable(tmp_path):
    events.run_seed(1, tmp_path, [events.change_key, events.upgrade, events.rehearse])


def test_an_interrupted_key_change_a_move_and_an_emptied_target_leave_the_backups_restorable(tmp_path):
    events.run_seed(1, tmp_path, [events.interrupt_key_change, events.move_target, events.empty_target])


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.soak), 4], ids=["one-target", "two-targets"])
def test_an_outdated_host_does_not_bring_its_key_back_into_an_emptied_target(seed, tmp_path):
    def repair_outdated_host(site):
        current, outdated = site.guarded
        site.protect(current, "--new-key")
        site.keep_key_of(current)
        site.await_alert("older than the policy")
        site.bucket(site.targets[0]).rename(site.directory / "deleted")
        site.bucket(site.targets[0]).mkdir(exist_ok=True)
        site.wait(
            lambda: len(list(site.bucket(site.targets[0]).glob("guard/hosts/*/*/*.json"))) > 1, "stalled", "records"
        )
        site.protect(outdated)

    events.run_seed(seed, tmp_path, [repair_outdated_host])


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds())
def test_the_backups_restore_or_an_alert_leads_to_the_repair(seed, tmp_path):
    events.run_seed(seed, tmp_path)
