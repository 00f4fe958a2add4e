"""Earlier upgrades of a cluster, read from their journals in the state directory.

Each `upgrade` command leaves one journal, which is read as a `Record`. A *switch* is the change of one member's program
and settings. An upgrade may keep its last member on the old release until `--finalize`; that member's switch is *held*.
A *series* is a minor version such as 3.6.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from balsad.balsadm.base.journal import END, FILE, PLAN, Journal
from balsad.balsadm.base.problem import REFUSED, JournalDamaged, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.operations.engine.steps import UnreadablePlanError, plan_of
from balsad.balsadm.operations.upgrade.plan import KIND, LAST_STEP, Action, Switch, UpgradePlan


@dataclass(frozen=True, slots=True)
class Record:
    journal: Journal
    plan: UpgradePlan

    @property
    def is_interrupted(self) -> bool:
        """Whether the command has not reached its end. One that has failed and ended is not interrupted."""
        return END not in self.journal.done

    @property
    def has_succeeded(self) -> bool:
        return LAST_STEP in self.journal.done


def read_records(cluster: str) -> list[Record]:
    """All upgrade journals of a cluster, the oldest first. Raises Problem."""
    repairs = state_dir(os.environ, "repairs")
    records = []
    for name in sorted(os.listdir(repairs)):
        journal = Journal(os.path.join(repairs, name))
        # Skip a directory without a journal, and a journal that has no plan yet.
        if not os.path.exists(journal.path(FILE)) or PLAN not in journal.read().done:
            continue
        if (journal.cluster, journal.facts.get("kind")) == (cluster, KIND):
            if journal.is_damaged:
                raise Problem("journal-damaged", code=REFUSED, repair=journal.id, path=journal.directory)
            records.append(Record(journal, plan_of(UpgradePlan, journal)))
    return records


def upgrades_in_effect(records: list[Record]) -> list[list[Record]]:
    """The upgrades that were not rolled back, the oldest first.

    Consecutive commands for one release are one upgrade: single members, a second attempt, and finalizing.
    """
    upgrades: list[list[Record]] = []
    for record in records:
        # Whether this command is about the same release as the latest upgrade. The plan of a rollback names the release
        # that it undoes.
        continues = bool(upgrades) and upgrades[-1][0].plan.release == record.plan.release
        if record.plan.action == Action.ROLLBACK:
            # Only a successful rollback of all members, without --only, undoes that upgrade.
            if continues and record.has_succeeded and not record.plan.is_partial:
                upgrades.pop()
        elif continues:
            upgrades[-1].append(record)
        else:
            upgrades.append([record])
    return upgrades


def held_switch(records: list[Record], versions: Mapping[str, str]) -> Switch | None:
    """Return the switch that waits for `--finalize`, given the version of each member by name.

    Only the latest successful command that held a member counts. The result is None unless that member is still the
    only one that runs another series.
    """
    upgrades = upgrades_in_effect(records)
    for record in reversed([record for upgrade in upgrades for record in upgrade]):
        held, series = record.plan.held, record.plan.release.series
        if held is not None and record.has_succeeded:
            behind = [name for name, version in versions.items() if series_of(version) != series]
            return held if behind == [held.name] else None
    return None


def upgraded_to(cluster: str, member: str) -> str:
    """The version to which the last upgrade has switched a member; empty if this machine has no such record."""
    with suppress(JournalDamaged, UnreadablePlanError):
        for upgrade in upgrades_in_effect(read_records(cluster))[-1:]:
            if any(switch.name == member for record in upgrade for switch in record.plan.switches):
                return upgrade[-1].plan.release.version
    return ""
