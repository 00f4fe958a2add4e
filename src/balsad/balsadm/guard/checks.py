"""One check of the cluster: `balsadm doctor`, with an alert for each root cause that it finds.

A *symptom* is a finding that another one explains, and gets no alert of its own. The guard resolves an open alert when
a check no longer finds it. So a `CheckResult` also says what the check could not see, which keeps such alerts open:

    symptoms     findings that are now explained by another one
    unchecked    the IDs of checks whose data could not be read
    unexamined   pairs of a check's ID and a member whose host's resources could not be read
    silent       the members that do not respond
    is_blind     the whole check has failed, so it resolves nothing

`with_alerting(flag)` returns the IDs of the checks that are declared with that flag. After `run_check`, the guard
filters the result with `as_one_outage` and the functions `without_...`.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Any, Final

from balsad.balsadm.backup.protection.findings import remedy_for
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.stored_command import decode_advice
from balsad.balsadm.doctor.checks import CHECKS, RESOURCES, with_alerting
from balsad.balsadm.doctor.checks.declaration import Alerting
from balsad.balsadm.guard.alerts import Alert, CheckResult, Key, alert_key
from balsad.balsadm.guard.messages import problem_text
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.invocation.subcommand import CONNECTION, finding_text, run_balsadm
from balsad.balsadm.output.faults import fault_sentences, finding_from_json
from balsad.balsadm.survey.table.situation import RECOVER, SituationId

OUTAGES: Final = with_alerting(Alerting.OUTAGE) | {"unreachable", "no-answer", "no-login"}
"""The ways in which `doctor` reports that the cluster does not serve. One outage may show as each in turn."""
_TIMEOUT_S: Final = 300.0


def run_check(context: Context) -> CheckResult:
    """Run `doctor`, and convert its JSON output to alerts.

    It runs in a child process, whose memory is freed afterwards, and which can be killed if a backup target hangs.
    """
    now = time.time()
    try:
        report = run_balsadm(context, "guard-look", CONNECTION, "doctor", "--skip-hosts", timeout_s=_TIMEOUT_S)
    except Problem as problem:
        failure = Alert(
            id="guard-look",
            text=problem_text(context.text, problem),
            remedy=context.session.for_any_machine(balsadm("doctor")),
        )
        return CheckResult(now=now, found=[failure], is_blind=True)
    alerted_as_info, silent_member_ids = with_alerting(Alerting.ALSO_AS_INFO), with_alerting(Alerting.SILENT_MEMBER)
    findings = [
        finding for finding in report["findings"] if finding["severity"] != "info" or finding["id"] in alerted_as_info
    ]
    # Only a symptom has the field `cause`.
    causes = [_to_alert(context, finding, findings) for finding in findings if "cause" not in finding]
    unread_sources = report["result"].get("unread", ())
    # RESOURCES is read on each host, and a guard without ssh can read only its own. So it is tracked by member:
    # otherwise the unread hosts would keep the alerts about the guard's own host open for ever.
    unread = {source["source"] for source in unread_sources} - {RESOURCES}
    unread_hosts = [source["about"] for source in unread_sources if source["source"] == RESOURCES]
    return CheckResult(
        now=now,
        found=causes,
        symptoms=frozenset(alert_key(finding["id"], finding["about"]) for finding in findings if "cause" in finding),
        unchecked=frozenset(id for id, check in CHECKS.items() if unread.intersection(check.needs)),
        unexamined=frozenset((id, name) for id in CHECKS if RESOURCES in CHECKS[id].needs for name in unread_hosts),
        silent=frozenset(finding["about"] for finding in findings if finding["id"] in silent_member_ids),
        # An ID that is not a check's is an error that ended `doctor` itself.
        is_blind=any(finding["id"] in OUTAGES or finding["id"] not in CHECKS for finding in findings),
    )


def finding_keys(result: CheckResult) -> frozenset[Key]:
    """Return the keys of all that the check has found, causes and symptoms alike."""
    return result.symptoms | {alert.key for alert in result.found}


def _to_alert(context: Context, finding: Mapping[str, Any], others: Iterable[Mapping[str, Any]]) -> Alert:
    """Convert a root cause in `doctor`'s JSON to an alert. `others` are all findings, among them its symptoms."""
    id, about = alert_key(finding["id"], finding["about"])
    remedy = decode_advice(finding["remedy"])
    if id == "wrong-password":  # `doctor` cannot know that it is a guard's saved password.
        remedy = remedy_for(id, context.session.connection.user_name)
    elif finding["facts"].get("situation", {}).get("id") == SituationId.MAJORITY_ABSENT:
        remedy = RECOVER  # This host may be cut off, and `--gone` would then split the cluster. `recover` asks.
    details = [context.text("guard.local-view")] if id in OUTAGES else []
    # The details name the symptoms, except in an alert that lists the largest prefixes: those are measured once.
    if id not in with_alerting(Alerting.WITH_PREFIXES):
        details += fault_sentences(context.text, finding_from_json(finding, others).symptoms)
    return Alert(
        id=id,
        about=about,
        severity=finding["severity"],
        text=finding_text(context, dict(finding)),
        remedy=context.session.for_any_machine(remedy),
        otherwise=context.session.for_any_machine(decode_advice(finding.get("otherwise", ""))),
        facts=finding["facts"],
        details=details,
    )


def as_one_outage(result: CheckResult, known: Iterable[Alert]) -> CheckResult:
    """Report an outage under the ID with which it began, so that it stays one alert.

    `known` are the alerts from earlier checks. All outage findings of this check are replaced by one.
    """
    # The first outage supplies the text, so those with a remedy come first.
    outages = sorted((alert for alert in result.found if alert.id in OUTAGES), key=lambda alert: not alert.remedy)
    if not outages:
        return result
    original = next((alert for alert in known if alert.id in OUTAGES), outages[0])
    others = [alert for alert in result.found if alert.id not in OUTAGES]
    return replace(result, found=[replace(outages[0], id=original.id, about=original.about), *others])


def without_replacement_steps(result: CheckResult) -> CheckResult:
    """Drop the alerts that a member's replacement causes: it is unnamed and unstarted for a while."""

    def is_expected(alert: Alert) -> bool:
        is_unstarted = "unstarted" in (alert.facts.get("reason"), alert.facts.get("state"))
        return is_unstarted or alert.id in with_alerting(Alerting.EXPECTED_OF_REPLACEMENT)

    alerts = [alert for alert in result.found if not is_expected(alert)]
    return replace(result, found=alerts, unchecked=result.unchecked | {"name-mismatch", "member-down"})


def without_missing_backup(result: CheckResult) -> CheckResult:
    """Drop the alerts that the running backup will fix. If it fails, that is reported instead."""
    pending = with_alerting(Alerting.EXPECTED_BEFORE_BACKUP)
    alerts = [alert for alert in result.found if alert.id not in pending]
    return replace(result, found=alerts, unchecked=result.unchecked | pending)


def without_missing_copy(result: CheckResult) -> CheckResult:
    """Like `without_missing_backup`, for the second backup target, whose findings have such an ID as their `cause`."""
    causes = with_alerting(Alerting.EXPECTED_BEFORE_BACKUP)
    pending = [alert for alert in result.found if alert.facts.get("cause") in causes]
    alerts = [alert for alert in result.found if alert not in pending]
    return replace(result, found=alerts, unchecked=result.unchecked | {alert.id for alert in pending})
