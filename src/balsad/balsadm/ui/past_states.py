"""Opens earlier states of the keys, named as for `--at`, and keeps their db files open while they are being viewed.

A *state* is the keys at one revision. The parameter `when` names one, but a name such as `2h` means another state at
each request. So each state also gets a *stable name*, which the links of a page use. Only stable names hit the cache:

    requested            stable name
    backup:latest        backup:20270105T120000Z@4711     resolved again for every request
    2h, or a revision    4711                             if the running cluster still has it, which needs no file
                         backup:20270105T120000Z@4711     otherwise
    file:snap.db         file:/srv/snap.db                opened again if the file has changed

The *source* is the part before the `@`. A db file also has the history, so it serves earlier revisions of its source.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.opening.data_dir import member_around, member_dir
from balsad.balsadm.history.opening.points import BACKUP, FILE, state_in, time_of_stored
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.texts import Note
from balsad.balsadm.ui.visit import OpenedState, split_point
from balsad.client import Client

T = TypeVar("T")
IDLE_S: Final = 600.0
"""How long a file stays open after its last use; reopening a backup means fetching it again."""
FILES_MAX: Final = 2


@dataclass(slots=True)
class _OpenFile:
    """A db file, and the states that were read from it."""

    stable_name: str
    state: FileState
    """The state that `stable_name` means."""
    notes: Sequence[Note]
    """The messages that say where the state is from, for the page."""
    resources: ExitStack
    """Closing it closes the file and all its states."""
    is_unchanged: Callable[[], bool]
    """Returns False once the source on disk differs from what was opened."""
    earlier_states: dict[int, FileState] = field(default_factory=dict)
    """By revision."""
    idle_timer: asyncio.TimerHandle | None = None
    """Closes the file after IDLE_S without use."""

    @property
    def source_name(self) -> str:
        """The stable name without a revision."""
        return split_point(self.stable_name)[0]

    def has_state(self, when: str) -> bool:
        """Whether `when` is the stable name, or an earlier revision of the same source."""
        if when == self.stable_name:
            return True
        source_name, revision = split_point(when)
        return source_name == self.source_name and revision is not None and revision <= self.state.revision


class PastStates:
    """A cache of open db files."""

    def __init__(self, context: Context, client: Client) -> None:
        self._context = context
        self._client = client
        self._files: list[_OpenFile] = []
        """The most recently used last."""
        self._lock = asyncio.Lock()

    async def open(self, when: str, about: bytes) -> OpenedState:
        """Open the state that `when` names; `about` is a key that will be read. Raises Problem."""
        # A fetched backup is cached even if the request was cancelled.
        return await asyncio.shield(self._open(when, about))

    async def _open(self, when: str, about: bytes) -> OpenedState:
        """Return the state from a cached file, or open it and cache its file. One request at a time does that."""
        if when.startswith(FILE) and when != FILE:
            when = FILE + os.path.abspath(when.removeprefix(FILE))
        async with self._lock:
            if (file := self._find_cached(when)) is not None:
                self._mark_used(file)
                return await self._select_state(file, when)
            opened = await asyncio.to_thread(self._open_uncached, when, about)
            if isinstance(opened, OpenedState):  # a state of the running cluster: there is no file to cache
                return opened
            self._mark_used(opened)
            notes = opened.notes
            # Later requests for this file have not asked for that time.
            opened.notes = [note for note in notes if note.text_id != "past.moment"]
            return OpenedState(opened.state, notes, opened.stable_name, opened.is_unchanged)

    def _find_cached(self, when: str) -> _OpenFile | None:
        """Close the files whose source has changed, and return the most recently used one that has the state `when`."""
        for file in self._files:
            if not file.is_unchanged():
                self._close_file(file)
        return next((file for file in reversed(self._files) if file.has_state(when)), None)

    async def _select_state(self, file: _OpenFile, when: str) -> OpenedState:
        """Return the file's own state, or the earlier revision that `when` names, which is opened once and kept."""
        _, revision = split_point(when)
        if revision is None or when == file.stable_name:
            return OpenedState(file.state, file.notes, when, file.is_unchanged)
        if revision not in file.earlier_states:
            file.earlier_states[revision] = await asyncio.to_thread(self._open_earlier, file, revision)
        return OpenedState(file.earlier_states[revision], file.notes, when, file.is_unchanged)

    def _open_earlier(self, file: _OpenFile, revision: int) -> FileState:
        """Open an earlier revision in an open file. Blocks."""
        state = file.resources.enter_context(closing(file.state.earlier(revision)))
        # A db file has no times, so the time of the revision is looked up in the backup target.
        if file.source_name.startswith(BACKUP):
            with closing(SilentContext(self._context)) as silent:
                try:
                    name = file.source_name.removeprefix(BACKUP)
                    state.time_s, state.period = time_of_stored(silent.sources, name, revision)
                except Problem as problem:
                    # A command would refuse this point. The UI still shows it, with the problem as its `defect`.
                    state.defect, state.time_s = problem, None
        return state

    def _open_uncached(self, when: str, about: bytes) -> _OpenFile | OpenedState:
        """Open a file, or a state of the running cluster, which needs none. Blocks.

        `state_in` is the code behind `--at`, and reports through a command's output. A `SilentContext` collects that
        output instead of printing it: its notes, and in `result['backup']` the backup that it has chosen.
        """
        is_unchanged = _change_detector(when)  # before the file is read, so that no change is missed
        with closing(SilentContext(self._context)) as silent, ExitStack() as resources:
            try:
                state = state_in(resources, silent.sources, when, about)
            except Problem as problem:
                if problem.facts.get("advice"):  # It is in the terminal's language, and speaks of a command.
                    problem.facts["advice"] = Note("ui.past.accept", {"point": problem.facts["command"]})
                raise
            # The silent context is about to close, so a live state must use the UI's own client.
            if isinstance(state, LiveState):
                return OpenedState(state.through(self._client), silent.output.notes, str(state.revision))
            assert isinstance(state, FileState)
            # Queries of the file block, so they run in a thread, one at a time.
            state.offload = partial(_run_in_thread, asyncio.Lock())
            stable_name = when if when.startswith(FILE) else f"{BACKUP}{silent.output.result['backup']}"
            # `pop_all` hands the open resources to the cache, so that this block does not close them.
            return _OpenFile(stable_name, state, silent.output.notes, resources.pop_all(), is_unchanged)
        raise AssertionError("neither context manager suppresses an error")

    def _mark_used(self, file: _OpenFile) -> None:
        """Keep a file open for IDLE_S from now, and close the least recently used one if there are too many."""
        if file.idle_timer is not None:
            file.idle_timer.cancel()
        file.idle_timer = asyncio.get_running_loop().call_later(IDLE_S, self._close_file, file)
        self._files = [*(other for other in self._files if other is not file), file]
        for evicted in self._files[:-FILES_MAX]:
            self._close_file(evicted)

    def _close_file(self, file: _OpenFile) -> None:
        self._files = [other for other in self._files if other is not file]
        file.resources.close()

    def close(self) -> None:
        for file in self._files:
            self._close_file(file)


async def _run_in_thread(lock: asyncio.Lock, query: Callable[[], T]) -> T:
    """Run `query` off the event loop, after the earlier queries that share `lock`."""
    async with lock:
        return await asyncio.to_thread(query)


def _change_detector(when: str) -> Callable[[], bool]:
    """Return a function that is true as long as the source is as it is now. A backup never changes."""
    if not when.startswith(FILE):
        return lambda: True
    path = split_point(when)[0].removeprefix(FILE)
    original = _fingerprint(path)
    return lambda: _fingerprint(path) == original


def _fingerprint(path: str) -> dict[Path, tuple[int, ...]]:
    """The inode, size and times of a file, or of all files of the data dir that it is or belongs to."""
    fingerprint: dict[Path, tuple[int, ...]] = {}
    with suppress(OSError, ValueError):  # opening the path reports this
        member = member_dir(path) or member_around(path)
        for file in [Path(path)] if member is None else Path(member).glob("*/*"):
            status = file.stat()
            fingerprint[file] = (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
    return fingerprint
