"""Input for the guard's automatic repairs (rules.py): an observation of the cluster, and the preflight of an action.

The *preflight* runs once an action is due. It examines what an observation does not show, such as the members' hosts,
and returns the first *obstacle* as text.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Any, Final

from balsad.balsadm.backup.protection.health import stored_revision
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import connect
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import cluster_health
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks import METRICS
from balsad.balsadm.doctor.health import gather
from balsad.balsadm.guard.alerts import Key
from balsad.balsadm.guard.history import ClusterView, Member
from balsad.balsadm.guard.messages import problem_text
from balsad.balsadm.guard.rules import CERTIFICATES, COMPACTION, MEMBER, Decision
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.inspection import find_host
from balsad.balsadm.invocation.context import Context, SilentContext, may_lose_writes
from balsad.balsadm.invocation.subcommand import CONNECTION, finding_text, run_balsadm
from balsad.balsadm.operations.engine.leftovers import on_host
from balsad.balsadm.operations.engine.same_keys import check_same_keys
from balsad.balsadm.survey.cluster_survey import probe_facts
from balsad.balsadm.survey.member_search.member_hosts import inspect_member
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.table.actions import RecoverMember
from balsad.balsadm.texts.message import statement_of
from balsad.errors import RequestError

REPAIR_FLAGS: Final = tuple(name for name in CONNECTION if name not in ("target", "target-option", "identity"))
"""The guard's flags that are passed on to a repair."""
_API_SERVER_KEY: Final = "compact_rev_key"
"""kube-apiserver compacts every five minutes, and records the revision in this key."""
_HASH_TIMEOUT_S: Final = 3600.0
_DEGRADED: Final = (Health.LAGGING, Health.PARTITIONED, Health.NO_QUORUM)
_REPLACEABLE: Final = (Health.STOPPED, Health.HUNG, Health.DOWN)


def assess(
    context: Context, findings: frozenset[Key] = frozenset(), *, find_compactor: bool = False
) -> ClusterView | None:
    """Observe the cluster. Returns None if no member responds. `findings` come from the last `doctor`.

    With `find_compactor`, one more request checks whether a Kubernetes API server compacts the cluster.
    """
    with closing(SilentContext(context)) as silent:
        try:
            probed, statuses = probe_facts(silent)
            observed = gather(silent, probed, frozenset({METRICS}))
            compactor = "kube-apiserver" if find_compactor and _has_api_server(silent) else ""
        except (Problem, RequestError):
            return None
    health = cluster_health(statuses)
    responding = [member for member in observed.members if member.is_alive]
    metrics = [member.metrics for member in responding if member.metrics is not None]
    compacted = max((values.value("etcd_debugging_mvcc_compact_revision") or 0 for values in metrics), default=0)
    return ClusterView(
        cluster_id=next((member.cluster_id for member in responding), ""),
        members=tuple(_member(member, findings, has_metrics=bool(metrics)) for member in observed.members),
        has_leader=health.has_quorum,
        is_full=any(alarm == "NOSPACE" for _, alarm in health.alarms),
        repair="" if observed.repair is None else observed.repair.id,
        revision=max((member.revision for member in responding), default=0),
        compacted=int(compacted),
        compactor=compactor,
        findings=findings,
    )


def _has_api_server(context: Context) -> bool:
    """Whether a Kubernetes API server compacts this cluster. True as well if its key cannot be read."""
    session = context.session
    try:
        request = session.client.kv.get(_API_SERVER_KEY, serializable=True, count_only=True, timeout=session.timeout_s)
        return bool(session.call(request).count)
    except Problem:
        return True


def _member(member: Server, findings: frozenset[Key], *, has_metrics: bool) -> Member:
    """Reduce a member's facts to what the rules need.

    `has_metrics`: without the others' metrics, a member that only this machine cannot reach seems to be down.
    """
    health = member.health
    return Member(
        name=member.name,
        id=member.id,
        is_learner=member.is_learner,
        is_leader=member.role == "leader",
        is_started=health is not Health.UNSTARTED,
        responds=health.is_running and health is not Health.UNREACHABLE,
        is_degraded=health in _DEGRADED,
        is_foreign=health is Health.FOREIGN,
        may_be_running=health not in _REPLACEABLE or not has_metrics,
        is_corrupt=health is Health.CORRUPT or ("hash-differs", member.name) in findings,
        version=member.version,
        size=member.size,
        in_use=member.in_use,
    )


# ---- preflight checks


