"""The goal of `upgrade` in all its forms: every selected member runs the release that the user expects.

The runner calls `require` after the steps. A *series* is a minor version, such as 3.5. In a `Release`, `balsad` is
empty for etcd, and is otherwise balsad's own version; `version` is then the etcd release that balsad reports.

    action      what must hold
    ROLLBACK    each member that the upgrade has switched runs its previous release again
    FINALIZE    all members run the same series
    any other   each selected member runs `release`, except one that the plan holds back until --finalize
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.inspection import running_release
from balsad.balsadm.hosts.model.release import Release, series_name, series_of
from balsad.balsadm.operations.engine.goal import FinalState, Goal
from balsad.balsadm.operations.upgrade.plan import Action, UpgradePlan
from balsad.balsadm.operations.upgrade.records import Record
from balsad.balsadm.operations.upgrade.survey import SurveyedMember
from balsad.balsadm.operations.upgrade.survey import survey as survey_releases


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeGoal(Goal[UpgradePlan]):
    action: Action
    names: tuple[str, ...] = ()
    """The members of --only; empty for all."""
    release: Release | None = None
    """The release of --to, or the one that is rolled back. balsad has a version only with --level."""
    previous: Mapping[str, Release] = field(default_factory=dict)
    """For a rollback: what the members that the upgrade has switched ran before."""
    untouched: tuple[str, ...] = ()
    """For a rollback: the members that had the new series before the upgrade."""

    @classmethod
    def of_rollback(cls, upgrade: Sequence[Record], names: Sequence[str]) -> UpgradeGoal:
        """Build the goal of a rollback for the members in `names`, or for all.

        `upgrade` has the records of the runs that made up the upgrade, oldest first.
        """
        # In reverse order, so that the oldest record of a member wins.
        previous = {switch.name: switch.old.release for record in reversed(upgrade) for switch in record.plan.switches}
        release, baseline = upgrade[-1].plan.release, upgrade[0].journal.facts.get("baseline", {})
        # The baseline has the version that each member reported before the first run.
        versions: Mapping[str, str] = baseline.get("versions", {})
        untouched = tuple(name for name, version in versions.items() if series_of(version) >= release.series)
        return cls(action=Action.ROLLBACK, names=tuple(names), release=release, previous=previous, untouched=untouched)

    def require(self, survey: FinalState, plan: UpgradePlan | None) -> None:
        """Read what the members run now, and raise Problem unless that is what the table above requires."""
        everyone = survey_releases(survey.session, survey.cluster)
        members = [member for member in everyone if not self.names or member.name in self.names]
        if self.action == Action.ROLLBACK:
            self._require_rolled_back(members)
            return
        survey.selected(self.names)  # raises Problem unless these members are healthy
        if self.action == Action.FINALIZE:
            newest = max(series_of(member.version) for member in everyone)
            for member in everyone:
                if series_of(member.version) != newest:
                    raise _other_release(member, f"etcd {series_name(newest)}")
            return
        assert self.release is not None
        release = self.release
        # `_runs` ignores balsad's own version, which must match here too.
        behind = [member for member in members if not _runs(member, release) or member.release.balsad != release.balsad]
        if plan is not None and (held := plan.held) is not None:
            # The plan has announced that the last member of the old series waits for --finalize.
            behind = [member for member in behind if member.name != held.name]
            # Its new program must already be on its host, so that --finalize only has to switch to it.
            if held.new.program and not held.new.is_installed_on(held.change.host):
                raise Problem("goal-file-missing", path=f"{held.change.host.place}:{held.new.program}")
        if behind:
            raise _other_release(behind[0], str(plan.release if plan else self.release))

    def _require_rolled_back(self, members: Sequence[SurveyedMember]) -> None:
        """Require the previous release on each switched member, and refuse any other that has gained the new series.

        That is a member which was upgraded manually, or added after the upgrade. The rollback has not changed it.
        """
        assert self.release is not None
        old_series = min((release.series for release in self.previous.values()), default=self.release.series)
        for member in members:
            if (previous := self.previous.get(member.name)) is not None:
                if not _runs(member, previous):
                    raise _other_release(member, str(previous))
            # The upgrade has raised the series, and this member has the new one although it did not before.
            elif member.name not in self.untouched and old_series < self.release.series <= member.release.series:
                raise _other_release(member, f"etcd {series_name(old_series)}")


def _runs(member: SurveyedMember, release: Release) -> bool:
    """Whether the member runs this release. For balsad, both its process and its files count: they may differ."""
    found = member.release
    if not release.balsad:
        return not found.balsad and found.version == release.version
    # `found` says what its files would start. `process` is None if the running program is unknown.
    process = running_release(member.inspected)
    is_balsad = bool(found.balsad) and (process is None or bool(process.balsad))
    # An empty series means that no --level was given, so any level is accepted.
    return is_balsad and release.series in ((), found.series)


def _other_release(member: SurveyedMember, expected: str) -> Problem:
    return Problem("goal-not-upgraded", member=member.name, found=str(member.release), expected=expected)
