"""All findings of `balsadm doctor`, each with its remedy."""

from __future__ import annotations

from balsad.balsadm.ui.layout import findings, notice, sub, titled
from balsad.balsadm.ui.markup import join, tag
from balsad.balsadm.ui.visit import SOON_S, Page, Visit


async def page(visit: Visit) -> Page:
    words = visit.words
    assert visit.source is not None, "without one there is no such page"
    checked = await visit.source.findings()
    title = words("ui.tab.findings")
    if checked is None:
        return titled(title, notice(words("ui.findings.looking")), renew_s=SOON_S)
    actions = checked.did(words)
    none = notice(words("ui.findings.none-seen")) if checked.unread else notice(words("ui.findings.none"), "good")
    if checked.failure is not None:
        none = notice(words(f"problem.{checked.failure.id}", **checked.failure.facts), "bad")
    return titled(
        title,
        sub(words("ui.findings.count", count=len(checked.findings))) if checked.findings else none,
        findings(words, checked),
        join(tag("h2", words("guard.did")), tag("ul", [tag("li", line) for line in actions])) if actions else None,
        renew_s=30,
    )
