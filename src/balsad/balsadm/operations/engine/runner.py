"""Runs a repair: shows its plan, asks for confirmation, journals each step, and resumes after an interruption.

    resume_if_interrupted(context)            the same command again continues its unfinished repair
    cluster = cluster_client(context)
    with prepared(context) as journal:        a working directory, removed unless the plan is confirmed
        carry_out(context, cluster, journal, KIND, plan)

To add a kind of repair, subclass `steps.Repair` and add a row to `KINDS`.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pkgutil import resolve_name
from typing import Any, Final

from balsad.balsadm.base.problem import PARTLY, REFUSED, Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cluster.connection import make_client, problem_of
from balsad.balsadm.cluster.members import without_foreign_endpoints
from balsad.balsadm.config.cluster_file import replace_values
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.invocation.context import Context, Done
from balsad.balsadm.operations.engine.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.journal import END, PLAN, Journal, refuse_second, unfinished
from balsad.balsadm.operations.engine.steps import Outcome, Repair, Step, StepState, facts_of, perform, set_timeout
from balsad.errors import RequestError

KINDS: Final = {
    "space": "balsad.balsadm.operations.recover.free_space:FreeSpace",
    "member": "balsad.balsadm.operations.recover.replace_member:ReplaceMember",
    "rebuild": "balsad.balsadm.operations.recover.new_cluster:NewCluster",
    "restart": "balsad.balsadm.operations.restart.restart:RollingRestart",
    "upgrade": "balsad.balsadm.operations.upgrade.rollout:Rollout",
    "certificates": "balsad.balsadm.operations.certs.renewal:Renewal",
    "member-add": "balsad.balsadm.operations.membership.add:AddMember",
    "member-remove": "balsad.balsadm.operations.membership.remove:RemoveMember",
    "member-move": "balsad.balsadm.operations.membership.move:MoveMember",
    "cluster-create": "balsad.balsadm.operations.membership.create:CreateCluster",
}
"""The class that resumes a journal, by `Repair.KIND`."""


def cluster_client(context: Context, *, may_be_down: bool = False) -> ClusterClient:
    """A client for the selected cluster. With `may_be_down`, neither a response nor a login is required yet."""
    session = context.session
    if not may_be_down:
        return ClusterClient(session.client, session.loop, session.timeout_s)
    client = make_client(session.connection, session.loop, context.output.console)
    endpoints = session.connection.endpoints
    client = session.call(
        without_foreign_endpoints(client, endpoints, session.noted_id, session.other_urls, may_be_silent=True)
    )
    with suppress(RequestError):
        session.loop.run(client.connect())
    return ClusterClient(client, session.loop, session.timeout_s)


def report_data_dir(context: Context, host: MemberHost) -> None:
    """Print a member's data dir and where that setting was found, unless it comes from the cluster file."""
    if not host.source:
        return
    if host.is_lost:
        text_id = "recover.data-lost"
    elif host.source == "-":
        text_id = "recover.data-default"
    else:
        text_id = "recover.data"
    context.output.say(text_id, member=host.name, host=host.place, path=host.data_dir, source=host.source)


@contextmanager
def prepared(context: Context, *, supersedes: bool = False) -> Iterator[Journal]:
    """A working directory for the repair, which is removed unless the plan is confirmed. Raises Problem.

    `supersedes`: the repair ends an interrupted one when it begins.
    """
    if not supersedes:
        refuse_second(state_dir(os.environ, "repairs"), context.session.connection.title)
    journal = Journal.prepare(os.environ, context.session.connection.title)
    try:
        yield journal
    finally:
        if PLAN not in journal.done:
            journal.drop()
        journal.close()


def carry_out(
    context: Context, cluster: ClusterClient, journal: Journal, kind: type[Repair[Any]], plan: object
) -> None:
    """Show the steps, ask for confirmation, and run them. Raises Problem."""
    facts = {"kind": kind.KIND, "cluster": context.session.connection.title, **facts_of(plan)}
    journal.facts |= facts
    repair = kind(cluster, journal)
    for lock in repair.locks:
        lock.refuse_taken()
    context.confirm([_line(context, step) for step in repair.steps()])
    with repair.running(context):
        repair.begin(command=_command(context), **facts)
        _perform(context, repair)


def _line(context: Context, step: Step) -> str:
    return context.text(f"step.{step.id.partition(':')[0]}", **step.places)


