"""Reads, for the data gate, the keys that are lost with the data that an operation moves aside.

A *position* summarizes how far one member's files reach. `kept` stands for the data that survives, and estimates its
relation to each position from logs and samples:

    kept.lacks(position)                  the member's writes that would be lost; None if none are known
    kept.history(position)                whether both have the SAME history, a DIFFERENT one, or that is UNKNOWN
    kept.is_source(position)              the surviving data is made from this member's
    kept.may_have_left_behind(position)   the cluster may have dropped the member by force, without its last writes

This module checks those estimates by comparing all keys, or those that are not proven to be identical. In a
`Comparison`, `theirs` is the member.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.comparing.comparison import Comparison, KeySet, compare
from balsad.balsadm.history.comparing.key_sets import read_live_keys
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.same_keys import compare_hashes
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.stored_keys import read_applied_keys, read_member_keys
from balsad.balsadm.survey.write_loss.compared_groups import groups_to_compare
from balsad.balsadm.survey.write_loss.kept_cluster import KeptCluster
from balsad.balsadm.survey.write_loss.kept_data import Kept, write_mark
from balsad.balsadm.survey.write_loss.kept_snapshot import KeptSnapshot
from balsad.balsadm.survey.write_loss.lost_keys import describe_loss, predicts_lost_keys
from balsad.balsadm.survey.write_loss.lost_writes import KeyLoss
from balsad.balsadm.texts import Note
from balsad.base.go.errors import reason
from balsad.errors import CompactedError, RequestError

ReadDiffering = Callable[[str], tuple[KeySet, KeySet] | None]
"""Reads the kept keys and those at an endpoint, without the ones that are proven identical; None without a proof."""


def compare_displaced(
    cluster: ClusterClient,
    output: Reporter,
    kept: Kept,
    read_kept_keys: Callable[[int], KeySet],
    hosts: Sequence[MemberHost],
    positions: Sequence[DataPosition],
    serving: Sequence[DataPosition],
    read_differing: ReadDiffering = lambda _endpoint: None,
) -> tuple[tuple[KeyLoss, ...], list[str], dict[str, int]]:
    """Return the lost keys, the members whose keys could not be read, and the digests of the data that can be merged.

    `read_kept_keys` reads the surviving keys at a revision, or with 0 the newest. `serving` are those of `positions`
    whose clusters still have a quorum. A digest identifies a member's data. Its key is the member's `write_mark`, which
    changes with the next write, and so outdates it.
    """
    host_of = {host.name: host for host in hosts}
    running = [position for position in serving if supervisor_of(host_of[position.name]).pid()]
    # Equal logs do not prove equal keys, so hashes are compared if a running member seems to lose nothing.
    seems_complete = any(kept.lacks(position) is None and not kept.is_source(position) for position in running)
    hashes = compare_hashes(cluster) if seems_complete else None
    may_diverge = hashes in (Match.DIFFERENT, Match.UNKNOWN)
    losses, unread, digests = [], [], {}
    unchanging: KeySet | None = None  # the kept keys, if they are those of a file
    # Select the running members that really serve reads. A process that runs beside a majority need not have joined
    # it, and then was not covered by the hashes.
    answering = [position for position in running if cluster.serving(host_of[position.name].client_urls)]
    groups = groups_to_compare(kept, positions, answering, hashes_differ=may_diverge)
    for group in groups:
        # The first member of a group has all writes of the others, so only its keys are read.
        first, host = group[0], host_of[group[0].name]
        # If the member may have writes of its own, the uncommitted entries of its log must be read too.
        is_uncertain = kept.history(first) is Match.UNKNOWN or kept.may_have_left_behind(first)
        needs_log = kept.lacks(first) is not None or is_uncertain
        output.status("copy.compares", name=first.name)
        try:
            # Prefer the API. A position `is_reported` if the member runs and its files cannot be read.
            uses_api, keys = first in answering or first.is_reported, None
            # Several groups are read in full, because their digests must be comparable.
            if isinstance(kept, KeptSnapshot) and uses_api and len(groups) == 1:
                urls = cluster.serving(host.client_urls)
                unchanging, keys = (read_differing(urls[0]) if urls else None) or (None, None)
            if isinstance(kept, KeptSnapshot) and unchanging is None:
                unchanging = read_kept_keys(0)
            if keys is None and uses_api:
                keys = _read_if_running(cluster, host, unchanging)
            if keys is None:
                keys = _read_files(host, first, with_uncommitted=needs_log)
            # Other kept keys are read second, so that a running cluster is not behind.
            comparison = compare(unchanging or read_kept_keys(0), keys)
            # Keys that only the member has may simply have been deleted since it fell behind.
            may_only_lag = comparison.theirs.may_be_earlier_state and comparison.theirs.own
            if may_only_lag and isinstance(kept, KeptCluster):
                comparison = _compare_at_its_revision(read_kept_keys, keys) or comparison
        except (Problem, OSError, RequestError) as error:
            members = ", ".join(position.name for position in group)
            output.add_cost(Note("key-loss.unknown", {"members": members, "reason": _explain(output, error)}))
            # Report them as unread, unless the estimate already announces that they lose keys.
            if may_diverge or not predicts_lost_keys(kept, first):
                unread += [position.name for position in group]
        else:
            # The differences count as corruption, and not as lost writes, only if the hashes have proved that.
            is_corrupt = hashes is Match.DIFFERENT and first in running
            losses.append(describe_loss(kept, group, comparison, is_corrupt=is_corrupt))
            if losses[-1].can_be_merged:
                digests[write_mark(first)] = hash((first.cluster_id, first.last_write, keys.digest()))
    return tuple(losses), unread, digests


def _read_files(host: MemberHost, position: DataPosition, *, with_uncommitted: bool) -> KeySet:
    """Read a member's keys from its db file, and from its log if that adds writes.

    Without `with_uncommitted`, the log counts only up to its commit index. That suffices for a member of the kept
    history: each later entry was either rejected, or is in the kept data.
    """
    last_index = position.index if with_uncommitted else position.commit
    adds_writes = any(index <= last_index for index in position.unapplied_indexes)
    if not position.has_log or (position.has_db and not adds_writes):
        try:
            return read_applied_keys(host, position)
        except Problem:
            if not position.has_log:  # otherwise, the log may still rebuild a damaged db file
                raise
    return read_member_keys(host, position, last_index)


def _compare_at_its_revision(read_kept_keys: Callable[[int], KeySet], keys: KeySet) -> Comparison | None:
    """Compare with the kept data as it was at the member's revision. None unless it had exactly these keys then."""
    with suppress(CompactedError):
        earlier = read_kept_keys(keys.revision)
        if earlier.entries == keys.entries:
            return compare(earlier, keys)
    return None


