"""Layout: the frame of every page, and parts that several pages share. All times are those of this machine's zone."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from itertools import chain, repeat
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.opening.reporting import period_text
from balsad.balsadm.history.state import UNKNOWN_TIME, Period
from balsad.balsadm.output.faults import advised_sentences, fault_sentences, finding_from_json
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.ui.markup import Child, Markup, join, key_text, link, plain, sentence, tag
from balsad.balsadm.ui.visit import LOADING_REFRESH_S, CheckResults, OpenedState, Page, Visit, split_point

POLICY: Final = (
    "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; "
    "form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
)
HEADERS: Final = {
    "Content-Type": "text/html; charset=utf-8",
    "Content-Security-Policy": POLICY,
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
    # Not "no-referrer": with it browsers send forms without their origin.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}


def document(page: Page, texts: Texts, title: str, path: str, tabs: Sequence[str], user: str = "") -> bytes:
    """The whole HTML of a page: its body within the head, the tabs and the footer. `title` names the cluster."""
    time = clock(page.read_at or datetime.now(UTC))
    tab_links = [("/" if tab == "overview" else f"/{tab}", texts(f"ui.tab.{tab}")) for tab in tabs]
    current_tab = "/keys" if path in ("/key", "/rollback", "/edit") else path
    links = [tag("a", text, href=to, aria_current="page" if to == current_tab else None) for to, text in tab_links]
    log_out_form = tag(
        "form", tag("span", user), tag("button", texts("ui.log-out")), method="post", action="/leave", class_="who"
    )
    head = tag(
        "head",
        tag("meta", charset="utf-8"),
        tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
        tag("meta", name="color-scheme", content="light dark"),
        tag("title", f"{page.title} · {title}"),
        tag("link", rel="icon", href="/icon.svg"),
        tag("link", rel="stylesheet", href="/style.css"),
        tag("script", src="/page.js", defer=True),
        tag("noscript", tag("meta", http_equiv="refresh", content=LOADING_REFRESH_S))
        if page.refresh_s == LOADING_REFRESH_S
        else None,
    )
    body = tag(
        "body",
        tag("a", texts("ui.skip"), href="#main", class_="skip"),
        tag(
            "header",
            tag("strong", title),
            tag("nav", links, aria_label=texts("ui.pages")) if links else None,
            log_out_form if user else None,
        ),
        tag(
            *("main", page.body, tag("footer", texts("ui.as-of", time=time, zone=zone()))),
            id="main",
            tabindex="-1",
            data_refresh=page.refresh_s or None,
            data_status=page.status,
            data_lost=texts("ui.lost", time=time),
        ),
    )
    return b"<!doctype html>" + tag("html", head, body, lang=texts.language).encode()


def titled(title: str, *body: Child, refresh_s: int = 0, status: int = 200, read_at: datetime | None = None) -> Page:
    """Return a page whose body begins with its title as a heading."""
    return Page(title, join(tag("h1", title), *body), refresh_s=refresh_s, status=status, read_at=read_at)


def redirect(url: str) -> Page:
    """Send the browser to another page. Its history then has only that page, which it can load again."""
    return Page("", Markup(""), status=303, headers={"Location": url}, data=b"")


def key_head(visit: Visit, key: bytes, when: str = "") -> Markup:
    """The name of a key, below the directories above it."""
    return join(crumbs(visit, key[: key.rfind(b"/") + 1], when), tag("h1", key_text(key), class_="key-name"))


def sub(*children: Child) -> Markup:
    """A paragraph of secondary text."""
    return tag("p", *children, class_="sub")


_COLUMNS: Final = {
    **dict.fromkeys(("below", "db-size", "in-use", "keys", "revision", "size"), "n"),
    **dict.fromkeys(("age", "backup", "call", "change", "result", "time"), "s"),
    **dict.fromkeys(("key", "subject"), "k"),
}
"""CSS classes of columns: numbers, short text, keys."""


def heading(texts: Texts, column: str) -> str:
    """The name of a column, as in tables of the terminal; empty for an empty one."""
    text = texts(f"column.{column}") if column else ""
    return text[:1].upper() + text[1:]


def table(
    texts: Texts, columns: Sequence[str], rows: Iterable[Sequence[Child]], label: str, ids: Iterable[int] = ()
) -> Markup:
    """A table with a header row; `columns` are the text IDs of the headings. `ids` identify rows across refreshes."""
    kinds = [_COLUMNS.get(column) for column in columns]
    names = [heading(texts, column) for column in columns]
    # On a phone, a row with a key is stacked: the key on a line of its own, and labeled cells below it.
    is_stacked = "k" in kinds
    labels = [name if is_stacked and kind == "n" else None for name, kind in zip(names, kinds, strict=True)]
    body_rows = [
        tag(
            "tr",
            [
                tag("td", cell, data_label=name, class_=kind)
                for cell, name, kind in zip(row, labels, kinds, strict=True)
            ],
            data_id=row_id,
        )
        for row, row_id in zip(rows, chain(ids, repeat(None)), strict=False)
    ]
    head = tag("tr", [tag("th", name, scope="col", class_=kind) for name, kind in zip(names, kinds, strict=True)])
    # A table that is wider than a phone scrolls within its own frame, also by keyboard.
    whole_table = tag("table", tag("thead", head), tag("tbody", body_rows), class_="stacked" if is_stacked else None)
    return tag("div", whole_table, class_="wide", role="region", aria_label=label, tabindex="0")


def finding_items(texts: Texts, checked: CheckResults) -> list[Markup]:
    """The findings, worst first. Members with the same fault share an item, as in `balsadm doctor`."""
    order = {"error": 0, "warning": 1}
    causes = [finding_from_json(fields, checked.symptoms) for fields in checked.findings]
    causes.sort(key=lambda cause: order.get(cause.severity, 2))
    return [_finding_item(texts, group, text) for group, text in advised_sentences(texts, causes)]


def _finding_item(texts: Texts, group: Sequence[Finding], text: str) -> Markup:
    """Render findings with the same fault as one item: severity, `text`, remedies, an alternative and symptoms."""
    first = group[0]
    severity = first.severity if first.severity in ("error", "warning", "info") else "warning"
    remarks = [texts.otherwise(first.facts, f"`{first.otherwise}`")] if first.otherwise else []
    remarks += fault_sentences(texts, first.symptoms)
    return tag(
        "li",
        tag("span", texts(f"ui.severity.{severity}"), class_="severity"),
        tag("p", sentence(text)),
        [tag("code", remedy) for remedy in dict.fromkeys(str(finding.remedy) for finding in group) if remedy],
        [tag("p", sentence(remark), class_="otherwise") for remark in remarks],
        class_=f"finding {severity}",
        data_id=first.id,
    )


def card(title: str, value: Child, note: Child = None, *extra: Child) -> Markup:
    """Render a box with a heading, a prominent value, `extra` elements such as a bar, and a note below them."""
    return tag(
        "section", tag("h2", title), tag("strong", value), *extra, tag("p", note) if note else None, class_="card"
    )


def field(
    label: str, name: str, value: str, *, hint: str = "", type_: str = "text", class_: str = "", refused: str = ""
) -> Markup:
    """A text field with its label; `refused` is the error of its value."""
    entry = tag(
        "input",
        type=type_,
        name=name,
        value=value,
        placeholder=hint or None,
        spellcheck="false",
        autocomplete="off",
        aria_invalid="true" if refused else None,
    )
    error = tag("strong", sentence(refused), class_="refused", role="alert") if refused else None
    return tag(
        "label", tag("span", label), entry, error, class_=f"{class_} {'wrong' if refused else ''}".strip() or None
    )


async def time_field(visit: Visit, label: str, name: str, value: str, refused: str = "", none: str = "") -> Markup:
    """A field for a time, with a hint of valid forms; `none` is the meaning of an empty one."""
    examples = ["48211907"]
    if visit.source is not None:
        try:
            listing = await visit.source.backups()
        except Problem:
            listing = None
        if listing is not None and listing.backups:
            examples = ["2h", "48211907", "backup:latest"]
    hint = ", ".join([none or "now", *examples])
    return field(visit.texts(label), name, value, hint=hint, refused=refused, class_="time")


def past(visit: Visit, opened: OpenedState | None, path: str, **parameters: bytes) -> Child:
    """A banner above an earlier state, with a link to the present."""
    if opened is None or not opened.when:
        return None
    texts, revision = visit.texts, grouped(opened.state.revision)
    source, _, name = split_point(opened.when)[0].partition(":")
    period = opened.state.period if isinstance(opened.state, FileState) else UNKNOWN_TIME
    if source == "backup" and period != UNKNOWN_TIME:
        text_id = "ui.past.backup-range" if period.exact_ms is None else "ui.past.backup"
        summary = texts(text_id, time=period_text(texts, period, lambda ms: exact_time(ms / 1000)), revision=revision)
    elif source == "file" and name:
        summary = texts("ui.past.file", path=name, revision=revision)
    else:
        summary = texts("ui.past.revision", revision=revision)
    return tag(
        "p",
        tag("strong", summary),
        [f" {note.written(texts)}" for note in opened.notes],
        " ",
        tag("a", texts("ui.past.back"), href=link(path, **parameters)),
        class_="notice past",
        role="status",
    )


def findings(texts: Texts, checked: CheckResults, shown: int | None = None) -> Child:
    """The findings, worst first, and the sources that could not be read.

    With `shown`, only that many findings are listed, and the unread sources are left out.
    """
    listed = finding_items(texts, checked)[:shown]
    return join(
        _age_of_findings(texts, checked),
        tag("ul", listed, class_="findings outdated" if checked.is_old else "findings") if listed else None,
        [
            sub(texts("doctor.unread", source=texts(f"source.{source}"), about=about, reason=why))
            for source, about, why in checked.unread
        ]
        if shown is None
        else None,
    )


def _age_of_findings(texts: Texts, checked: CheckResults) -> Child:
    sentences = []
    if checked.error is not None:
        sentences.append(
            texts("ui.findings.failed", reason=texts(f"problem.{checked.error.id}", **checked.error.facts))
        )
    if checked.is_old and checked.checked_at is not None:
        sentences.append(texts("ui.findings.old", time=clock(checked.checked_at)))
    return notice(texts.join(sentences), "warn" if checked.error else "") if sentences else None


# ---- numbers and times


def grouped(number: int) -> str:
    """A number in groups of three digits with thin spaces."""
    return f"{number:,}".replace(",", "\N{NARROW NO-BREAK SPACE}")


def clock(at: datetime) -> str:
    """A time of today in this machine's zone."""
    return f"{at.astimezone():%H:%M:%S}"


