"""The page `/audit`: the audit log of the member that serves it, searched as by `balsadm audit`."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.history.audit_log.audit import AuditFilter
from balsad.balsadm.history.audit_log.audit_rows import Keys, Row, row_of
from balsad.balsadm.ui.layout import field, heading, notice, sub, table, titled
from balsad.balsadm.ui.markup import Child, Markup, join, key_text, link, tag
from balsad.balsadm.ui.visit import Page, Visit

SHOWN_MAX: Final = 200


async def page(visit: Visit) -> Page:
    assert visit.audit is not None
    texts, query = visit.texts, visit.query
    if not visit.audit.may_read(visit.visitor.user):
        raise Problem("ui-audit-root", code=REFUSED, user=visit.visitor.user)
    filters = {name: query.text(name) for name in ("user", "call", "since", "until")}
    wanted = AuditFilter.asked(query.data("key"), **filters, refused=bool(query.text("refused")))
    entries = await visit.audit.search(wanted, SHOWN_MAX + 1)
    rows = [_cells(visit, row_of(entry, wanted, texts)) for entry in entries[:SHOWN_MAX]]
    columns = ("time", "who", "call", "subject", "revision", "result")
    title = texts("ui.tab.audit")
    return titled(
        title,
        sub(texts("ui.audit.how")),
        _form(visit, filters),
        table(texts, columns, rows, title) if rows else notice(texts("ui.audit.none")),
        sub(texts("ui.audit.more", limit=SHOWN_MAX)) if len(entries) > SHOWN_MAX else None,
    )


def _form(visit: Visit, filters: dict[str, str]) -> Markup:
    texts = visit.texts
    hints = {"call": "put, delete, auth", "since": "2h, 15:00"}
    refused = tag("input", type="checkbox", name="refused", value="1", checked=bool(visit.query.text("refused")))
    return tag(
        "form",
        field(heading(texts, "key"), "key", visit.query.text("key"), hint=texts("ui.audit.key-hint"), class_="grow"),
        [field(texts(f"ui.audit.{name}"), name, text, hint=hints.get(name, "")) for name, text in filters.items()],
        tag("label", refused, tag("span", texts("ui.audit.refused")), class_="tick"),
        tag("button", texts("ui.show")),
        class_="tools",
        action="/audit",
    )


def _cells(visit: Visit, row: Row) -> list[Child]:
    if row.lost:
        return [row.time, None, None, tag("strong", visit.texts("audit.lost", count=row.lost)), None, None]
    what: list[Child] = [tag("div", _target(target)) for target in row.what]
    if row.more:
        what.append(tag("div", visit.texts("audit.others", count=row.more)))
    result = row.result if row.result == "OK" else tag("span", _text(row.result), class_="badge bad")
    return [_text(row.time), _text(row.who), _text(row.call), what, row.revision, result]


def _target(target: Keys | str) -> Markup:
    if isinstance(target, str):
        return _text(target)
    outcome = join(" ", tag("span", target.outcome, class_="badge")) if target.outcome else None
    if target.end is None:
        return join(tag("a", key_text(target.key), href=link("/key", key=target.key)), outcome)
    return join(key_text(target.key), " .. ", key_text(target.end), outcome)


def _text(text: str) -> Markup:
    """Text from a client, escaped as keys are."""
    return key_text(text.encode("utf-8", "surrogatepass"))
