"""Starts the members that are stopped, restarts those that hang, and waits for the result."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress

from balsad.balsadm.base.liveness import Liveness
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.members import alarms
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.health import Examination
from balsad.balsadm.hosts.process_watch import ProcessWatch
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.engine.host_lock import find_interrupted
from balsad.balsadm.operations.small_repairs.start_members import disabled_at_boot, enable_at_boot, start_members
from balsad.balsadm.survey.cluster_survey import take_survey
from balsad.balsadm.survey.inputs import Depth
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.table.actions import StartMembers
from balsad.balsadm.survey.table.situation import Situation
from balsad.balsadm.texts import Note


def hung_members(report: Examination, situation: Situation) -> list[str]:
    """The members that the situation wants started although their process is running."""
    members = report.facts.members if isinstance(situation.action, StartMembers) else ()
    return [member.name for member in members if member.name in situation.members and member.host.is_running]


def start_stopped(context: Context, report: Examination, situation: Situation) -> list[str]:
    """After a confirmation, start the situation's members. Returns the steps that were run. Raises Problem."""
    hosts = [report.facts.installations[name].host for name in situation.members]
    hung = hung_members(report, situation)
    texts = {host.name: "step.restart-hung" if host.name in hung else "step.start-stopped" for host in hosts}
    empty = {member.name for member in report.facts.members if member.host.waits_without_data}
    texts |= dict.fromkeys(empty.intersection(hung), "step.restart-empty")
    plan = [context.text(texts[host.name], member=host.name, host=host.place) for host in hosts]
    disabled = disabled_at_boot(hosts)
    plan += [context.text("step.enable-unit", member=host.name, host=host.place) for host in disabled]
    if interrupted := find_interrupted(hosts):  # on another machine; the survey reports one that is running
        fields = {"who": interrupted[0], "since": interrupted[1], "members": ", ".join(situation.members)}
        context.output.add_cost(Note("recover.starts-after-interruption", fields))
    context.confirm(plan)
    start_members(context.session, hosts, hung)
    started = _await_started(context, {host.name: ProcessWatch(host) for host in hosts})
    enable_at_boot([host for host in disabled if host.name in started])
    return plan


def _await_started(context: Context, watches: Mapping[str, ProcessWatch]) -> set[str]:
    """Wait until the members serve, one has exited, or all are up and have had the time for an election.

    Returns the members whose start has succeeded. After a failure, those are only the ones that serve.
    """
    serving: set[str] = set()
    context.output.status("recover.awaits-start", members=", ".join(watches), seconds=round(TIMING.wait_s))
    began = time.monotonic()
    while (elapsed_s := time.monotonic() - began) < TIMING.wait_s:
        time.sleep(4 * TIMING.poll_s)
        context.session.reconnect(context.session.connection)
        with context.output.muted():
            survey = take_survey(context, Depth.FAILED_HOSTS)
        waiting = [item for item in survey.facts.members if item.name in watches and item.health is not Health.HEALTHY]
        exited = [item for item in waiting if _start_has_failed(item, watches[item.name])]
        has_exited = bool(exited) and elapsed_s >= TIMING.quiet_s
        are_up = all(item.health.is_running or item.health is Health.TLS_REJECTED for item in waiting)
        serving = watches.keys() - {item.name for item in waiting}
        if not waiting or has_exited or (are_up and elapsed_s >= TIMING.settle_s):
            return serving if exited else set(watches)
        if any(item.health is Health.HEALTHY for item in survey.facts.members):
            with suppress(Problem):  # commits an entry; see `ClusterClient.await_member`
                context.session.call(alarms(context.session.client))
    return serving


def _start_has_failed(member: Server, watch: ProcessWatch) -> bool:
    liveness = watch.poll_or_unknown()
    if liveness is Liveness.UNKNOWN:  # the survey also finds an etcd that another program embeds
        return not member.host.is_running
    return liveness in (Liveness.CRASH_LOOP, Liveness.EXITED)
