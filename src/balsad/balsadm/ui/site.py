"""Request handling: access is checked first, then the page is rendered; errors are shown as messages."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from importlib import import_module
from importlib.resources import files
from typing import TYPE_CHECKING, Final

from balsad.balsadm.texts import LANGUAGES, Texts, accepted_language
from balsad.balsadm.ui.access import Sessions, Token, is_own_name, is_own_origin
from balsad.balsadm.ui.failures import failure_notice, failure_page
from balsad.balsadm.ui.layout import HEADERS, document, field, notice, sub, titled
from balsad.balsadm.ui.markup import Query, hidden, join, link, tag
from balsad.balsadm.ui.visit import AuditLog, DataSource, Page, Visit
from balsad.balsadm.ui.visitor import Visitor
from balsad.errors import RequestError

if TYPE_CHECKING:
    from balsad.balsadm.performance.points import Point
    from balsad.balsadm.ui.visit import Recorded
    from balsad.server.transport.http import HttpRequest, HttpResponder

_log = logging.getLogger(__name__)

PAGES: Final = {
    "/": "overview",
    "/keys": "keys",
    "/key": "key",
    "/changes": "changes",
    "/backups": "backups",
    "/findings": "findings",
    "/rollback": "rollback",
    "/value": "key:value",
    "/alive": "overview:alive",
    "/edit": "edit",
    "/charts": "charts",
    "/audit": "audit",
}
"""By path, the module whose `page(visit)` makes it, or MODULE:FUNCTION. Each is imported with its first visit."""
_ONLY_WITH_TAB: Final = ("backups", "findings", "charts", "audit")
"""These pages exist only on a site that has their tab."""
FILES: Final = {
    "/style.css": ("style.css", "text/css; charset=utf-8"),
    "/page.js": ("page.js", "text/javascript; charset=utf-8"),
    "/icon.svg": ("icon.svg", "image/svg+xml"),
}
_WITHOUT_KEYS: Final = ("/", "/charts", "/alive", "/leave")
"""These pages show no key, and are needed most during an outage, in which a login cannot be checked."""
BRIEF_CHECK_S: Final = 2.0
NO_SESSION: Final = {"X-Session": "none"}
"""Tells the script of an open page that its session has ended."""
TEXT: Final = {"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff"}


class Site:
    """All pages: `RpcServer.http` is this object's `handle`.

    There are two kinds of login. `operator` is the visitor who has the one-time token shown in the terminal. `log_in`
    takes the name and password of an etcd user, both empty if the visitor gave none, and returns None if they are
    rejected.
    """

    def __init__(
        self,
        *,
        title: str,
        cookie: str,
        tabs: Sequence[str],
        language: str = "",
        other_language: str = "en",
        operator: Visitor | None = None,
        log_in: Callable[[str, str], Awaitable[Visitor | None]] | None = None,
        source: DataSource | None = None,
        selection: Sequence[str] = (),
        may_change: bool = False,
        samples: Mapping[str, Sequence[Point]] | None = None,
        recorded: Recorded | None = None,
        audit: AuditLog | None = None,
        has_valid_login: Callable[[Visitor], Awaitable[bool]] | None = None,
    ) -> None:
        """`has_valid_login` is called before every page; the session ends if it returns False.

        Without `language`, each visitor gets the browser's language, or `other_language` if that is not supported.
        `selection` has the flags that select the cluster in the commands that pages suggest.
        """
        self.title = title
        self.may_change = may_change
        self.token = Token()
        self.on_token_used: Callable[[], None] = lambda: None
        self._language = language
        self._other_language = other_language
        self._selection = tuple(selection)
        self._sessions = Sessions(cookie)
        self._tabs = tabs
        self._operator = operator
        self._log_in = log_in
        self._audit = audit
        self._make_visit = partial(
            Visit,
            title=title,
            source=source,
            tabs=tabs,
            samples={} if samples is None else samples,
            recorded=recorded,
            audit=audit,
        )
        self._has_valid_login = has_valid_login
        self._tasks: set[asyncio.Task[None]] = set()

    def handle(self, request: HttpRequest, responder: HttpResponder) -> None:
        """Check the request's host and origin, then send a static file, or start a task that renders a page."""
        accepted = accepted_language(request.headers.get("accept-language", ""))
        texts = _texts(self._language or accepted or self._other_language, self._selection)
        if not is_own_name(request):
            responder.respond(421, TEXT, f"{texts('ui.other-host')}\n".encode())
        elif not is_own_origin(request):
            responder.respond(403, TEXT, f"{texts('ui.other-origin')}\n".encode())
        elif request.path in FILES and request.method in ("GET", "HEAD"):
            responder.respond(200, *_file(request.path))
        elif request.method not in ("GET", "HEAD", "POST"):
            responder.respond(405, {**TEXT, "Allow": "GET, HEAD, POST"}, b"Method Not Allowed\n")
        else:
            task = asyncio.ensure_future(self._respond_always(request, responder, texts))
            self._tasks.add(task)
            if request.method == "GET":
                # The browser has gone. Only reads are cancelled: a write runs to completion.
                responder.on_close = lambda: _cancel(task)
            task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        self.end_sessions()

    def end_sessions(self) -> None:
        self._sessions.end()

    async def _respond_always(self, request: HttpRequest, responder: HttpResponder, texts: Texts) -> None:
        """Call `_respond`, and send a plain 500 if even that fails.

        That response uses no message and no layout, because either may be what failed.
        """
        try:
            await self._respond(request, responder, texts)
        except Exception as error:
            _log.error("an error page failed", exc_info=error)
            if not responder.closed:
                responder.respond(500, TEXT, b"Internal Server Error. The log of this program has the details.\n")

    async def _respond(self, request: HttpRequest, responder: HttpResponder, texts: Texts) -> None:
        """Find the visitor's session, end it if the login is no longer valid, and send the page or an error page."""
        visitor: Visitor | None = None
        try:
            visitor = self._sessions.find(request)
            if visitor is not None and not await self._may_continue(request, visitor):
                self._sessions.close(request)
                visitor.close()
                await visitor.client.close()
                visitor = None
            page = await self._page(request, texts, visitor)
        except Exception as error:
            page = self._failed(error, request, texts, visitor)
        if responder.closed:
            return
        if page.data is not None:
            responder.respond(page.status, {**HEADERS, **page.headers}, page.data)
            return
        is_logged_in = visitor is not None
        body = document(
            *(page, texts, self.title if is_logged_in else "balsadm", request.path),
            () if visitor is None else self._visible_tabs(visitor),
            visitor.user if visitor is not None else "",
        )
        responder.respond(page.status, {**HEADERS, **page.headers, **({} if is_logged_in else NO_SESSION)}, body)

    async def _may_continue(self, request: HttpRequest, visitor: Visitor) -> bool:
        """Whether a session is still valid. Raises RequestError if that is unknown, and the page may show keys."""
        if self._has_valid_login is None:
            return True
        if request.path not in _WITHOUT_KEYS:
            return await self._has_valid_login(visitor)
        with suppress(RequestError, TimeoutError):
            return await asyncio.wait_for(self._has_valid_login(visitor), BRIEF_CHECK_S)
        return True

    def _visible_tabs(self, visitor: Visitor) -> Sequence[str]:
        if self._audit is None or self._audit.may_read(visitor.user):
            return self._tabs
        return [tab for tab in self._tabs if tab != "audit"]

    async def _page(self, request: HttpRequest, texts: Texts, visitor: Visitor | None) -> Page:
        """Handle a token, a logout or a login; otherwise call the function in PAGES for the request's path."""
        query = Query(request.query)
        if query.text("token") and self._operator is not None:
            if self.token.take(query.text("token")):
                self.on_token_used()
                return _go_to(_destination(request), texts, self._sessions.open(self._operator, secure=request.secure))
            if visitor is None:
                return _refusal(texts, "ui.used-token")
        if request.path == "/leave" and request.method == "POST":
            if visitor is not None:
                visitor.close()
            return _go_to("/", texts, self._sessions.close(request))
        if visitor is None or (request.path == "/" and _form(request).text("user")):
            return await self._authenticate(request, texts)
        module = PAGES.get(request.path)
        if module is None or (module in _ONLY_WITH_TAB and module not in self._tabs):
            return titled(texts("ui.no-page"), status=404)
        name, _, function = module.partition(":")
        render = getattr(import_module(f"balsad.balsadm.ui.{name}"), function or "page")
        page: Page = await render(self._visit(request, texts, visitor))
        return page

    def _visit(self, request: HttpRequest, texts: Texts, visitor: Visitor) -> Visit:
        return self._make_visit(
            path=request.path,
            query=Query(request.query),
            form=_form(request),
            is_post=request.method == "POST",
            texts=texts,
            visitor=visitor,
            may_change=self.may_change,
        )

    async def _authenticate(self, request: HttpRequest, texts: Texts) -> Page:
        """Respond to a visitor without a session: with a login form, if there are users."""
        if self._log_in is None:
            return _refusal(texts, "ui.no-token")
        form = _form(request)
        name, password = form.text("user"), form.data("password").decode(errors="replace")
        visitor = await self._log_in(name, password)
        if visitor is not None:
            return _go_to(_destination(request), texts, self._sessions.open(visitor, secure=request.secure))
        return _login(texts, name, _destination(request))

    def _failed(self, error: Exception, request: HttpRequest, texts: Texts, visitor: Visitor | None) -> Page:
        """Return the error page; or the editor with the error, so that no typed text is lost."""
        reason = failure_notice(error, texts, visitor)
        if request.path == "/edit" and visitor is not None:
            from balsad.balsadm.ui.editor import interrupted_editor

            if editor := interrupted_editor(self._visit(request, texts, visitor), reason):
                return editor
        return failure_page(error, texts, reason, may_repeat=request.method == "GET")


