"""Alerts, decisions and entries of the action log as text, and the guard's log.

An *action* is an automatic repair by the guard. The *action log* (journal.py) has an `Entry` for each of these events:

    BEGIN, END    of the action in `entry.act`; an END has its `result`
    PAUSE         suspends actions until `entry.until`; with `entry.maintenance`, it is an operation's *window*
    RESUME        ends a pause, or abandons an action or a window

The `about` of an alert or action is its subject, usually a member's name.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact_all
from balsad.balsadm.base.times import format_local_time
from balsad.balsadm.guard.alerts import Alert, Notification
from balsad.balsadm.guard.formats import Message, object_of
from balsad.balsadm.guard.journal import ActionRecord, Entry, Event, Reason, Result
from balsad.balsadm.guard.rules import RULES, Decision
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.texts import Texts
from balsad.balsadm.texts.message import statement_of


class Log:
    """Lines with a time on standard error, which systemd and Kubernetes retain."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def line(self, text: str) -> None:
        self._context.output.log(f"{time.strftime('%H:%M:%S')} {text}")

    def say(self, text_id: str, /, **fields: object) -> None:
        self.line(self._context.text(text_id, **fields))

    def problem(self, problem: Problem) -> None:
        self.line(problem_text(self._context.text, problem))


def problem_text(texts: Texts, problem: Problem) -> str:
    return texts(f"problem.{problem.id}", **problem.facts)


# ---- alerts


def notification_text(context: Context, notification: Notification, *, with_sender: bool = True) -> str:
    """Format an alert, or its resolution: the cluster, the problem, the command that fixes it, and the sender.

    Details come last, because notification services truncate long texts. An *escalation* goes to a channel that has
    already been notified of this alert.
    """
    texts, alert = context.text, notification.alert
    headline = "guard.found"
    if notification.is_resolved:
        headline = "guard.over"
    elif notification.is_escalation:
        headline = "guard.escalated"
    text = _statement(texts, alert) if notification.is_resolved else alert.text
    lines = [texts(headline, name=context.session.connection.title, text=text)]
    if not notification.is_resolved:
        lines += [alert.remedy, alert.otherwise and texts.otherwise(alert.facts, alert.otherwise)]
    if with_sender:
        lines.append(texts("guard.sender", host=socket.gethostname(), time=time.strftime("%Y-%m-%d %H:%M:%S %Z")))
    if not notification.is_resolved:
        lines += alert.details
    return "\n    ".join(filter(None, lines))


def _statement(texts: Texts, alert: Alert) -> str:
    """Return the text of an alert without its advice, for the message that says that it is resolved.

    A freshly rendered text knows where its advice begins, but one from the state file does not. So it is rendered again
    from the alert's facts, and that version is used if it is the same.
    """
    with suppress(KeyError):  # the guard's own alerts do not keep their facts
        if (again := texts.finding(alert.id, alert.about, alert.facts)) == alert.text:
            return statement_of(again)
    return statement_of(alert.text)


def message_of(context: Context, notification: Notification) -> Message:
    """Return a notification in the `json` format, without secrets. Each channel's body is derived from it."""
    text = printable(notification_text(context, notification))
    message: Message = redact_all(object_of(context.session.connection.title, notification, text))
    return message


# ---- actions


def action_text(texts: Texts, action: ActionRecord | Decision) -> str:
    """Name an action that was run, or that the rules have decided on, with its member."""
    return texts(f"guard.action.{action.action}", member=action.about)


def result_text(texts: Texts, action: ActionRecord, result: str) -> str:
    """Say how an action ended, and why it began. `result` is a `Result`, or BEGIN if the action has not ended."""
    done = texts(f"guard.done.{action.action}", member=action.about)
    reason = reason_text(texts, action.why)
    return texts(f"guard.result-{result}", action=action_text(texts, action), done=done, reason=reason)


def reason_text(texts: Texts, reason: Reason) -> str:
    """Format a `Reason`. Its fields `time` and `action` are stored raw, and are converted to text here."""
    fields = dict(reason.places)  # the values for the placeholders of its text
    if isinstance(at := fields.get("time"), float):
        fields["time"] = format_local_time(at)
    if "action" in fields:
        fields["action"] = texts(f"guard.action.{fields['action']}", member=fields.get("about", ""))
    return texts(f"guard.why.{reason.id}", **fields)


# ---- the action log; entries are newest first


def entry_fields(texts: Texts, entry: Entry) -> dict[str, str]:
    """Return an entry of the action log as fields for JSON output."""
    fields = {"time": format_local_time(entry.at), "event": str(entry.event), "host": _host(entry)}
    if entry.act is not None:
        fields |= {"action": entry.act.action, "about": entry.act.about, "reason": reason_text(texts, entry.act.why)}
        fields |= {"result": entry.result, "detail": entry.detail}
    return fields


def entry_lines(texts: Texts, entries: Iterable[Entry]) -> list[str]:
    """Return one line for each action, window, pause and resume. `entries` must be newest first."""
    return [f"{format_local_time(entry.at)}  {_host(entry)}  {_entry_text(texts, entry)}" for entry in _latest(entries)]


def audit_entries(texts: Texts, entries: Iterable[Entry]) -> list[dict[str, Any]]:
    """The actions in the format of a member's audit log."""
    calls = []
    for entry in _latest(entries):
        action = entry.act
        if action is None or entry.event not in (Event.BEGIN, Event.END):
            continue
        request = {"member": action.about} if action.about else {}
        at = datetime.fromtimestamp(entry.at, UTC)
        calls.append(
            {
                "time": f"{at:%Y-%m-%dT%H:%M:%S}.{at.microsecond // 1000:03}Z",
                "user": "guard",
                "address": f"{action.host}:",
                "call": RULES[action.action].title,
                "request": {**request, "reason": reason_text(texts, action.why)},
                "result": "OK" if entry.result == Result.DONE else entry.detail or entry.result,
            }
        )
    return calls


def _host(entry: Entry) -> str:
    """Return the host of the entry's writer. `by` is a host name, which may be followed by a colon and an ID."""
    return entry.by.partition(":")[0]


def _entry_text(texts: Texts, entry: Entry) -> str:
    """Describe an entry by its kind: an action, a resume, a maintenance window or a pause."""
    if entry.act is not None and entry.event in (Event.BEGIN, Event.END):
        return f"{result_text(texts, entry.act, entry.result or Event.BEGIN)} {entry.detail}".rstrip()
    if entry.event == Event.RESUME:
        return texts("guard.entry-resume")
    if entry.maintenance is not None:
        return texts("guard.window", operation=entry.maintenance.operation, time=format_local_time(entry.until))
    return texts("guard.entry-pause", time=format_local_time(entry.until))


def _latest(entries: Iterable[Entry]) -> list[Entry]:
    """Keep only the newest entry of each action and of each maintenance window. `entries` must be newest first."""
    latest: list[Entry] = []
    seen: set[object] = set()
    for entry in entries:
        # An operator's pause or resume is a subject of its own, so it is always kept.
        subject: object = id(entry)
        if entry.act is not None and entry.event in (Event.BEGIN, Event.END):
            subject = entry.act.identity
        elif entry.maintenance is not None and entry.event == Event.PAUSE:
            subject = entry.maintenance.owner
        if subject not in seen:
            latest.append(entry)
        seen.add(subject)
    return latest
