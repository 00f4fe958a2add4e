"""`Launcher`: connects one command to the runner of operations."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from typing import Final, TypeAlias

from balsad.balsadm.base.journal import refuse_second
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.base.timing import TIMING
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.reading import HostReadings
from balsad.balsadm.invocation.context import Context, Done
from balsad.balsadm.operations.engine.file_access import FileAccess
from balsad.balsadm.operations.engine.host_lock import Owner
from balsad.balsadm.operations.engine.intent import require_touched
from balsad.balsadm.operations.engine.lock import TargetClaim
from balsad.balsadm.operations.engine.runner import Runner
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, describe_diagnoses, diagnose_member
from balsad.balsadm.survey.readings.cluster import Server

ClaimFactory: TypeAlias = Callable[[Context, str, Sequence[Owner]], TargetClaim]
"""Makes the claim that suspends the guards. See `Runner.make_claim`."""

_FLAG_NAMES_IN_JOURNALS: Final = {"cluster create": {"release": "from"}}
"""The journal format stores these flags under another name. A command resumes a journal only if the flags match."""


@dataclass(frozen=True, slots=True)
class Diagnosed:
    """What `balsadm recover` has read to choose an action. The first plan starts from it."""

    members: Sequence[MemberStatus]
    host_readings: HostReadings
    at_fault: Sequence[Server] = ()
    """The members that the finding is about. The plan must change one of them."""


@dataclass(frozen=True, slots=True)
class Launcher:
    """All methods raise Problem."""

    context: Context
    make_claim: ClaimFactory
    survey: Diagnosed | None = None
    """None if the operator has named the operation. Its planner then reads what it needs."""

    def make_runner(self) -> Runner:
        """From now on, every failure of the command names the next commands."""
        context = self.context
        TIMING.load(os.environ)
        context.session.needs_one_cluster = True
        context.announce_cluster()
        refuse_for_pods(context)
        given = context.own_flags
        context.output.retry_command = context.repeated()
        # These flags identify the command: it resumes an interrupted run that had the same ones.
        decisive = (context.flags.flags[name] for name in given if name not in ("dry-run", "timeout", "observe"))
        stored_names = _FLAG_NAMES_IN_JOURNALS.get(context.name, {})
        values = {stored_names.get(flag.name, flag.name): context.requested[flag.name] for flag in decisive}
        return Runner(
            session=context.session,
            output=context.output,
            command=[context.name, *context.args, *(f"--{name}={value}" for name, value in sorted(values.items()))],
            confirm=context.confirm,
            make_claim=partial(self.make_claim, context),
            observe_s=_observe_s(context.flag("observe")),
            report_member=partial(_report_member, context.output),
            host_readings=None if self.survey is None else self.survey.host_readings,
            check_intent=partial(require_touched, members=self.survey.at_fault if self.survey else ()),
        )

    def start(self, *, supersedes: bool = False) -> Runner:
        """Return the runner for a new operation. If this same command was interrupted, it is resumed instead.

        Raises: Done after resuming; Problem if another operation is unfinished, unless this one `supersedes` it.
        """
        context, runner = self.context, self.make_runner()
        journal = runner.interrupted
        if journal is not None and journal.facts.get("command") == runner.command and not context.flags.on("dry-run"):
            timeout_s = parse_duration(context.flag("timeout")) if context.given("timeout") else None
            runner.resume(journal, timeout_s=timeout_s)
            raise Done
        if journal is not None and not supersedes:
            refuse_second(state_dir(os.environ, "repairs"), journal.cluster)
        return runner


def file_access(context: Context) -> FileAccess:
    return FileAccess(context.output, context.confirm, is_dry_run=context.flags.on("dry-run"))


def refuse_for_pods(context: Context) -> None:
    """Raises Problem if the members run in pods, and the command or one of its flags does not apply to those."""
    if statefulset := context.session.connection.statefulset:
        from balsad.balsadm.invocation.pod_refusals import refuse_unsupported

        refuse_unsupported(context, statefulset)


def _observe_s(text: str) -> float | None:
    if not text:
        return None
    return 0.0 if text in ("0", "0s") else parse_duration(text)


def _report_member(output: Output, host: MemberHost) -> dict[str, object]:
    """Print the diagnosis of a member for which an operation has waited in vain. Returns it for the JSON output."""
    diagnosis = wait_for_cause(partial(diagnose_member, host, output.text))
    output.show_failure(describe_diagnoses([diagnosis], has_way_out=False))
    return asdict(diagnosis)


def wait_for_cause(diagnose: Callable[[], MemberDiagnosis]) -> MemberDiagnosis:
    """Repeat an empty diagnosis. In a crash loop, the present run may not have reached its error yet."""
    for delay_s in (0.1, 0.2, 0.4, 0.8):
        diagnosis = diagnose()
        if diagnosis.log_line or diagnosis.error or not diagnosis.running:
            return diagnosis
        time.sleep(delay_s)
    return diagnose()
