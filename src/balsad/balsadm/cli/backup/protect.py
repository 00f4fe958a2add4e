"""`balsadm protect`: from the installation to a cluster whose backups were seen to restore.

find the cluster -> check its credentials -> decide the policy -> plan -> test the targets
    -> store its generation -> install and observe the guard -> recovery sheet -> what is unprotected

`backup/protection` decides; `invocation/protection.py` and `invocation/installation.py` run the steps.

A *policy* is a cluster's backup settings: one or two targets, the schedule, retention and encryption. `Draft` holds it
while it is being decided. A *generation* is a numbered version of the settings that all hosts must share, stored in
each target, and a `Publication` is the plan to store the next one. *Recipients* are the public keys for which backups
are encrypted.
"""

from __future__ import annotations

import os
import socket
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.backup.configuration.policy import histories_at
from balsad.balsadm.backup.configuration.settings import FULL_BACKUP_INTERVAL, BackupSettings
from balsad.balsadm.backup.formats.packing import AGE
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.members.access import require_backup_access
from balsad.balsadm.backup.protection.draft import Draft, begin, read_catalog
from balsad.balsadm.backup.protection.keys import backups_of_other_keys, last_expiry
from balsad.balsadm.backup.protection.publication import Publication, plan_publications
from balsad.balsadm.backup.protection.sheet import recovery_sheet, second_guard_command, second_guard_user
from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.schedule.installed import installed_jobs
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.targets import is_same_target
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem, WrongPassword
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.cli.backup.protect_report import ProtectedTarget, Protection, protection_report, unprotected
from balsad.balsadm.cli.monitoring import guard
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.setup.clusters import ask_cluster, credentials_of, require_valid_name
from balsad.balsadm.cluster.member_records import Membership, listed_members
from balsad.balsadm.config import cluster_file
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.config.file_changes import FileChange
from balsad.balsadm.config.target_kinds import DIRECTORY, kind_of_store
from balsad.balsadm.guard.settings import load_settings
from balsad.balsadm.hosts.transport.interface import HostFailed, HostUnreachable
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.installation import Installation, Observed
from balsad.balsadm.invocation.model_guard import adopt_model, own_location, read_model
from balsad.balsadm.invocation.protection import (
    finish_draft,
    install_guard,
    plan_password_file,
    require_own_history,
    review_guards,
)
from balsad.balsadm.output.report import Report
from balsad.balsadm.texts import Note

_DEFAULT_NAME: Final = "default"
_NOT_EMPTY: Final = ("target", "copy", "recipient", "every", "time", "metrics-file", "max-lag", "copy-keep", "like")