def read_source_keys(cluster: ClusterClient, host: MemberHost) -> KeySet:
    """The keys of a member that may be running. Raises Problem, OSError."""
    return _read_if_running(cluster, host) or read_member_keys(host)


def read_cluster_keys(cluster: ClusterClient, except_id: int, revision: int = 0) -> KeySet:
    """The keys of the members other than `except_id`. Raises Problem, RequestError."""
    others = [member for member in cluster.probe() if except_id != member.member.ID and member.is_alive]
    if not others:
        raise Problem("no-answer", endpoints=", ".join(cluster.client.endpoints))
    best = max(others, key=lambda member: member.is_healthy)
    return cluster.at(
        best.endpoint, lambda client: read_live_keys(client, has_quorum=best.is_healthy, revision=revision)
    )


def _read_if_running(cluster: ClusterClient, host: MemberHost, similar: KeySet | None = None) -> KeySet | None:
    """Read a member's keys through its API; None unless it has a quorum and serves this user.

    Without a quorum, its log may have more than it has applied, so its files must be read instead.
    """
    for url in cluster.serving(host.client_urls):
        with suppress(RequestError):
            return cluster.at(url, lambda client: read_live_keys(client, similar=similar))
    return None


def _explain(output: Reporter, error: Problem | OSError | RequestError) -> str:
    if isinstance(error, Problem):
        return output.text.reason(error.id, error.facts).rstrip(".")
    return reason(error) if isinstance(error, OSError) else str(error)
