"""`balsadm protect`: from the installation to a cluster whose backups were seen to restore.

find the cluster -> check its credentials -> decide the policy -> plan -> test the targets
    -> install and observe the guard (installation.py) -> recovery sheet -> what is still unprotected
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.backup.access import require_backup_access
from balsad.balsadm.backup.claims import probe_target
from balsad.balsadm.backup.packing import AGE
from balsad.balsadm.backup.policy import ENCRYPTION_CHECK_S, histories_at, store_policy, stored_recipients
from balsad.balsadm.backup.schedule import systemd
from balsad.balsadm.backup.schedule.installed import installed_jobs
from balsad.balsadm.backup.schedule.job import Job, JobKind
from balsad.balsadm.backup.schedule.requirements import scheme_of
from balsad.balsadm.backup.settings import FULL_BACKUP_INTERVAL, BackupSettings
from balsad.balsadm.backup.target_setup import report_capabilities, spool_of
from balsad.balsadm.backup.timelines.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.base.files import PRIVATE_FILE, PUBLIC_FILE
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cli import guard, protect_policy
from balsad.balsadm.cli.clusters import ask_cluster, credentials_of, require_valid_name
from balsad.balsadm.cli.installation import Installation, Observed
from balsad.balsadm.cli.names import refuse_empty
from balsad.balsadm.cli.protect_policy import Draft
from balsad.balsadm.cli.recovery_sheet import recovery_sheet
from balsad.balsadm.cluster.connection import connection_of_cluster, login_of
from balsad.balsadm.cluster.member_records import Membership, listed_members
from balsad.balsadm.config import cluster_file
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.config.file_changes import FileChange
from balsad.balsadm.guard.settings import load_settings
from balsad.balsadm.invocation.context import Context

_DEFAULT_NAME: Final = "default"
_NOT_EMPTY: Final = ("target", "copy", "recipient", "every", "time", "metrics-file", "max-lag", "copy-keep")


def run(context: Context) -> None:
    refuse_empty(context, *_NOT_EMPTY, "keep-within", "keep-changes", "user", "target-option", "copy-option")
    session, output = context.session, context.output
    earlier = _known_cluster(context)
    draft = protect_policy.begin(context, earlier.backup if earlier else {})
    systemd.require_systemd()
    settings, members = _connect(context, earlier)
    require_backup_access(session)

    identity = _identify(context, earlier, settings, draft)
    path = earlier.path if earlier else cluster_file.path_to_write(os.environ)
    directory = os.path.dirname(os.path.abspath(path))
    protect_policy.finish(context, draft, identity, directory)
    targets = [protect_policy.open_store(store) for store in draft.stores]
    protect_policy.save_credentials(draft, identity.name, directory)
    _save_password(context, settings, draft, os.path.join(directory, f"{identity.name}.password"))
    cluster = KnownCluster(name=identity.name, path=path, settings={**settings, "backup": draft.policy})
    session.connection, session.cluster_name = replace(session.connection, cluster=cluster), cluster.name
    policies = BackupSettings(session, {}).each_target()
    for policy in policies:
        policy.keep()
    has_channels = bool(load_settings(context).channels)

    installation = Installation(context, Job(kind=JobKind.GUARD, cluster=cluster), earlier, draft.secrets)
    sheet = FileChange(
        os.path.join(directory, f"{cluster.name}-recovery.txt"), recovery_sheet(context, cluster, members), PUBLIC_FILE
    )
    is_needed = installation.is_needed
    output.result.update(name=cluster.name, path=path, unit=installation.unit, sheet=sheet.path, changed=is_needed)
    if draft.continues:
        output.say("protect.continues", url=redact(draft.continues))
    if is_needed or context.flags.on("dry-run"):
        output.say("protect.plan", name=cluster.name)
        context.confirm(list(_plan(context, earlier, cluster, draft, installation, sheet)))
    else:
        output.say("protect.unchanged", name=cluster.name)

    for policy, archive in zip(policies, targets, strict=True):
        spool = spool_of(policy, archive)
        archive.target.check(is_new=spool.is_new, was_used=spool.was_used)
        report_capabilities(output, archive.target.url, probe_target(archive.target, datetime.now(UTC)))
    if context.flags.on("unencrypted"):  # The guard would refuse, as long as the stored policy has recipients.
        for policy, archive in zip(policies, targets, strict=True):
            store_policy(policy, archive.target)
    begins_encryption = [
        bool(policy.recipients()) and not stored_recipients(archive, identity)
        for policy, archive in zip(policies, targets, strict=True)
    ]
    if draft.key is not None:
        draft.key.apply()
    observed = installation.run(restarts=False)
    if sheet.is_needed:
        sheet.apply()
    if urls := [own.url for own, begins in zip(observed, begins_encryption, strict=True) if begins and own.is_standby]:
        _await_other_archiver(context, ", ".join(urls))
    with suppress(Problem):
        session.probe()  # records the members, for use when the cluster is unreachable
    if has_channels and is_needed:
        guard.test(context)
    _report(context, policies, observed, sheet.path)
    _report_gaps(context, cluster, policies, observed, members, has_channels=has_channels)


def _await_other_archiver(context: Context, urls: str) -> None:
    """The active archiver does not have the new policy, and stores unencrypted changes until its next check."""
    context.output.say("protect.awaits-encryption", url=urls, seconds=int(ENCRYPTION_CHECK_S))
    context.output.console.flush()
    time.sleep(ENCRYPTION_CHECK_S)
    context.output.find("protect-other-unencrypted", url=urls)


# ---- the cluster


def _known_cluster(context: Context) -> KnownCluster | None:
    """The selected cluster, if it is in the cluster file."""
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
    """The cluster's settings with the given credentials, and its members."""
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
    session.check_cluster()
    listed = session.call(session.client.cluster.members(linearizable=False, timeout=session.timeout_s))
    settings = dict(earlier.settings)
    if context.given("endpoints") and not set(session.connection.endpoints) <= set(earlier.endpoints):
        settings["endpoints"] = list(session.connection.endpoints)
    settings |= credentials_of(session.connection, referenced=settings.get("kubernetes", ()))
    return settings, listed_members(listed, 0, context.name)


