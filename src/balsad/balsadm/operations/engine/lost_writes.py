"""Which writes in a member's data are missing from the data that survives an operation.

    KeptLog        the log of one member, from which a new cluster is made
    KeptSnapshot   a backup, a snapshot file or salvaged data
    KeptCluster    the running cluster, from which one member is removed or replaced

The statement in a plan and the data gate both get their answer from `Kept.lacks`.
"""

from __future__ import annotations

import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cached_property
from itertools import cycle
from typing import Any

from balsad.balsadm.base.problem import ignored
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.engine.cluster_client import ClusterClient
from balsad.balsadm.operations.engine.positions import (
    UNKNOWN_WRITE,
    DataPosition,
    covers_every_quorum,
    has_same_history,
    share_a_request,
    stored_members,
)
from balsad.balsadm.operations.engine.remote_db import read_db
from balsad.balsadm.operations.engine.sampled_writes import Sample, compare_with_member, read_sample
from balsad.errors import PermissionDeniedError, UserEmptyError
from balsad.server.offline.db_file import last_revision, store_revision
from balsad.server.offline.db_store import FileBuckets
from balsad.server.storage import schema
from balsad.server.storage.bolt import View


class LossKind(StrEnum):
    """The values are parts of text IDs."""

    ENTRIES = "entries"
    REVISIONS = "revisions"
    HISTORY = "history"


@dataclass(frozen=True, slots=True, kw_only=True)
class Loss:
    """The writes of one member that the result lacks. `count` is an upper bound: a logged write may have failed."""

    member: str
    kind: LossKind
    cluster_id: str
    count: int
    first_revision: int = 0
    """0 if the writes are known only as log entries."""
    last_revision: int = 0
    last_write: tuple[int, int] = (0, 0)
    """The term and index of the member's last write, which show whether it has accepted more since."""

    def includes(self, other: Loss) -> bool:
        if (self.member, self.cluster_id) != (other.member, other.cluster_id):
            return False
        if self.last_write == other.last_write:
            return other.count <= self.count
        # Without one of the two logs, only the revisions can be compared.
        is_within = other.count <= self.count or 0 < self.first_revision <= other.first_revision
        has_no_log = UNKNOWN_WRITE in (self.last_write, other.last_write)
        return has_no_log and is_within and 0 < other.last_revision <= self.last_revision


@dataclass(frozen=True, slots=True, kw_only=True)
class LostWrites:
    """What an operation loses. The journal stores the statement that the operator has confirmed."""

    members: tuple[Loss, ...] = ()
    unexamined: tuple[str, ...] = ()
    """Members without readable data, if they may have had writes that no examined member has."""
    damaged: tuple[str, ...] = ()
    """Members that have files which cannot be read."""
    uncompared: tuple[str, ...] = ()
    """Members whose older writes could not be compared with the source, and may be of another history."""
    serving: tuple[str, ...] = ()
    """Members that still accept writes, which the result will lack."""
    peer_urls: tuple[str, ...] = ()
    """Those of all members that the examined files list. The statement holds for these members only."""

    def beyond(self, announced: LostWrites) -> list[str]:
        """The members that would lose more than was announced."""
        names = [loss.member for loss in self.members if not any(known.includes(loss) for known in announced.members)]
        names += [name for name in self.unexamined if name not in announced.unexamined]
        names += [name for name in self.uncompared if name not in (*announced.uncompared, *announced.unexamined)]
        names += [name for name in self.damaged if name in self.unexamined and name not in announced.damaged]
        return [name for name in dict.fromkeys([*names, *self.serving]) if name not in announced.serving]

    def as_result(self) -> dict[str, Any]:
        """The JSON output."""
        fields = ("member", "cluster_id", "count", "first_revision", "last_revision")
        # Members of one history have the same writes, as far as their logs go.
        counts: dict[tuple[str, str], int] = {}
        for loss in self.members:
            history = (loss.cluster_id, loss.kind)
            counts[history] = max(counts.get(history, 0), loss.count)
        unexamined = [*self.unexamined, *self.uncompared]
        state = "unknown" if unexamined or self.serving else "none"
        return {
            "state": "some" if self.members else state,
            "count": sum(counts.values()),
            "is_open": bool(self.serving),
            "unexamined": unexamined,
            "members": [{name: getattr(loss, name) for name in fields} for loss in self.members],
        }


class Kept(ABC):
    """The data that survives."""

    @abstractmethod
    def lacks(self, position: DataPosition) -> Loss | None:
        """None if it contains every write that can be read in the member's files."""

    @abstractmethod
    def follows(self, position: DataPosition) -> bool:
        """Whether it will also contain the writes that the member accepts from now on."""

    @abstractmethod
    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        """Whether every acknowledged write is in it, or in one of these members' files."""

    def can_compare(self, position: DataPosition) -> bool:
        return not position.reason

    def is_assumed(self, position: DataPosition) -> bool:
        """Whether `lacks` assumes a common history that the member's files no longer show."""
        return False


