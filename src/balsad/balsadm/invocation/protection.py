"""The steps of `balsadm protect` that use the cluster, the targets or this host. All of them raise Problem.

A `Draft` is the backup policy that `protect` is about to save, with any new key and secret files. `draft.stored` has
the present state of each target, in the order of `policies`. A `Publication` records the policy in a target for the
other guards, and is withdrawn if the installation fails. A *partner* is a working guard on another host.

A policy has one target, and optionally a second one under `copy`. A *generation* is a numbered version of the policy
in a target. A guard is *lost* if it has stopped reporting, and *outdated* if it has settings that were replaced.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from balsad.balsadm.backup.catalog.model import StoredTimeline
from balsad.balsadm.backup.catalog.store import newest_anchor, open_for_writing
from balsad.balsadm.backup.configuration.policy import store_policy
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.configuration.target_setup import report_capabilities
from balsad.balsadm.backup.coordination.claims import probe_target
from balsad.balsadm.backup.coordination.clones import displaced_timeline, has_kept_its_leader, refuse_clone
from balsad.balsadm.backup.coordination.live_history import is_elsewhere, refuse_live_history
from balsad.balsadm.backup.formats.anchor import Position
from balsad.balsadm.backup.formats.generations import load_generation
from balsad.balsadm.backup.formats.guard_records import GuardRecord, Role, remove_guard, without_succeeded
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.members.continuity import has_diverged
from balsad.balsadm.backup.members.member import read_log_position
from balsad.balsadm.backup.protection.draft import Draft, finish
from balsad.balsadm.backup.protection.findings import PROTECT, load_guards
from balsad.balsadm.backup.protection.publication import Publication, published
from balsad.balsadm.backup.schedule.installed import installed_jobs
from balsad.balsadm.backup.schedule.job import JobKind
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.base.files import PRIVATE_FILE
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.cluster.connection import connection_of_cluster, login_of
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.config.file_changes import FileChange
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.installation import Installation, Observed


def finish_draft(
    context: Context, draft: Draft, identity: ClusterIdentity, directory: str, earlier: KnownCluster | None
) -> None:
    """Complete the draft. If that fails while the second target has not been read, add a note that names it.

    `earlier` is the cluster's present entry in the cluster file, if it has one.
    """
    has_guard = earlier is not None and any(unit.job.kind is JobKind.GUARD for unit in installed_jobs(earlier))
    try:
        finish(draft, identity, directory, has_guard=has_guard)
    except Problem:
        # Only the first target was read. The second comes from the saved policy, not from this command's flags, so the
        # operator may not expect it to be involved.
        if len(draft.stored) == 1 and "copy" in draft.policy and not context.given("copy", "copy-option", "copy-keep"):
            context.output.note("protect.copy-unread", url=redact(draft.policy["copy"]["target"]))
        raise


def require_own_history(context: Context, draft: Draft, identity: ClusterIdentity, members: Membership) -> None:
    """Raise Problem while a guard archives another cluster under this name.

    If the name's backups are merely from a cluster on other hosts, report that as a risk.
    """
    session, output = context.session, context.output
    urls = addresses_of(url for member in members.members for url in member.client_urls)
    cluster = replace(identity, addresses=(*identity.addresses, *urls))

    def on_wait(host: str, seconds: float) -> None:
        output.note("protect.awaits-other", host=host, name=cluster.name, seconds=round(seconds))

    def position() -> Position:
        return session.call(read_log_position(session.client, session.timeout_s))

    for state in draft.stored:
        target, current = state.archive.target, state.catalog.history_of(cluster).current
        if current is None:
            continue
        has_left = partial(_has_left, session, target)
        refuse_clone(state.catalog, cluster, has_left)
        # If this cluster does not continue the timeline, wait for a sign of life from an archiver that still extends
        # it, and refuse if one comes. The guard takes back a timeline that a clone has ended.
        own = displaced_timeline(state.catalog.history_of(cluster), cluster)
        if own is not None and has_kept_its_leader(target, own, position()) and not has_left(own):
            continue
        if has_left(current):
            refuse_live_history(target, state.catalog, current, cluster, on_wait)
        if is_elsewhere(current, cluster):
            facts = {"url": redact(target.url), "addresses": ", ".join(current.timeline.addresses)}
            output.report(Finding(id="protect-name-in-use", about=cluster.name, remedy="", facts=facts, is_risk=True))


def _has_left(session: ClusterSession, target: Target, stored: StoredTimeline) -> bool:
    """Whether the cluster provably does not continue a timeline's last stored revisions."""
    anchor = newest_anchor(open_for_writing(target, stored), stored)
    return session.call(has_diverged(session.client, stored.timeline.cluster_id, anchor, session.timeout_s))


