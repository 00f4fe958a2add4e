"""The read-only check before an upgrade. Each finding has its fix; what cannot be checked is an error too."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import quote as quote_url

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    Advice,
    ReleaseChange,
    balsadm,
    chain,
    restart_with,
)
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import membership_of
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.cluster.zombies import find_zombies
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.installers import Task, own_command
from balsad.balsadm.hosts.model.release import Release, intermediate_series, numbers, series_name, series_of
from balsad.balsadm.hosts.model.settings import MemberSettings, variable_name
from balsad.balsadm.hosts.transport.interface import FilesInUse
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.engine.gate import check_ready
from balsad.balsadm.operations.membership import program
from balsad.balsadm.operations.upgrade.cluster_version import OLDEST_DOWNGRADE, downgrade_target
from balsad.balsadm.operations.upgrade.stored_data import StoredStates, read_stored_state, read_v2_content
from balsad.balsadm.operations.upgrade.survey import SurveyedMember, lowest_series
from balsad.balsadm.operations.upgrade.translation import Unsupported, changes_for, find_obstacles, find_unsupported
from balsad.balsadm.output.reporter import Reporter
from balsad.base.go.errors import reason
from balsad.errors import RequestError
from balsad.server.config.versions import level_for

_OLDEST, _NEWEST = (3, 4), (3, 7)
_MINIMUM_BEFORE: Final[dict[tuple[int, ...], str]] = {(3, 6): "3.5.32", (3, 7): "3.6.11"}
"""By series: the release that every member needs before the upgrade to it, according to etcd's upgrade guides."""
_READS_OLD_LOG: Final = "3.7.4"
"""Earlier releases of 3.7 panic on the v2 requests with which the members of 3.5 have published their names."""
_V2_KEYS_MAX: Final = 20
"""Named in one finding. The next check names the rest."""
_CLEANS_ZOMBIES: Final = (3, 5, 32)
"""This release is known to remove zombies from its db when it starts."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeCheck:
    """A *series* is a major and minor version, such as (3, 5). A *zombie* is a removed member that is listed again."""

    session: ClusterSession
    output: Reporter
    cluster: ClusterClient
    members: Sequence[SurveyedMember]
    target: Release
    scratch: str
    """A private directory for copies of the members' files."""
    access: FileAccess | None = None
    """Set if the operator has agreed to open files that are in use."""
    stored: StoredStates = field(default_factory=StoredStates)

    def findings(self, selected: Sequence[SurveyedMember], *, will_translate: bool) -> list[Finding]:
        """The findings for a change of these members. With `will_translate`, replaceable settings are not reported."""
        statuses = self.cluster.probe()
        found = [*self._readiness(statuses), *self._version_path(), *self._mixed_cluster(selected)]
        for member in selected:
            found += self._installation(member)
            found += self._destination(member)
            if (settings := member.effective_settings) is not None:
                found += self._settings(member, settings, will_translate)
            gets_newer_series = () < series_of(member.version) < self.target.series  # (): the version is unknown
            if member.status is not None and gets_newer_series:
                is_to_3_5 = self.target.series == (3, 5)
                found += self._authentication(member) if is_to_3_5 else self._stored_members(member, statuses)
                found += self._v2_content(member)
        return list({(finding.key, str(finding.facts)): finding for finding in found}.values())

    def _readiness(self, statuses: Sequence[MemberStatus]) -> Iterator[Finding]:
        """Report what keeps a roll from starting: removed members that are still listed, or an unhealthy cluster."""
        zombies = find_zombies(statuses, self.session.recorded)
        for zombie in zombies:
            yield _error("member-zombie", f"{zombie.member.ID:x}", balsadm("recover"), name=zombie.name)
        try:
            check_ready(self.cluster)
        except Problem as problem:
            if not zombies:
                yield Finding(id=problem.id, severity="error", remedy=balsadm("doctor"), facts=problem.facts)

    def _version_path(self) -> Iterator[Finding]:
        """Report an unsupported or skipped series, a patch release that must come first, and a pending downgrade."""
        wanted, lowest = self.target.series, lowest_series(self.members)
        highest = max(series_of(member.version) for member in self.members)
        is_supported = _OLDEST <= wanted <= _NEWEST and lowest >= _OLDEST
        is_impossible_downgrade = wanted < min(highest, OLDEST_DOWNGRADE)
        if not is_supported or is_impossible_downgrade:
            yield _error("upgrade-unsupported", "", "", found=series_name(highest), wanted=series_name(wanted))
        elif between := intermediate_series(lowest, highest, wanted):
            start, following = lowest if between < wanted else highest, series_name(between)
            facts = {"found": series_name(start), "wanted": series_name(wanted), "following": following}
            yield _error("upgrade-skips", "", balsadm("upgrade", "--check", "--to", following), **facts)
        elif wanted > lowest and (minimum := _MINIMUM_BEFORE.get(wanted)):
            for member in self.members:
                if member.version and numbers(member.version) < numbers(minimum):
                    remedy: Advice = ReleaseChange.of("upgrade", "--to", f"etcd-v{minimum}-linux-amd64.tar.gz")
                    yield _error("upgrade-patch-first", member.name, remedy, found=member.version, minimum=minimum)
        pending = downgrade_target([member.status for member in self.members if member.status is not None])
        if pending and wanted != pending:
            remedy = self.session.etcdctl("downgrade", "cancel")
            yield _error("upgrade-downgrading", "", remedy, version=series_name(pending))

    def _mixed_cluster(self, selected: Sequence[SurveyedMember]) -> Iterator[Finding]:
        """Report old patch releases of etcd that would run beside balsad. They apply requests that balsad refuses."""
        if len(self.members) < 2:
            return
        target = self.target
        if not target.balsad:
            # Not an error: the way back to etcd stays open to an operator who accepts the risk.
            has_balsad = any(member.release.balsad for member in self.members)
            if has_balsad and len(numbers(target.version)) > 2 and (minimum := _missing_patch(target.version)):
                facts = {"found": target.version, "minimum": minimum}
                yield Finding(id="upgrade-to-old-patch", remedy="", facts=facts, is_risk=True)
            return
        switched = {member.name for member in selected}
        for member in self.members:
            if member.version and not member.release.balsad and (minimum := _missing_patch(member.version)):
                # A switch of all members from 3.4 mixes the releases no longer than any upgrade to 3.5 does.
                is_upgrade = series_of(member.version) < (3, 5) and member.name in switched
                yield Finding(
                    id="upgrade-old-peer",
                    about=member.name,
                    severity="warning" if is_upgrade else "error",
                    remedy=ReleaseChange.of("upgrade", "--to", f"etcd-v{minimum}-linux-amd64.tar.gz"),
                    facts={"found": member.version, "minimum": minimum},
                )

    def _installation(self, member: SurveyedMember) -> Iterator[Finding]:
        """Report a member whose installer upgrades it, whose settings are unknown, or whose program was replaced."""
        installer, installed = member.inspected.installer, member.installed
        if installer.owns_files:
            remedy = own_command(installer, Task.UPGRADE)
            yield Finding(
                id="upgrade-by-installer", about=member.name, remedy=remedy, facts={"installer": installer.value}
            )
        elif member.problem is not None and member.effective_settings is not None:
            cause = self.output.text(f"problem.{member.problem.id}", **member.problem.facts)
            yield Finding(id="upgrade-process-checked", about=member.name, remedy="", facts={"reason": cause})
        elif member.problem is not None:
            yield self._unchecked(member, "settings", member.problem)
        elif names := member.hidden_settings:
            yield self._unchecked(member, "settings", Problem("upgrade-other-settings", names=", ".join(names)))
        elif installed is not None and not (installed.balsad or installed.image):
            if member.version not in ("", installed.version):
                facts = {"found": installed.version, "running": member.version}
                yield _error("upgrade-program-replaced", member.name, "", **facts)

    def _destination(self, member: SurveyedMember) -> Iterator[Finding]:
        """Whether the member's host can run the target."""
        host, running, image = member.inspected.host, member.inspected.running, self.target.image
        if member.settings is None or not supervisor_of(host).starts_stored_settings:
            return
        if not supervisor_of(host).runs_image:
            try:
                program.require_installable(host, os.path.join(self.scratch, program.ARCHIVE))
            except Problem as problem:
                yield _error(problem.id, member.name, "", **problem.facts)
        elif image and supervisor_of(host).lacks_image(image, running):
            remedy = supervisor_of(host).pull_command(image)
            yield _error("upgrade-image-missing", member.name, remedy, image=image, host=host.place)

    def _settings(self, member: SurveyedMember, settings: MemberSettings, will_translate: bool) -> Iterator[Finding]:
        """Report the settings that the target does not accept, and those that the series after it will drop."""
        is_yaml = bool(settings.config_path)
        unsupported = find_obstacles(settings.values, member.release, self.target)
        for setting in unsupported:
            if setting.loses_function or not will_translate:
                yield self._setting_finding(member, settings, setting, unsupported)
        if is_yaml:  # flags beside --config-file have no effect, but an unknown one is still fatal
            for setting in find_unsupported(settings.flags, self.target):
                facts = {"name": setting.name, "release": str(self.target)}
                yield _error("upgrade-flag-beside-config", member.name, "", **facts)
        if self.target.series == (3, 6) and not will_translate:
            later = find_unsupported(settings.values, Release(version="3.7", balsad=self.target.balsad))
            if names := sorted({setting.name for setting in later} - {setting.name for setting in unsupported}):
                facts = {"names": ", ".join(names)}
                yield Finding(id="upgrade-setting-deprecated", about=member.name, remedy="", facts=facts)

    def _setting_finding(
        self, member: SurveyedMember, settings: MemberSettings, setting: Unsupported, unsupported: list[Unsupported]
    ) -> Finding:
        """Describe one unsupported setting as its files spell it, with the restart that replaces it."""
        if settings.config_path:
            state, spelled = "yaml", f"{setting.name} ({settings.config_path})"
        elif setting.name in settings.flags:
            state, spelled = "flag", f"--{setting.name}"
        else:
            state, spelled = "variable", variable_name(setting.name)
        facts = {"name": setting.name, "setting": spelled, "release": str(self.target), "state": state}
        # Settings that merge into one, such as feature gates, must be replaced together.
        related = [other for other in unsupported if other.replacement.keys() & setting.replacement.keys()]
        changes = changes_for([setting] if setting.loses_function else related or [setting])
        words = [f"--unset={name}" if value is None else f"--set={name}={value}" for name, value in changes.items()]
        remedy = balsadm("restart", member.name, *words)
        if values := {name: value for name, value in changes.items() if value is not None}:
            remedy = replace(restart_with(values), arguments=remedy.arguments)
        if setting.loses_function:
            return _error("upgrade-feature-removed", member.name, remedy, **facts)
        if find_unsupported(setting.replacement, member.release):  # the running release would reject the new name
            remedy = ReleaseChange.of("upgrade", "--to", "PATH")
        return _error("upgrade-setting-removed", member.name, remedy, **facts, replacement=dict(setting.replacement))

    def _authentication(self, member: SurveyedMember) -> Iterator[Finding]:
        """Report authentication, which must be off for the upgrade to 3.5."""
        assert member.status is not None
        try:
            if read_stored_state(self.cluster, member.status, self.scratch).has_auth:
                yield _error("upgrade-auth", "", self.session.etcdctl("auth", "disable"))
        except (Problem, RequestError, OSError) as error:
            yield self._unchecked(member, "members", error)

    def _stored_members(self, member: SurveyedMember, statuses: Sequence[MemberStatus]) -> Iterator[Finding]:
        """Report where the db's member list, which etcd uses from 3.6 on, differs from the cluster's."""
        assert member.status is not None
        live = membership_of(statuses, "upgrade").members
        try:
            stored = self.stored.member_list(self.cluster, member.status, self.scratch, live)
        except (Problem, RequestError, OSError) as error:
            yield self._unchecked(member, "members", error)
            return
        replace_data = balsadm("recover member", member.name)
        for zombie in stored.zombies(live):
            is_cleaned = _CLEANS_ZOMBIES <= numbers(member.version) < (3, 6)
            yield Finding(
                id="upgrade-zombie",
                about=member.name,
                severity="error",
                remedy=balsadm("restart", member.name) if is_cleaned else replace_data,
                otherwise=replace_data if is_cleaned else "",
                facts={"name": zombie.name or "-", "member_id": zombie.id},
            )
        if wrong := stored.misrecorded(live):
            names = ", ".join(other.name or other.id for other in wrong)
            yield _error("upgrade-member-list", member.name, replace_data, members=names)

    def _v2_content(self, member: SurveyedMember) -> Iterator[Finding]:
        """Report v2 data that 3.6 refuses, and v2 log entries on which an early release of 3.7 panics.

        The remedy forces a Raft snapshot with snapshot-count=1, and then restores that setting.
        """
        drops_v2 = series_of(member.version) < (3, 6) <= self.target.series
        is_early = not self.target.balsad and (3, 7, 0) <= numbers(self.target.version) < numbers(_READS_OLD_LOG)
        if not drops_v2 and not is_early:
            return
        try:
            host = member.inspected.host_with_data()
            if self.access is not None:
                self.access.open_confirmed([host])
            content = read_v2_content(host, self.scratch)
        except FilesInUse:
            again = balsadm("upgrade", "--check", f"--to={self.target.version}", "--yes")
            yield _error("upgrade-unchecked", member.name, again, state="in-use")
            return
        except (Problem, OSError) as error:
            yield self._unchecked(member, "v2", error)
            return
        count = None if member.settings is None else member.settings.values.get("snapshot-count")
        reset = ("--unset", "snapshot-count") if count is None else ("--set", f"snapshot-count={count}")
        snapshot = restart_with({"snapshot-count": 1})
        if is_early and content.has_bare_requests:
            remedy = chain(snapshot, balsadm("restart", *reset))
            yield _error("upgrade-old-log", member.name, remedy, wanted=self.target.version, minimum=_READS_OLD_LOG)
        elif drops_v2 and (content.in_snapshot or content.in_log):
            state = "snapshot" if content.in_snapshot else "wal"
            commands: list[Advice] = [snapshot]
            facts = {"state": state}
            # Existing v2 keys and accounts must be deleted first, which needs the v2 API for a while.
            if names := [*content.keys, *content.accounts]:
                paths = [*(f"keys{key}" for key in content.keys), *(f"auth{name}" for name in content.accounts)]
                commands = [
                    restart_with({"enable-v2": "true"}),
                    self._v2_deletion(paths[:_V2_KEYS_MAX]),
                    snapshot.with_arguments("--unset", "enable-v2"),
                ]
                facts |= {"variant": "keys", "keys": ", ".join(names[:_V2_KEYS_MAX]), "count": str(len(names))}
            remedy = chain(*commands, balsadm("restart", *reset))
            yield _error("upgrade-v2-content", member.name, remedy, **facts)

    def _v2_deletion(self, paths: Sequence[str]) -> str:
        """The command that deletes these v2 paths. It uses curl, because etcdctl has no v2 commands from 3.6 on."""
        connection, endpoint = self.session.connection, self.cluster.leader().endpoint.rstrip("/")
        if "://" not in endpoint:
            endpoint = f"{'https' if connection.cacert or connection.cert else 'http'}://{endpoint}"
        files = {"--cacert": connection.cacert, "--cert": connection.cert, "--key": connection.key}
        tls = [word for flag, path in files.items() if path for word in (flag, path)]
        urls = [f"{endpoint}/v2/{quote_url(os.fsencode(path))}" for path in paths]
        # -G adds the query, which the output would mask if it were part of a URL.
        return command_line("curl", "-fsS", "-X", "DELETE", "-G", "-d", "recursive=true", *tls, *urls)

    def _unchecked(self, member: SurveyedMember, state: str, error: Exception) -> Finding:
        """Return the error for a check that has failed to run. `state` names that check, and selects the message."""
        if isinstance(error, OSError):
            cause = reason(error)
        else:
            problem = self.session.problem_of(error)
            cause = self.output.text(f"problem.{problem.id}", **problem.facts)
        return _error("upgrade-unchecked", member.name, "", state=state, reason=cause)


def _missing_patch(version: str) -> str:
    """The oldest etcd release that may run beside balsad, if `version` is older; otherwise empty."""
    minimum = level_for(series_of(version)[1]).oldest_peer
    return minimum if numbers(version) < numbers(minimum) else ""


def _error(finding_id: str, about: str, remedy: Advice, /, **facts: object) -> Finding:
    return Finding(id=finding_id, about=about, severity="error", remedy=remedy, facts=facts)
