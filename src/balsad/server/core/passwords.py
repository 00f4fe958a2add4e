"""Requests with passwords, which are hashed or compared in a thread before an entry is proposed.

    Authenticate  --> linearize --> the hash of the user --compare--> token's prefix drawn --> the log --> token
                                         ^                                                      |
                                         +------- users or roles have changed meanwhile --------+
    UserAdd, UserChangePassword --> hash --> the log

Source: etcd server/etcdserver/v3_server.go (Authenticate, UserAdd, UserChangePassword).
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from balsad.errors import AuthFailedError, AuthNotEnabledError, Code, RequestError, TooManyRequestsError
from balsad.server.auth.passwords import PASSWORD_BYTES_MAX, SALT_BYTES, encode_hash, hash_password, matches, new_salt
from balsad.server.core.access import unless_refused
from balsad.server.proto import raft_internal_pb2

if TYPE_CHECKING:
    from balsad.server.auth.store import AuthStore
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Result
    from balsad.server.env.protocols import Random
    from balsad.server.proto import rpc_pb2
    from balsad.server.transport.call import Call

log = logging.getLogger(__name__)

T = TypeVar("T")

IN_FLIGHT_MAX: Final = 50_000
"""More than the budget for waiting requests admits; only requests whose clients have gone can reach it."""


class PasswordRequests:
    def __init__(
        self, auth: AuthStore, random: Random, proposals: Proposals, submit: Callable[[str, Call, Any], None]
    ) -> None:
        """`submit` proposes a request in the name of the call's user, by its field in an entry."""
        self._auth = auth
        self._random = random
        self._proposals = proposals
        self._submit = submit
        self._in_flight = 0
        # A separate pool: many logins must not delay the backend's commits.
        self._threads: ThreadPoolExecutor | None = None

    def stop(self) -> None:
        if self._threads is not None:
            self._threads.shutdown(wait=False, cancel_futures=True)

    # Logging in.

    def authenticate(self, call: Call, request: rpc_pb2.AuthenticateRequest) -> None:
        self._proposals.linearize(
            unless_refused(call, lambda: self._check(call, request.name, request.password.encode()))
        )

    def _check(self, call: Call, name: str, password: bytes) -> None:
        def checked(is_right: bool) -> None:
            if not is_right:
                log.info("invalid password", extra={"user-name": name})
                refuse(AuthFailedError())
                return
            login = raft_internal_pb2.InternalAuthenticateRequest(
                name=name, simple_token=self._auth.tokens.new_prefix(self._random.randrange)
            )
            self._proposals.propose("authenticate", login, applied)

        def applied(result: Result) -> None:
            if isinstance(result, RequestError):
                call.fail(result.code, result.text)
            elif self._auth.revision == revision:
                call.respond(result)
            else:
                log.info("revision when password checked became stale; retrying")
                self._check(call, name, password)

        def refuse(refusal: RequestError) -> None:
            if not isinstance(refusal, AuthNotEnabledError):
                log.warning("invalid authentication was requested", extra={"user": name, "error": refusal.text})
            call.fail(refusal.code, refusal.text)

        try:
            hashed, revision = self._auth.password_of(name)
        except RequestError as refusal:
            refuse(refusal)
            return
        self._in_thread(call, partial(matches, password, hashed), checked)

    # Setting a password.

    def add_user(self, call: Call, request: rpc_pb2.AuthUserAddRequest) -> None:
        if request.options.no_password:
            self._submit("auth_user_add", call, request)
        else:
            self._hash("auth_user_add", request, call)

    def change_password(self, call: Call, request: rpc_pb2.AuthUserChangePasswordRequest) -> None:
        if not request.password:
            self._submit("auth_user_change_password", call, request)
        else:
            self._hash("auth_user_change_password", request, call)

    def _hash(
        self, field: str, request: rpc_pb2.AuthUserAddRequest | rpc_pb2.AuthUserChangePasswordRequest, call: Call
    ) -> None:
        """Propose the request with the hash in place of the password."""

        def hashed(value: bytes) -> None:
            request.hashedPassword = encode_hash(value)
            request.password = ""
            self._submit(field, call, request)

        secret = request.password.encode()
        if len(secret) > PASSWORD_BYTES_MAX:
            # Like etcd, before the permission check. Source: x/crypto/bcrypt GenerateFromPassword.
            call.fail(Code.UNKNOWN, f"bcrypt: password length exceeds {PASSWORD_BYTES_MAX} bytes")
            return
        salt = new_salt(self._random.token_bytes(SALT_BYTES), self._auth.bcrypt_cost)
        self._in_thread(call, partial(hash_password, secret, salt), hashed)

    # The thread.

    def _in_thread(self, call: Call, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """Call `done` with the result of `work` if the call is still open; a refusal from `done` ends the call."""

        def finished(value: T | None) -> None:
            if call.closed or value is None:
                return
            try:
                done(value)
            except RequestError as refusal:
                call.fail(refusal.code, refusal.text)

        try:
            self.in_thread(lambda: None if call.closed else work(), finished)
        except TooManyRequestsError as refusal:
            call.fail(refusal.code, refusal.text)

    def in_thread(self, work: Callable[[], T], done: Callable[[T], None]) -> None:
        """Call `done` with the result of `work`.

        Raises TooManyRequestsError while too many passwords are being hashed.
        """
        if self._in_flight >= IN_FLIGHT_MAX:
            raise TooManyRequestsError
        if self._threads is None:
            self._threads = ThreadPoolExecutor(os.cpu_count(), thread_name_prefix="bcrypt")

        def finished(future: asyncio.Future[T]) -> None:
            self._in_flight -= 1
            if not future.cancelled():
                done(future.result())

        self._in_flight += 1
        asyncio.get_running_loop().run_in_executor(self._threads, work).add_done_callback(finished)
