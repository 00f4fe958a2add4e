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
    """Plan a generation for each target whose current one differs from the draft. It writes nothing."""
    publications = []
    for table, state in zip(draft.tables, draft.stored, strict=True):
        earlier_tables = _earlier_tables(draft, state, table["target"])
        former_settings = [*map(agreed_settings, earlier_tables), *(guard.settings for guard in state.guards)]
        former_settings += [{RECIPIENTS: keys} for keys in (*_keys_of_backups(state, cluster), *_replaced_keys(draft))]
        generation = state.generation.successor(table, former_settings)
        if generation.number == state.generation.number:
            continue
        if state.generation.is_stored and not state.generation.is_damaged:
            earlier: Mapping[str, Any] | None = state.generation.settings
        else:
            earlier = next(iter(earlier_tables), None)
        outdated = [guard for guard in state.guards if generation.updates_for(guard.settings)]
        publications.append(Publication(state.archive.target, generation, earlier, outdated))
    return publications


def _earlier_tables(draft: Draft, state: StoredState, url: str) -> list[Mapping[str, Any]]:
    """The settings that a target has had so far: in the cluster file, and then in the policy that it stores."""
    tables = [*tables_of(draft.earlier), *tables_of(state.copy or {})]
    return [table for table in tables if is_same_target(table.get("target", ""), url)]


def _keys_of_backups(state: StoredState, cluster: ClusterIdentity) -> list[list[str] | None]:
    """The recipients of each stored backup; None for an unencrypted one."""
    return [sorted(backup.manifest.recipients) or None for backup in state.catalog.history_of(cluster).backups]


def _replaced_keys(draft: Draft) -> list[list[str]]:
    """The earlier recipients of all targets. Otherwise, an outdated host would bring them back in a new target."""
    generations = [state.generation for state in draft.stored]
    # The key may be changed together with the target.
    keys = [agreed_settings(draft.earlier)[RECIPIENTS]]
    if draft.former is not None:
        generations.append(draft.former.generation)
        keys.append(draft.former.generation.settings.get(RECIPIENTS))
    for generation in generations:
        keys += generation.replaced.get(RECIPIENTS, ())
    return [recipients for recipients in keys if recipients]


@contextmanager
def published(
    publications: Sequence[Publication], cluster: str, on_failure: Callable[[Publication, Problem], object]
) -> Iterator[None]:
    """Store the generations, and revert them if the block fails. Raises Problem.

    `on_failure` is called for a generation that could not be reverted.
    """
    stored = []
    try:
        for publication in publications:
            publish_generation(publication.target, cluster, publication.generation)
            stored.append(publication)
        yield
    except BaseException:
        for publication in stored:
            try:
                _revert(publication, cluster)
            except Problem as problem:
                on_failure(publication, problem)
        raise


def _revert(publication: Publication, cluster: str) -> None:
    """Store a further generation with the earlier settings, if there were any others. Raises Problem."""
    if publication.earlier is None:
        return
    failed = publication.generation
    reverted = failed.successor(publication.earlier)
    if reverted.number == failed.number:
        return
    if reverted.settings[RECIPIENTS] != failed.settings[RECIPIENTS]:
        reverted = replace(reverted, withdrawn_ms=int(time.time() * 1000))
    publish_generation(publication.target, cluster, reverted)
