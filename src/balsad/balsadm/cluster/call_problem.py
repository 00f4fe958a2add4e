"""Converts a failed call of the client to a `Problem`, which says what was contacted, why it failed, and what to do."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem, Unreachable, UserWanted
from balsad.balsadm.cluster.probing import why_unreachable
from balsad.errors import RequestError

_USER_WANTED: Final = ("permission denied", "user name is empty", "user name not found", "auth: user not found")
"""Refusals of a client without a user. The last two mean that its certificate has a name that no user has."""
_LOGIN_FAILED: Final = "invalid user ID or password"


class UnreachableError(Unreachable):
    """No endpoint accepts connections."""


def problem_of_call(error: RequestError, asked: Sequence[str], user: str) -> Problem:
    """`asked` are the endpoints of the call. `user` is the name that was used, empty for none."""
    from balsad.client.errors import CallTimeoutError

    endpoints = ", ".join(asked)
    if isinstance(error, CallTimeoutError):
        cause = error.__cause__
        if cause is None:
            return Problem("no-answer", endpoints=endpoints)
        reason = why_unreachable(cause)
        if _is_our_certificate(reason):
            return Problem("unreachable", code=USAGE, endpoints=endpoints, reason=reason)
        return UnreachableError("unreachable", endpoints=endpoints, reason=reason)
    if not user and any(phrase in error.text for phrase in _USER_WANTED):
        return UserWanted(error.text)
    if "permission denied" in error.text:
        return Problem("not-permitted", code=USAGE, user=user, reason=error.text)
    if _LOGIN_FAILED in error.text:
        return Problem("wrong-password", code=USAGE, user=user, reason=error.text)
    return Problem("refused", endpoints=endpoints, reason=error.text)


def _is_our_certificate(reason: str) -> bool:
    """Whether the server refuses the certificate it was shown, or shows one whose authority we do not know."""
    return "certificate" in reason and ("remote error" in reason or "unknown authority" in reason)