def run(context: Context) -> None:
    """Take the steps in the module's diagram. `earlier` is the cluster's entry in the cluster file, if it has one."""
    _check_flags(context)
    session, output = context.session, context.output
    earlier = _known_cluster(context)
    # Decide all settings. `settings` becomes the cluster's entry, and `draft.policy` its `backup` table.
    given = {name: flag.value for name, flag in context.flags.flags.items() if flag.changed}
    draft = begin(given, earlier.backup if earlier else {})
    systemd.require_systemd()
    settings, members = _connect(context, earlier)
    require_backup_access(session)
    identity = _identify(context, earlier, settings, draft)
    path = earlier.path if earlier else cluster_file.path_to_write(os.environ)
    directory = os.path.dirname(os.path.abspath(path))
    like_findings = _adopt_like(context, identity.name, settings, draft)
    finish_draft(context, draft, identity, directory, earlier)
    require_own_history(context, draft, identity, members)
    plan_password_file(context, settings, draft, os.path.join(directory, f"{identity.name}.password"))
    cluster = KnownCluster(name=identity.name, path=path, settings={**settings, "backup": draft.policy})
    session.connection, session.cluster_name = replace(session.connection, cluster=cluster), cluster.name
    policies = BackupSettings(session, {}).each_target()
    # Invalid retention rules raise Problem here, before anything is changed.
    for policy in policies:
        policy.keep()
    has_channels = bool(load_settings(context).channels)

    # Show the plan. `is_needed` says of the guard's installation, or of a file, that it has yet to be changed.
    installation = Installation(context, Job(kind=JobKind.GUARD, cluster=cluster), earlier, draft.secrets)
    sheet = recovery_sheet(context.text, cluster, [*session.recorded, members])
    publications = plan_publications(draft, identity)
    changes_guard = installation.is_needed
    output.result.update(name=cluster.name, path=path, unit=installation.unit, sheet=sheet.path, changed=changes_guard)
    if draft.continues:  # the URL of a target whose stored settings were adopted
        output.say("protect.continues", url=redact(draft.continues))
    if changes_guard or context.flags.on("dry-run"):
        output.show(Report(plan=[Note("protect.plan", {"name": cluster.name})]))
        context.confirm(list(_plan(context, earlier, cluster, draft, installation, sheet, publications)))
    else:
        output.say("protect.unchanged", name=cluster.name)

    # Apply the plan. `observed` has, for each target, the backup that the guard was seen to store there.
    observed = install_guard(context, draft, policies, installation, publications)
    cluster_file.make_private_if_secret(path, [cluster.settings])
    if sheet.is_needed:
        sheet.apply()
    with suppress(Problem):
        session.probe()  # records the members, for use when the cluster is unreachable
    if has_channels and changes_guard:
        guard.test(context)
    # Report the result. `partners` are the working guards of other hosts, and `second_guard` is the command that
    # installs one.
    partners, findings = review_guards(context, policies, observed)
    second_guard = ""
    if len(members.members) > 1 and cluster.settings.get("kubernetes") is None:
        second_guard = second_guard_command(cluster, own_location(path, members), second_guard_user(session, cluster))
    first_policy, manifests = policies[0], [observation.backup.manifest for observation in observed]
    protection = Protection(
        name=cluster.name,
        cluster_file=path,
        sheet=sheet.path,
        every=first_policy.text("every") or FULL_BACKUP_INTERVAL,
        time=first_policy.text("time") or "00:00 UTC",
        targets=list(map(_protected_target, policies, observed)),
        # `packed` names the transformations of a backup's data, of which AGE is the encryption.
        is_encrypted=all(AGE in manifest.packed for manifest in manifests),
        key_file=first_policy.text("identity"),
        lacks_v2=any(manifest.left_out for manifest in manifests),
        has_v2=any(manifest.v2 for manifest in manifests),
        is_v2_partial=any(manifest.v2_lacks for manifest in manifests),
        has_channels=has_channels,
        partners=[record.host for record in partners],
        second_guard=second_guard,
        findings=[
            *like_findings,
            *_old_keys(draft, identity, policies),
            *_guards_left_behind(draft),
            *findings,
            *_other_jobs(cluster),
        ],
    )
    output.result["targets"] = list(map(_target_fields, observed))
    output.record(*unprotected(protection))
    output.show(protection_report(protection))


def _check_flags(context: Context) -> None:
    """Refuse empty values, and flags that contradict each other."""
    refuse_empty(
        context, *_NOT_EMPTY, "keep-within", "keep-changes", "keep-replaced", "user", "target-option", "copy-option"
    )
    if context.flags.on("no-copy"):
        context.reject_flags("copy", "copy-option", "copy-keep", because="--no-copy")
    if context.flags.on("unencrypted"):
        context.reject_flags("encrypt", "recipient", "new-key", because="--unencrypted")
    if context.flags.on("new-key"):
        context.reject_flags("recipient", "identity", because="--new-key")


# ---- the cluster


def _known_cluster(context: Context) -> KnownCluster | None:
    """The selected cluster, if it is in the cluster file.

    A name in the arguments is copied into --cluster, so that the session selects that cluster.
    """
    session, flag = context.session, context.flags.flags["cluster"]
    if not context.args:
        return session.connection.cluster
    name = context.args[0]
    require_valid_name(name)
    if flag.changed and flag.value != name:
        context.reject_flags("cluster", because=name)
    if name not in session.cluster_file.clusters:
        flag.set("")
        return None
    flag.set(name)
    return session.connection.cluster


def _connect(context: Context, earlier: KnownCluster | None) -> tuple[dict[str, Any], Membership]:
    """Return the cluster's entry for the cluster file, with the given credentials, and its members.

    A cluster without an `earlier` entry is refused if the file has it under another name.
    """
    session = context.session
    if earlier is None:
        settings, members = ask_cluster(context, " ".join(context.args))
        for known in session.cluster_file.clusters.values():
            if known.text("id") == settings["id"] and set(known.endpoints) & set(settings["endpoints"]):
                raise Problem("protect-other-name", code=REFUSED, name=known.name, path=known.path)
        return settings | credentials_of(session.connection, referenced=()), members
    user = context.flag("user")
    if user and user != earlier.text("user") and not context.given("password"):
        session.connection = session.connection.of_user(user, "")  # not the password that is saved
    _log_in(context)
    session.check_cluster()
    listed = session.call(session.client.cluster.members(linearizable=False, timeout=session.timeout_s))
    settings = dict(earlier.settings)
    if context.given("endpoints") and not set(session.connection.endpoints) <= set(earlier.endpoints):
        settings["endpoints"] = list(session.connection.endpoints)
    # Credentials that the `kubernetes` table refers to come from Secrets, and are not saved as paths.
    settings |= credentials_of(session.connection, referenced=settings.get("kubernetes", ()))
    return settings, listed_members(listed, 0, context.name)  # 0: the applied index is not known


