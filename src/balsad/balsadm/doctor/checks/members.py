"""The doctor's checks that members agree: cluster ID, data, release and clock. Each is a pure function of the facts.

`diagnose` in `checks/__init__.py` runs them, and replaces `remedy=""` by the repair that `recover` would advise.
The fields `state` and `variant` of a finding select its wording in texts/.

The *recorded* cluster ID is the one in the cluster file, and is empty without one. For example, if it is A:

    members report   expected   `cluster_mismatch` reports
    A, B, B          A          the two servers of B
    B, B, B          B          the outdated cluster file
    nothing          None       no member
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    Advice,
    MembershipEdit,
    balsadm,
)
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks.member_health import host_fields
from balsad.balsadm.hosts.model.release import intermediate_series, series_name
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.survey.table.situation import RECOVER

T = TypeVar("T")
_IN_SYNC_ENTRIES: Final = 1000
"""A learner that is at most this many log entries behind has caught up."""
_CLOCK_SKEW_S_MAX: Final = 1.0
"""The difference at which etcd warns, too."""


def learner_stuck(facts: Facts) -> Iterator[Finding]:
    """Report a learner that has caught up, and was not promoted."""
    newest = max((member.applied for member in facts.members), default=0)
    for member in facts.responding:
        if member.is_learner and member.health is Health.HEALTHY and newest - member.applied <= _IN_SYNC_ENTRIES:
            yield Finding(
                id="learner-stuck",
                about=member.name,
                remedy=MembershipEdit(facts.etcdctl("member", "promote", member.id)),
            )


def cluster_mismatch(facts: Facts) -> Iterator[Finding]:
    """Report each server, endpoint or record that belongs to another cluster."""
    cluster_ids = [member.cluster_id for member in facts.responding]
    # The recorded ID is the expected one as long as any server still reports it.
    is_recorded_id_in_use = facts.recorded_id in (*cluster_ids, *facts.foreign_endpoints.values())
    expected_id = facts.recorded_id if is_recorded_id_in_use else most_common(cluster_ids)
    yield from _servers_of_other_clusters(facts, expected_id)
    yield from _endpoints_of_other_clusters(facts, expected_id)
    yield from _outdated_record(facts, expected_id)


def _servers_of_other_clusters(facts: Facts, expected_id: str | None) -> Iterator[Finding]:
    """Report servers at members' addresses that have another cluster ID or history.

    A *foreign server* responds at a member's address, but is not that member. A *second cluster* runs with another
    history of this cluster's data. Only one second cluster is reported, because one choice between the histories
    resolves all.
    """
    second_cluster_names = {second_cluster.name for second_cluster in facts.second_clusters}
    for member in facts.responding:
        if member.cluster_id != expected_id and member.name not in second_cluster_names:
            fields = {"found": member.cluster_id, "wanted": expected_id, **host_fields(member)}
            yield Finding(id="cluster-mismatch", about=member.name, severity="error", remedy="", facts=fields)
    foreign_servers = {
        member.name: member.foreign_server for member in facts.members if member.foreign_server is not None
    }
    for name, foreign_server in foreign_servers.items():
        if foreign_server.name not in second_cluster_names:
            fields = {
                "state": "stranger",
                "name": foreign_server.name,
                "found": foreign_server.cluster_id,
                "wanted": expected_id,
            }
            yield Finding(id="cluster-mismatch", about=name, severity="error", remedy="", facts=fields)
    if facts.second_clusters:
        yield _second_cluster_finding(facts, expected_id)


def _second_cluster_finding(facts: Facts, expected_id: str | None) -> Finding:
    """Describe the first of the second clusters."""
    second_cluster = facts.second_clusters[0]
    fields = {
        "state": "ahead" if second_cluster.is_member else "rival",
        "found": second_cluster.cluster_id,
        "wanted": expected_id,
        "endpoint": second_cluster.endpoint,
    }
    if second_cluster.is_clone:
        fields["variant"] = "started-alone"
    return Finding(id="cluster-mismatch", about=second_cluster.name, severity="error", remedy="", facts=fields)


def _endpoints_of_other_clusters(facts: Facts, expected_id: str | None) -> Iterator[Finding]:
    """Report endpoints that belong to no member. The list of endpoints is then wrong, not the cluster."""
    reported_ids = {member.foreign_server.cluster_id for member in facts.members if member.foreign_server is not None}
    client_urls = [url for member in facts.members for url in member.client_urls]
    for endpoint, cluster_id in facts.foreign_endpoints.items():
        if cluster_id == expected_id or cluster_id in reported_ids:
            continue
        remedy = ""
        fields = {"found": cluster_id, "wanted": expected_id}
        if facts.has_quorum:
            remedy = f"endpoints = {json.dumps(client_urls)}"
            fields["state"] = "endpoint"
        yield Finding(id="cluster-mismatch", about=endpoint, severity="error", remedy=remedy, facts=fields)


def _outdated_record(facts: Facts, expected_id: str | None) -> Iterator[Finding]:
    """Report that the members agree on another cluster ID than the one in the cluster file."""
    is_id_different = facts.recorded_id and expected_id and facts.recorded_id != expected_id
    if is_id_different and not facts.second_clusters:
        fields = {"found": expected_id, "wanted": facts.recorded_id, "state": "recorded"}
        remedy: Advice = MembershipEdit(f'id = "{expected_id}"')
        otherwise: Advice = ""
        if _is_behind_backups(facts):
            # The cluster started empty: recording its ID would abandon the old data.
            remedy, otherwise = RECOVER, remedy
            fields["variant"] = "behind"
        elif any(unread.source == "backups" and unread.is_fault for unread in facts.unread):
            remedy, otherwise = balsadm("backup check"), remedy
            fields["variant"] = "unread"
        elif facts.repair is not None:
            fields["variant"] = "repair"  # `defer_to_repair` replaces the remedy
        yield Finding(id="cluster-mismatch", about=facts.title, remedy=remedy, otherwise=otherwise, facts=fields)


def _is_behind_backups(facts: Facts) -> bool:
    """Whether a backup has a higher revision than every member, and the operator has not accepted that."""
    is_loss_reported = any(finding.id == "data-lost" for finding in facts.backup_findings)
    if facts.backup_health is not None and facts.backup_health.is_cluster_behind and not is_loss_reported:
        return False  # the operator has chosen to keep the cluster as it is
    backup_revision = max((backup.revision for backup in facts.backups or ()), default=0)
    revisions = [member.revision for member in facts.responding]
    if facts.backup_health is not None:  # its revision is more recent if a backup was taken after the survey
        revisions.append(facts.backup_health.revision)
    return max(revisions, default=0) < backup_revision


def alarm_corrupt(facts: Facts) -> Iterator[Finding]:
    """Report each CORRUPT alarm, for the whole cluster if it names no listed member."""
    names = {member.id: member.name for member in facts.members}
    for member_id, alarm in facts.alarms.items():
        if alarm == "CORRUPT":
            yield Finding(id="alarm-corrupt", about=names.get(member_id) or facts.title, remedy="")


def hash_differs(facts: Facts) -> Iterator[Finding]:
    """Report each member whose keys differ from another's at the same revision."""
    for member, divergence in facts.divergent.items():
        fields = {"member": member, "other": divergence.other, "revision": divergence.revision}
        yield Finding(id="hash-differs", about=member, remedy="", facts=fields)


