"""Ranks the timings of two sizes by their ratio to the peer, and marks costs that grow faster than the input."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

SIZE_FACTOR: Final = 10
GROWTH_MAX: Final = 1.5 * SIZE_FACTOR
"""Sorting and processor caches explain a growth up to this."""
NOISE_S: Final = 0.02
"""Shorter times count as this one, so that noise does not lead the table."""


@dataclass(frozen=True, slots=True)
class Timing:
    name: str
    ours_s: float
    peer_s: float

    @property
    def ratio(self) -> float:
        return max(self.ours_s, NOISE_S) / max(self.peer_s, NOISE_S)


@dataclass(frozen=True, slots=True)
class Row:
    small: Timing
    large: Timing

    @property
    def is_superlinear(self) -> bool:
        return self.large.ours_s > GROWTH_MAX * max(self.small.ours_s, NOISE_S)


def rank(small: Sequence[Timing], large: Sequence[Timing]) -> list[Row]:
    """The worst ratio at the large size first."""
    rows = [Row(*pair) for pair in zip(small, large, strict=True)]
    return sorted(rows, key=lambda row: row.large.ratio, reverse=True)


def table(rows: Sequence[Row]) -> Iterator[str]:
    yield "| Call | Ratio, large | Ratio, small | CPU s, large | Peer's CPU s | Growth |"
    yield "|---|---|---|---|---|---|"
    for row in rows:
        large, growth = row.large, "faster than the input" if row.is_superlinear else ""
        figures = f"{large.ratio:.1f} | {row.small.ratio:.1f} | {large.ours_s:.2f} | {large.peer_s:.2f}"
        yield f"| {large.name} | {figures} | {growth} |"
