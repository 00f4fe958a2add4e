"""Checks of whether each single member serves. Each is a pure function from facts to findings.

`member.health` is the verdict from its API, and `member.host` is what a visit to its host has shown.
`diagnose` in `checks/__init__.py` runs the checks, and replaces `remedy=""` by the repair that `recover` would advise.

A finding's fields select its text in texts/, `finding.ID.STATE.VARIANT`, and fill in the placeholders. For example,
{"state": "stopped", "variant": "running"} selects `finding.member-down.stopped.running`. A variant without a text of
its own, such as "exited", gets that of its state.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.cluster.verdict import Health, quorum_of
from balsad.balsadm.survey.readings.cluster import Facts, Server, address
from balsad.balsadm.survey.readings.host import DataState, HostAccess, HostEvidence
from balsad.balsadm.survey.table.blockers import url_test_command

_REPORTED_ELSEWHERE: Final = (Health.UNREACHABLE, Health.CORRUPT, Health.FOREIGN)
"""These verdicts are reported as `member-hidden`, `alarm-corrupt` and `cluster-mismatch`."""
_DATA_TEXTS: Final = {
    DataState.MISSING: "data-missing",
    DataState.DAMAGED: "data-damaged",
    DataState.OUTDATED: "data-outdated",
}


def member_down(facts: Facts) -> Iterator[Finding]:
    """Report each member that does not serve.

    One ID covers all verdicts, so that a member that hangs, is stopped and catches up raises a single alert.
    """
    for member in facts.members:
        if (fields := _why_not_formed(member, facts) if facts.may_be_new else _why_down(member)) is not None:
            yield Finding(id="member-down", about=member.name, remedy="", facts=fields)


def _why_not_formed(member: Server, facts: Facts) -> dict[str, object]:
    """Return the fields for a member of a cluster that may be new, where an empty data directory is no fault."""
    error = "" if member.diagnosis is None else member.diagnosis.log_line or member.diagnosis.state
    host = replace(member.host, data=DataState.PRESENT, lacks_log=False, reason=error)
    state = Health.NO_QUORUM if host.is_running else Health.STOPPED
    return {
        "reason": member.error,
        "state": state.value,
        "variant": "data-lost",
        **host_fields(replace(member, host=host)),
    }


def _why_down(member: Server) -> dict[str, object] | None:
    """Return the fields of a member's `member-down`; None if it has no fault, or one with another ID."""
    if member.host.skips_entries:  # its API looks healthy, but it applies no writes
        return {"state": "skipping", "reason": ""}
    if member.rejects_tokens:
        return {"state": "tokens", "reason": "", "version": member.version}
    is_catching_up = member.is_learner and member.health is Health.LAGGING
    if member.health is Health.HEALTHY or is_catching_up:
        return None
    if member.health in _REPORTED_ELSEWHERE or member.is_zombie:
        return None
    reason = "unstarted" if member.health is Health.UNSTARTED else member.error or member.health.value
    return {"reason": reason, "state": member.health.value, **host_fields(member), **_down_variant(member)}


def _down_variant(member: Server) -> dict[str, str]:
    """Select a more specific text than that of the member's health, if there is one. The first match wins."""
    if member.crashes:
        return {"state": "crash-loop", "count": str(member.crashes)}
    has_broken_link = member.host.obstacle is not None and member.host.obstacle.link is not None
    if member.health is Health.DOWN and has_broken_link:
        return {"variant": "link"}
    if member.host.lacks_descriptors:
        return {"variant": "descriptors"}
    if member.host.waits_without_data:
        return {"variant": "empty", "path": member.host.data_dir}
    if member.health is Health.HUNG and member.diagnosis and member.diagnosis.message_id == "not-published":
        return {"variant": "before-quorum"}
    if member.health is Health.LAGGING and not member.responds:
        return {"variant": "starting"}
    if member.foreign_server is not None:  # another server responds at its address
        return {"variant": "stranger", "name": member.foreign_server.name}
    if member.health is Health.UNSTARTED and member.host.is_running:
        return {"variant": "running"}
    if member.health is Health.DOWN and not member.client_urls:
        return {"variant": "no-url"}
    if member.health is Health.STOPPED:
        return _stopped_variant(member.host)
    return {}


def _stopped_variant(host: HostEvidence) -> dict[str, str]:
    """Select the text for a member that its host shows as not serving."""
    if host.data is DataState.MISSING:
        return {"variant": "data-lost", "path": host.data_dir}
    if host.has_failed:
        return {"variant": "exited"}
    return {"variant": "running"} if host.is_running else {}