def _entries(position: DataPosition, after: int) -> Loss | None:
    count = sum(index > after for index in position.writes)
    return _loss(position, LossKind.ENTRIES, count) if count else None


def _revisions(position: DataPosition, after: int) -> Loss | None:
    if position.revision <= after:
        return None
    return _loss(position, LossKind.REVISIONS, position.revision - after, after + 1)


def _whole_history(position: DataPosition) -> Loss | None:
    if not position.has_writes:
        return None
    if not position.revision:  # its db cannot be read
        return _loss(position, LossKind.ENTRIES, position.index if position.begins else len(position.writes))
    count = max(position.revision - 1, len(position.writes))
    return _loss(position, LossKind.HISTORY, count, min(2, position.revision))


def _loss(position: DataPosition, kind: LossKind, count: int, first_revision: int = 0) -> Loss:
    return Loss(
        member=position.name,
        kind=kind,
        cluster_id=f"{position.cluster_id:x}",
        count=count,
        first_revision=first_revision,
        last_revision=position.revision,
        last_write=position.last_write,
    )


@dataclass(frozen=True, slots=True)
class KeptLog(Kept):
    source: DataPosition
    follows_source: bool = False
    """Whether the source is yet to be copied."""
    follows_newest: bool = False
    """Whether the source is chosen again once all members have stopped."""
    verdicts: Mapping[str, bool | None] = field(default_factory=dict)
    """By name, for members whose logs share no request with the source's: whether their db files agree with it."""

    def compared(
        self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition], compare: Callable[[Sample], bool | None]
    ) -> KeptLog:
        """With the verdicts. `compare` looks a sample up in the source's db file."""
        source, verdicts = self.source, {}
        for host, log in zip(hosts, positions, strict=True):
            is_source = (log.name, log.term, log.index) == (source.name, source.term, source.index)
            is_candidate = log.revision > 1 and (bool(log.reason) or has_same_history(source, log))
            if is_candidate and not is_source and not share_a_request(source, log):
                verdicts[log.name] = compare(read_sample(host))
        return replace(self, verdicts=verdicts)

    def _is_foreign(self, position: DataPosition) -> bool:
        return self.verdicts.get(position.name) is False

    def _is_related(self, position: DataPosition) -> bool:
        return has_same_history(self.source, position) and not self._is_foreign(position)

    def is_assumed(self, position: DataPosition) -> bool:
        return self.verdicts.get(position.name, True) is None

    def lacks(self, position: DataPosition) -> Loss | None:
        source = self.source
        if self._is_foreign(position):
            return _whole_history(position)
        if position.reason:
            return _revisions(position, source.revision) if source.revision else None
        if not has_same_history(source, position):
            return _whole_history(position)
        if (position.term, position.index) <= (source.term, source.index):
            return None  # Raft's own rule: the more recent log has all that the other one has acknowledged
        if source.closed_at or position.closed_at:
            return _revisions(position, source.revision)
        for index in range(source.index, max(source.begins, position.begins) - 1, -1):
            if source.term_at(index) == position.term_at(index):
                return _entries(position, index)
        if not position.revision:
            return _whole_history(position)
        return _revisions(position, source.db_revision) or _entries(position, source.commit)

    def follows(self, position: DataPosition) -> bool:
        if self.follows_newest:
            return not position.cluster_id or self._is_related(position)
        return self.follows_source and position.name == self.source.name

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return _covers_newest([self.source, *filter(self._is_related, positions)])


def _covers_newest(positions: Sequence[DataPosition]) -> bool:
    """Checks the cluster with the most examined members."""
    ids = [position.cluster_id for position in positions]
    newest = max(positions, key=lambda log: (ids.count(log.cluster_id), log.term, log.index), default=None)
    return newest is not None and covers_every_quorum(newest, positions)


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotMark:
    """Where a snapshot ends, and what shows that a member's data continues it. A snapshot has no cluster ID."""

    revision: int = 0
    member_ids: tuple[str, ...] = ()
    last_row: str = ""
    """The key of its newest row in the bucket `key`, in hexadecimal."""
    last_row_crc: int = 0
    is_partial: bool = False
    """Whether it was salvaged, and may lack writes below its revision."""

    @classmethod
    def of(cls, view: View, *, is_partial: bool = False) -> SnapshotMark:
        rows = FileBuckets("", view).scan(schema.KEY, last_revision(view).to_bytes(8), None, 1)
        key, value = rows[0] if rows else (b"", b"")
        return cls(
            revision=max(1, store_revision(view)),
            member_ids=tuple(member.id for member in stored_members(view).members),
            last_row=key.hex(),
            last_row_crc=zlib.crc32(value),
            is_partial=is_partial,
        )


