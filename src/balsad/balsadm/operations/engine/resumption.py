"""Checks of what may have changed while an operation was interrupted. The runner calls them before it resumes.

An operation locks the hosts that it changes, and its *journal* records its plan and progress. The locks expire during
an interruption. The operation is *overtaken* if the hosts show that another one has run since then.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final

from balsad.balsadm.base.journal import (
    BASELINE,
    Journal,
    OutdatedError,
)
from balsad.balsadm.base.next_command import Advice, NextCommand, balsadm
from balsad.balsadm.base.problem import REFUSED, Problem, UserWanted
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostUnreachable
from balsad.balsadm.hosts.transport.machine import visiting
from balsad.balsadm.operations.engine import abandon
from balsad.balsadm.operations.engine.host_checks import check_disks
from balsad.balsadm.operations.engine.host_lock import HostLock, Owner, is_overtaken
from balsad.balsadm.operations.engine.intent import Intent
from balsad.balsadm.operations.engine.steps import (
    Operation,
)
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_search.member_hosts import has_data
from balsad.balsadm.survey.table.situation import RECOVER

USER: Final = "user"
"""The journal fact with the name of the etcd user as which the first run has logged in."""
_VISIT_S: Final = 5.0
"""The timeout for the hosts when an operation is abandoned. It is short, because the reason is often a lost host."""


class PlanOvertaken(Problem):
    """Another operation has run since this one was interrupted. Nothing was changed."""


def refuse_overtaken(journal: Journal) -> None:
    """Raises Problem if another operation has run since this one was interrupted: its plan is outdated."""
    if _was_overtaken(journal):
        raise PlanOvertaken("operation-overtaken", code=REFUSED, repair=journal.id)


def advice_after_abandoning(operation: Operation[Any]) -> list[Advice]:
    """Return the commands to suggest after `recover abandon`. Call this before the host locks are released.

    They are normally the operation's own (`way_forward`). If those would repeat a repair or a restore, and another
    operation may have done that work, the advice is plain `balsadm recover`, which surveys the cluster first.
    """
    commands = operation.way_forward()
    first = commands[0]
    if isinstance(first, NextCommand) and first.subcommand.startswith(("recover", "restore")):
        with visiting(_VISIT_S, may_prompt=True):
            if _was_overtaken(operation.journal):
                return [RECOVER]
    return commands


def _was_overtaken(journal: Journal) -> bool:
    """Whether the hosts that this operation had locked show that another operation has run since."""
    return is_overtaken([HostLock(host, Owner.of(journal)) for host in abandon.locked_hosts(journal)])


def require_same_cluster(operation: Operation[Any]) -> None:
    """Raises OutdatedError if the cluster was reinstalled or restored during the interruption."""
    cluster = operation.cluster
    # The baseline is what the journal recorded of the cluster when the operation began.
    if expected := operation.journal.facts.get(BASELINE, {}).get("cluster_id"):
        found = [response.cluster_id for response in cluster.memberships(cluster.client.endpoints)]
        # Conclude that only if most endpoints respond, and none of them has the recorded cluster ID.
        if expected not in found and 2 * len(found) > len(cluster.client.endpoints):
            raise OutdatedError("cluster-replaced", found=found[0], expected=expected)


def require_disks_if_reachable(intent: Intent, host: MemberHost) -> None:
    """Raise Problem if a disk of the member is not mounted, as after a reboot during the interruption.

    An unreachable host is skipped, because the remaining steps may not need it.
    """
    with suppress(HostUnreachable):
        check_disks(host, intent)


def start_if_stopped(output: Reporter, host: MemberHost) -> None:
    """Start a member again that a finished step had started, if it has stopped since and still has its data.

    Without its data, it would found an empty cluster. An unreachable host is skipped here, and is reported by the next
    step that waits for the member.
    """
    with suppress(HostUnreachable):
        supervisor = supervisor_of(host)
        if not supervisor.state().running and has_data(host):
            output.add_note("recover.starts-stopped", member=host.name, host=host.place)
            supervisor.start()


def require_first_user(session: ClusterSession, output: Reporter, journal: Journal) -> None:
    """Raise UserWanted if the first run logged in as an etcd user, and this run has no user.

    This cannot be left to the cluster: it may be down now, and would refuse requests only after further steps.
    """
    if (user := journal.facts.get(USER)) and not session.connection.user:
        refusal = UserWanted(output.text("recover.began-as", user=user))
        raise refusal.suggest(balsadm("recover resume", "--user", user))
