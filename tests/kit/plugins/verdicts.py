"""Finds a failed assertion among the exceptions that led to another exception."""

import pytest


def exception_chain(error):
    """`error` with its causes, contexts and group members, including those that `raise ... from` hides."""
    found, pending = {}, [error]
    while pending:
        current = pending.pop()
        if current is not None and id(current) not in found:
            found[id(current)] = current
            pending += [current.__cause__, current.__context__]
            if isinstance(current, BaseExceptionGroup):
                pending += current.exceptions
    return list(found.values())


def contains_verdict(error):
    """Whether a failed assertion or `pytest.fail` is in the chain of `error`."""
    return any(isinstance(linked, AssertionError | pytest.fail.Exception) for linked in exception_chain(error))
