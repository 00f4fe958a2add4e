"""The watch benchmark counts each event once, however frames and reads split the stream."""

from __future__ import annotations

import random

import pytest

from bench.loads.connection import DATA, frame
from bench.loads.watch_load import VALUE, count_marks


def framed(payload: bytes, sizes: list[int]) -> bytes:
    """The payload in DATA frames of these sizes, the last of which takes the rest."""
    frames, pos = b"", 0
    for size in sizes:
        frames += frame(DATA, 0, 1, payload[pos : pos + size])
        pos += size
    return frames + frame(DATA, 0, 1, payload[pos:])


def count_in_pieces(pieces: list[bytes]) -> int:
    total, tail = 0, b""
    for piece in pieces:
        marks, tail = count_marks(tail + piece)
        total += marks
    return total


@pytest.mark.parametrize("cut", range(1, len(VALUE)))
def test_a_mark_that_a_frame_or_a_read_cuts_is_counted_once(cut: int) -> None:
    data = framed(VALUE * 3, [len(VALUE) + cut])
    assert count_in_pieces([data]) == 3
    for at in range(1, len(data)):
        assert count_in_pieces([data[:at], data[at:]]) == 3


def test_marks_of_many_frames_and_reads() -> None:
    rnd = random.Random(7)
    data = framed(b"".join(b"\x0a\x3b" + VALUE for _ in range(400)), [rnd.randint(20, 400) for _ in range(300)])
    cuts = sorted(rnd.sample(range(len(data)), 700))
    pieces = [data[start:end] for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True)]
    assert count_in_pieces(pieces) == count_in_pieces([data]) == 400