def _identify(
    context: Context, earlier: KnownCluster | None, settings: Mapping[str, Any], draft: Draft
) -> ClusterIdentity:
    """A target tells clusters apart by their names, so a new cluster must not take another one's."""
    name = earlier.name if earlier else "".join(context.args)
    cluster = ClusterIdentity(
        name, settings.get("id") or context.session.cluster_id(), addresses_of(settings["endpoints"])
    )
    catalog = protect_policy.read_catalog(draft.policy)
    own = [history.name for history in histories_at(catalog, cluster) if history.timelines[-1].names]
    if not name:
        name = own[0] if len(own) == 1 else _DEFAULT_NAME
        is_taken = name not in own and any(history.name == name for history in catalog.clusters())
        if is_taken or name in context.session.cluster_file.clusters:
            raise Problem("protect-name", code=USAGE, name=name)
        require_valid_name(name)
    cluster = replace(cluster, name=name)
    current = catalog.history_of(cluster).current
    if current and name not in own and current.timeline.addresses and current.timeline.cluster_id != cluster.cluster_id:
        addresses = ", ".join(current.timeline.addresses)
        context.output.find("protect-name-in-use", about=name, url=redact(catalog.url), addresses=addresses)
    return cluster


def _save_password(context: Context, settings: dict[str, Any], draft: Draft, path: str) -> None:
    connection = context.session.connection
    in_secret = "password" in settings.get("kubernetes", ()) and not context.given("user", "password")
    if not connection.user or in_secret:
        return
    password = login_of(connection, context.output.console)[1]
    if connection.cluster is not None and password == connection_of_cluster(connection.cluster).password:
        return
    settings["password-file"] = path
    draft.secrets.append(FileChange(path, f"{password}\n", PRIVATE_FILE))


# ---- output


