"""Adds the largest and fastest-growing prefixes to space alerts."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from dataclasses import replace
from typing import Final

from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.doctor.checks import with_alerting
from balsad.balsadm.doctor.checks.declaration import Alerting
from balsad.balsadm.guard.alerts import Alert, CheckResult
from balsad.balsadm.guard.messages import problem_text
from balsad.balsadm.history.space import usage
from balsad.balsadm.invocation.context import Context, SilentContext

_SPACE_ALERTS: Final = with_alerting(Alerting.WITH_PREFIXES)
_BUDGET_S: Final = 20.0


def with_prefixes(context: Context, result: CheckResult, known: Iterable[Alert]) -> CheckResult:
    """Measuring reads every key, so it happens once per alert, in the check that confirms it."""
    previous = {alert.key: alert for alert in known}
    alerts = []
    for alert in result.found:
        if alert.id in _SPACE_ALERTS and alert.key in previous:
            alert = replace(alert, details=previous[alert.key].details or [_measure(context)])
        alerts.append(alert)
    return replace(result, found=alerts)


def _measure(context: Context) -> str:
    with closing(SilentContext(context)) as silent:
        session = silent.session
        try:
            return usage.describe(context.text, session.call(usage.measure_cluster(session.client, budget_s=_BUDGET_S)))
        except FAILURES as error:
            return context.text("guard.usage-failed", reason=problem_text(context.text, session.problem_of(error)))
