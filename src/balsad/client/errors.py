"""Client errors. etcd's own errors have classes; all others carry the gRPC status that was received."""

from __future__ import annotations

import os
from functools import cache

from balsad import errors
from balsad.errors import Code, LeaseNotFoundError, RequestError, UnknownError, status_text


class RpcError(RequestError):
    """A gRPC status that is not one of etcd's own errors: `status` and `text`, with details in `reason` if known."""

    reason = ""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status

    def __reduce__(self) -> tuple[object, ...]:
        # Copying and pickling rebuild an exception from `Exception.args`, which lacks some arguments here.
        return type(self), (self.status, self.text), self.__dict__

    def __str__(self) -> str:
        return _with_reason(status_text(self.status, self.text), self.reason)


class CallTimeoutError(RequestError):
    """The call timed out; `reason` says what it was waiting for."""

    code = Code.DEADLINE_EXCEEDED
    message = "context deadline exceeded"
    endpoint = ""
    """An endpoint that could not be reached; `__cause__` says why."""
    reason = ""
    was_sent = False
    """The request reached a server, so a write may have been applied."""

    def __str__(self) -> str:
        return _with_reason(self.text, self.reason)


class ClientClosedError(RequestError):
    """The client was closed while a call was in progress, or before."""

    code = Code.CANCELED
    message = "context canceled"

    def __str__(self) -> str:
        return "the client is closed"


class LeaseExpiredError(LeaseNotFoundError):
    """A session's lease has expired, and its locks, leadership and keys are lost."""

    message = "mutex: session is expired"


class ClusterReplacedError(RequestError):
    """A watch cannot resume, because the cluster was restored from a backup, emptied or replaced by another one."""

    code = Code.FAILED_PRECONDITION
    message = "its history changed"

    def __str__(self) -> str:
        return f"the cluster was restored or replaced ({self.text}): read the keys again and start a new watch"


def is_passing(error: RequestError) -> bool:
    """Whether the error is transient: a timeout, no leader, or a lost connection."""
    return getattr(error, "status", error.code) in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)


def _with_reason(text: str, reason: str) -> str:
    return f"{text}: {reason}" if reason else text


def words_of(error: BaseException) -> str:
    """The text of an error; for an OS error, the operating system's text."""
    is_tls_error = hasattr(error, "library")  # its `errno` is OpenSSL's, not the operating system's
    if isinstance(error, OSError) and not is_tls_error and error.errno is not None and error.errno > 0:
        return os.strerror(error.errno).lower()
    return str(error) or type(error).__name__


@cache
def etcd_errors() -> dict[str, type[RequestError]]:
    """The classes of etcd's own errors, by their texts."""
    kinds = [kind for kind in vars(errors).values() if isinstance(kind, type) and issubclass(kind, RequestError)]
    return {kind.message: kind for kind in kinds if kind.message.startswith("etcdserver: ")}


def error_of(code: int, text: str) -> RequestError:
    """The exception for a gRPC status: the class of etcd's error with this text, or an RpcError."""
    kind = etcd_errors().get(text)
    if kind is not None:
        return kind()
    return RpcError(code, text)


def text_of_reason(reason: str) -> str:
    """The error text in a watch's cancel reason, which is either a formatted status or the bare text."""
    return reason.rpartition(" desc = ")[2]


def error_of_reason(reason: str) -> RequestError:
    """The exception for a watch's cancel reason."""
    kind = etcd_errors().get(text_of_reason(reason), UnknownError)
    return kind(reason)
