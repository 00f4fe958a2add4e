"""The rule for members that have no data at all. Their cluster has never formed, or its data was removed.

The hosts look the same in both cases. So `recover` prints two commands, and runs neither: one restores a backup, and
one lets a new cluster form. The second removes the first of these causes:

    existing    `initial-cluster-state` makes a member look for a running cluster
    error       a member rejects one of its settings
    differ      the members have different lists or tokens
    outdated    they had different ones at their first start, and have stored them
    unstarted   members have not been started
    rejected    all run, and reject each other's certificates
    apart       all run, and do not reach each other
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from balsad.balsadm.base.next_command import Advice, balsadm
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.host import Bootstrap
from balsad.balsadm.survey.table.best_source import ask_for_file
from balsad.balsadm.survey.table.blockers import on_each_host, url_test_command
from balsad.balsadm.survey.table.case import Case, names_of
from balsad.balsadm.survey.table.situation import RECOVER, Situation, SituationId


def applies(case: Case) -> bool:
    """Whether there is no data, and the operator has given none of --from, --gone and --address."""
    return case.facts.has_no_data and not (case.answers.source or case.answers.gone or case.answers.addresses)


def unformed(case: Case) -> Iterator[Situation]:
    """Say what keeps the cluster from forming, and how to restore it instead."""
    members = case.facts.members
    # This situation asks the operator for a backup to restore.
    restore = ask_for_file(case)
    # A member has tried to start if it has exited with an error, or has only the files that a first start writes.
    has_tried = any(member.host.has_failed or member.host.has_only_bootstrap_data for member in members)
    if case.facts.load_balancer:  # other Kubernetes control planes may have the data, so advise no empty start
        yield restore
    elif has_tried and case.facts.may_be_new:  # advise the fix for a new cluster, or else the restore
        yield replace(_wrong_settings(members) or _missing_contact(members), otherwise=restore.command)
    else:  # advise the restore, and mention the command that starts an empty cluster
        yield restore.with_facts(empty_start=_start(members))


def _wrong_settings(members: Sequence[Server]) -> Situation | None:
    """Find the first of the causes existing, error, differ and outdated; None if the settings show none."""
    stopped = [member for member in members if not member.host.is_running]
    # etcd reads the `initial-cluster*` settings only while it has no WAL.
    without_log = [member for member in members if member.host.log_index is None]
    joining = [member for member in without_log if _settings(member).values["initial-cluster-state"] == "existing"]
    if joining:
        return _situation(
            "existing", joining, _restart(joining, members), places=_places(joining, "initial-cluster-state")
        )
    if failed := [member for member in stopped if member.host.has_failed]:
        return _situation("error", failed, _start(stopped))
    for name in ("initial-cluster", "initial-cluster-token"):
        if len({_settings(member).values[name] for member in members}) > 1:
            return _situation("differ", members, RECOVER, name=name, places=_places(members, name))

    # The settings agree now. Members whose WALs have different cluster IDs were first started with other ones, so
    # their files must be moved aside (`reset_command`).
    started = [member for member in members if member not in without_log]
    if len({member.host.position.cluster_id for member in started if member.host.position}) > 1:
        resets = on_each_host((member, _settings(member).reset_command) for member in started)
        return _situation("outdated", started, f"{resets}; {_start(members)}" if resets else "")
    return None


def _missing_contact(members: Sequence[Server]) -> Situation:
    """Choose among the causes unstarted, rejected and apart."""
    if stopped := [member for member in members if not member.host.is_running]:
        return _situation("unstarted", stopped, _start(stopped))
    if any(member.host.logs_rejection or member.host.has_bad_certificate for member in members):
        return _situation("rejected", members, balsadm("certs"))
    return _situation("apart", members, url_test_command(members[-1].peer_urls[0]))


def _settings(member: Server) -> Bootstrap:
    """Return the member's `initial-cluster*` settings, the files that have them, and its start and stop commands."""
    assert member.host.bootstrap is not None  # `Facts.has_no_data` requires it
    return member.host.bootstrap


def _places(members: Sequence[Server], name: str) -> str:
    """Say where these members store a setting."""
    return "; ".join(dict.fromkeys(filter(None, (_settings(member).places[name] for member in members))))


def _start(members: Sequence[Server]) -> str:
    """Return one command line that starts these members, each on its own host."""
    return str(on_each_host((member, _settings(member).start_command) for member in members))


def _restart(changed: Sequence[Server], members: Sequence[Server]) -> str:
    """Return one command line that starts all members. It first stops those of `changed` that run on old settings."""
    commands = []
    for member in members:
        stop, start = _settings(member).stop_command, _settings(member).start_command
        is_outdated = member in changed and member.host.is_running
        commands.append((member, f"{stop} && {start}" if is_outdated and stop and start else start))
    return str(on_each_host(commands))


def _situation(cause: str, members: Sequence[Server], command: Advice, **facts: object) -> Situation:
    return Situation(SituationId.UNFORMED, names_of(members), command, facts={"variant": cause, **facts})
