"""`Context`: the flags of one command, with its `Output` and its `ClusterSession`."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from copy import copy
from typing import TYPE_CHECKING, Any, Final

from balsad.balsadm.base.change_tracking import mark_confirmed
from balsad.balsadm.base.next_command import READ_BACKUPS, NextCommand, balsadm
from balsad.balsadm.base.problem import REFUSED, USAGE, ConsentMissing, Problem, V2RootNeeded, WrongPassword
from balsad.balsadm.cluster.session import FAILURES, KUBERNETES_FLAGS, ClusterSession, given_flags
from balsad.balsadm.output.printer import Output, RecordingOutput
from balsad.balsadm.output.report import Report
from balsad.balsadm.texts import Note, Texts
from balsad.ctl.command import Command
from balsad.ctl.console import Console

if TYPE_CHECKING:
    from balsad.balsadm.backup.configuration.settings import BackupSettings
    from balsad.balsadm.cluster.connection import Connection
    from balsad.balsadm.history.opening.sources import Sources

UNATTENDED: Final = "BALSAD_UNATTENDED"
"""Set in the environment of a command that balsadm itself starts, such as a guard's action."""
_NAME_THE_MEMBERS: Final = ("recover", "restore", "doctor", "status")
"""These commands name the members themselves, so how the cluster was found is only a detail of their output."""
_FOLLOW_THE_CLUSTER: Final = (
    *("balsadm", "status", "doctor", "top", "ui", "recover", "restore", "rollback", "k8s delete", "k8s undo"),
    *("member", "restart", "secure", "upgrade", "certs", "protect", "backup run", "backup follow"),
)
"""The commands that compare the cluster with the cluster file. The guard follows it in a thread of its own."""


class Done(Exception):
    """Ends a command early and successfully."""


def may_lose_writes(result: Mapping[str, Any]) -> bool:
    """Whether the plan in a command's JSON result loses a write, or cannot rule that out."""
    return "lost_writes" in result and result["lost_writes"]["state"] != "none"


