"""`VerifiedState`: the only source from which old keys are written to a cluster."""

from __future__ import annotations

from dataclasses import dataclass

from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.state import State
from balsad.balsadm.history.writing.copies import Copy


@dataclass(frozen=True, slots=True)
class VerifiedState:
    """A state without defects, and its time. Only `verified` creates one."""

    state: State
    time_s: float | None
    """When it was last known to be current; None if that is not recorded."""


async def verified(state: State) -> VerifiedState:
    """Raises Problem if a file or the log beside it is damaged."""
    if isinstance(state, FileState):
        await state.run(state.verify)
    # Any other class, such as a wrapper, could hide a defect or the time.
    assert isinstance(state, LiveState | FileState | Copy), f"{type(state).__name__} cannot be verified"
    return VerifiedState(state, None if isinstance(state, Copy) else state.time_s)
