"""`Current`: reads the data with which all copies are compared.

That is the data of the serving members; without a quorum, the newest intact log; without any, the last written file.

An *origin* says when and how a member got its data. The *choices* are the copies that the operator or a repair has
given up for this data, and that are therefore not offered again.
"""

from __future__ import annotations

import math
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
from balsad.balsadm.history.v2_keys import read_v2_on_host
from balsad.balsadm.hosts.data_origin import DataOrigin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import FilesInUse, on_all
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.choices import EXPORTED, LocalChoice, read_choice
from balsad.balsadm.survey.copies.model import Choices, CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.balsadm.survey.member_files.sampled_writes import (
    Sample,
    look_up_in_member,
    look_up_or_fail,
    read_surviving_puts,
)
from balsad.balsadm.survey.member_files.stored_keys import read_served_keys
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.table.case import INTACT, names_of
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.sources import needs_new_cluster
from balsad.errors import PermissionDeniedError, UserEmptyError


class Current:
    """The current data: `copy` and `data` describe it, and its log and keys are read on first use."""

    def __init__(self, search: CopySearch, source: MemberFacts | ReadCopy) -> None:
        """Describe a serving member, or files. Raises Problem if the cluster has stopped serving."""
        self.search, self.source = search, source
        self._cluster = cluster_of(search)
        if isinstance(source, ReadCopy):
            copy, position = source.copy, source.position
        else:
            # `settled` retries the requests, for example during an election.
            position = self._cluster.settled(lambda: self._ask_position(source))
            copy = DataCopy(kind=CopyKind.MEMBER, name=source.name, cluster_id=source.cluster_id, is_running=True)
            copy = replace(copy, revision=position.revision)
        self.copy = replace(copy, relation=Relation.CURRENT)
        self.data = self._describe(position)

    @classmethod
    def find(cls, search: CopySearch) -> Current | None:
        """Choose and describe the current data. None if no data was read. Raises Problem."""
        source = _choose_source(search)
        return None if source is None else cls(search, source)

    def _ask_position(self, member: MemberFacts) -> DataPosition:
        """Read the term, index and revision of a serving member."""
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
        """Add what the hosts show: the age of the data, and the copies that were given up for it."""
        search = self.search
        data = CurrentData(position=position, now=search.facts.now, needs_new_cluster=needs_new_cluster(search.case))
        if self.copy.kind is not CopyKind.MEMBER:
            return replace(data, is_member=False)
        origins = [origin for origin in on_all(self.hosts, search.origin_of) if origin is not None]
        oldest = min(origins, key=lambda origin: origin.placed_at, default=None)
        return replace(data, origin=oldest, choices=self._read_choices(origins, oldest))

    @property
    def hosts(self) -> list[MemberHost]:
        """The hosts of the members that have this data."""
        names = {self.copy.name, *names_of(self.search.case.having(Condition.SERVING))}
        names -= {rival.name for rival in self.search.facts.rivals}
        return [host for name, host in sorted(self.search.hosts.items()) if name in names]

    def _read_choices(self, origins: Sequence[DataOrigin], oldest: DataOrigin | None) -> Choices:
        """Combine the records on the hosts with those of this machine."""
        revision = self.copy.revision
        choices = _choices_on_hosts(origins, revision)

        # A choice from before the members got their data was made for other data.
        local = read_choice(self.copy.cluster_id, revision)
        if local is not None and (oldest is None or oldest.created_at <= local.at):
            choices = _with_local_choice(choices, local)
        if oldest is None:
            return choices

        # With `restore --to-file`, the operator has chosen among the snapshots and backups of that time.
        export = read_choice(EXPORTED, revision)
        if export is not None and int(export.at) <= oldest.created_at:
            choices = _decline_until(choices, export.at, CopyKind.SNAPSHOT, CopyKind.BACKUP)

        # Earlier releases wrote no record of a rebuild.
        if choices.rebuilt_at is None and oldest.is_restored and self._is_placed_by_repair(oldest):
            choices = _decline_until(choices, oldest.created_at, *CopyKind)
        return choices

    def _is_placed_by_repair(self, origin: DataOrigin) -> bool:
        """Whether balsadm has installed the data on the host that has this origin."""
        for host in self.hosts:
            if self.search.origin_of(host) is origin and host.name in self.search.listings:
                return reading.is_placed_by_repair(self.search.listings[host.name], origin)
        return False

    def look_up(self, whole: Sample) -> Sampled:
        """Look up a copy's sampled writes, through the API if that is permitted. Raises Problem, RequestError."""
        source, timeout_s = self.source, self._cluster.timeout_s
        sample = whole.until(self.copy.revision)
        if not sample.writes:
            return Sampled()
        if isinstance(source, ReadCopy):
            return look_up_or_fail(sample, source.host, source.db_path)
        try:
            return self._cluster.at(source.endpoint, lambda client: look_up_in_member(sample, client, timeout_s))
        except (PermissionDeniedError, UserEmptyError):
            if source.name not in self.search.hosts:
                raise
            return look_up_or_fail(sample, self.search.hosts[source.name])

    def surviving_puts(self, revision: int) -> Sample:
        """Sample the puts that a copy at this revision must have. Empty without access to the files. Raises Problem."""
        if isinstance(self.source, ReadCopy):
            return read_surviving_puts(revision, self.source.host, self.source.db_path)
        host = self.search.hosts.get(self.source.name)
        try:
            return Sample() if host is None else read_surviving_puts(revision, host)
        except FilesInUse:  # the normal state of a running pod
            return Sample()

    @cached_property
    def log(self) -> DataPosition | None:
        """The current log; None if it cannot be read. That of a serving member is transferred on first use."""
        if isinstance(self.source, ReadCopy):
            return self.source.position
        if self.source.name in self.search.hosts:
            with self.search.skipping(self.source.name):
                return read_positions([self.search.hosts[self.source.name]])[0]
        return None

    @cached_property
    def keys(self) -> KeySet | Unknown:
        """All keys of the v3 API."""
        source, search = self.source, self.search
        if isinstance(source, ReadCopy):
            return search.or_unknown(lambda: reading.read_keys(source))
        host = search.hosts.get(source.name)
        return search.or_unknown(lambda: read_server_keys(search, source.endpoint, host, has_quorum=True))

    @cached_property
    def v2_keys(self) -> KeySet | Unknown:
        """The keys of the v2 API. They are read from the files, because that API may be disabled."""
        source, search = self.source, self.search
        if isinstance(source, ReadCopy):
            return search.v2_or_unknown(self.copy.name, lambda: reading.read_v2_keys(source))
        if source.name not in search.hosts:
            return Unknown(search.sources.output.text("copy.v2-unknown", name=source.name))
        return search.v2_or_unknown(source.name, lambda: read_v2_on_host(search.hosts[source.name]))


