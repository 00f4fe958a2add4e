"""Blocking forms of the asynchronous client's methods, for `balsad.client.sync`.

    class KV(Part[_kv.KV]):
        get = blocking(_kv.KV.get)

`client.kv.get` takes the arguments of the asynchronous method and returns its result. Each signature and docstring is
written only once, on the asynchronous method: type checkers and editors follow `ParamSpec`, and `help()` follows
`__wrapped__`. `ParamSpec` can neither add an argument nor replace a type, so a few methods are written out in `sync`:
those that take a `timeout` in place of asyncio's own, and those that take or return another part of the client.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Callable, Coroutine
from functools import update_wrapper
from typing import TYPE_CHECKING, Any, Concatenate, Final, Generic, ParamSpec, Self, TypeVar

from balsad.client.closing import ClosingAsyncIterator, ClosingIterator

if TYPE_CHECKING:
    from balsad.client.blocking import Runner

P = ParamSpec("P")
T = TypeVar("T")
Inner = TypeVar("Inner")
F = TypeVar("F", bound=Callable[..., object])

TIMEOUT: Final = "\n\nAfter `timeout` seconds it raises CallTimeoutError."


class Part(Generic[Inner]):
    """A part of the client, such as `client.kv`. `_inner` is the asynchronous one."""

    def __init__(self, runner: Runner, inner: Inner) -> None:
        self._runner = runner
        self._inner = inner

    def _run(self, method: Callable[..., Coroutine[Any, Any, T]], args: Any, options: Any) -> T:
        return self._runner.run(method(self._inner, *args, **options))


class Block(Part[Inner]):
    """A part for a `with` block."""

    def __enter__(self) -> Self:
        inner: Any = self._inner
        self._runner.run(inner.__aenter__())
        return self

    def __exit__(self, *exc: object) -> None:
        inner: Any = self._inner
        self._runner.run(inner.__aexit__(*exc))


def blocking(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    """A method that blocks until the asynchronous one returns."""

    def call(self: Part[Any], /, *args: P.args, **options: P.kwargs) -> T:
        return self._run(method, args, options)

    return _shown_as(method, call)


def advancing(method: Callable[[Any], Coroutine[Any, Any, T]]) -> Callable[[Any], T]:
    """Build `__next__` from `__anext__`."""

    def call(self: Part[Any], /) -> T:
        try:
            return self._run(method, (), {})
        except StopAsyncIteration:
            raise StopIteration from None

    return call


def iterating(
    method: Callable[Concatenate[Any, P], AsyncIterator[T]],
) -> Callable[Concatenate[Any, P], ClosingIterator[T]]:
    """A method that returns an iterator in place of an asynchronous one. A watch has begun when it returns."""

    def call(self: Part[Any], /, *args: P.args, **options: P.kwargs) -> ClosingIterator[T]:
        source = self._runner.call(method, self._inner, *args, **options)
        if isinstance(source, ClosingAsyncIterator):
            self._runner.run(source.__aenter__())
        return ClosingIterator(self._runner.iterate(source))

    signature = inspect.signature(method)
    returns = signature.return_annotation.replace("AsyncIterator", "Iterator")
    setattr(call, "__signature__", signature.replace(return_annotation=returns))  # noqa: B010
    return _shown_as(method, call)


def in_loop(method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """A method that does not wait but modifies state of the client's thread, and therefore runs there."""

    def call(self: Part[Any], /, *args: P.args, **options: P.kwargs) -> T:
        return self._runner.call(method, self._inner, *args, **options)

    return _shown_as(method, call)


def making(
    kind: Callable[[Runner, Any], T], method: Callable[Concatenate[Any, P], Any]
) -> Callable[Concatenate[Any, P], T]:
    """A method that returns a part of the client, of class `kind` here."""

    def call(self: Part[Any], /, *args: P.args, **options: P.kwargs) -> T:
        return kind(self._runner, self._runner.call(method, self._inner, *args, **options))

    return _shown_as(method, call)


def documented_as(source: object, more: str = "") -> Callable[[F], F]:
    """Give an explicitly defined function the docstring of its asynchronous form, followed by `more`."""

    def decorate(function: F) -> F:
        function.__doc__ = without_await(source) + more
        return function

    return decorate


def without_await(source: object) -> str:
    """The docstring of an asynchronous object, with its examples rewritten without asyncio."""
    text = inspect.getdoc(source) or ""
    return text.replace("async with", "with").replace("async for", "for").replace("await ", "")


def _shown_as(method: Callable[..., object], call: F) -> F:
    update_wrapper(call, method)
    call.__doc__ = without_await(method)
    return call