class KeptSnapshot(Kept):
    def __init__(self, mark: SnapshotMark, hosts: Sequence[MemberHost], positions: Sequence[DataPosition]) -> None:
        self._mark = mark
        pairs = list(zip(hosts, positions, strict=True))
        verdicts = list(zip(positions, on_all(pairs, lambda pair: self._continues_snapshot(*pair)), strict=True))
        self._successors = [position for position, continues in verdicts if continues is not False]
        self._confirmed = [position for position, continues in verdicts if continues]

    def _continues_snapshot(self, host: MemberHost, position: DataPosition) -> bool | None:
        """None if only the member IDs suggest it. A reinstallation or `etcdutl snapshot restore` can repeat them."""
        mark, key = self._mark, bytes.fromhex(self._mark.last_row)
        if position.revision < max(1, mark.revision):
            return False
        has_same_ids = not mark.member_ids or any(member.id in mark.member_ids for member in position.members)
        revision = schema.decode_revision(key)[0] if key else 0
        if mark.revision <= 1:
            return has_same_ids
        if position.closed_at:
            return None
        if revision > position.db_revision:  # only its log has reached the snapshot's last row
            return None if has_same_ids else False
        is_compacted = revision <= position.compacted
        if key and (has_same_ids or not is_compacted):
            with ignored("system"):
                value = read_db(host, lambda view: view.get(schema.KEY, key))
                if value is not None or not is_compacted:
                    return value is not None and zlib.crc32(value) == mark.last_row_crc
        return None if has_same_ids else False

    def is_assumed(self, position: DataPosition) -> bool:
        is_confirmed = any(log is position or has_same_history(log, position) for log in self._confirmed)
        return position in self._successors and not is_confirmed

    def lacks(self, position: DataPosition) -> Loss | None:
        if not position.revision:
            return None
        is_behind = not position.reason and any(has_same_history(log, position) for log in self._successors)
        if position in self._successors or is_behind:
            return _revisions(position, max(1, self._mark.revision))
        return _whole_history(position)

    def follows(self, position: DataPosition) -> bool:
        return False

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return not self._mark.is_partial and _covers_newest(list(filter(self.can_compare, positions)))

    def can_compare(self, position: DataPosition) -> bool:
        return not position.reason and bool(position.revision) and not self._mark.is_partial


class KeptCluster(Kept):
    """The other members are asked after the files were read, so they are not behind a member of their cluster."""

    def __init__(self, cluster: ClusterClient, host: MemberHost, member_id: int) -> None:
        self._cluster = cluster
        self._sample = read_sample(host)
        self._member_id = member_id

    @cached_property
    def _others(self) -> list[MemberStatus]:
        cluster = self._cluster

        def probe() -> list[MemberStatus] | None:
            cluster.serving(cluster.client.endpoints)  # they learn the commit index from this read
            members = [member for member in cluster.probe() if self._member_id != member.member.ID]
            return members if any(member.is_alive for member in members) else None

        return cluster.until("members", probe)

    @cached_property
    def _has_sample(self) -> bool | None:
        """None if the member's writes cannot be compared with the cluster's."""
        cluster = self._cluster
        alive = [member for member in self._others if member.is_alive]
        revision = max(member.revision for member in alive)
        sample = {row: put for row, put in self._sample.items() if put.mod_revision <= revision}
        endpoints = cycle([member.endpoint for member in alive if member.revision == revision])

        def compare() -> bool | None:
            try:
                return cluster.at(
                    next(endpoints), lambda client: compare_with_member(sample, client, cluster.timeout_s)
                )
            except (PermissionDeniedError, UserEmptyError):
                return None

        return cluster.settled(compare) if sample else None

    def is_assumed(self, position: DataPosition) -> bool:
        may_have_writes = position.revision > 1 or bool(position.closed_at and position.reason)
        return may_have_writes and self.follows(position) and self._has_sample is None

    def lacks(self, position: DataPosition) -> Loss | None:
        return None if self.follows(position) else _whole_history(position)

    def follows(self, position: DataPosition) -> bool:
        if not position.cluster_id and not position.db_revision:
            return True
        statuses = [member.status for member in self._others if member.is_alive and member.status is not None]
        index, revision = max(own.raftIndex for own in statuses), max(own.header.revision for own in statuses)
        is_ahead = position.commit > index or position.db_revision > revision
        has_split = any(f"{member.member.ID:x}" in position.removed for member in self._others)  # --force-new-cluster
        has_same_id = position.cluster_id in (0, self._others[0].cluster_id)
        return has_same_id and not is_ahead and not has_split and self._has_sample is not False

    def is_complete(self, positions: Sequence[DataPosition]) -> bool:
        return True