def _log_in(context: Context) -> None:
    """Ask for the password if the saved one has been changed."""
    session, connection = context.session, context.session.connection
    try:
        session.cluster_id()
    except WrongPassword as problem:
        is_saved = connection.password and not context.given("password")
        if not is_saved:
            raise
        if not (context.given("user") or sys.stdin.isatty()):
            command = balsadm("protect", "--user", connection.user_name)
            context.output.note("protect.password-unasked", command=context.output.advice(command))
            raise problem.suggest(command) from problem.__cause__
        context.output.note("protect.password-changed", user=connection.user_name)
        session.close()
        session.connection = connection.of_user(connection.user_name, "")


def _identify(
    context: Context, earlier: KnownCluster | None, settings: Mapping[str, Any], draft: Draft
) -> ClusterIdentity:
    """Return the cluster's identity. Without a name, it gets the one that the target knows it by, or `default`.

    A target tells clusters apart by their names, so a new cluster must not take another one's.
    """
    name = earlier.name if earlier else "".join(context.args)
    cluster = ClusterIdentity(
        name, settings.get("id") or context.session.cluster_id(), addresses_of(settings["endpoints"])
    )
    catalog = read_catalog(draft.policy)
    # The names under which the target already has backups of this cluster.
    stored_names = [history.name for history in histories_at(catalog, cluster) if history.timelines[-1].names]
    if not name:
        name = stored_names[0] if len(stored_names) == 1 else _DEFAULT_NAME
        is_taken = name not in stored_names and any(history.name == name for history in catalog.clusters())
        if is_taken or name in context.session.cluster_file.clusters:
            raise Problem("protect-name", code=USAGE, name=name)
        require_valid_name(name)
    return replace(cluster, name=name)


def _adopt_like(context: Context, name: str, settings: dict[str, Any], draft: Draft) -> list[Finding]:
    """With --like, copy the guard's settings from another host's cluster file. Returns a finding if that fails.

    The other host may be down. The backups then need this guard all the more, so that only yields a finding.
    """
    if location := context.flag("like"):
        try:
            adopt_model(read_model(location, name), settings, draft.policy)
        except (HostUnreachable, HostFailed) as problem:
            facts = {"location": location, "reason": context.text.reason(problem.id, problem.facts)}
            remedy = balsadm("protect", "--like", "FILE")
            return [Finding(id="protect-model-unread", severity="error", remedy=remedy, facts=facts)]
    return []


# ---- output


def _plan(
    context: Context,
    earlier: KnownCluster | None,
    cluster: KnownCluster,
    draft: Draft,
    installation: Installation,
    sheet: FileChange,
    publications: Sequence[Publication],
) -> Iterator[str]:
    """Yield the text of each step, for the confirmation."""
    text = context.text
    yield text("protect.step-test", urls=", ".join(redact(store["target"]) for store in draft.stores))
    if draft.key is not None:
        yield text(
            "protect.step-new-key" if os.path.lexists(draft.key.path) else "protect.step-key", path=draft.key.path
        )
    if secrets := [change.path for change in draft.secrets if change.is_needed]:
        yield text("protect.step-secrets", paths=", ".join(dict.fromkeys(secrets)))
    yield from _cluster_file_step(context, earlier, cluster, creates_key=draft.key is not None)
    if draft.key is None:
        yield from _key_change_steps(context, publications)
    # The other hosts whose guards will stand by, because the new generation replaces their settings.
    outdated = {guard.host for publication in publications for guard in publication.outdated} - {socket.gethostname()}
    if outdated:
        yield text("protect.step-outdate", hosts=", ".join(sorted(outdated)))
    if installation.is_needed:
        yield text("protect.step-start", unit=installation.unit)
    yield text("protect.step-observe", unit=installation.unit)
    if sheet.is_needed:
        yield text("protect.step-sheet", path=sheet.path)


def _cluster_file_step(
    context: Context, earlier: KnownCluster | None, cluster: KnownCluster, *, creates_key: bool
) -> Iterator[str]:
    """The step that saves the settings, with each change on a line; none if nothing changes."""
    text = context.text
    old, new = (cluster_file.without_secrets(known.settings) if known else {} for known in (earlier, cluster))
    if creates_key:  # The key of a dry run is not the one that will be created.
        for settings in (old, new):
            settings.get("backup", {}).pop("recipients", None)
    if earlier is None and not context.output.is_verbose and context.output.format != "json":
        new.pop("id", None)
    if changes := list(_lines(cluster_file.changes_between(old, new), text("protect.removed"))):
        step = text("protect.step-save" if earlier else "protect.step-add", name=cluster.name, path=cluster.path)
        yield "\n  ".join([step, *changes])