def clock_differs(facts: Facts) -> Iterator[Finding]:
    """Report the clocks that differ from the one which agrees with most others."""
    timed = [member for member in facts.responding if member.clock is not None]
    timed.sort(key=lambda member: member is not facts.leader)  # so the leader wins a tie
    if not timed:
        return

    def disagreeing_count(candidate: Server) -> int:
        return sum(_skew_s(candidate, member) >= _CLOCK_SKEW_S_MAX for member in timed)

    reference = min(timed, key=disagreeing_count)
    for member in timed:
        seconds = _skew_s(member, reference)
        if seconds >= _CLOCK_SKEW_S_MAX:
            fields = {"other": reference.name, "seconds": int(seconds)}
            yield Finding(id="clock-differs", about=member.name, remedy="timedatectl set-ntp true", facts=fields)


def _skew_s(member: Server, other: Server) -> float:
    """Return the least possible difference of two clocks. Each is a range, because `Date` has whole seconds."""
    assert member.clock is not None and other.clock is not None
    earliest, latest = member.clock
    other_earliest, other_latest = other.clock
    return max(earliest - other_latest, other_earliest - latest)


def version_mixed(facts: Facts) -> Iterator[Finding]:
    """Report the members that run an older release series than another."""
    newest = max((member.minor_version for member in facts.responding), default=())
    # A series is a pair such as (3, 5). A version without a minor number is ignored for planning the upgrade.
    oldest = min((member.minor_version for member in facts.responding if len(member.minor_version) > 1), default=())
    # An upgrade cannot skip a series, so the oldest member may need another one first.
    next_series = series_name(intermediate_series(oldest, newest, newest)) if oldest else ""
    for member in facts.responding:
        if facts.held_member and member.name == facts.held_member:  # an upgrade keeps it on the old release on purpose
            fields = {"found": member.version, "wanted": series_name(newest), "state": "held"}
            remedy: Advice = balsadm("upgrade", "--finalize")
            yield Finding(id="version-mixed", about=member.name, severity="info", remedy=remedy, facts=fields)
        elif member.minor_version != newest:
            fields, remedy = {"found": member.version, "wanted": series_name(newest)}, member.start
            if next_series:
                fields |= {"state": "skips", "following": next_series}
                remedy = balsadm("upgrade", "--check", "--to", next_series)
            yield Finding(id="version-mixed", about=member.name, remedy=remedy, facts=fields)


def most_common(values: Iterable[T]) -> T | None:
    ranked = Counter(values).most_common(1)
    return ranked[0][0] if ranked else None
