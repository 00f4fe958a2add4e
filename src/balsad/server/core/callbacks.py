"""Adapters between callbacks and coroutines."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Callable
from typing import TypeVar

from balsad.errors import RequestError

T = TypeVar("T")


async def await_callback(ask: Callable[[Callable[[T], None]], object]) -> T:
    """Await the value with which `ask` calls back. If the caller is cancelled meanwhile, the value is dropped."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    ask(lambda value: None if future.done() else future.set_result(value))
    return await future


async def await_outcome(ask: Callable[[Callable[[RequestError | None], None]], object]) -> None:
    """Wait until `ask` calls back. Raises: the RequestError with which it does so."""
    error: RequestError | None = await await_callback(ask)
    if error is not None:
        # A copy: the callback's error may be shared, or referred to by a frame of the new traceback.
        raise copy.copy(error)
