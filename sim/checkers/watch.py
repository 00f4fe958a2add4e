"""Watch checker: events arrive once, in order and in complete revisions, and compaction is reported.

Ordered: by revision. Unique: none twice. Reliable: none left out between two that were delivered, nor below a revision
that a progress notification names. Atomic: a revision's events are in one response. Resumable: a watch that starts in
the past delivers every event, or reports the compaction revision. Truthful: each event is what happened.

Source: etcd, "KV API guarantees".
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from sim.history import REFUSED, History, WatchEvent, WatchSession
from sim.requests import KeyValue, covers

if TYPE_CHECKING:
    from sim.checkers.linearizable import Truth

SHOWN_MAX = 5


def check_watches(history: History, truth: Truth) -> list[str]:
    """Return the first violations of the watch guarantees, as sentences; none if the history is correct."""
    wrong: list[str] = []
    checker = _WatchChecker(history, truth)
    for watch in history.watches:
        for sentence in checker.check(watch):
            if len(wrong) < SHOWN_MAX:
                wrong.append(f"{watch}: {sentence}")
    return wrong


class _WatchChecker:
    def __init__(self, history: History, truth: Truth) -> None:
        self._history = history
        self._truth = truth
        # For each key, its value at each revision.
        self._past: dict[bytes, list[tuple[int, KeyValue | None]]] = {}
        for revision in sorted(truth.events):
            for key, kv in truth.events[revision].items():
                self._past.setdefault(key, []).append((revision, kv))

    def check(self, watch: WatchSession) -> Iterator[str]:
        if not watch.created_revision:
            if watch.messages:
                yield "events before it was created"
            return
        yield from self._check_messages(watch)
        yield from self._check_gaps(watch)
        yield from self._check_end(watch)

    def _check_messages(self, watch: WatchSession) -> Iterator[str]:
        """Find responses and events that are out of order, repeated or wrong."""
        # The watch has promised that no more events follow up to this revision.
        complete_up_to = watch.first_revision - 1
        # A lagging member may be behind the start of the watch, but not behind a revision that it reported.
        reported_revision = 0
        for message in watch.messages:
            if message.is_progress:
                if message.revision < reported_revision:
                    yield f"progress at {message.revision} after {reported_revision} was told"
                # All later events must have a higher revision.
                reported_revision = max(reported_revision, message.revision)
                complete_up_to = max(complete_up_to, message.revision)
                continue
            begins = message.events[0].kv.mod
            if begins <= complete_up_to:
                yield f"an event of revision {begins} when {complete_up_to} was told already"
            delivered: set[tuple[int, bytes]] = set()
            before = begins
            for event in message.events:
                kv = event.kv
                if kv.mod < before:
                    yield f"revision {kv.mod} behind {before}"
                if (kv.mod, kv.key) in delivered:
                    yield f"{kv.key!r} at {kv.mod} twice"
                delivered.add((kv.mod, kv.key))
                before = kv.mod
                yield from self._check_event(watch, event, message.at)
            reported_revision = complete_up_to = max(complete_up_to, before)
            if message.revision < complete_up_to:
                yield f"a header of revision {message.revision} over events of {complete_up_to}"

    def _check_event(self, watch: WatchSession, event: WatchEvent, at: float) -> Iterator[str]:
        """Compare an event that arrived at time `at`, and its previous value, with what really happened."""
        kv = event.kv
        if not covers(watch.key, watch.end, kv.key):
            yield f"an event of {kv.key!r}"
        # The linearizability checker found no order for this key, so there is nothing to compare with.
        if kv.key not in self._truth.keys:
            return
        happened = self._truth.events.get(kv.mod, {})
        if kv.key not in happened:
            yield f"{event} never happened"
        elif happened[kv.key] != (None if event.is_delete else kv):
            yield f"{event} was told, {happened[kv.key]} happened"
        if not watch.wants_previous:
            if event.previous is not None:
                yield f"{event} with a previous value that nobody asked for"
            return
        previous = self._before(kv.key, kv.mod)
        if event.previous is None and self._may_be_compacted(kv.mod - 1, at):
            return
        if event.previous != previous:
            yield f"{event}, but it was {previous} before"

    def _before(self, key: bytes, revision: int) -> KeyValue | None:
        previous: KeyValue | None = None
        for at, kv in self._past.get(key, ()):
            if at >= revision:
                break
            previous = kv
        return previous

    def _may_be_compacted(self, revision: int, at: float) -> bool:
        """Whether a compaction that was requested by time `at` may have removed this revision."""
        return any(
            compaction.revision > revision and compaction.outcome != REFUSED and compaction.invoked <= at
            for compaction in self._history.compactions
        )

    def _check_gaps(self, watch: WatchSession) -> Iterator[str]:
        """Find the first change that certainly happened, and that the watch has passed without delivering it."""
        delivered = {(event.kv.mod, event.kv.key) for message in watch.messages for event in message.events}
        last_seen = watch.first_revision - 1
        for message in watch.messages:
            last_seen = max(last_seen, message.revision if message.is_progress else message.events[-1].kv.mod)
        if watch.ended == float("inf") and self._history.finals:
            # The watch was open at the end of the run, so it must have received every event.
            last_seen = max(last_seen, max(final.revision for final in self._history.finals))
        for revision in range(watch.first_revision, last_seen + 1):
            for key in self._truth.events.get(revision, ()):
                change = revision, key
                if change in self._truth.sure and covers(watch.key, watch.end, key) and change not in delivered:
                    yield f"{key!r} at {revision} was left out, though {last_seen} was heard of"
                    return

    def _check_end(self, watch: WatchSession) -> Iterator[str]:
        """A member may cancel a watch only for a requested compaction that removed events which the watch needs."""
        if not watch.is_canceled:
            return
        if not watch.compact_revision:
            yield f"canceled: {watch.ended_why}"
            return
        next_revision = watch.first_revision
        for message in watch.messages:
            if message.events:
                next_revision = max(next_revision, message.events[-1].kv.mod + 1)
        if next_revision >= watch.compact_revision:
            yield f"canceled for a compaction at {watch.compact_revision}, but was at {next_revision}"
        requested = [
            compaction.revision
            for compaction in self._history.compactions
            if compaction.outcome != REFUSED and compaction.invoked <= watch.ended
        ]
        if watch.compact_revision > max(requested, default=0):
            yield f"canceled for a compaction at {watch.compact_revision} that nobody asked for"
