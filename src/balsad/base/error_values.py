"""Exceptions that are passed on as values.

A caught exception refers to the frames that it passed, and through them to their callers. If one of those keeps it in a
variable, that is a reference cycle, which holds every local variable of these frames until a garbage collection.
"""

from __future__ import annotations

from typing import TypeVar

ErrorT = TypeVar("ErrorT", bound=BaseException)


def without_frames(error: ErrorT) -> ErrorT:
    """The same exception without its traceback and causes, to be kept beyond its `except` block."""
    error.__traceback__ = error.__context__ = error.__cause__ = None
    return error
