"""Search for a linear order of operations, after Wing and Gong, with a cache.

An operation takes effect at one moment between its call and its return. So it may come next
if no other remaining one returned before it was called. An operation that never returned may
come at any time after its call, or never. Two orders of the same operations that lead to the
same state continue alike, so only the first is followed.

    put 1 [0..3]   put 2 [1..2]   get 1 [4..5]      put 2, put 1, get 1
    put 1 [0..1]   put 2 [2..3]   get 1 [4..5]      none

Operations whose order is known, as etcd's responses have revisions, have a rank and are only tried in that order.

Source: Wing, Gong, "Testing and Verifying Concurrent Objects" (1993); Lowe, "Testing for Linearizability" (2017).
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final, Generic, TypeVar

O = TypeVar("O")  # noqa: E741
S = TypeVar("S", bound=Hashable)

NEVER: Final = float("inf")
STEPS_MAX: Final = 300_000


@dataclass(slots=True, frozen=True)
class Item(Generic[O]):
    """One operation. Without a rank it may take its effect between any two others."""

    operation: O
    invoked: float
    returned: float = NEVER
    rank: int | None = None
    must_be: bool = True  # False: it may never have taken effect


@dataclass(slots=True)
class Verdict(Generic[O]):
    """`order` is a valid linearization.

    If there is none, `stuck` is the operation that could not be placed after those before it.
    """

    is_linearizable: bool
    order: list[tuple[Item[O], Hashable]] = field(default_factory=list)  # each with the state after it
    stuck: Item[O] | None = None
    gave_up: bool = False


Step = Callable[[S, O, int | None], Iterable[S]]
"""(state, operation, rank of what must follow) -> every possible next state; none if the operation cannot come next."""


def search(items: list[Item[O]], initial: S, step: Step[S, O], *, steps_max: int = STEPS_MAX) -> Verdict[O]:
    """Find an order. `steps_max` bounds how long a history without one is searched."""
    ranked = sorted((item for item in items if item.rank is not None), key=_by_rank)
    free = sorted((item for item in items if item.rank is None), key=_by_call)
    # For each position, the earliest return among the ranked operations from there on.
    returns = [NEVER] * (len(ranked) + 1)
    for at in range(len(ranked) - 1, -1, -1):
        returns[at] = min(returns[at + 1], ranked[at].returned)
    # `free` has the operations without a rank. Bit i of the mask says that `free[i]` must be in the order.
    required_mask = sum(1 << at for at, item in enumerate(free) if item.must_be)
    certain = [(at, item) for at, item in enumerate(free) if item.must_be]
    # Newest first: an operation that was pending for long usually had no effect.
    optional = [(at, item) for at, item in enumerate(free) if not item.must_be][::-1]

    def successors(place: int, used: int, state: S) -> Iterator[tuple[int, int, S, Item[O]]]:
        """The operations that can come next, each after the `place`, `used` and state that it leads to.

        `place` is the number of ranked operations in the order so far; bit i of `used` says that `free[i]` is in it.
        """
        # No operation that was invoked after the earliest return of a remaining one can come next.
        deadline = returns[place]
        for at, item in enumerate(free):
            if not used >> at & 1 and item.returned < deadline:
                deadline = item.returned
        next_rank = ranked[place].rank if place < len(ranked) else None
        if place < len(ranked) and ranked[place].invoked <= deadline:
            item = ranked[place]
            for after in step(state, item.operation, next_rank):
                yield place + 1, used, after, item
        for at, item in certain:
            if item.invoked > deadline:
                break
            if not used >> at & 1:
                for after in step(state, item.operation, next_rank):
                    yield place, used | 1 << at, after, item
        # Try optional operations last, as they are usually not needed; among them, first those that help the next one.
        later: list[tuple[int, int, S, Item[O]]] = []
        for at, item in optional:
            if item.invoked > deadline or used >> at & 1:
                continue
            for after in step(state, item.operation, next_rank):
                if after == state and item.returned == NEVER:
                    # It has no effect here, and n such operations would give 2**n paths to the same state.
                    continue
                successor = place, used | 1 << at, after, item
                if place == len(ranked) or any(True for _ in step(after, ranked[place].operation, None)):
                    yield successor
                else:
                    later.append(successor)
        yield from later

    # Depth first. `order` is the path to the top of `stack`; `farthest` is the most ranked operations on any path.
    seen: set[tuple[int, int, S]] = {(0, 0, initial)}
    stack = [successors(0, 0, initial)]
    order: list[tuple[Item[O], Hashable]] = []
    farthest = 0
    place = used = 0
    steps = 0
    if not ranked and not required_mask:
        return Verdict(True)
    while stack:
        successor = next(stack[-1], None)
        if successor is None:
            stack.pop()
            if order:
                order.pop()
            continue
        place, used, state, item = successor
        key = (place, used, state)
        if key in seen:
            continue
        steps += 1
        if steps > steps_max:
            return Verdict(False, stuck=ranked[farthest] if farthest < len(ranked) else None, gave_up=True)
        seen.add(key)
        order.append((item, state))
        farthest = max(farthest, place)
        if place == len(ranked) and used & required_mask == required_mask:
            return Verdict(True, order)
        stack.append(successors(place, used, state))
    if farthest < len(ranked):
        return Verdict(False, stuck=ranked[farthest])
    return Verdict(False, stuck=next((item for at, item in enumerate(free) if item.must_be), None))


def _by_rank(item: Item[O]) -> tuple[int, float]:
    assert item.rank is not None
    return item.rank, item.invoked


def _by_call(item: Item[O]) -> float:
    return item.invoked
