"""Errors of calls: four gRPC codes have a class of their own, all others are an `RpcError`."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from balsad.errors import RequestError

# Programs catch `grpc.RpcError`. Where grpcio is installed, this `RpcError` subclasses it; nothing else needs it.
try:
    _grpc: Any = importlib.import_module("grpc")
except ImportError:
    _grpc = None
_Base: Any = Exception if _grpc is None else _grpc.RpcError


class Etcd3Exception(Exception):
    pass


class WatchTimedOut(Etcd3Exception):
    pass


class InternalServerError(Etcd3Exception):
    pass


class ConnectionFailedError(Etcd3Exception):
    def __str__(self) -> str:
        return "etcd connection failed"


class ConnectionTimeoutError(Etcd3Exception):
    def __str__(self) -> str:
        return "etcd connection timeout"


class PreconditionFailedError(Etcd3Exception):
    pass


class RevisionCompactedError(Etcd3Exception):
    def __init__(self, compacted_revision: int) -> None:
        super().__init__(compacted_revision)
        self.compacted_revision = compacted_revision


class RpcError(_Base):  # type: ignore[misc]
    """Any other error; `code()` is grpc's StatusCode where grpcio is installed, else the number."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self._status = status
        self._text = text

    def code(self) -> Any:
        if _grpc is None:
            return self._status
        return next(
            (status_code for status_code in _grpc.StatusCode if status_code.value[0] == self._status), self._status
        )

    def details(self) -> str:
        return self._text


_BY_CODE: Final[dict[int, type[Etcd3Exception]]] = {
    4: ConnectionTimeoutError,  # DEADLINE_EXCEEDED
    9: PreconditionFailedError,  # FAILED_PRECONDITION
    13: InternalServerError,  # INTERNAL
    14: ConnectionFailedError,  # UNAVAILABLE
}
_AS_GRPC: Final = {status: type(kind.__name__, (RpcError, kind), {}) for status, kind in _BY_CODE.items()}
"""For the calls whose errors python-etcd3 leaves as grpcio raised them. Handlers of either kind catch these."""


def translated(error: RequestError, *, as_grpc: bool = False) -> Exception:
    """An error of balsad's client as python-etcd3 raises it. `as_grpc`: it is an `RpcError` in any case."""
    status = int(getattr(error, "status", error.code))
    if as_grpc:
        raw: Exception = _AS_GRPC.get(status, RpcError)(status, str(error))
        return raw
    kind = _BY_CODE.get(status)
    return kind(str(error)) if kind is not None else RpcError(status, str(error))


@contextmanager
def translating(*, as_grpc: bool = False) -> Iterator[None]:
    """Raise python-etcd3's exceptions for what the block raises."""
    try:
        yield
    except RequestError as error:
        raise translated(error, as_grpc=as_grpc) from error
    except _Base as error:
        # A program may have replaced our stub with one from grpcio.
        code = getattr(error, "code", None)
        status = getattr(code(), "value", None) if callable(code) else None
        kind = _BY_CODE.get(status[0]) if isinstance(status, tuple) else None
        if kind is None:
            raise
        raise kind(str(error)) from error
