"""Fixed sizes and times of a server's HTTP/1.1 connection."""

from typing import Final

OUT_PIECES_MAX: Final = 64
"""Pieces of output that may gather during a read before they are written."""
REQUESTS_PER_ITERATION_MAX: Final = 64
"""Pipelined requests that are served before the connection yields to the event loop."""
PIECE_BYTES: Final = 16 << 10
"""Bytes read of a chunked body before the time is checked: it may have thousands of chunks."""
# Bytes read ahead of pipelined requests.
AHEAD_BYTES_MAX: Final = 64 * 1024
SMALL_HEAD_BYTES: Final = 2048
"""Request heads up to this size are not charged to the budget."""
HALF_CLOSED_S: Final = 1.0
"""Time for a response after the client has ended its side. It may be gone; Go's net/http gives it up at once."""

ENDLESS: Final = 1 << 62
"""The size limit of a body that has none."""
