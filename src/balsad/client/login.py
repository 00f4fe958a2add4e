"""A client's auth token, and the one way in which unary calls and streams get a new one.

A member forgets its tokens when it restarts, and refuses those that predate a change of users. A refused request had no
effect, so its caller passes the refusal to `Login.recover`, and sends the request again.

Source: etcd client/v3 retry_interceptor.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from balsad.client.balancer import Waiters
from balsad.client.resending import BAD_TOKEN, NO_USER, OLD_USERS, RETRY_WAIT_S, Attempts

if TYPE_CHECKING:
    from balsad.client.balancer import Balancer

AUTHENTICATE: Final = "/etcdserverpb.Auth/Authenticate"
TOKEN_SPREADS_S: Final = 0.5
"""Time for a new token to reach all members. Renewing it sooner would always produce a token that is too new."""
_REFUSALS_MAX: Final = 20
"""Of one call."""
_UNTRANSLATED: Final = {
    "auth: invalid auth token": BAD_TOKEN,
    "auth: revision in header is old": OLD_USERS,
    "auth: user name is empty": NO_USER,
}
"""The maintenance service passes on the texts of etcd's auth package."""


class LoginHistory:
    """Shared by the clients of a tool that asks one cluster many questions, also while that has no leader.

    A login goes through the log, so it waits for a leader. After one has waited in vain, the next ones fail at once
    while there is none.
    """

    __slots__ = ("has_timed_out",)

    def __init__(self) -> None:
        self.has_timed_out = False


class Login:
    """The token of one channel. At most one login is in progress, because each costs a server about 50 ms.

    It keeps no reference to its channel: a server makes one for each lock call, and must free it without the collector.
    """

    def __init__(self) -> None:
        self.token = ""
        self.fetch: Callable[[float | None], Awaitable[str]] | None = None
        """Returns a new token by the given deadline; None for a client without a user."""
        self.is_first_due = False
        """The client has a user, and has never logged in."""
        self._fetched_at = float("-inf")
        self._replaced_at = float("-inf")
        """When a refused token was last replaced."""
        self._completed = 0
        """The number of logins that have succeeded."""
        self._is_in_progress = False
        self._waiters = Waiters()

    def start_over(self) -> None:
        """In a forked child: a login in progress is the parent's."""
        self._is_in_progress, self._waiters = False, Waiters()

    def is_older_than(self, balancer: Balancer, seconds: float) -> bool:
        """Whether the client has a user, and has not logged in for that long."""
        return self.fetch is not None and balancer.loop.time() - self._fetched_at > seconds

    async def renew(self, balancer: Balancer, deadline: float | None) -> None:
        """Log in, or share the result of a login in progress if that succeeds. Raises RequestError."""
        if self.fetch is None:
            return
        loop, completed = balancer.loop, self._completed
        while self._is_in_progress:
            if deadline is not None and loop.time() >= deadline:
                if not balancer.is_ready:
                    raise balancer.timeout_error()
                raise balancer.expired("no member completed the login in time", was_sent=False)
            await self._waiters.wait(loop, deadline)
            if self._completed != completed:
                return
        self._is_in_progress = True
        try:
            self.token = await self.fetch(deadline)
            self.is_first_due, self._fetched_at = False, loop.time()
            self._completed += 1
        finally:
            self._is_in_progress = False
            self._waiters.wake_all()

    def may_recover(self, text: str, attempts: Attempts) -> bool:
        """Whether a call with this error may succeed with a new token or, with a certificate, on a plain retry."""
        if attempts.logins >= _REFUSALS_MAX:
            return False
        text = _UNTRANSLATED.get(text, text)
        if self.fetch is None:
            return text == OLD_USERS and not self.token
        return text in (BAD_TOKEN, OLD_USERS, NO_USER)

    async def recover(
        self, balancer: Balancer, text: str, token: str, attempts: Attempts, deadline: float | None
    ) -> None:
        """Return when a call that was refused with this `token` should be sent again. Raises RequestError."""
        if attempts.logins:
            # Users are changing constantly, or this member does not yet know the token that another member issued.
            await balancer.pause(RETRY_WAIT_S, deadline, text)
        attempts.logins += 1
        if token != self.token:
            return  # another call has logged in since
        loop = balancer.loop
        is_unknown = _UNTRANSLATED.get(text, text) == BAD_TOKEN
        may_still_spread = is_unknown and loop.time() - self._replaced_at < TOKEN_SPREADS_S
        if not may_still_spread or attempts.logins == _REFUSALS_MAX // 2:
            await self.renew(balancer, deadline)
            self._replaced_at = loop.time()