def _plan(
    context: Context,
    earlier: KnownCluster | None,
    cluster: KnownCluster,
    draft: Draft,
    installation: Installation,
    sheet: FileChange,
) -> Iterator[str]:
    text = context.text
    yield text("protect.step-test", urls=", ".join(redact(store["target"]) for store in draft.stores))
    if draft.key is not None:
        yield text("protect.step-key", path=draft.key.path)
    if secrets := [change.path for change in draft.secrets if change.is_needed]:
        yield text("protect.step-secrets", paths=", ".join(dict.fromkeys(secrets)))
    old, new = (cluster_file.without_secrets(known.settings) if known else {} for known in (earlier, cluster))
    if draft.key is not None:
        del new["backup"]["recipients"]  # The key of a dry run is not the one that will be created.
    if changes := list(_lines(cluster_file.changes_between(old, new), text("protect.removed"))):
        step = text("protect.step-save" if earlier else "protect.step-add", name=cluster.name, path=cluster.path)
        yield "\n       ".join([step, *changes])
    if installation.is_needed:
        yield text("protect.step-start", unit=installation.unit)
    yield text("protect.step-observe", unit=installation.unit)
    if sheet.is_needed:
        yield text("protect.step-sheet", path=sheet.path)


def _lines(changes: Mapping[str, Any], removed: str, prefix: str = "") -> Iterator[str]:
    for name, value in changes.items():
        if isinstance(value, Mapping):
            yield from _lines(value, removed, f"{prefix}{name}.")
        else:
            shown = removed if value is None else ", ".join(value) if isinstance(value, list) else value
            yield f"{prefix}{name} = {shown}"


def _report(context: Context, policies: Sequence[BackupSettings], observed: Sequence[Observed], sheet: str) -> None:
    output, text, first = context.output, context.text, policies[0]
    output.result["targets"] = [
        {
            "target": own.url,
            "backup": own.backup.name,
            "encrypted": AGE in own.backup.manifest.packed,
            "restored": own.is_restored,
            "standby": own.is_standby,
        }
        for own in observed
    ]
    output.line()
    every, at = first.text("every") or FULL_BACKUP_INTERVAL, first.text("time") or "00:00 UTC"
    output.say("protect.done", name=context.session.connection.name, every=every, time=at)
    rows = []
    for policy, own in zip(policies, observed, strict=True):
        keep = {"changes": "7d", **policy.table.get("keep", {})}
        is_encrypted = text("backup.is-encrypted" if AGE in own.backup.manifest.packed else "backup.is-plain")
        rows.append((own.url, own.backup.name, is_encrypted, ",".join(f"{rule}={keep[rule]}" for rule in keep)))
    output.table(("target", "backup", "encrypted", "retention"), rows, header=True)
    output.say("protect.sheet", path=sheet)
    if first.recipients() and first.text("identity"):
        output.say("protect.keep-key", path=first.text("identity"))


def _report_gaps(
    context: Context,
    cluster: KnownCluster,
    policies: Sequence[BackupSettings],
    observed: Sequence[Observed],
    members: Membership,
    *,
    has_channels: bool,
) -> None:
    """What is still unprotected."""
    find, first = context.output.find, policies[0]
    if not any(scheme_of(policy.table) for policy in policies):
        find("protect-only-directories", remedy="balsadm protect --copy s3://BUCKET/PREFIX")
    elif len(policies) == 1:
        find("protect-one-target", severity="info", remedy="balsadm protect --copy URL")
    if not first.recipients():
        find("protect-unencrypted", remedy="balsadm protect --encrypt")
    elif not first.text("identity"):
        find("protect-no-identity", severity="info", remedy="balsadm protect --identity FILE")
    if not all(policy.keep().is_set for policy in policies):
        find("protect-keeps-all", remedy="balsadm protect --keep-daily 14 --keep-weekly 8")
    if not has_channels:
        find("protect-no-alerts", name=cluster.name, path=cluster.path)
    if standby := [own.url for own in observed if own.is_standby]:
        find("protect-standby", severity="info", url=", ".join(standby))
    elif len(members.members) > 1 and cluster.settings.get("kubernetes") is None:
        find("protect-one-guard", severity="info")
    for installed in installed_jobs(cluster):
        if installed.job.kind is not JobKind.GUARD:
            remedy = command_line(*installed.installer, "--remove")
            find("protect-other-job", about=installed.unit, severity="info", remedy=remedy)
