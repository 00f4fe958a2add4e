"""Access to the pages: host names, origins, one-time tokens and cookies.

A third-party page that is open in the same browser can reach every port on this machine. It can

    have its own name point here ("rebinding")      refused by `Host`: only names of this machine's own
    send forms here, or read                        refused by `Origin`, and SameSite=Strict keeps the cookie back
    guess the address                               refused without a cookie, which only the one-time token gives
"""

from __future__ import annotations

import hmac
import secrets
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

from balsad.balsadm.ui.visitor import Visitor
from balsad.server.config.urls import is_loopback

if TYPE_CHECKING:
    from balsad.server.transport.http import HttpRequest

LIFETIME_S: Final = 12 * 3600.0
SESSIONS_MAX: Final = 1000


def is_own_name(request: HttpRequest) -> bool:
    """Whether the Host header is a name that an attacker cannot point here (DNS rebinding).

    With TLS a foreign name does not match the certificate, so the browser has already refused it.
    """
    return request.secure or is_loopback(_name(request.headers.get("host", "")))


def _name(host: str) -> str:
    try:
        return urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return ""


def is_own_origin(request: HttpRequest) -> bool:
    """Whether a request comes from one of these pages or was typed; forms must have an origin."""
    if request.headers.get("sec-fetch-site") == "cross-site" and request.headers.get("sec-fetch-mode") != "navigate":
        return False
    origin = request.headers.get("origin")
    if origin is None:
        return request.method != "POST"
    scheme = "https" if request.secure else "http"
    return origin == f"{scheme}://{request.headers.get('host', '')}"


class Token:
    """A secret that opens the pages once, and is then replaced."""

    def __init__(self) -> None:
        self.text = secrets.token_urlsafe(24)

    def take(self, text: str) -> bool:
        if not hmac.compare_digest(text.encode(), self.text.encode()):
            return False
        self.text = secrets.token_urlsafe(24)
        return True


@dataclass(slots=True)
class _Session:
    visitor: Visitor
    used: float


class Sessions:
    """Sessions of visitors, by cookie."""

    def __init__(self, name: str) -> None:
        """`name` is that of the cookie. Browsers keep cookies by host, not by port."""
        self._name = name
        self._sessions: dict[str, _Session] = {}

    def open(self, visitor: Visitor, *, secure: bool) -> str:
        """Begin a visitor's session; returns the cookie to set."""
        self._evict_idle()
        secret = secrets.token_urlsafe(24)
        self._sessions[secret] = _Session(visitor, time.monotonic())
        return self._cookie(secret, secure)

    def find(self, request: HttpRequest) -> Visitor | None:
        session = self._sessions.get(self._secret(request))
        if session is None or time.monotonic() - session.used > LIFETIME_S:
            return None
        session.used = time.monotonic()
        return session.visitor

    def close(self, request: HttpRequest) -> str:
        """End a visitor's session; returns the cookie that deletes theirs."""
        self._sessions.pop(self._secret(request), None)
        return self._cookie("", request.secure) + "; Max-Age=0"

    def end(self) -> None:
        """End all sessions, with their watches."""
        for session in self._sessions.values():
            session.visitor.close()
        self._sessions.clear()

    def _cookie(self, secret: str, secure: bool) -> str:
        return f"{self._name}={secret}; Path=/; HttpOnly; SameSite=Strict" + ("; Secure" if secure else "")

    def _secret(self, request: HttpRequest) -> str:
        pairs = (pair.strip().partition("=") for pair in request.headers.get("cookie", "").split(";"))
        return next((value for name, _, value in pairs if name == self._name), "")

    def _evict_idle(self) -> None:
        """Remove sessions that were not used for long, and the oldest if there are too many."""
        before = time.monotonic() - LIFETIME_S
        self._sessions = {secret: session for secret, session in self._sessions.items() if session.used > before}
        while len(self._sessions) >= SESSIONS_MAX:
            del self._sessions[min(self._sessions, key=lambda secret: self._sessions[secret].used)]