def _destination(request: HttpRequest) -> str:
    """The page to which a login leads: the one that was requested, or that has sent a form. Never another site."""
    path, query = request.path, request.query
    if request.method == "POST":
        referrer = request.headers.get("referer", "").removeprefix(request.headers.get("origin", ""))
        path, _, query = (_form(request).text("next") or referrer).partition("?")
    if path not in PAGES or path == "/alive":
        return "/"
    return link(path, **{**Query(query).parameters, "token": ""})


def _go_to(url: str, texts: Texts, cookie: str) -> Page:
    """Go to a page, not by a redirect: after a click on another site that would lack the cookie."""
    body = join(
        tag("meta", http_equiv="refresh", content=f"0;url={url}"), tag("p", tag("a", texts("ui.continue"), href=url))
    )
    return Page("balsadm", body, headers={"Set-Cookie": cookie})


@cache
def _texts(language: str, selection: tuple[str, ...]) -> Texts:
    return Texts(language if language in LANGUAGES else "en", selection=selection)


def _form(request: HttpRequest) -> Query:
    """The fields that were sent; none for a GET request."""
    return Query(request.body.decode("latin-1") if request.method == "POST" else "")


def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()


def _refusal(texts: Texts, text_id: str) -> Page:
    return titled(texts("ui.closed"), sub(texts(text_id)), status=403)


def _login(texts: Texts, user: str, destination: str) -> Page:
    """The form; `user` is a name that was just refused."""
    form = tag(
        "form",
        hidden("next", destination),
        field(texts("ui.user"), "user", user),
        field(texts("ui.password"), "password", "", type_="password"),
        tag("button", texts("ui.log-in")),
        method="post",
        action="/",
        class_="login",
    )
    refused = notice(texts("ui.wrong-password"), "bad") if user else None
    return titled(texts("ui.log-in"), sub(texts("ui.log-in-how")), refused, form, status=401 if user else 200)


@cache
def _file(path: str) -> tuple[Mapping[str, str], bytes]:
    name, kind = FILES[path]
    headers = {"Content-Type": kind, "X-Content-Type-Options": "nosniff", "Cache-Control": "no-cache"}
    return headers, files("balsad.balsadm.ui").joinpath("files", name).read_bytes()