def _choices_on_hosts(origins: Sequence[DataOrigin], revision: int) -> Choices:
    """Combine the hosts' records. One that is ahead of the cluster's revision was written for other data."""
    marks: set[str] = set()
    rebuilds = []
    for origin in origins:
        record = origin.record
        if record is None or record.revision > revision:
            continue
        marks.update(record.marks)
        if record.rebuilt_at is not None:
            rebuilds.append(record.rebuilt_at)
    return Choices(marks=frozenset(marks), rebuilt_at=max(rebuilds, default=None))


def _with_local_choice(choices: Choices, local: LocalChoice) -> Choices:
    """Add this machine's record, which lists the declined copies or else has the time of the newest one."""
    if local.marks is not None:
        return replace(choices, marks=choices.marks.union(local.marks))
    if local.until is not None:
        return _decline_until(choices, local.until, CopyKind.SNAPSHOT, CopyKind.DIRECTORY, CopyKind.BACKUP)
    return choices


def _decline_until(choices: Choices, time: float, *kinds: CopyKind) -> Choices:
    """Also give up the copies of these kinds that were written up to a time."""
    until = dict(choices.until)
    for kind in kinds:
        until[kind] = max(time, until.get(kind, time))
    return replace(choices, until=until)


def cluster_of(search: CopySearch) -> ClusterClient:
    return ClusterClient(search.session.client, search.session.loop, search.session)


def read_server_keys(search: CopySearch, endpoint: str, host: MemberHost | None, *, has_quorum: bool) -> KeySet:
    """Read all keys of a running server. Raises Problem, OSError, RequestError.

    Without the permission to use its API, they are read from its files.
    """
    try:
        return cluster_of(search).at(endpoint, lambda client: read_live_keys(client, has_quorum=has_quorum))
    except (PermissionDeniedError, UserEmptyError):
        if host is None:
            raise
        return read_served_keys(host)


def _choose_source(search: CopySearch) -> MemberFacts | ReadCopy | None:
    """Choose a serving member that agrees with the others, if possible one whose host can be read; or else files."""
    facts = search.facts
    others = {rival.name for rival in facts.rivals}.union(facts.divergent)
    serving = [member for member in facts.voters if member.health is Health.HEALTHY and member.name not in others]
    if serving or facts.has_quorum:
        return max(serving, key=lambda member: member.name in search.hosts, default=None)
    return _choose_files(search)


def _choose_files(search: CopySearch) -> ReadCopy | None:
    """Choose the newest intact log of a member or, if all have lost their data, the last written file."""
    undamaged = [read for read in search.found if not read.copy.is_damaged]
    undamaged.sort(key=lambda read: read.copy.name)  # so that a tie always has the same winner
    with_data = names_of(search.case.having(*INTACT, Condition.BLOCKED, Condition.MOVED))
    logs = [read for read in undamaged if read.copy.name in with_data]
    if logs:
        return max(logs, key=lambda read: read.position.end)
    if with_data or not needs_new_cluster(search.case):  # the members' data exists, but was not read
        return None

    def rank(read: ReadCopy) -> tuple[bool, float, int]:
        copy = read.copy
        return copy.is_trusted, -math.inf if copy.written_at is None else copy.written_at, copy.revision

    files = [read for read in undamaged if read.copy.kind is not CopyKind.MEMBER]
    return max(files, key=rank, default=None)
