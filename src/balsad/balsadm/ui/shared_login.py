"""Logins to a `balsadm ui` that other machines can reach. It serves keys only while etcd's authentication is on.

Without authentication, etcd accepts any name and any token. So before each page, the operator's client asks for the
status of authentication, which older releases tell only to root. The response has the revision of the users and roles.
Only if that has changed is the visitor's password checked again, so a valid session causes no denied request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.ui.visitor import Visitor
from balsad.client import Client
from balsad.errors import AuthFailedError, PermissionDeniedError


class SharedLogin:
    """`make_visitor` takes a name and a password, and returns a visitor whose client has not logged in yet."""

    def __init__(
        self, operator: Client, address: str, timeout_s: float, make_visitor: Callable[[str, str], Awaitable[Visitor]]
    ) -> None:
        self._operator: Client | None = operator
        """None once etcd has rejected its credentials."""
        self._address = address
        self._timeout_s = timeout_s
        self._make_visitor = make_visitor
        self._auth_revision = 0
        """The latest one that was seen."""

    async def require_users(self) -> None:
        """Raises Problem while authentication is off, and RequestError."""
        assert self._operator is not None, "it is called at the start"
        if not await self._is_enabled(self._operator):
            raise self._refusal()

    async def log_in(self, user: str, password: str) -> Visitor | None:
        """None if etcd rejects the password. Raises Problem while authentication is off, and RequestError."""
        if not user or not password:
            return None
        visitor = await self._make_visitor(user, password)
        visitor.auth_revision = self._auth_revision
        try:
            if not (await visitor.client.connect()).channel.token:
                raise self._refusal()
        except BaseException as error:
            await visitor.client.close()
            if isinstance(error, AuthFailedError):
                return None
            raise
        return visitor

    async def is_valid(self, visitor: Visitor) -> bool:
        """False without authentication, and once the user was deleted or its password changed. Raises RequestError."""
        if self._operator is not None:
            try:
                is_enabled = await self._is_enabled(self._operator)
            except (AuthFailedError, PermissionDeniedError):
                self._operator = None
            else:
                return is_enabled and await self._has_same_password(visitor)
        # The operator's own password or roles have changed. A denial also shows that authentication is on.
        try:
            return await self._is_enabled(visitor.client) and await self._has_same_password(visitor)
        except AuthFailedError:
            return False
        except PermissionDeniedError:
            visitor.close()  # Its permissions may have changed.
            return True

    async def _is_enabled(self, client: Client) -> bool:
        status = await client.auth.status(timeout=self._timeout_s)
        self._auth_revision = status.authRevision
        return status.enabled

    async def _has_same_password(self, visitor: Visitor) -> bool:
        revision = self._auth_revision
        if visitor.auth_revision != revision:
            try:
                await visitor.client.connect()
            except AuthFailedError:
                return False
            visitor.note_auth_revision(revision)
        return bool(visitor.client.channel.token)

    def _refusal(self) -> Problem:
        return Problem("ui-no-users", code=REFUSED, address=self._address)