def _key_change_steps(context: Context, publications: Sequence[Publication]) -> Iterator[str]:
    """One step for each target whose backups were encrypted for other recipients until now."""
    for publication in publications:
        before = ", ".join((publication.earlier or {}).get("recipients") or ())
        after = ", ".join(publication.generation.settings.get("recipients") or ())
        if before and after != before:
            url = redact(publication.target.url)
            yield context.text("protect.step-other-key", url=url, before=before, after=after or "-")


def _lines(changes: Mapping[str, Any], removed: str, prefix: str = "") -> Iterator[str]:
    """One line `a.b = value` for each changed setting. A setting that is deleted shows the text `removed`."""
    for name, value in changes.items():
        if isinstance(value, Mapping):
            yield from _lines(value, removed, f"{prefix}{name}.")
        elif value is None:
            yield f"{prefix}{name} = {removed}"
        else:
            shown = ", ".join(value) if isinstance(value, list) else value
            yield f"{prefix}{name} = {shown}"


def _target_fields(observed: Observed) -> dict[str, object]:
    """Return one target's entry in the JSON result."""
    return {
        "target": observed.url,
        "backup": observed.backup.name,
        "encrypted": AGE in observed.backup.manifest.packed,
        "restored": observed.is_restored,
        "standby": observed.is_standby,
    }


def _protected_target(policy: BackupSettings, observed: Observed) -> ProtectedTarget:
    """Return what the final report says about one target."""
    return ProtectedTarget(
        url=observed.url,
        keep=policy.table.get("keep", {}),
        test=observed.note,
        keeps_all=not policy.keep().is_set,
        is_directory=kind_of_store(policy.table) is DIRECTORY,
        is_standby=observed.is_standby,
    )


def _old_keys(draft: Draft, identity: ClusterIdentity, policies: Sequence[BackupSettings]) -> Iterator[Finding]:
    """After a change of the encryption key, yield a finding for each target with backups that need an earlier one.

    The finding says by when retention will have removed them, or that it never will.
    """
    if draft.earlier.get("recipients") in (None, draft.policy.get("recipients")):
        return
    for policy, state in zip(policies, draft.stored, strict=True):
        history = state.catalog.history_of(identity)
        if old := backups_of_other_keys(history.backups, policy.recipients()):
            keep, branches = policy.keep(), history.branches()
            # A branch is a run of timelines with one history, and the last is the present one. A backup of an earlier
            # branch may be kept for the duration `keep.replaced`, or for ever if that is not set.
            is_of_ended_branch = any(
                own in old for branch in branches[:-1] for timeline in branch for own in timeline.backups
            )
            until = last_expiry(old, keep, policy.every_s())
            if until is not None and is_of_ended_branch:
                until = max(until, datetime.now(UTC) + keep.replaced) if keep.replaced else None
            facts = {
                "state": "expires" if until else "stays",
                "url": redact(state.archive.target.url),
                "first": old[-1].name,  # the newest backup is listed first
                "last": old[0].name,
                "count": len(old),
                "recipients": ", ".join(sorted({key for backup in old for key in backup.manifest.recipients})),
                "until": f"{until:%Y-%m-%d}" if until else "",
            }
            yield Finding(id="protect-old-key", severity="info", remedy="", facts=facts)


def _guards_left_behind(draft: Draft) -> Iterator[Finding]:
    """Yield a finding for each other host whose guard still writes to the target that this policy leaves.

    A policy is stored in its target, so the guards that use the former one cannot learn of the change.
    """
    former, now = draft.former, time.time()
    if former is None or any(is_same_target(former.archive.target.url, store["target"]) for store in draft.stores):
        return
    # Guards that already have a record in the new first target, and this host's, need no finding.
    moved = {record.host for record in draft.stored[0].guards} | {socket.gethostname()}
    remedy = balsadm("protect", "--target", redact(draft.policy["target"]))
    for host in sorted({record.host for record in former.guards if not record.is_lost(now)} - moved):
        facts = {"url": redact(former.archive.target.url)}
        yield Finding(id="protect-guard-left", about=host, remedy=remedy, facts=facts)


def _other_jobs(cluster: KnownCluster) -> Iterator[Finding]:
    """Yield a finding, with the command that removes it, for each job of this cluster other than the guard."""
    for installed in installed_jobs(cluster):
        if installed.job.kind is not JobKind.GUARD:
            remedy = installed.installer.with_arguments("--remove")
            yield Finding(id="protect-other-job", about=installed.unit, severity="info", remedy=remedy)