def preflight(context: Context, facts: ClusterView, due: Decision) -> str:
    """Why the action cannot begin, according to the hosts and the target; empty if it can. Raises Problem."""
    if due.action == MEMBER:
        return next(_member_obstacles(context, facts, due.about), "")
    if due.action == COMPACTION:
        return next(_compaction_obstacles(context, due), "")
    if due.action == CERTIFICATES and context.session.connection.statefulset is not None:
        return context.text("guard.certificates-in-secrets")
    return ""


def _member_obstacles(context: Context, facts: ClusterView, name: str) -> Iterator[str]:
    """Yield the reasons not to replace a member.

    `recover` must choose this repair, no operator may be at work, and the other members must have the same keys.
    """
    if context.session.connection.statefulset is not None:
        yield context.text("guard.member-in-pod", member=name)
        return
    if reason := _objection_of_recover(context, name):
        yield reason
    host = find_host(name, _peer_urls(context)[name], context.session.connection.host_settings(name))
    is_down = not next(member for member in facts.members if member.name == name).responds
    if is_down and host.is_stopped:
        yield context.text(
            "guard.stopped-by-hand", service=host.service, host=host.place, command=supervisor_of(host).start_command()
        )
    # A repair keeps its files in `repair.*` in the data directory, so an operator may be at work there.
    for leftover in on_host(host):
        if leftover.path.startswith(f"{host.data_dir}/repair."):
            yield context.text("guard.repair-there", path=leftover.path, host=host.place)
    yield from _doubts_about_other_members(context, name)


def _doubts_about_other_members(context: Context, name: str) -> Iterator[str]:
    """Yield the reasons to doubt that all members except this one have the same keys."""
    result = run_balsadm(context, "guard-look", CONNECTION, "doctor", "hash-differs", timeout_s=_HASH_TIMEOUT_S)
    for finding in result["findings"]:
        if finding["id"] != "hash-differs" or finding["about"] != name:
            yield finding_text(context, finding)
    lacks_other_hashes = any(source["about"] != name for source in result["result"]["unread"])
    if lacks_other_hashes and (reason := _keys_differ(context, name)):
        yield reason


def _objection_of_recover(context: Context, name: str) -> str:
    """Why `recover --yes` would not replace this member now; empty if it would."""
    output = run_balsadm(context, "guard-look", REPAIR_FLAGS, "recover", "--dry-run", timeout_s=_HASH_TIMEOUT_S)
    # The first step of the dry run must be the replacement of this member, and must lose no writes.
    step = next(iter(output["result"].get("steps", ())), None)
    if step is not None and RecoverMember.of_result(step.get("action") or {}) != RecoverMember(name):
        return context.text("guard.other-repair", command=step["command"])
    if output["code"]:
        return _without_commands(context, output)
    if step is None:
        plan = output["result"].get("plan")
        return context.text("guard.other-repair", command="; ".join(plan)) if plan else context.text("recover.nothing")
    return context.text("guard.may-lose-writes", member=name) if may_lose_writes(step["result"]) else ""


def _without_commands(context: Context, output: Mapping[str, Any]) -> str:
    """Return the errors of `recover` without their advice, because the alert has a command of its own."""
    errors = (item for item in output["findings"] if item["severity"] == "error" and item["id"] != "needs-operator")
    return " ".join(statement_of(finding_text(context, finding)) for finding in errors) or "-"


def _keys_differ(context: Context, name: str) -> str:
    """Compare the other members key by key. After a compaction there are no hashes until the next write."""
    with closing(SilentContext(context)) as silent:
        try:
            cluster = connect(silent.session)
            for member in cluster.probe():
                if member.role == "follower" and member.name != name:
                    check_same_keys(cluster, member)
        except Problem as problem:
            return problem_text(context.text, problem)
    return ""


def _compaction_obstacles(context: Context, due: Decision) -> Iterator[str]:
    """Yield the reasons not to compact: a member may use auto-compaction, or the revisions are not archived yet."""
    for name, urls in _peer_urls(context).items():
        installation = inspect_member(context.session, KnownMember(name=name, peer_urls=urls))
        host, server = installation.host, installation.server
        if server is None:
            yield context.text("guard.flags-unknown", member=name, host=host.place)
        elif retention := server.auto_compaction_retention:
            yield context.text("guard.compacts-itself", member=name, value=retention)
    with closing(SilentContext(context)) as silent:
        stored = stored_revision(silent.backups.without_copy())  # A compaction must not end its timeline.
    if stored < due.revision:
        yield context.text("guard.not-stored", stored=stored, revision=due.revision)


def _peer_urls(context: Context) -> dict[str, tuple[str, ...]]:
    """Probe the cluster, and return each member's peer URLs by its name."""
    with closing(SilentContext(context)) as silent:
        return {status.name: tuple(status.member.peerURLs) for status in silent.session.probe()}
