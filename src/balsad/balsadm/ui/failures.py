"""How a failed request is shown: as a page of its own, or as a notice below the form of a page."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.problem import NotPermitted, Problem
from balsad.balsadm.cluster.call_problem import problem_of_call
from balsad.balsadm.texts import Texts
from balsad.balsadm.ui.layout import sub, titled
from balsad.balsadm.ui.markup import Markup, join, sentence, tag
from balsad.balsadm.ui.unconfirmed import may_lack_quorum
from balsad.balsadm.ui.visit import Page
from balsad.errors import RequestError

if TYPE_CHECKING:
    from balsad.balsadm.ui.visitor import Visitor

_log = logging.getLogger(__name__)
RETRY_S: Final = 5


def as_problem(error: Exception, visitor: Visitor | None = None) -> Problem:
    """Any error as a Problem. A bug is logged, because the page does not show its details."""
    if isinstance(error, Problem):
        return error
    if isinstance(error, RequestError):
        return problem_of_call(error, visitor.client.endpoints if visitor else [], visitor.etcd_user if visitor else "")
    _log.error("a page failed", exc_info=error)
    return Problem("ui-broken")


def failure_notice(error: Exception, texts: Texts, visitor: Visitor | None) -> Markup:
    problem = as_problem(error, visitor)
    text = texts(f"problem.{problem.id}", **problem.facts)
    if isinstance(problem, NotPermitted) and visitor is not None:
        text = texts("ui.not-permitted", user=visitor.etcd_user, reason=problem.facts["reason"])
    hint = sub(tag("a", texts("ui.needs-quorum"), href="/")) if may_lack_quorum(error) else None
    return join(tag("p", sentence(text), class_="notice bad", role="alert"), hint)


def retried(page: Page) -> Page:
    """Mark a page that shows an error of etcd. A member that does not respond now may do so soon."""
    page.status, page.refresh_s = 502, RETRY_S
    return page


def failure_page(error: Exception, texts: Texts, notice: Markup, *, may_repeat: bool) -> Page:
    """The status is 502 for an error of etcd, 400 for a Problem, and 500 for a bug. Only a Problem is final."""
    if isinstance(error, Problem):
        return titled(texts("ui.failed"), notice, status=400)
    status = 502 if isinstance(error, RequestError) else 500
    return titled(texts("ui.failed"), notice, status=status, refresh_s=RETRY_S if may_repeat else 0)