def _perform(context: Context, repair: Repair[Any]) -> None:
    """Run the remaining steps. Raises Problem, with exit code 4 if the repair is unfinished."""
    journal, steps, began = repair.journal, repair.steps(), 0.0

    def report(state: StepState, number: int, step: Step) -> None:
        nonlocal began
        if state is StepState.BEGUN:
            began = time.monotonic()
            context.output.note("recover.begins", number=number, step=_line(context, step))
        else:
            context.output.say("recover.done", number=number, seconds=f"{time.monotonic() - began:.1f}")

    context.output.result.update(repair=journal.id, path=journal.folder)
    try:
        try:
            for lock in repair.locks:
                lock.take(resumes=True)
            perform(journal, steps, report)
        except RequestError as error:
            raise problem_of(error, context.session.connection) from error
    except (Problem, KeyboardInterrupt) as error:
        if END not in journal.done:
            context.output.note("recover.partly")
            if isinstance(error, Problem):
                error.code = PARTLY
        raise
    finally:
        if END in journal.done:
            for lock in repair.locks:
                lock.release()
    context.output.result["done"] = [step.id for step in steps]
    _end(context, repair.outcome(), repair.cluster)


def _end(context: Context, outcome: Outcome, cluster: ClusterClient) -> None:
    """Print the result, and record the current membership."""
    context.output.result.update(outcome.result)
    context.output.report(*outcome.findings)
    for sentence in outcome.sentences:
        context.output.say(sentence.text_id, **sentence.facts)
    moved: dict[str, str] = {}
    try:
        with suppress(RequestError):
            moved = _note_members(context, cluster, outcome)
    finally:
        _update_cluster_file(context, outcome.cluster_id, moved)


def _note_members(context: Context, cluster: ClusterClient, outcome: Outcome) -> dict[str, str]:
    """Record the members. Returns the new URL of each endpoint in the cluster file whose member has moved."""
    config, recorded, statuses = context.session.connection.cluster, context.session.noted[-1:], cluster.look()
    context.session.note_members(statuses, is_new=bool(outcome.cluster_id))
    if config is None:
        return {}
    before = [*outcome.known, *(member for membership in recorded for member in membership.members)]
    return {
        url: status.member.clientURLs[0]
        for status in statuses
        for url in (url for member in before if member.name == status.member.name for url in member.client_urls)
        if url in config.endpoints and status.member.clientURLs and url not in status.member.clientURLs
    }


def _update_cluster_file(context: Context, cluster_id: str, moved: dict[str, str]) -> None:
    """Save a new cluster ID and the new addresses of endpoints. Raises Problem."""
    config = context.session.connection.cluster
    if config is None:
        return
    changed = dict(moved)
    if config.text("id") and cluster_id:
        changed[config.text("id")] = cluster_id
    if not changed:
        return
    try:
        replace_values(config.path, changed, config.name)
    except Problem as problem:
        # The repair must not be run again, and the exit code of `problem` would say that nothing was changed.
        changes = ", ".join(f"{old} -> {new}" for old, new in changed.items())
        cause = context.output.text(f"problem.{problem.id}", **problem.facts)
        raise Problem("cluster-file-outdated", name=config.name, changes=changes, cause=cause) from problem
    if moved:
        context.output.say("recover.moved", path=config.path, endpoints=", ".join(moved.values()))


# ---- repairs that were interrupted


def resume(context: Context, journal: Journal, *, timeout_s: float | None = None) -> None:
    journal.resume()
    try:
        if journal.facts.get("kind") not in KINDS:
            raise Problem("repair-of-earlier", code=REFUSED, repair=journal.id, path=journal.folder)
        if timeout_s is not None:
            set_timeout(journal, timeout_s)
        kind: type[Repair[Any]] = resolve_name(KINDS[journal.facts["kind"]])
        repair = kind(cluster_client(context, may_be_down=kind.CLUSTER_MAY_BE_DOWN), journal)
        context.output.say("recover.resumes", id=journal.id)
        with repair.running(context):
            _perform(context, repair)
    finally:
        journal.close()


def resume_if_interrupted(context: Context) -> None:
    """Resume the repair that this same command began; it needs no second confirmation.

    The command may have another --timeout, which then applies to the remaining steps.

    Raises: Done after resuming; Problem if another repair of the cluster is unfinished.
    """
    known = unfinished(state_dir(os.environ, "repairs"), context.session.connection.title)
    if known and known[0].facts.get("command") == _command(context) and not context.flags.on("dry-run"):
        timeout = context.flags.flags.get("timeout")
        is_given = timeout is not None and timeout.changed
        resume(context, known[0], timeout_s=parse_duration(context.flags.text("timeout")) if is_given else None)
        raise Done
    refuse_second(state_dir(os.environ, "repairs"), context.session.connection.title)


def _command(context: Context) -> list[str]:
    """The command with the flags that decide its plan."""
    common = {*context.command.root.persistent_flags.flags, "dry-run", "yes", "timeout"}
    flags = sorted(flag.name for flag in context.flags.flags.values() if flag.changed and flag.name not in common)
    return [context.name, *context.args, *(f"--{name}={context.flags.flags[name].value}" for name in flags)]
