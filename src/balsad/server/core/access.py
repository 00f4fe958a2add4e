"""Authentication of callers, checked before a request is served while authentication is on.

A token names a user; without one, the common name of a client certificate does, if `--client-cert-auth` is set.

A simple token contains the index of the log entry that created it: a member that has not applied that entry yet delays
the request. After the request timeout the token counts as invalid. It may be from before a restore, when the log was
longer.

While authentication is off, tokens are ignored, so an expired token is accepted.

For all requests with the same headers, a token is looked up once a second, and after every change of users or roles:
such a change makes a new auth revision, which the cached identity does not have.

The cache is in the `Headers` object, which all calls with the same headers share. `headers.user` is None before the
first lookup, ANONYMOUS if the headers have no token, and otherwise the token's identity, valid until `user_until`.

Source: etcd server/etcdserver/v3_server.go (AuthInfoFromCtx, requireAuthInfo, doSerialize), server/auth/store.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import (
    AuthOldRevisionError,
    InvalidAuthTokenError,
    PermissionDeniedError,
    RequestError,
    UnknownError,
    UserEmptyError,
    UserNotFoundError,
)
from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.auth.store import ROOT

if TYPE_CHECKING:
    from balsad.server.auth.store import AuthStore
    from balsad.server.core.protocols import AuditTrail
    from balsad.server.env.protocols import Clock
    from balsad.server.transport.call import Call
    from balsad.server.transport.methods import Headers

GATEWAY_MARK: Final = b"grpcgateway-accept"
"""Metadata that marks a call as forwarded by a JSON gateway."""
CERTIFIED_MAX: Final = 10_000
"""The number of cached identities of client certificates."""
_BEARER: Final = b"Bearer "

_Waiting = tuple[int, float, "Call", Callable[[], None]]
"""The log index that a call waits for, its deadline, the call, and its continuation."""

# The Maintenance service returns the auth store's own error text, without a code.
_BARE_WORDS: Final[dict[type[RequestError], str]] = {
    InvalidAuthTokenError: "auth: invalid auth token",
    PermissionDeniedError: "auth: permission denied",
    UserEmptyError: "auth: user name is empty",
    UserNotFoundError: "auth: user not found",
}


def unless_refused(call: Call, proceed: Callable[[], None]) -> Callable[[RequestError | None], None]:
    """A callback that calls `proceed` if there is no error; a refusal, also one from `proceed`, ends the call."""

    def done(error: RequestError | None) -> None:
        if error is not None:
            call.fail(error.code, error.text)
            return
        try:
            proceed()
        except RequestError as refusal:
            call.fail(refusal.code, refusal.text)

    return done


class Access:
    """Finds the identity behind a call and checks its permission.

    A refusal found at once is raised as a RequestError; one found later ends the call.
    """

    def __init__(
        self,
        auth: AuthStore,
        *,
        clock: Clock,
        client_cert_auth: bool,
        timeout_s: float,
        applied_index: Callable[[], int],
        audit: AuditTrail | None = None,
    ) -> None:
        self.auth = auth
        self._clock = clock
        self._monotonic = clock.monotonic
        self._client_cert_auth = client_cert_auth
        self._timeout_s = timeout_s
        self._applied_index = applied_index
        self._waiting: list[_Waiting] = []
        self._certified: dict[str, Identity] = {}
        self._audit = audit

    # Authentication: which user sends a request.

    def known(self, headers: Headers, certificate_name: str | None) -> Identity | None:
        """The caller's identity if it is cached; None otherwise: then use `identify`."""
        auth = self.auth
        if not auth.enabled:
            return ANONYMOUS
        who: Identity | None = headers.user
        if who is ANONYMOUS:
            return self._by_certificate(certificate_name)
        if who is None or who.revision != auth.revision or headers.user_until <= self._monotonic():
            return None
        return who

    def identify(self, call: Call, proceed: Callable[[Identity], None]) -> None:
        """Call `proceed` with the caller's identity, ANONYMOUS without token and certificate.

        Raises: InvalidAuthTokenError.
        """
        who = self.known(call.headers, call.certificate_name)
        if who is None:
            self.when_known(call, lambda: proceed(self._identity(call)))
        else:
            call.user = who.username
            proceed(who)

    def must_wait(self, call: Call) -> bool:
        """Whether the caller's login is not applied on this member yet."""
        return self._token_index(call) > self._applied_index()

    def when_known(self, call: Call, proceed: Callable[[], None]) -> None:
        """Call `proceed` once the caller's login is applied on this member, or the request timeout has passed."""
        index = self._token_index(call)
        if index <= self._applied_index():
            proceed()
            return
        self._waiting.append((index, self._monotonic() + self._timeout_s, call, proceed))

    def poll(self) -> None:
        """Continue requests that have waited long enough. Called after each batch of entries, and regularly."""
        if not self._waiting:
            return
        applied, now = self._applied_index(), self._monotonic()
        ready: list[_Waiting] = []
        waiting: list[_Waiting] = []
        for waiter in self._waiting:
            index, deadline, call, _ = waiter
            if call.closed:
                continue
            if index <= applied or deadline <= now:
                ready.append(waiter)
            else:
                waiting.append(waiter)
        self._waiting = waiting
        for _, _, call, proceed in ready:
            try:
                proceed()
            except RequestError as refusal:
                call.fail(refusal.code, refusal.text)

    @property
    def root(self) -> Identity:
        """The identity under which the member itself makes requests."""
        return Identity(ROOT, self.auth.revision) if self.auth.enabled else ANONYMOUS

    def _token_index(self, call: Call) -> int:
        """Return the index of the log entry that created the call's token; 0 if there is nothing to wait for."""
        token = token_of(call.headers) if self.auth.enabled else None
        return 0 if token is None else self.auth.tokens.index_of(token)

    def _identity(self, call: Call) -> Identity:
        """Return the caller's identity without waiting, cache it, and set `call.user`.

        Raises: InvalidAuthTokenError, also if the login is not applied on this member yet.
        """
        headers = call.headers
        who = self.known(headers, call.certificate_name)
        if who is None:
            token = token_of(headers)
            if token is not None:
                now, unix_now = self._monotonic(), self._clock.time()
                who = headers.user = self.auth.identify(token, now=now, unix_now=unix_now)
                # Signed tokens expire on a whole second.
                headers.user_until = now + 1.0 - unix_now % 1.0
            elif GATEWAY_MARK in headers.metadata:
                # A gateway presents its own certificate, which does not identify the user behind it.
                return ANONYMOUS
            else:
                headers.user = ANONYMOUS
                who = self._by_certificate(call.certificate_name)
        call.user = who.username
        return who

    def _by_certificate(self, name: str | None) -> Identity:
        """Return the user that a certificate's common name identifies; ANONYMOUS without `--client-cert-auth`."""
        if name is None or not self._client_cert_auth:
            return ANONYMOUS
        who = self._certified.get(name)
        if who is None or who.revision != self.auth.revision:
            if len(self._certified) >= CERTIFIED_MAX:
                self._certified.clear()
            who = self._certified[name] = Identity(name, self.auth.revision)
        return who

    # Authorization: what the user may do.

    def read(self, call: Call, check: Callable[[Identity], None], response: Callable[[], bytes | None]) -> None:
        """Serve a read of this member's own state if `check` permits it.

        `response` returns the response, or None if it responds later itself.
        Raises: RequestError.
        """

        def proceed(who: Identity) -> None:
            check(who)
            message = response()
            if who.revision and who.revision != self.auth.revision:
                raise AuthOldRevisionError
            if message is not None:
                call.respond(message)

        self.identify(call, proceed)

    def for_user(self, call: Call, proceed: Callable[[], None]) -> None:
        """Call `proceed` if the caller is a known user, or authentication is off. Raises: RequestError."""

        def check() -> None:
            self.check_user(call)
            proceed()

        if self.auth.enabled:
            self.when_known(call, check)
        else:
            proceed()

    def check_user(self, call: Call) -> Identity:
        """The caller's identity, if its login is applied here. Raises: UserEmptyError, InvalidAuthTokenError."""
        who = self._identity(call)
        self.auth.check_user(who)
        return who

    def for_admin(self, call: Call, proceed: Callable[[], None]) -> None:
        """Call `proceed` if the caller has the role root, or authentication is off. Raises: RequestError."""

        def check() -> None:
            self.auth.check_admin(self._identity(call))
            proceed()

        self.when_known(call, check)

    def for_maintenance(self, call: Call, proceed: Callable[[], None]) -> None:
        """`for_admin` with the error messages of the Maintenance service of 3.5. Raises: UnknownError."""

        def check() -> None:
            try:
                self.auth.check_admin(self._identity(call))
            except RequestError as refusal:
                raise UnknownError(_BARE_WORDS.get(type(refusal), refusal.text)) from None
            proceed()

        self.when_known(call, check)

    def check_watch(self, call: Call, key: bytes, end: bytes) -> None:
        """Refuse a watch of this range without permission, or before the caller's login is applied.

        Raises: RequestError.
        """
        try:
            if self.auth.enabled:
                self.auth.check_range(self._identity(call), key, end)
        except RequestError as refusal:
            if self._audit is not None:
                self._audit.on_watch(call, key, end, refusal)
            raise
        if self._audit is not None:
            self._audit.on_watch(call, key, end, None)


def token_of(headers: Headers) -> str | None:
    """The token of a call; None without one."""
    metadata = headers.metadata
    token = metadata.get(b"token")
    if token is None:
        token = metadata.get(b"authorization")
    return None if token is None else token.removeprefix(_BEARER).decode("utf-8", "replace")
