"""`balsadm guard` and its subcommands: `status`, `test`, `install`, `pause` and `resume`.

The guard checks the cluster, sends *alerts* to notification *channels*, and may run *actions*, which are automatic
repairs. Its state files (guard/state.py) are on this machine. The *action log*, also called `journal`, is shared by all
guards: `open` is the action in progress, and `maintenance` the window that a running operation has announced.

Stored and JSON names are older: `troubles` are alerts, `ways` are channels, and `looked` is the time of the last check.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable
from typing import Final

from balsad.balsadm.base.change_tracking import mark_changed
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import FAILED, USAGE, Problem
from balsad.balsadm.base.times import format_local_time, parse_duration
from balsad.balsadm.guard import channels, maintenance, messages, state
from balsad.balsadm.guard.action_log import open_action_log, recent_entries
from balsad.balsadm.guard.alerts import Alert, Notification
from balsad.balsadm.guard.rules import Decision
from balsad.balsadm.guard.settings import GuardSettings, load_settings
from balsad.balsadm.guard.state import ActionState, AlertState, QueueState
from balsad.balsadm.invocation.context import Context

_ENTRIES_SHOWN: Final = 20


def run(context: Context) -> None:
    """Run the guard until a signal ends it, or only show what it would do."""
    if context.flags.on("dry-run"):
        _dry_run(context)
        return
    from balsad.balsadm.guard.daemon import serve

    mark_changed()
    serve(context)


def _dry_run(context: Context) -> None:
    """Run one check, and print the alerts that a guard would send and the actions that it would begin."""
    from balsad.balsadm.guard.actions import preview
    from balsad.balsadm.guard.checks import finding_keys, run_check

    output, settings = context.output, load_settings(context)
    _print_channels(context, settings)
    result = run_check(context)
    output.result["troubles"] = [_alert_fields(alert) for alert in result.found]
    for alert in result.found:
        output.line(messages.notification_text(context, Notification(alert, ""), with_sender=False))
    if not result.found:
        output.say("guard.nothing")
    if not settings.policy.actions:
        output.say("guard.changes-nothing")
    elif (decisions := preview(context, settings.policy, finding_keys(result))) is None:
        output.say("guard.silence")  # no member responds
    else:
        _print_decisions(context, decisions)


def status(context: Context) -> None:
    """Print whether a guard runs on this machine, its channels, alerts and decisions, and the action log."""
    output, name = context.output, context.session.connection.title
    path = state.path_of(AlertState, name)
    stored, is_running = state.read(AlertState, path), state.is_locked(path)
    # Show only the alerts that the last check has seen. The file also has those that are gone but not yet resolved.
    alerts = [alert for alert in stored.troubles if alert.seen >= stored.looked]
    output.result.update(running=is_running, troubles=[_alert_fields(alert) for alert in alerts])
    if stored.looked:
        output.result["looked"] = format_local_time(stored.looked)
    if not is_running:
        output.code = FAILED
        output.say("guard.runs-not", name=name)
    elif stored.looked:
        output.say("guard.runs", name=name, time=format_local_time(stored.looked))
    else:
        output.say("guard.starting", name=name)
    settings = load_settings(context)
    _print_channels(context, settings)
    queued = Counter(item.channel for item in state.read(QueueState, state.path_of(QueueState, name)).messages)
    output.result["queued"] = [{"channel": channel, "messages": count} for channel, count in queued.items()]
    for channel, count in queued.items():
        output.say("guard.queued", channel=channel, count=count)
    if alerts:
        output.say("guard.open")
    for alert in alerts:
        output.line(f"  {format_local_time(alert.since)}  {alert.text}")
        if alert.remedy:
            output.line(f"      {alert.remedy}")
    if settings.policy.actions:
        _print_decisions(context, state.read(ActionState, state.path_of(ActionState, name)).decisions)
    else:
        output.say("guard.changes-nothing")
    _print_action_log(context)


def test(context: Context) -> None:
    """Send a test alert and its resolution to every channel, bypassing the queue, and call the heartbeat URL."""
    output, connection, settings = context.output, context.session.connection, load_settings(context)
    if not settings.channels and not settings.heartbeat:
        raise Problem("guard-no-way", code=USAGE, name=connection.title)
    alert = Alert(id="test", text=context.text("guard.test"), remedy=context.session.for_any_machine(balsadm("doctor")))
    for name, channel in settings.channels.items():
        with context.reporting():  # reports a failure, and continues with the next channel
            for is_resolved in (False, True):
                channels.send(channel, messages.message_of(context, Notification(alert, name, is_resolved)), name)
            output.say("guard.sent", name=name)
    if settings.heartbeat:
        with context.reporting():
            channels.send_heartbeat(settings.heartbeat)
            output.say("guard.heartbeat-sent")
    output.result["ways"] = list(settings.channels)


def install(context: Context) -> None:
    """Install the guard as a service, or remove it with --remove."""
    from balsad.balsadm.backup.schedule.job import Job, JobKind
    from balsad.balsadm.cli.backup.schedule import named_cluster, set_up

    cluster = named_cluster(context)
    if not context.flags.on("remove"):
        load_settings(context)  # a service with invalid settings would not start
    set_up(context, Job(kind=JobKind.GUARD, cluster=cluster))


def pause(context: Context) -> None:
    """Suspend automatic repairs for the given duration. An action that has already begun is only reported."""
    until = time.time() + parse_duration(context.args[0])
    journal = maintenance.pause(open_action_log(context), until)
    mark_changed()
    context.output.result["until"] = format_local_time(until)
    context.output.say("guard.paused", name=context.session.connection.title, time=format_local_time(until))
    if (running := journal.open) is not None:
        action = messages.action_text(context.text, running)
        context.output.say("guard.still-acts", action=action, host=running.host, time=format_local_time(running.at))


def resume(context: Context) -> None:
    """End a pause. It asks first if that also abandons an unfinished action or a maintenance window."""
    texts, name, log = context.text, context.session.connection.title, open_action_log(context)
    journal, steps = log.read(), []
    if (running := journal.open) is not None:
        action = messages.action_text(texts, running)
        steps.append(texts("guard.gives-up", action=action, host=running.host, time=format_local_time(running.at)))
    if (window := journal.maintenance) is not None and window.until > time.time():
        steps.append(texts("guard.ends-window", operation=window.operation, host=window.owner.partition(":")[0]))
    if steps or context.flags.on("dry-run"):
        context.confirm(steps or [texts("guard.would-resume", name=name)])
    maintenance.resume(log, journal)
    if journal.paused_until > time.time() or journal.failed or journal.stopped:
        mark_changed()
    context.output.say("guard.resumed", name=name)


def _print_channels(context: Context, settings: GuardSettings) -> None:
    if settings.channels:
        context.output.say("guard.tells", names=", ".join(settings.channels))
    else:
        context.output.say("guard.tells-nobody")


def _print_decisions(context: Context, decisions: Iterable[Decision]) -> None:
    """Print the verdict on each action, and put the same into the JSON result.

    `need` is why an action is needed, and `wait` is why it does not begin. Its phase is `rests` if it is not needed,
    `waits` if it is needed but held up, and `acts` if it is due.
    """
    texts, output = context.text, context.output
    rows: list[dict[str, str]] = []
    for decision in decisions:
        if not rows:
            output.say("guard.actions")
        if decision.need is None:
            need, phase = "", "rests"
        else:
            need = messages.reason_text(texts, decision.need)
            phase = "acts" if decision.is_due else "waits"
        wait = "" if decision.wait is None else messages.reason_text(texts, decision.wait)
        fields = {"name": decision.action, "action": messages.action_text(texts, decision), "need": need}
        output.say(f"guard.{phase}", **fields, wait=wait or texts("guard.why.nothing"))
        rows.append({"action": decision.action, "about": decision.about, "state": phase, "need": need, "wait": wait})
    output.result["actions"] = rows


def _print_action_log(context: Context) -> None:
    """Print the newest entries of the action log. If it cannot be read, that is only noted."""
    try:
        entries = recent_entries(context, _ENTRIES_SHOWN)
    except Problem as problem:
        context.output.note(f"problem.{problem.id}", **problem.facts)
        return
    if entries:
        context.output.say("guard.did")
    for line in messages.entry_lines(context.text, entries):
        context.output.line(f"  {line}")
    context.output.result["journal"] = [messages.entry_fields(context.text, entry) for entry in entries]


def _alert_fields(alert: Alert) -> dict[str, object]:
    fields: dict[str, object] = {name: getattr(alert, name) for name in ("id", "about", "severity", "text", "remedy")}
    if alert.since:
        fields["since"] = format_local_time(alert.since)
    return fields
