"""The page `/findings`: all findings of `balsadm doctor`, each with its remedy, and the guard's recent actions."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.ui.layout import finding_items, findings, notice, sub, titled
from balsad.balsadm.ui.markup import Child, join, tag
from balsad.balsadm.ui.visit import LOADING_REFRESH_S, Page, Visit

REFRESH_S: Final = 5


async def page(visit: Visit) -> Page:
    texts = visit.texts
    assert visit.source is not None, "the page exists only with a data source"
    checked = await visit.source.findings()
    title = texts("ui.tab.findings")
    if checked is None:
        return titled(title, notice(texts("ui.findings.loading")), refresh_s=LOADING_REFRESH_S)
    actions = checked.guard_actions(texts)
    summary: Child
    if checked.is_old:
        summary = None
    elif checked.findings:
        summary = sub(texts("ui.findings.count", count=len(finding_items(texts, checked))))
    elif checked.failure is not None:
        summary = notice(texts(f"problem.{checked.failure.id}", **checked.failure.facts), "bad")
    elif checked.unread:
        summary = notice(texts("ui.findings.none-seen"))
    else:
        summary = notice(texts("ui.findings.none"), "good")
    return titled(
        title,
        summary,
        findings(texts, checked),
        join(tag("h2", texts("guard.did")), tag("ul", [tag("li", line) for line in actions])) if actions else None,
        refresh_s=LOADING_REFRESH_S if checked.is_pending else REFRESH_S,
        read_at=checked.checked_at,
    )
