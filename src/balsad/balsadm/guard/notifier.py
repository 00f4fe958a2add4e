"""`Notifier`: takes the result of each check, and queues the alerts and resolutions that are due.

A *channel* is a destination, such as a webhook. A *claim* is a guard's record in the backup target that it has sent an
alert to a channel, so that the other guards do not repeat it (claims.py).
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, TypeVar

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.guard import state
from balsad.balsadm.guard.action_log import known_cluster_id, open_action_log
from balsad.balsadm.guard.alerts import ERROR, Alert, AlertTracker, CheckResult, Notification
from balsad.balsadm.guard.channels import Channel, DeliveryError, send_heartbeat
from balsad.balsadm.guard.claims import Claim, ClaimStore
from balsad.balsadm.guard.delivery import DeliveryQueue
from balsad.balsadm.guard.formats import messages_for
from balsad.balsadm.guard.history import Timings
from balsad.balsadm.guard.maintenance import is_planned
from balsad.balsadm.guard.messages import Log, message_of, notification_text
from balsad.balsadm.guard.state import QueuedMessage, QueueState
from balsad.balsadm.invocation.context import Context

T = TypeVar("T")
LOG: Final = ""
"""The name of the channel that always exists: standard error."""
_CHANNEL_ALERT: Final = "guard-channel"
_TARGET_TIMEOUT_S: Final = 10.0
_FLUSH_S: Final = 5.0


class Notifier:
    """Turns check results into queued messages.

    `process` is called by the main thread. `announce` and `set_channels` may be called by any thread. `known` are
    the alerts from the state file, and `guard` is this guard's `HOST:ID`.
    """

    def __init__(
        self, context: Context, channels: Mapping[str, Channel], known: Iterable[Alert], guard: str, timings: Timings
    ) -> None:
        self._context, self._channels, self._guard, self._timings = context, channels, guard, timings
        self._log = Log(context)
        self.tracker = AlertTracker([LOG, *channels], known, owner=guard, resolve_after_s=timings.resolve_s)
        path = state.path_of(QueueState, context.session.connection.title)
        self._queue = DeliveryQueue(path, channels, self._log.problem, retry_s_max=timings.check_interval_s / 2)
        self._target_call = _BoundedCall()
        self._heartbeat_call = _BoundedCall()
        self._has_claims = bool(self.tracker.alerts)
        """Whether the target may still hold claims of this guard, which an empty set must then replace."""
        self._heartbeat_error = ""

    def set_channels(self, channels: Mapping[str, Channel]) -> None:
        self._queue.set_channels(channels)
        self._channels = channels

    def close(self) -> None:
        self._queue.close(_FLUSH_S)

    def announce(self, alert: Alert) -> None:
        """Queue a one-time message, such as the result of an action."""
        channels, alert = self._channels, replace(alert, owner=self._guard)
        self._queue.add(self._messages([Notification(alert, name) for name in channels], channels))

    def process(self, result: CheckResult) -> None:
        """Record a check, log and queue the notifications that are due, and publish this guard's claims."""
        channels = self._channels
        self.tracker.set_channels([LOG, *channels])
        due = self.tracker.record_check(replace(result, found=[*result.found, *self._channel_alerts()]))
        # A channel that is back would only learn that it was down.
        due = [notification for notification in due if notification.alert.key != (_CHANNEL_ALERT, notification.channel)]
        if any(not notification.is_resolved for notification in due):
            due = self._target_call(lambda: self._without_redundant(due, channels), default=due)
        for notification in due:
            if notification.channel == LOG:
                self._log.line(notification_text(self._context, notification, with_sender=False))
        self._queue.add(self._messages([notification for notification in due if notification.channel != LOG], channels))
        for notification in due:
            self.tracker.delivered(notification)
        claims = self._claims(channels)
        if claims or self._has_claims:
            self._target_call(lambda: self._publish(claims), default=None)

    def _messages(self, notifications: Sequence[Notification], channels: Mapping[str, Channel]) -> list[QueuedMessage]:
        return [
            QueuedMessage(channel=notification.channel, message=message)
            for notification in notifications
            for message in messages_for(channels[notification.channel].form, message_of(self._context, notification))
        ]

    # ---- failing channels

    def _long_outages(self) -> dict[str, DeliveryError]:
        """Return the last error of each channel that has been failing for `Timings.behind_s`, by its name."""
        began_before = time.monotonic() - self._timings.behind_s
        return {name: outage.error for name, outage in self._queue.outages().items() if outage.since <= began_before}

    def _channel_alerts(self) -> list[Alert]:
        alerts = []
        for name, error in self._long_outages().items():
            text = self._context.text("finding.guard-channel", channel=name, reason=error.facts["reason"])
            remedy = self._context.session.for_any_machine(balsadm("guard test"))
            alerts.append(Alert(id=_CHANNEL_ALERT, about=name, text=text, remedy=remedy))
        return alerts

    def heartbeat(self, url: str) -> None:
        """Call the dead man's switch, unless every channel is failing: then it is the only way to raise an alarm."""
        if not url:
            return
        are_all_failing = self._channels and self._channels.keys() <= self._long_outages().keys()
        if are_all_failing:
            return

        def call() -> None:
            try:
                send_heartbeat(url)
                self._heartbeat_error = ""
            except DeliveryError as error:
                if str(error) != self._heartbeat_error:
                    self._log.problem(error)
                self._heartbeat_error = str(error)

        self._heartbeat_call(call, default=None, timeout_s=0)

    # ---- other guards and maintenance windows

    def _without_redundant(self, due: list[Notification], channels: Mapping[str, Channel]) -> list[Notification]:
        """Leave out planned restarts and what another guard has sent. They are due again after the next check."""
        store, now = self._claim_store(), time.time()
        if store is None:
            return due
        with suppress(Problem):  # without the action log, alert as if nothing were planned
            if (window := open_action_log(self._context).read().maintenance) is not None:
                due = [item for item in due if item.is_resolved or not is_planned(window, item.alert, now)]
        claims = store.of_others(now)

        def is_claimed(item: Notification) -> bool:
            # The log is this guard's own, and it must itself escalate or resolve what it has sent.
            if item.channel == LOG or item.channel in item.alert.told:
                return False
            fingerprint = channels[item.channel].fingerprint
            return any(Claim(fingerprint, *item.alert.key, level) in claims for level in (item.alert.severity, ERROR))

        return [item for item in due if not is_claimed(item)]

    def _claims(self, channels: Mapping[str, Channel]) -> set[Claim]:
        """Return this guard's claims: each open alert, for each working channel that was notified of it."""
        working = channels.keys() - self._queue.outages().keys()
        return {
            Claim(channels[name].fingerprint, *alert.key, ERROR if name in alert.sent_as_error else "warning")
            for alert in self.tracker.alerts
            for name in working.intersection(alert.told)
        }

    def _publish(self, claims: set[Claim]) -> None:
        if (store := self._claim_store()) is not None:
            store.publish(claims, time.time())
            self._has_claims = bool(claims)

    def _claim_store(self) -> ClaimStore | None:
        """Open the claims in the backup target. Returns None if the cluster's ID is not known. Raises Problem."""
        cluster_id = known_cluster_id(self._context)
        if not cluster_id:
            return None
        target = self._context.backups.target(patient=False)
        return ClaimStore(target, cluster_id, self._guard, self._timings.claim_s)


class _BoundedCall:
    """Runs one function at a time in a thread, so that a hung target or URL cannot hold up alerts."""

    def __init__(self) -> None:
        self._thread: threading.Thread | None = None

    def __call__(self, function: Callable[[], T], *, default: T, timeout_s: float = _TARGET_TIMEOUT_S) -> T:
        """Returns `default` if the function fails or takes too long, or if the previous one is still running."""
        if self._thread is not None and self._thread.is_alive():
            return default
        results = [default]

        def run() -> None:
            with suppress(Problem, OSError):  # the check reports an unreachable target
                results.append(function())

        self._thread = threading.Thread(target=run, daemon=True)
        self._thread.start()
        self._thread.join(timeout_s)
        return results[-1]
