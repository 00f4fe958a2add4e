"""Takes a member out of service that an operation has started with the wrong keys.

A member that joins replays the leader's log. After some restores by hand that log lacks the restored keys, so the
member is healthy by every other measure. Its data is marked, so that the next survey neither starts it nor advises the
same repair again. A power cut can have the same effect (joining.py), so after a boot of its host the log is not blamed.

An operation's `Intent` lists what it changes: `started` are the names of all members that it starts, and `restarted`
are those of them that keep their data. With `is_new_cluster`, all members get new data, and none joins an old leader.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from balsad.balsadm.base.journal import END
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.directories import boot_id
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.wrong_keys import WrongKeys, mark_wrong_keys
from balsad.balsadm.operations.engine import gate
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.same_keys import OtherKeys, check_same_keys
from balsad.balsadm.operations.engine.steps import Operation, StepState
from balsad.balsadm.survey.table.actions import Operate, RecoverMember, Reset
from balsad.balsadm.survey.table.situation import RECOVER

_BOOT_IDS: Final = "boot_ids"
"""The journal fact with the boot IDs of the joining members' hosts when the operation began."""


@contextmanager
def withdrawing_wrong_member(operation: Operation[Any]) -> Iterator[None]:
    """If the block finds that a member has got wrong data, stop that member and end the operation."""
    # Record the boot IDs only in the first run, so that a resumed run can tell whether a host has booted since.
    if _BOOT_IDS not in operation.journal.facts and (boot_ids := _read_boot_ids(operation.intent())):
        operation.journal.write(_BOOT_IDS, StepState.BEGUN, **{_BOOT_IDS: boot_ids})
    try:
        yield
    except OtherKeys as problem:  # the verification has found a member whose keys differ
        host = _host_with_new_data(operation.intent(), problem.member)
        if host is None:
            raise  # the operation has not given this member its data
        if END not in operation.journal.done:  # end the journal, so that the operation is not resumed
            operation.fail(problem)
        problem.suggest(RECOVER)
        try:
            _withdraw(operation, host, problem)
        except FAILURES as error:
            output, cause = operation.runtime.output, operation.runtime.session.problem_of(error)
            output.add_note(
                "wrong-keys.not-stopped", member=host.name, reason=output.text.reason(cause.id, cause.facts)
            )
        raise


def _host_with_new_data(intent: Intent, name: str) -> MemberHost | None:
    """Return the member's host if the operation starts it with new data; None for any other member."""
    is_restarted = any(change.host.name == name for change in intent.restarted)
    if is_restarted or name not in intent.started:
        return None
    return next((host for host in intent.hosts if host.name == name), None)


def _read_boot_ids(intent: Intent) -> dict[str, str]:
    """Return the boot ID of each member that joins a running cluster, by name. Pods are left out."""
    boot_ids = {}
    for host in () if intent.is_new_cluster else intent.hosts:
        if _host_with_new_data(intent, host.name) and supervisor_of(host).is_data_reachable_while_running:
            with suppress(Problem):  # the step that needs this host reports it
                boot_ids[host.name] = boot_id(machine_of(host))
    return boot_ids


def _withdraw(operation: Operation[Any], host: MemberHost, problem: OtherKeys) -> None:
    """Mark the member's data as wrong, stop it if the quorum allows, and add the advised repair to `problem`.

    Each `problem.suggest` replaces the earlier advice, so the last one that is reached counts. Once the data is
    marked, plain `recover` is advised, because its survey reads the mark.
    """
    cluster, output = operation.cluster, operation.runtime.output
    members = cluster.probe()
    # If the others differ among themselves, it may be the leader that is wrong. Then this check raises, and nothing
    # is marked or stopped: the next survey decides by the majority.
    followers = [member for member in members if member.role == "follower" and member.name != host.name]
    check_same_keys(cluster, *filter(gate.is_in_quorum, followers))

    has_booted = operation.journal.facts.get(_BOOT_IDS, {}) != _read_boot_ids(operation.intent())
    # If the leader's log is to blame, joining again would give the same keys. So the advice is then `recover reset`
    # from the leader, instead of `recover member`.
    is_from_leader = not operation.intent().is_new_cluster and not has_booted
    repair: Operate = RecoverMember(host.name)
    if is_from_leader:
        output.add_note("wrong-keys.from-leader")
        repair = Reset(cluster.leader().name)
    problem.suggest(repair.line)
    if all(member.name != host.name for member in members):  # `member add` has removed its learner
        if has_booted:  # a power cut may be the only cause, so the same command can be run again
            problem.suggest(operation.command_line)
        return
    supervisor = supervisor_of(host)
    if not supervisor.is_data_reachable_while_running:  # Kubernetes would start the pod again
        output.add_note("wrong-keys.serves", member=host.name)
        return

    mark_wrong_keys(host, WrongKeys(is_from_leader))
    problem.suggest(RECOVER)
    try:
        gate.require_quorum(members, gate.Disruption(name=host.name))
    except Problem:  # the cluster needs this member for its quorum, so it keeps serving
        output.add_note("wrong-keys.serves", member=host.name)
        return
    cluster.disconnect()
    supervisor.stop()
    output.add_note("wrong-keys.stopped", member=host.name)