def day_and_time(at: datetime) -> str:
    return f"{at.astimezone():%Y-%m-%d %H:%M}"


def time_of_change(texts: Texts, period: Period) -> Child:
    """The time of a change or its bounds, without the date if that is today."""

    def write(time_ms: int) -> str:
        return exact_time(time_ms / 1000).removeprefix(f"{datetime.now(UTC).astimezone():%Y-%m-%d} ")

    text = period_text(texts, period, write)
    return tag("span", text, class_="period") if text and period.exact_ms is None else text


def timeline_badge(texts: Texts, timeline: str) -> Child:
    """Marks a change from before a restore or a rebuild."""
    return tag("span", texts("ui.earlier-timeline", timeline=timeline), class_="badge") if timeline else None


def zone() -> str:
    """The zone of this machine: UTC+08:00."""
    offset = f"{datetime.now(UTC).astimezone():%z}"
    return "UTC" if offset == "+0000" else f"UTC{offset[:3]}:{offset[3:5]}"


def exact_time(time_s: float) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC).astimezone():%Y-%m-%d %H:%M:%S}"


def prefix_field(texts: Texts, prefix: bytes, hint: str = "") -> Markup:
    """A field for a prefix; one that a text field would change is left out."""
    text = plain(prefix)
    value = text if text.encode() == prefix else ""
    return field(texts("ui.tab.keys"), "prefix", value, hint=hint, class_="grow")


