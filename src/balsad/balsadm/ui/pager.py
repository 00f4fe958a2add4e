"""`Pager`: one page of a long list. The URL parameter `skip` is the number of rows before it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from balsad.balsadm.ui.layout import grouped
from balsad.balsadm.ui.markup import Child, link, tag
from balsad.balsadm.ui.visit import Visit

T = TypeVar("T")
PAGE_ROWS: Final = 100


@dataclass(frozen=True, slots=True)
class Pager:
    visit: Visit
    start: int
    end: int
    parameter: str

    @classmethod
    def of(cls, visit: Visit, rows: int = PAGE_ROWS, parameter: str = "skip") -> Pager:
        start = visit.query.number(parameter)
        return cls(visit, start, start + rows, parameter)

    def select(self, items: Sequence[T]) -> Sequence[T]:
        return items[self.start : self.end]

    def links(self, count: int, *, is_total: bool = True, **changed: str) -> Child:
        """The position in a list of `count` rows, between links to the adjacent pages; nothing if all rows are shown.

        Without `is_total`, the list may be longer. The links keep the URL's parameters, except those in `changed`.
        """
        if self.start == 0 and count <= self.end:
            return None
        texts, rows = self.visit.texts, self.end - self.start
        parameters = self.visit.query.parameters | {name.rstrip("_"): value for name, value in changed.items()}

        def page_link(text_id: str, start: int, rel: str) -> Child:
            target = link(self.visit.path, **{**parameters, self.parameter: start or ""})
            return tag("a", texts(text_id), href=target, rel=rel)

        shown = {"first": grouped(min(self.start + 1, count)), "last": grouped(min(self.end, count))}
        position = texts("ui.rows", **shown, total=grouped(count)) if is_total else texts("ui.rows-of-more", **shown)
        return tag(
            "nav",
            page_link("ui.before", max(0, min(self.start, count) - rows), "prev") if self.start else None,
            tag("span", position, class_="sub"),
            page_link("ui.after", self.end, "next") if count > self.end else None,
            class_="steps",
            aria_label=texts("ui.more-rows"),
        )