def host_fields(member: Server) -> dict[str, object]:
    """Return the field `evidence`, which adds a sentence about the host to a finding, if that shows a cause."""
    cause, host = _cause_on_host(member), member.host
    if cause is None:
        return {}
    return {"evidence": {"host": host.host, "path": host.data_dir, "reason": host.reason, **cause}}


def _cause_on_host(member: Server) -> dict[str, object] | None:
    """Select the text `evidence.ID`. Causes outside the data come first: they can make intact data look lost."""
    host = member.host
    if host.obstacle is not None:  # such as a full disk or a taken port
        return {"id": host.obstacle.id, **host.obstacle.facts}
    if host.addresses_after_move:
        variant = {"variant": "configured"} if host.configured_address else {}
        return {"id": "address-lost", "addresses": ", ".join(host.addresses_after_move), **variant}
    if (misplaced := host.misplaced_data) is not None:
        return {"id": "data-elsewhere", "other": misplaced.path, "variant": misplaced.cause, "places": misplaced.places}
    if host.other_data_dir:
        return {"id": "data-elsewhere", "other": host.other_data_dir}
    if host.wrong_keys is not None and not host.is_running:  # a repair has stopped it after a failed verification
        return {"id": "data-wrong"}
    if host.is_retired:
        return {"id": "retired"}
    if member.health is Health.UNSTARTED and host.has_died_before_joining:
        return _exit_fields(host)
    if member.health is Health.UNSTARTED and host.data is DataState.MISSING and not host.has_served:
        return {"id": "data-missing", "variant": "new"}
    if host.lacks_log and host.data is not DataState.MISSING:
        return {"id": "log-missing"}
    if host.data in _DATA_TEXTS:
        return {"id": _DATA_TEXTS[host.data]}
    if host.has_failed or host.setting_places:
        return _exit_fields(host)
    is_visit_incomplete = host.access not in (HostAccess.NOT_VISITED, HostAccess.EXAMINED)
    if is_visit_incomplete and not member.health.is_running:
        return {"id": host.access.value}
    return None


def _exit_fields(host: HostEvidence) -> dict[str, object]:
    """Return the evidence that etcd has exited: its error and, if a setting is to blame, where that is set."""
    fields: dict[str, object] = {"id": "exited", "reason": host.fatal_error or host.reason}
    if host.setting_places:
        fields |= {"variant": "memory" if host.has_run_out_of_memory else "setting", "places": host.setting_places}
    return fields


def disk_not_mounted(facts: Facts) -> Iterator[Finding]:
    """Report a member that serves from an empty mount point. For a failed member, `member_down` says that."""
    for member in facts.members:
        # For a serving member, the survey tests only whether its disk is mounted, so any obstacle means that.
        if member.health.is_serving and member.host.obstacle is not None:
            yield Finding(id="disk-not-mounted", about=member.name, remedy="", facts=host_fields(member))


def member_hidden(facts: Facts) -> Iterator[Finding]:
    """Report members that their peers can reach, and this machine cannot."""
    unreachable = [member for member in facts.members if member.health is Health.UNREACHABLE]
    unreachable_voters = [member for member in unreachable if not member.is_learner]
    if len(unreachable_voters) >= quorum_of(len(facts.voters)):
        return  # that is normal behind a load balancer or a forwarded port
    peer_name = facts.leader.name if facts.leader else next((member.name for member in facts.responding), "")
    for member in unreachable:
        url = (member.client_urls or member.peer_urls)[0]
        fields = {"reason": member.error, "other": peer_name, "url": url}
        if not member.client_urls:
            fields["state"] = "nameless"
        elif _may_be_misadvertised(member, facts.responding):
            fields["state"] = "advertised"
        yield Finding(id="member-hidden", about=member.name, remedy=url_test_command(url), facts=fields)


def _may_be_misadvertised(member: Server, reachable: Sequence[Server]) -> bool:
    """Whether the member probably advertises a wrong client URL.

    The signs: nothing listens there, or its client and peer URLs name different hosts, unlike those of all `reachable`.
    """

    def has_one_host(candidate: Server) -> bool:
        peer_hosts = {address(url).rpartition(":")[0] for url in candidate.peer_urls}
        return any(address(url).rpartition(":")[0] in peer_hosts for url in candidate.client_urls)

    if member.error == "connection refused":
        return True
    return not has_one_host(member) and all(map(has_one_host, reachable))


def member_zombie(facts: Facts) -> Iterator[Finding]:
    """Report a removed member that is listed again. Recovering it would overwrite the member that took its place."""
    for member in facts.members:
        if member.is_zombie:
            yield Finding(id="member-zombie", about=member.id, remedy="", facts={"name": member.name})
