"""`AlertTracker`: each channel gets one alert when a problem begins, and one resolution when it ends.

    found --found again--> open --not found for `resolve_after_s`--> resolved
                           |  ^
                           '--' a warning becomes an error: sent again

The second check filters out elections and restarts. The delay at the end turns a flapping member into one alert.
The tracker uses no clock, socket or file.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

from balsad.balsadm.doctor.checks import with_alerting
from balsad.balsadm.doctor.checks.declaration import Alerting

RESOLVE_AFTER_S: Final = 300.0
ERROR: Final = "error"
_ONE_PER_CLUSTER: Final = with_alerting(Alerting.ONE_PER_CLUSTER)

Key = tuple[str, str]
"""The identity of an alert: its `id` and its `about`."""


def alert_key(id: str, about: str) -> Key:
    """Return the key of a finding's alert. The subject is left out if the cluster has only one such alert."""
    return (id, "") if id in _ONE_PER_CLUSTER else (id, about)


@dataclass(frozen=True, slots=True, kw_only=True)
class Alert:
    """A problem, with the text of the last check that found it. The field names are stored in the state file."""

    id: str
    about: str = ""
    """Its subject, such as a member's name; empty for the whole cluster."""
    severity: str = "warning"
    text: str
    remedy: str = ""
    """The command that fixes it."""
    otherwise: str = ""
    """An alternative to that command."""
    facts: Mapping[str, Any] = field(default_factory=dict)
    details: Sequence[str] = ()
    """Further lines of the message."""
    since: float = 0.0
    """The time of the first check that found it."""
    seen: float = 0.0
    """The time of the last check that found it, or could not rule it out."""
    told: Sequence[str] = ()
    """The notified channels, which therefore also get the resolution."""
    sent_as_error: Sequence[str] = ()
    """Those of them that got it as an error."""
    owner: str = ""
    """The guard that opened it. If a state file lacks it, all guards share one PagerDuty key."""

    @property
    def key(self) -> Key:
        return self.id, self.about


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckResult:
    """The result of one check. The fields after `found` name alerts that may be missing although they still apply."""

    now: float
    found: Sequence[Alert]
    symptoms: frozenset[Key] = frozenset()
    """Problems that persist, but are now explained by another one."""
    unchecked: frozenset[str] = frozenset()
    """IDs of findings whose data could not be read."""
    unexamined: frozenset[Key] = frozenset()
    """Findings that could not be checked for one member."""
    silent: frozenset[str] = frozenset()
    """Members that did not respond."""
    is_blind: bool = False
    """Whether the check failed as a whole, as in an outage, so that it cannot resolve any alert."""
    confirmed: frozenset[str] = frozenset()
    """IDs of findings that need no second check, because probes have seen them persist."""

    def may_hide(self, alert: Alert) -> bool:
        """Whether the alert may still apply although this check did not find it."""
        is_unchecked = self.is_blind or alert.id in self.unchecked or alert.key in self.unexamined
        return is_unchecked or alert.key in self.symptoms or alert.about in self.silent


@dataclass(frozen=True, slots=True)
class Notification:
    """An alert or its resolution, for one channel."""

    alert: Alert
    channel: str
    is_resolved: bool = False

    @property
    def is_escalation(self) -> bool:
        return not self.is_resolved and self.channel in self.alert.told


class AlertTracker:
    """`record_check` returns a notification after every check until `delivered` is called for it."""

    def __init__(
        self,
        channels: Iterable[str],
        known: Iterable[Alert] = (),
        *,
        owner: str = "",
        resolve_after_s: float = RESOLVE_AFTER_S,
    ) -> None:
        self._owner = owner or uuid.uuid4().hex
        self._resolve_after_s = resolve_after_s
        self._alerts = {alert.key: alert for alert in known}
        self._checked_at = 0.0
        for key, alert in self._alerts.items():
            if alert.severity == ERROR and not alert.owner:  # stored without `owner` and `sent_as_error`
                self._alerts[key] = replace(alert, sent_as_error=alert.told)
        self.set_channels(channels)

    def set_channels(self, channels: Iterable[str]) -> None:
        """A new channel gets the open alerts after the next check."""
        self._channels = tuple(channels)
        for key, alert in self._alerts.items():
            self._alerts[key] = _without(alert, set(alert.told) - set(self._channels))

    @property
    def alerts(self) -> list[Alert]:
        return list(self._alerts.values())

    @property
    def has_unconfirmed(self) -> bool:
        """Whether the last check found something new, so that the next one should follow soon."""
        return any(alert.since == self._checked_at and not alert.told for alert in self._alerts.values())

    def record_check(self, result: CheckResult, *, is_second: bool = False) -> list[Notification]:
        """Record a check and return the notifications that are due. `is_second`: raise no warnings, only errors."""
        self._checked_at = result.now
        current = {alert.key: alert for alert in result.found}
        due = []
        for key, alert in current.items():
            previous = self._alerts.get(key)
            if previous is None:  # a new problem waits for a second check, unless probes have confirmed it
                previous = self._alerts[key] = replace(alert, since=result.now, seen=result.now, owner=self._owner)
                if alert.id not in result.confirmed:
                    continue
            alert = replace(alert, since=previous.since, seen=result.now, owner=previous.owner)
            alert = replace(alert, told=previous.told, sent_as_error=previous.sent_as_error)
            self._alerts[key] = alert
            if alert.severity == ERROR:
                due += [Notification(alert, name) for name in self._channels if name not in alert.sent_as_error]
            elif not is_second:
                due += [Notification(alert, name) for name in self._channels if name not in alert.told]
        for alert in [alert for key, alert in self._alerts.items() if key not in current]:
            due += self._resolve(alert, result)
        return due

    def _resolve(self, alert: Alert, result: CheckResult) -> list[Notification]:
        """Handle an alert that this check did not find: keep it open, resolve it, or drop it if it was never sent."""
        if alert.told and result.may_hide(alert):
            self._alerts[alert.key] = replace(alert, seen=result.now)
        elif result.now - alert.seen >= self._resolve_after_s:
            if alert.told:
                return [Notification(alert, name, is_resolved=True) for name in alert.told]
            del self._alerts[alert.key]
        return []

    def delivered(self, notification: Notification) -> None:
        """Record that the notification was sent, or is safely queued."""
        key, channel = notification.alert.key, notification.channel
        alert = _without(self._alerts[key], {channel})
        if not notification.is_resolved:
            alert = replace(alert, told=[*alert.told, channel])
            if notification.alert.severity == ERROR:
                alert = replace(alert, sent_as_error=[*alert.sent_as_error, channel])
        if alert.told:
            self._alerts[key] = alert
        else:
            del self._alerts[key]


def _without(alert: Alert, channels: set[str]) -> Alert:
    """Return the alert as if these channels had never been notified."""
    return replace(
        alert,
        told=[name for name in alert.told if name not in channels],
        sent_as_error=[name for name in alert.sent_as_error if name not in channels],
    )
