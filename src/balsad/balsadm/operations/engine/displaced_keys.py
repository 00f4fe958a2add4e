"""Reads and prints, for the data gate, the keys that are lost with the data that an operation moves aside."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress

from balsad.balsadm.base.problem import Problem, reason
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.comparison import KeySet, compare
from balsad.balsadm.history.key_sets import read_live_keys
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.operations.engine.same_keys import compare_hashes
from balsad.balsadm.output.printer import Output
from balsad.balsadm.survey.member_files.histories import Match
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.member_files.stored_keys import read_applied_keys, read_member_keys
from balsad.balsadm.survey.write_loss.comparison_groups import groups_to_compare
from balsad.balsadm.survey.write_loss.kept_data import Kept
from balsad.balsadm.survey.write_loss.lost_keys import describe_loss
from balsad.balsadm.survey.write_loss.lost_writes import KeyLoss
from balsad.errors import RequestError


def compare_displaced(
    cluster: ClusterClient,
    output: Output,
    kept: Kept,
    read_kept_keys: Callable[[], KeySet],
    hosts: Sequence[MemberHost],
    positions: Sequence[DataPosition],
    serving: Sequence[DataPosition],
) -> tuple[tuple[KeyLoss, ...], list[str]]:
    """Return the lost keys, and the members whose keys could not be read although they may have diverged.

    For any other member with unreadable keys, the statement rests on its log and on samples.
    """
    host_of = {host.name: host for host in hosts}
    running = [position for position in serving if supervisor_of(host_of[position.name]).pid()]
    seems_complete = any(kept.lacks(position) is None and not kept.is_source(position) for position in running)
    hashes = compare_hashes(cluster) if seems_complete else None
    may_diverge = hashes in (Match.DIFFERENT, Match.UNKNOWN)
    losses, unread = [], []
    for group in groups_to_compare(kept, positions, running, hashes_differ=may_diverge):
        first, host = group[0], host_of[group[0].name]
        is_uncertain = kept.history(first) is Match.UNKNOWN or kept.may_have_left_behind(first)
        needs_log = kept.lacks(first) is not None or is_uncertain
        output.status("copy.compares", name=first.name)
        try:
            keys = _read_if_running(cluster, host) if first in running or first.is_reported else None
            if keys is None:
                keys = read_member_keys(host) if needs_log and first.has_log else read_applied_keys(host)
            comparison = compare(read_kept_keys(), keys)  # read second, so that a running cluster is not behind
        except (Problem, OSError, RequestError) as error:
            members = ", ".join(position.name for position in group)
            output.say("key-loss.unknown", members=members, reason=_explain(output, error))
            if may_diverge or kept.may_have_left_behind(first):
                unread.append(first.name)
        else:
            is_corrupt = hashes is Match.DIFFERENT and first in running  # only proven damage explains differences away
            losses.append(describe_loss(kept, group, comparison, is_corrupt=is_corrupt))
    return tuple(losses), unread


def read_source_keys(cluster: ClusterClient, host: MemberHost) -> KeySet:
    """The keys of a member that may be running. Raises Problem, OSError."""
    return _read_if_running(cluster, host) or read_member_keys(host)


def read_cluster_keys(cluster: ClusterClient, except_id: int) -> KeySet:
    """The keys of the members other than `except_id`. Raises Problem, RequestError."""
    others = [member for member in cluster.probe() if except_id != member.member.ID and member.is_alive]
    if not others:
        raise Problem("no-answer", endpoints=", ".join(cluster.client.endpoints))
    best = max(others, key=lambda member: member.is_healthy)
    return cluster.at(best.endpoint, lambda client: read_live_keys(client, has_quorum=best.is_healthy))


def _read_if_running(cluster: ClusterClient, host: MemberHost) -> KeySet | None:
    """None unless the member serves this user. Without a quorum, its log may have more than it has applied."""
    for url in cluster.serving(host.client_urls):
        with suppress(RequestError):
            return cluster.at(url, read_live_keys)
    return None


def _explain(output: Output, error: Problem | OSError | RequestError) -> str:
    if isinstance(error, Problem):
        return output.text.reason(error.id, error.facts).rstrip(".")
    return reason(error) if isinstance(error, OSError) else str(error)


def say_lost_keys(output: Output, loss: KeyLoss) -> None:
    own_text = "key-loss.doubtful" if loss.may_be_deleted else "key-loss.own"
    lists = {own_text: loss.own, "key-loss.conflicts": loss.conflicts, "key-loss.deleted": loss.deleted}
    for text_id, keys in lists.items():
        if keys.count:
            output.say(text_id, member=loss.members[0], count=keys.count, prefixes=keys.summary)
