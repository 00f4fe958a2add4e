"""Data for the pages of `balsadm ui` that only balsadm has. Blocking work runs in threads.

Past                 earlier states, named as for `--at`; files remain open while they are being viewed
ClusterDataSource    also findings, backups and stored changes
ClusterSamples       the last hour of each member, and the guard's seven days
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Final, Generic, TypeVar

from balsad.balsadm.backup.protection.health import best_health, cluster_revision
from balsad.balsadm.backup.protection.periods import range_note
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.raft_traffic import in_doubt, refine_verdicts
from balsad.balsadm.doctor.health import examine
from balsad.balsadm.guard.action_log import recent_entries
from balsad.balsadm.guard.messages import entry_lines
from balsad.balsadm.history.file import FileState
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.points import BACKUP, FILE, state_in, time_of_stored, with_stored
from balsad.balsadm.history.state import Version
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.performance.points import Point, points_of
from balsad.balsadm.performance.sampler import Sampler
from balsad.balsadm.performance.samples import INTERVAL_S
from balsad.balsadm.performance.store import open_store, store_path
from balsad.balsadm.texts import Note, Texts
from balsad.balsadm.ui.feed import KeyChange
from balsad.balsadm.ui.samples import SAMPLES
from balsad.balsadm.ui.stored_changes import latest_changes
from balsad.balsadm.ui.visit import Checked, Kept, Opened
from balsad.client import Client

T = TypeVar("T")
FINDINGS_S: Final = 30.0
PATIENCE_S: Final = 1.5
OLD_S: Final = 90.0
"""The age at which a response is no longer shown."""
ENTRIES_SHOWN: Final = 20
BACKUPS_S: Final = 15.0
IDLE_S: Final = 600.0
"""How long a file stays open after its last use; reopening a backup means fetching it again."""
FILES_MAX: Final = 2


async def _in_thread(lock: asyncio.Lock, query: Callable[[], T]) -> T:
    async with lock:
        return await asyncio.to_thread(query)


@dataclass(slots=True)
class _File:
    """A db file, its states by the revision that was asked for (0: its newest), and what closes it."""

    place: str
    """Its stable name: `backup:ID` or `file:PATH`."""
    asked: str
    """The name that it was asked for by, if that always means the same state."""
    notes: Sequence[Note]
    stack: ExitStack
    states: dict[int, FileState]
    timer: asyncio.TimerHandle | None = None

    def revision_of(self, when: str) -> int | None:
        """The revision in this file that `when` means: 0 for the one it was opened for, None if it has none."""
        if when in (self.place, self.asked):
            return 0
        name, revision = _split(when)
        is_own = name in (self.asked, _split(self.place)[0])
        # Revisions after the one that the file was opened for are not searched.
        return revision if is_own and 0 < revision <= self.states[0].revision else None


def _split(when: str) -> tuple[str, int]:
    """`backup:ID@REVISION`; 0 where none is named."""
    name, _, number = when.rpartition("@")
    return (name, int(number)) if name.startswith((BACKUP, FILE)) and number.isdecimal() else (when, 0)


class Past:
    """The open files, with the most recently used last."""

    def __init__(self, context: Context, client: Client) -> None:
        self._context = context
        self._client = client
        self._files: list[_File] = []
        self._opening = asyncio.Lock()

    async def open(self, when: str, about: bytes) -> Opened:
        """A state by the grammar of `--at`. Raises Problem."""
        # A fetched backup is cached even if the request was cancelled.
        return await asyncio.shield(self._open(when, about))

    async def _open(self, when: str, about: bytes) -> Opened:
        async with self._opening:
            file = next((cached for cached in reversed(self._files) if cached.revision_of(when) is not None), None)
            if file is None:
                opened, stack = await asyncio.to_thread(self._open_now, when, about)
                if not isinstance(opened.state, FileState):
                    stack.close()
                    assert isinstance(opened.state, LiveState)
                    return Opened(opened.state.through(self._client), opened.notes, str(opened.state.revision))
                opened.state.offload = partial(_in_thread, asyncio.Lock())
                # `latest` and a relative time mean another state at the next request.
                is_fixed = when.isdecimal() or (
                    when.startswith((BACKUP, FILE)) and when not in (BACKUP, f"{BACKUP}latest")
                )
                file = _File(opened.when, when if is_fixed else opened.when, opened.notes, stack, {0: opened.state})
            self._use(file)
            revision = file.revision_of(when) or 0
            place = f"{_split(file.place)[0]}@{revision}" if revision else file.place
            if revision not in file.states:
                file.states[revision] = await asyncio.to_thread(self._open_earlier, file, revision)
            return Opened(file.states[revision], file.notes, place)

    def _open_earlier(self, file: _File, revision: int) -> FileState:
        state = file.stack.enter_context(closing(file.states[0].earlier(revision)))
        if file.place.startswith(BACKUP):
            with closing(SilentContext(self._context)) as silent:
                try:
                    state.time_s = time_of_stored(silent.sources, _split(file.place)[0].removeprefix(BACKUP), revision)
                except Problem as problem:  # the command would refuse this point, but it can be viewed
                    state.defect = problem
        return state

    def _open_now(self, when: str, about: bytes) -> tuple[Opened, ExitStack]:
        with closing(SilentContext(self._context)) as silent, ExitStack() as files:
            state = state_in(files, silent.sources, when, about)
            place = (
                f"{BACKUP}{silent.output.result['backup']}" if "backup" in silent.output.result else FILE + state.source
            )
            if "@" not in place and _split(when)[1]:
                place += f"@{state.revision}"
            return Opened(state, silent.output.notes, place), files.pop_all()
        raise AssertionError("a state or an error")

    def _use(self, file: _File) -> None:
        """Keep a file open for IDLE_S from now, evicting the least recently used one."""
        if file.timer is not None:
            file.timer.cancel()
        file.timer = asyncio.get_running_loop().call_later(IDLE_S, self._drop, file)
        self._files = [*(other for other in self._files if other is not file), file]
        for old in self._files[:-FILES_MAX]:
            self._drop(old)

    def _drop(self, file: _File) -> None:
        self._files = [other for other in self._files if other is not file]
        file.stack.close()

    def close(self) -> None:
        for file in self._files:
            self._drop(file)


class _SlowResult(Generic[T]):
    """A slow result, computed in a thread and cached for `max_age_s`."""

    def __init__(self, make: Callable[[], T], max_age_s: float) -> None:
        self._compute, self._max_age_s = make, max_age_s
        self._pending: asyncio.Future[T] | None = None
        self._finished: asyncio.Future[T] | None = None
        self._finished_at = 0.0

    async def get(self) -> T | None:
        """The last result or its error, while a newer one is computed. None if the first one is not ready yet."""
        age_s = time.monotonic() - self._finished_at
        if self._pending is None and (self._finished is None or age_s > self._max_age_s):
            self._pending = asyncio.ensure_future(asyncio.to_thread(self._compute))
            self._pending.add_done_callback(self._on_done)
        if age_s > OLD_S:
            self._finished = None
        if self._pending is not None and (self._finished is None or self._finished.exception()):
            await asyncio.wait([self._pending], timeout=PATIENCE_S)
        return None if self._finished is None else self._finished.result()

    def _on_done(self, future: asyncio.Future[T]) -> None:
        self._pending, self._finished, self._finished_at = None, future, time.monotonic()
        if not future.cancelled():
            future.exception()  # or asyncio logs an error that no page asked for


class ClusterDataSource(Past):
    """A `visit.DataSource`."""

    def __init__(self, context: Context, client: Client) -> None:
        super().__init__(context, client)
        self._findings, self._standing = _SlowResult(self._find, FINDINGS_S), ""
        self._backups = _SlowResult(self._list_backups, BACKUPS_S)
        self._changes: tuple[bytes, _SlowResult[Sequence[KeyChange]]] | None = None

    async def findings(self, standing: str = "") -> Checked | None:
        if standing and standing != self._standing:
            self._findings, self._standing = _SlowResult(self._find, FINDINGS_S), standing
        return await self._findings.get()

    async def refine_health(self, members: Sequence[MemberStatus]) -> None:
        if in_doubt(members):
            await asyncio.to_thread(refine_verdicts, members, page_tls(self._context.session.connection))

    async def stored_changes(self, prefix: bytes) -> Sequence[KeyChange]:
        kept = await self.backups()
        if kept is None or kept.reach is None:
            return ()
        if self._changes is None or self._changes[0] != prefix:
            self._changes = prefix, _SlowResult(lambda: self._read_changes(prefix), BACKUPS_S)
        return await self._changes[1].get() or ()

    def _read_changes(self, prefix: bytes) -> Sequence[KeyChange]:
        with closing(SilentContext(self._context)) as silent:
            return latest_changes(silent, prefix)

    async def backups(self) -> Kept | None:
        return await self._backups.get()

    def _find(self) -> Checked:
        with closing(SilentContext(self._context)) as silent:
            report = examine(silent)
            silent.output.report(*report.findings)  # completes the remedies with this cluster's flags
        unread = [(entry.source, entry.about, entry.reason) for entry in report.facts.unread]
        causes = [finding for finding in silent.output.findings if "cause" not in finding]
        symptoms = [finding for finding in silent.output.findings if "cause" in finding]
        return Checked(causes, unread, self._did(), symptoms, report.failure)

    def _did(self) -> Callable[[Texts], Sequence[str]]:
        try:
            entries = recent_entries(self._context, ENTRIES_SHOWN)
        except Problem:
            return lambda _: ()  # the backups tab reports problems with the target
        return lambda texts: entry_lines(texts, entries)

    def _list_backups(self) -> Kept:
        now = datetime.now(UTC)
        with closing(SilentContext(self._context)) as silent:
            health = best_health(silent.backups, cluster_revision(silent.session))
        return Kept(health.target, health.backups, health.expiring, range_note(health), health.timelines, now)

    async def stored_versions(
        self, key: bytes, found: Sequence[Version], revision: int, limit: int
    ) -> Sequence[Version]:
        def read_versions() -> Sequence[Version]:
            with closing(SilentContext(self._context)) as silent:
                return with_stored(silent.sources, key, found, revision, limit)

        return await asyncio.to_thread(read_versions)


class ClusterSamples:
    """`rings`: by the name of a member."""

    def __init__(self, connection: Connection, client: Client, texts: Texts) -> None:
        self._cluster = connection.title
        self._sampler = Sampler(client, connection, texts, uses_ssh=False, names_load=False)
        self.rings: dict[str, deque[Point]] = {}
        self._task = asyncio.ensure_future(self._run())

    async def recorded(self, start: float, step_s: float) -> Mapping[str, Sequence[Point]]:
        """What the guard on this machine has stored. Raises Problem."""

        def read() -> Mapping[str, Sequence[Point]]:
            path = store_path(self._cluster)
            if not os.path.exists(path):
                return {}
            with open_store(path) as store:
                return store.points(start, step_s)

        return await asyncio.to_thread(read)

    async def _run(self) -> None:
        with suppress(Problem):  # the pages of the longer periods report it
            for name, points in (await self.recorded(time.time() - SAMPLES * INTERVAL_S, INTERVAL_S)).items():
                self.rings[name] = deque(points, maxlen=SAMPLES)
        try:
            while True:
                # Take the first two samples early, so that the charts have something to show.
                sample = await self._sampler.next(INTERVAL_S if self.rings else 1.0)
                for name, point in points_of(sample).items():
                    self.rings.setdefault(name, deque(maxlen=SAMPLES)).append(point)
        finally:
            await self._sampler.close()

    def close(self) -> None:
        self._task.cancel()