def plan_password_file(context: Context, settings: dict[str, Any], draft: Draft, path: str) -> None:
    """Add to `settings` and to the draft a file at `path` with etcd's password, so that the guard can log in.

    No file is needed without a user, or if a Kubernetes Secret or the cluster file already supplies the password.
    """
    connection = context.session.connection
    in_secret = "password" in settings.get("kubernetes", ()) and not context.given("user", "password")
    if not connection.user or in_secret:
        return
    password = login_of(connection, context.output.console)[1]
    if connection.cluster is not None and password == connection_of_cluster(connection.cluster).password:
        return
    settings["password-file"] = path
    draft.secrets.append(FileChange(path, f"{password}\n", PRIVATE_FILE))


def install_guard(
    context: Context,
    draft: Draft,
    policies: Sequence[BackupSettings],
    installation: Installation,
    publications: Sequence[Publication],
) -> list[Observed]:
    """Check the targets, write any new key, publish the policy, and install the guard. Returns what it has stored."""
    output, host = context.output, socket.gethostname()
    for policy, state in zip(policies, draft.stored, strict=True):
        # Use the target that the draft has opened: the policy could not open it, because its secret files do not exist
        # yet. The mount check refuses a directory that has lost the backups which this machine saw there.
        target = policy.with_mount_check(state.archive.target)
        target.check(is_new=policy.spool(target.url).is_new)
        report_capabilities(output, target.url, probe_target(target, datetime.now(UTC)))
    if draft.key is not None:
        draft.key.apply()
        output.note("protect.key-created", path=draft.key.path)

    def report(publication: Publication, problem: Problem) -> None:
        reason = context.text.reason(problem.id, problem.facts)
        output.note("protect.not-withdrawn", url=redact(publication.target.url), reason=reason)

    # Restart this host's guard if it has been failing. It would report its last error, even if that was just fixed.
    is_failing = any(own.host == host and own.role == Role.FAILING for state in draft.stored for own in state.guards)
    with published(publications, context.session.connection.name, report):
        for policy, state in zip(policies, draft.stored, strict=True):
            store_policy(policy, state.archive.target)  # For guards that do not read generations.
        return installation.run(restarts=is_failing)


def review_guards(
    context: Context, policies: Sequence[BackupSettings], observed: Sequence[Observed]
) -> tuple[list[GuardRecord], list[Finding]]:
    """Remove the records of guards that are lost or were replaced. Returns the partners, and findings about others.

    `observed` has, for each policy, what the new guard has stored in its target, and which host is active there.
    """
    name, here = context.session.connection.name, socket.gethostname()
    partners, lost, outdated = [], set(), set()
    for policy, observation in zip(policies, observed, strict=True):
        target, now = policy.target(), time.time()
        generation, records = load_generation(target, name), load_guards(policy)
        # `current` leaves out the guards in whose place a new one has appeared, as on a reinstalled host.
        current = without_succeeded(records, now)
        for record in records:
            if record.is_lost(now) or record not in current:
                remove_guard(target, name, record, now)
                live_hosts = {guard.host for guard in current if not guard.is_lost(now)}
                # Report the host only if no other guard works there.
                if record.host not in live_hosts:
                    lost.add(record.host)
            elif record.host != here and generation.updates_for(record.settings):
                outdated.add(record.host)
            elif record.host != here and record.is_partner(now, observation.active_host) and not policy.is_copy:
                # It has just reported the role that it should have. Only the first target counts, to list it once.
                partners.append(record)
    findings = [Finding(id="protect-guard-forgotten", about=host, severity="info", remedy="") for host in sorted(lost)]
    findings += [Finding(id="protect-guard-outdated", about=host, remedy=PROTECT) for host in sorted(outdated)]
    return partners, findings
