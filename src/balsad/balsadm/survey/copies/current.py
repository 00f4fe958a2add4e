"""`Current`: reads the data with which all copies are compared.

That is the data of the serving members; without a quorum, the newest intact log; without any, the last written file.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.key_sets import read_live_keys
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.choices import EXPORTED, read_choice
from balsad.balsadm.survey.copies.model import Choices, CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.balsadm.survey.member_files.sampled_writes import Sample, look_up_in_member, look_up_on_host
from balsad.balsadm.survey.member_files.stored_keys import read_member_keys
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.table.case import INTACT, names_of
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.sources import needs_new_cluster
from balsad.errors import PermissionDeniedError, UserEmptyError


class Current:
    """`source` is a serving member, or files."""

    def __init__(self, search: CopySearch, source: MemberFacts | ReadCopy) -> None:
        """Raises Problem if the cluster has stopped serving: its health would be without evidence."""
        self.search, self.source = search, source
        self._cluster = cluster_of(search)
        if isinstance(source, ReadCopy):
            copy, position = source.copy, source.position
        else:
            position = self._cluster.settled(lambda: self._ask_position(source))
            copy = DataCopy(kind=CopyKind.MEMBER, name=source.name, cluster_id=source.cluster_id, is_running=True)
            copy = replace(copy, revision=position.revision)
        self.copy = replace(copy, relation=Relation.CURRENT)
        self.data = self._describe(position)

    @classmethod
    def find(cls, search: CopySearch) -> Current | None:
        """None if no data was read. Raises Problem."""
        source = _choose_source(search)
        return None if source is None else cls(search, source)

    def _ask_position(self, member: MemberFacts) -> DataPosition:
        cluster = self._cluster
        if not cluster.serving([member.endpoint]):  # after this read, it has applied all acknowledged writes
            raise Problem("no-answer", endpoints=member.endpoint)
        # A status is not atomic. The index of the second one covers every revision of the first.
        first = cluster.at(member.endpoint, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
        second = cluster.at(member.endpoint, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
        return DataPosition(
            name=member.name,
            term=second.raftTerm,
            index=second.raftIndex,
            db_index=second.raftIndex,
            revision=first.header.revision,
            db_revision=first.header.revision,
            members=tuple(KnownMember(name=voter.name, id=voter.id) for voter in self.search.facts.voters),
        )

    def _describe(self, position: DataPosition) -> CurrentData:
        search = self.search
        data = CurrentData(position=position, now=search.facts.now, needs_new_cluster=needs_new_cluster(search.case))
        if self.copy.kind is not CopyKind.MEMBER:
            return replace(data, is_member=False)
        origins = [origin for origin in on_all(self.hosts, search.origin_of) if origin is not None]
        oldest = min(origins, key=lambda origin: origin.placed_at, default=None)
        return replace(data, origin=oldest, choices=self._read_choices(origins, oldest))

    @property
    def hosts(self) -> list[MemberHost]:
        """Of the members that have this data."""
        names = {self.copy.name, *names_of(self.search.case.having(Condition.SERVING))}
        names -= {rival.name for rival in self.search.facts.rivals}
        return [host for name, host in sorted(self.search.hosts.items()) if name in names]

    def _read_choices(self, origins: Sequence[DataOrigin], oldest: DataOrigin | None) -> Choices:
        revision = self.copy.revision
        records = [origin.record for origin in origins if origin.record and origin.record.revision <= revision]
        marks = {mark for record in records for mark in record.marks}
        rebuilt_at = max((record.rebuilt_at for record in records if record.rebuilt_at), default=None)
        until: dict[CopyKind, float] = {}

        def decline_until(time: float, *kinds: CopyKind) -> None:
            for kind in kinds:
                until[kind] = max(time, until.get(kind, time))

        local = read_choice(self.copy.cluster_id, revision)
        if local is not None and (oldest is None or oldest.created_at <= local.at):
            marks.update(local.marks or ())
            if local.marks is None and local.until is not None:
                decline_until(local.until, CopyKind.SNAPSHOT, CopyKind.DIRECTORY, CopyKind.BACKUP)
        export = read_choice(EXPORTED, revision)
        if export is not None and oldest is not None and int(export.at) <= oldest.created_at:
            decline_until(export.at, CopyKind.SNAPSHOT, CopyKind.BACKUP)
        if rebuilt_at is None and oldest is not None and oldest.is_restored and self._is_placed_by_repair(oldest):
            decline_until(oldest.created_at, *CopyKind)  # a rebuild by a release that wrote no record
        return Choices(marks=frozenset(marks), rebuilt_at=rebuilt_at, until=until)

    def _is_placed_by_repair(self, origin: DataOrigin) -> bool:
        for host in self.hosts:
            if self.search.origin_of(host) is origin and host.name in self.search.listings:
                return reading.is_placed_by_repair(self.search.listings[host.name], origin)
        return False

    def look_up(self, whole: Sample) -> Sampled:
        """Raises Problem, RequestError."""
        source, sample, timeout_s = self.source, whole.until(self.copy.revision), self._cluster.timeout_s
        if not sample.writes:
            return Sampled()
        if isinstance(source, ReadCopy):
            return look_up_on_host(sample, source.host, source.db_path)
        try:
            return self._cluster.at(source.endpoint, lambda client: look_up_in_member(sample, client, timeout_s))
        except (PermissionDeniedError, UserEmptyError):
            if source.name not in self.search.hosts:
                raise
            return look_up_on_host(sample, self.search.hosts[source.name])

    @cached_property
    def log(self) -> DataPosition | None:
        """That of a serving member is transferred on first use."""
        if isinstance(self.source, ReadCopy):
            return self.source.position
        if self.source.name in self.search.hosts:
            with self.search.skipping(self.source.name):
                return read_positions([self.search.hosts[self.source.name]])[0]
        return None

    @cached_property
    def keys(self) -> KeySet | Unknown:
        source, search = self.source, self.search
        if isinstance(source, ReadCopy):
            return search.or_unknown(lambda: reading.read_keys(source))
        host = search.hosts.get(source.name)
        return search.or_unknown(lambda: read_server_keys(search, source.endpoint, host, has_quorum=True))


def cluster_of(search: CopySearch) -> ClusterClient:
    return ClusterClient(search.session.client, search.session.loop, search.session)


def read_server_keys(search: CopySearch, endpoint: str, host: MemberHost | None, *, has_quorum: bool) -> KeySet:
    """Through its API or, without the permission for that, from its files. Raises Problem, OSError, RequestError."""
    try:
        return cluster_of(search).at(endpoint, lambda client: read_live_keys(client, has_quorum=has_quorum))
    except (PermissionDeniedError, UserEmptyError):
        if host is None:
            raise
        return read_member_keys(host)


def _choose_source(search: CopySearch) -> MemberFacts | ReadCopy | None:
    facts = search.facts
    others = {*(rival.name for rival in facts.rivals), *facts.divergent}
    serving = [member for member in facts.voters if member.health is Health.HEALTHY and member.name not in others]
    if serving or facts.has_quorum:
        return max(serving, key=lambda member: member.name in search.hosts, default=None)
    found = sorted(search.found, key=lambda read: read.copy.name)
    intact = names_of(search.case.having(*INTACT, Condition.BLOCKED, Condition.MOVED))
    if logs := [read for read in found if read.copy.name in intact and not read.copy.is_damaged]:
        return max(logs, key=lambda read: read.position.end)
    if intact or not needs_new_cluster(search.case):  # the members' data exists, but was not read
        return None
    files = [read for read in found if read.copy.kind is not CopyKind.MEMBER and not read.copy.is_damaged]
    return max(files, key=lambda read: (read.copy.is_trusted, read.copy.written_at, read.copy.revision), default=None)