class Context:
    """One invocation of one command. Code that needs only `output` or only `session` takes that instead."""

    def __init__(self, command: Command, console: Console, texts: Texts, name: str) -> None:
        self.command = command
        self.name = name
        self.line: NextCommand | None = None
        """Its command line, if it is a step of another command."""
        self.flags = command.merged_flags
        self.args = self.flags.args
        self.options: dict[str, str | list[str] | bool] = {}
        """The options of the action that `recover` has chosen. They count as given flags, but are not in `flags`."""
        self.session = ClusterSession(self.flags, console, name)
        self.text = Texts(texts.language, self.session.etcdctl)
        output_format = self.flags.text("write-out")
        self.output = Output(console, self.text, format=output_format, command=name, session=self.session)
        self.output.is_verbose = self.flags.on("verbose")
        if name.startswith(READ_BACKUPS):
            self.output.backup_flags = self.given("target", "target-option", "identity")
        self.selects_copy = False
        """Whether `backups` are those of the second target."""
        # The session calls these hooks: one to fill in its connection, and one before it connects.
        self.session.complete = self._complete
        self.session.before_connecting = self.announce_cluster
        self._pods: Connection | None = None
        """The connection that --kubernetes has found. It is reused unless it is a cluster of the cluster file."""
        self._has_announced = False
        self._has_borrowed = False
        """Whether the note about a member's borrowed certificates has been printed."""
        self.salvaged_with_loss = ""
        """The member whose salvage has lost writes. --yes was given before that was known, and does not accept it."""
        self._yes_accepts_loss = UNATTENDED not in os.environ
        """--yes accepts a loss of writes only if an operator has chosen this repair."""

    def _complete(self, connection: Connection) -> Connection:
        """Add what the connection lacks: endpoints, routes or certificates.

        Hosts are inspected only if something is missing, so that a saved cluster costs nothing.
        """
        from balsad.balsadm.cluster.containers import may_be_in_containers

        if self.given("kubernetes"):
            from balsad.balsadm.invocation.pods import connect_to_pods

            if not self._pods or self._pods.cluster:
                self._pods = connect_to_pods(self)
            return self._pods
        if flags := self.given(*KUBERNETES_FLAGS):
            raise Problem("flag-needs-kubernetes", code=USAGE, flag=flags[0].partition("=")[0])
        if not connection.has_endpoints:
            from balsad.balsadm.invocation.detection import detect_cluster
            from balsad.balsadm.survey.member_search.abandoned_cluster import with_abandoned_cluster

            detected = detect_cluster(connection, self.text, " ".join([self.name, *self.args]))
            return with_abandoned_cluster(detected, self.session.console)
        if connection.statefulset is None and may_be_in_containers(connection.endpoints):
            from balsad.balsadm.invocation.detection import route_to_containers

            route_to_containers(connection.endpoints)
        if not os.environ.get(UNATTENDED) and not self.given("skip-hosts", "print", "to-dir", "to-file"):
            from balsad.balsadm.invocation.tunnelling import offer_tunnels

            offer_tunnels(connection, self.name)
        if connection.lacks_tls_files:
            from balsad.balsadm.invocation.detection import borrow_certificates

            if (connection := borrow_certificates(connection)).borrowed_from and not self._has_borrowed:
                self._has_borrowed = True
                self.output.note("detected.certificates", host=connection.borrowed_from)
        if connection.cluster is not None and self._follows_cluster:
            from balsad.balsadm.invocation.following import follow_cluster

            return follow_cluster(self, connection, uses_ssh=not self.given("skip-hosts"))
        return connection

    @property
    def _follows_cluster(self) -> bool:
        """Whether this command compares the cluster with the cluster file, in case it was rebuilt or moved."""
        is_offline = self.given("print", "to-dir", "to-file") or self.name == "recover clean"
        is_offline = is_offline or (self.name == "top" and self.given("at"))
        return self.name.startswith(_FOLLOW_THE_CLUSTER) and not is_offline

    def announce_cluster(self) -> None:
        """Say which cluster was found, if nothing has named one. Raises Problem if this machine has several."""
        if (detected := self.session.connection.detected) is not None:
            if detected.refusal is not None:
                raise detected.refusal
            if not self._has_announced:
                show = self.output.note_detail if self.name.startswith(_NAME_THE_MEMBERS) else self.output.note
                show("detected.member", member=detected.member, source=detected.source)
        self._has_announced = True

    @property
    def backups(self) -> BackupSettings:
        """The backup settings, with this command's flags. Raises Problem for an empty --target or --recipient."""
        from balsad.balsadm.backup.configuration.settings import OVERRIDES, BackupSettings

        overrides = {name: value for name, value in self.requested.items() if name in OVERRIDES}
        for name in ("target", "recipient"):
            # An unset shell variable must not select another target, or turn encryption off.
            if overrides.get(name) in ("", [], [""]):
                raise Problem("empty-value", code=USAGE, name=f"--{name}")
        settings = BackupSettings(self.session, overrides)
        return (self.selects_copy and settings.for_copy()) or settings

    @property
    def has_target(self) -> bool:
        """False if it selects a second target, and the command has none."""
        return not self.selects_copy or (not self.flag("target") and self.backups.is_copy)

    def each_target(self) -> list[Context]:
        """This context, and one for the second target if the command applies to that too. They share the output."""
        if self.backups.for_copy() is None:
            return [self]
        second = copy(self)
        second.selects_copy = True
        return [self, second]

    def separate(self) -> Context:
        """The same command with a session of its own, for another thread. The caller closes that session."""
        context = Context(self.command, self.output.console, self.text, self.name)
        context.session.connection, context.selects_copy = self.session.connection, self.selects_copy
        context._has_announced, context.options = True, self.options
        return context

    @property
    def sources(self) -> Sources:
        """Where this command finds earlier states of the cluster."""
        from balsad.balsadm.invocation.points import make_sources

        return make_sources(self)

    def check_arguments(self) -> None:
        """As many arguments as the command's use line names. Raises Problem."""
        names = self.command.use.split()[1:]
        needed = sum(1 for name in names if not name.startswith("["))
        takes_any_number = any("..." in name for name in names)
        if not needed <= len(self.args) <= len(names) and not takes_any_number:
            raise Problem("arguments", code=USAGE, use=f"{self.command.path.rpartition(' ')[0]} {self.command.use}")

    def reject_flags(self, *names: str, because: str) -> None:
        """Raises Problem if one of these flags was given: with `because`, its request could not be met."""
        for name in names:
            if name in self.flags.flags and self.flags.flags[name].changed:
                raise Problem("flag-without-effect", code=USAGE, flag=name, other=because)

    def ignore_flags(self, *names: str, because: str) -> None:
        """Warn of flags that `because` makes harmless. Scripts pass the same flags to several commands."""
        for name in names:
            if name in self.flags.flags and self.flags.flags[name].changed:
                self.output.note("flags.ignored", flag=name, other=because)

    def flag(self, name: str) -> str:
        """The text of a flag; empty where the command does not have it."""
        return self.flags.text(name) if name in self.flags.flags else ""

    @property
    def requested(self) -> dict[str, Any]:
        """What the action and the given flags ask for, by the name of the flag."""
        return self.options | {flag.name: flag.value for flag in self.flags.flags.values() if flag.changed}

    def given(self, *names: str) -> list[str]:
        """Those of these flags and options that were given, as arguments for another command."""
        arguments = []
        for name in names:
            option = self.options.get(name, [])
            if option is True:
                option = "true"
            values = option if isinstance(option, list) else [option]
            arguments += given_flags(self.flags, name) or [f"--{name}={value}" for value in values]
        return arguments

    def as_typed(self, name: str) -> list[str]:
        """`given`, for a command that is printed."""
        return [f"--{name}"] if self.requested.get(name) is True else self.given(name)

    @property
    def own_flags(self) -> list[str]:
        """The names of the given flags, without --yes and those that all commands have."""
        return sorted(self.requested.keys() - {*self.command.root.persistent_flags.flags, "yes"})

    def repeated(self, *arguments: str, without: str = "") -> NextCommand:
        """This command with its `own_flags` other than `without`, and with more arguments."""
        flags = [word for name in self.own_flags if name != without for word in self.as_typed(name)]
        if any(argument.startswith("-") for argument in self.args):
            return balsadm(self.name, *flags, *arguments, "--", *self.args)
        return balsadm(self.name, *self.args, *flags, *arguments)

    @contextmanager
    def reporting(self) -> Iterator[None]:
        """A failure ends the block, and becomes one sentence and an exit code."""
        try:
            yield
        except BrokenPipeError:
            raise
        except V2RootNeeded as problem:
            self.output.fail(problem.suggest(self.repeated("--user", "root")))
        except FAILURES as error:
            self.output.fail(self._with_unfinished_restore(self.session.problem_of(error)))

    def _with_unfinished_restore(self, problem: Problem) -> Problem:
        """Explain a rejected login by the restore that has brought back other users, and waits for one of them."""
        if not isinstance(problem, WrongPassword):
            return problem
        from balsad.balsadm.base.journal import unfinished
        from balsad.balsadm.base.state_dir import state_dir
        from balsad.balsadm.operations.rebuild.plan import RebuildStep

        with suppress(Problem, OSError):  # the login is then all that is known
            for journal in unfinished(state_dir(os.environ, "repairs"), self.session.connection.title):
                if RebuildStep.PLACE in journal.done and not journal.is_held:
                    return Problem("restored-unverified", code=problem.code, reason=problem.facts["reason"])
        return problem

    def confirm(self, steps: Sequence[str]) -> None:
        """Show the numbered plan and have the cluster's name typed, or `yes` if it has none.

        Raises: Done after --dry-run; Problem without a terminal, or if another name is typed.
        """
        self.output.result["plan"] = list(steps)
        self.output.show_plan(steps)
        if self.flags.on("yes") and not self.flags.on("dry-run"):
            self._require_acceptance()
        if self.flags.on("dry-run"):
            self.output.show(Report(result=[Note("plan.dry-run", {})]))
            raise Done
        if not self.flags.on("yes"):
            self._ask_for_name()
        mark_confirmed()

    def _ask_for_name(self) -> None:
        connection = self.session.connection
        name = connection.name or "yes"
        if self.output.format == "json" or not sys.stdin.isatty():
            raise ConsentMissing("not-agreed", code=REFUSED).suggest(self._with_acceptance(self.repeated()))
        self.output.clear_status_line()
        question = self.text("plan.type-name", name=name) if connection.name else self.text("plan.type-yes")
        os.write(2, f"{question}\n> ".encode())
        if sys.stdin.readline().strip() not in (name, connection.label):
            raise Problem("other-name", code=REFUSED, name=name)

    def _require_acceptance(self) -> None:
        """Raises Problem if --yes does not confirm the plan. Its command has every flag that does."""
        line = self.line or self.repeated()
        if not self._yes_accepts_loss and may_lose_writes(self.output.result):
            raise ConsentMissing("loss-not-chosen", code=REFUSED).suggest(self._with_acceptance(line))
        command = self._with_acceptance(line.with_arguments("--yes"))
        if self.salvaged_with_loss and not self.requested.get("accept-loss"):
            raise Problem("salvage-loss", code=REFUSED, member=self.salvaged_with_loss, command=command).suggest(
                command
            )
        if self.output.has_risk and not self.flags.on("accept-risk"):
            raise Problem("risk-not-accepted", code=REFUSED, command=command).suggest(command)

    def _with_acceptance(self, command: NextCommand) -> NextCommand:
        """Add the flags that the plan needs beside --yes."""
        needed = {"--accept-loss": self.salvaged_with_loss, "--accept-risk": self.output.has_risk}
        return command.with_arguments(
            *(flag for flag, is_needed in needed.items() if is_needed and flag not in command.words)
        )


class SilentContext(Context):
    """A context for the same cluster with a client of its own. It records its output instead of printing it."""

    output: RecordingOutput

    def __init__(self, parent: Context, command: Command | None = None) -> None:
        """`command`: run with the flags of this command instead of the parent's."""
        console = parent.output.console
        super().__init__(command or parent.command, console, parent.text, parent.name)
        self.session.connection, self.selects_copy = parent.session.connection, parent.selects_copy
        self.output = RecordingOutput(console, self.text, command=parent.name, session=self.session)
        self.options = parent.options if command is None else {}
        self._has_announced = True

    def close(self) -> None:
        self.session.close()
