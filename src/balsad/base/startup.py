"""Shortens the start of the command-line tools, which is mostly spent on imports."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def importing() -> Iterator[None]:
    """Pause the garbage collector for a block of imports, which make many objects and no garbage."""
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_collecting:
            # This moves all objects to the oldest generation. The next two collections would otherwise visit them.
            gc.freeze()
            gc.unfreeze()
            gc.enable()
