"""Generators that are also context managers, so that a watch begins and ends with its block."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine, Generator
from typing import Any, Self, TypeVar

T = TypeVar("T")


class ClosingAsyncIterator(AsyncGenerator[T, None]):
    """An iterator that ends with `aclose`, at the end of its `async with` block, or when the program drops it.

    The block is entered only after `begin`, from which on the iterator misses no write.
    """

    def __init__(self, source: AsyncGenerator[T, None], begin: Callable[[], Awaitable[None]]) -> None:
        self._source = source
        self._begin: Callable[[], Awaitable[None]] | None = begin

    def __anext__(self) -> Coroutine[Any, Any, T]:
        self._begin = None
        return self._source.__anext__()

    def asend(self, value: None, /) -> Coroutine[Any, Any, T]:
        return self.__anext__()

    def athrow(self, *error: Any) -> Coroutine[Any, Any, T]:
        return self._source.athrow(*error)

    def aclose(self) -> Coroutine[Any, Any, None]:
        self._begin = None  # it refers to the watch, which ends with its last reference
        return self._source.aclose()

    async def __aenter__(self) -> Self:
        begin, self._begin = self._begin, None
        if begin is not None:
            await begin()
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.aclose()


class ClosingIterator(Generator[T, None, None]):
    """An iterator that ends with `close`, at the end of its `with` block, or when the program drops it."""

    def __init__(self, source: Generator[T, None, None]) -> None:
        self._source = source

    def send(self, value: None, /) -> T:
        return self._source.send(value)

    def throw(self, *error: Any) -> T:
        return self._source.throw(*error)

    def close(self) -> None:
        self._source.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()