def choice(options: Iterable[tuple[str, str, bool]], label: str) -> Markup:
    """Links, one of them the current page: (text, address, is current)."""
    links = [tag("a", text, href=to, aria_current="true" if is_current else None) for text, to, is_current in options]
    return tag("nav", links, class_="choice", aria_label=label)


def crumbs(visit: Visit, prefix: bytes, at: str) -> Markup:
    """Breadcrumbs: a link for each directory of a prefix. `at` is the state that the links keep."""
    parts: list[Child] = [tag("a", visit.texts("ui.keys.all"), href=link("/keys", at=at))]
    start = 0
    while (end := prefix.find(b"/", start)) >= 0:
        name = prefix[start : end + 1]
        parts += [tag("a", key_text(name), href=link("/keys", prefix=prefix[: end + 1], at=at))]
        start = end + 1
    if start < len(prefix):
        parts += [tag("span", key_text(prefix[start:]))]
    return tag("nav", parts, class_="crumbs", aria_label=visit.texts("ui.keys.where"))


def warnings(texts: Texts, notes: Iterable[Note]) -> list[Markup]:
    """Render each distinct note as a warning."""
    return [notice(text, "warn") for text in dict.fromkeys(note.written(texts) for note in notes)]


def notice(text: Child, kind: str = "") -> Markup:
    """A highlighted message. `kind` is its CSS class: "good", "warn", "bad", or empty for a neutral one."""
    if isinstance(text, str) and not isinstance(text, Markup):
        text = sentence(text)
    return tag("p", text, class_=f"notice {kind}".strip(), role="status")
