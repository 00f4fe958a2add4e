"""Stores the generation of a policy in each of its targets, before any guard runs with it.

It comes first, so that no guard with the earlier settings takes over while this host's guard restarts. If the
installation then fails, a further generation brings the earlier settings back.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from balsad.balsadm.backup.formats.generations import RECIPIENTS, Generation, agreed_settings, publish_generation
from balsad.balsadm.backup.formats.guard_records import GuardRecord
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.protection.draft import Draft, StoredState, tables_of
from balsad.balsadm.backup.targets import Target, is_same_target
from balsad.balsadm.base.problem import Problem


@dataclass(frozen=True, slots=True)
class Publication:
    """The next generation of one target."""

    target: Target
    generation: Generation
    earlier: Mapping[str, Any] | None
    """The settings that were in force; None if the target is new."""
    outdated: Sequence[GuardRecord]
    """The guards that will stand by."""


def plan_publications(draft: Draft, cluster: ClusterIdentity) -> list[Publication]:
    """For the targets whose generation differs from the draft. It writes nothing."""
    publications = []
    for table, state in zip(draft.tables, draft.stored, strict=True):
        earlier = [
            own for own in _earlier_tables(draft, state) if is_same_target(own.get("target", ""), table["target"])
        ]
        backups = state.catalog.history_of(cluster).backups
        seen = [*map(agreed_settings, earlier), *(guard.settings for guard in state.guards)]
        seen += [{RECIPIENTS: sorted(backup.manifest.recipients) or None} for backup in backups]
        seen += _retired_keys(draft)
        generation = state.generation.successor(table, seen)
        if generation is not state.generation:
            in_force = state.generation.settings or (earlier[0] if earlier else None)
            outdated = [guard for guard in state.guards if generation.updates_for(guard.settings)]
            publications.append(Publication(state.archive.target, generation, in_force, outdated))
    return publications


def _retired_keys(draft: Draft) -> list[dict[str, Any]]:
    """A key stays retired in a new target, or a host with an old cluster file would bring it back there."""
    states = [*draft.stored, *([draft.former] if draft.former else [])]
    retired = [keys for state in states for keys in state.generation.replaced.get(RECIPIENTS, ())]
    # The key may be changed together with the target.
    retired += [agreed_settings(draft.earlier)[RECIPIENTS]]
    retired += [draft.former.generation.settings.get(RECIPIENTS)] if draft.former else []
    return [{RECIPIENTS: keys} for keys in retired if keys]


def _earlier_tables(draft: Draft, state: StoredState) -> list[Mapping[str, Any]]:
    return [*tables_of(draft.earlier), *tables_of(state.copy or {})]


@contextmanager
def published(
    publications: Sequence[Publication], cluster: str, on_failure: Callable[[Publication, Problem], object]
) -> Iterator[None]:
    """Raises Problem. `on_failure` is called for a generation that could not be taken back."""
    done = []
    try:
        for publication in publications:
            publish_generation(publication.target, cluster, publication.generation)
            done.append(publication)
        yield
    except BaseException:
        for publication in done:
            previous = publication.generation.successor(publication.earlier or publication.generation.settings)
            if previous.settings[RECIPIENTS] != publication.generation.settings[RECIPIENTS]:
                previous = replace(previous, withdrawn_ms=int(time.time() * 1000))
            try:
                if previous is not publication.generation:
                    publish_generation(publication.target, cluster, previous)
            except Problem as problem:
                on_failure(publication, problem)
        raise
