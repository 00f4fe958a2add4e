"""`Current`: reads the cluster's present data, with which snapshots, old directories and other copies are compared.

It is either a serving member or, without one, a set of files. Each has its subclass. Call `Current.find` after the
copies were read: otherwise, a copy of a cluster that keeps accepting writes could seem to be ahead of it.

A *sample* is a few writes of a db file. An *origin* says when and how a member got its data.
"""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property

from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.history.opening.v2_keys import read_v2_on_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.given_up import marks_on_hosts, read_choices
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.running_servers import ask_position, cluster_of, read_server_keys
from balsad.balsadm.survey.copies.search import CopySearch
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Sampled
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_files.sampled_writes import (
    Sample,
    look_up_or_fail,
    read_surviving_puts,
)
from balsad.balsadm.survey.member_files.served_writes import look_up_in_member
from balsad.balsadm.survey.readings.cluster import Server
from balsad.balsadm.survey.readings.copies import Choices, CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.table.case import INTACT, names_of
from balsad.balsadm.survey.table.member_condition import Condition
from balsad.balsadm.survey.table.sources import needs_new_cluster
from balsad.errors import PermissionDeniedError, UserEmptyError


class Current(ABC):
    """The current data: `copy` and `data` describe it, and its log and keys are read on first use."""

    def __init__(self, search: CopySearch, copy: DataCopy, position: DataPosition) -> None:
        self.search = search
        self.copy = replace(copy, relation=Relation.CURRENT)
        self.hosts = _hosts_with(search, copy)
        self.data = _read_current_data(search, copy, position, self.hosts)

    @staticmethod
    def find(search: CopySearch) -> Current | None:
        """Choose and describe the current data. None if no data was read. Raises Problem if it has stopped serving."""
        source = choose_source(search)
        if source is None:
            return None
        return _Files(search, source) if isinstance(source, ReadCopy) else _ServingMember(search, source)

    def look_up(self, whole: Sample) -> Sampled:
        """Look up those of a copy's sampled writes that this data has reached. Raises Problem, RequestError."""
        sample = whole.until(self.copy.revision)
        return self._look_up(sample) if sample.writes else Sampled()

    @abstractmethod
    def _look_up(self, sample: Sample) -> Sampled:
        """Look up all writes of a sample."""

    @abstractmethod
    def surviving_puts(self, revision: int) -> Sample:
        """Sample the puts that a copy at this revision must have. Empty without access to the files. Raises Problem."""

    @property
    @abstractmethod
    def log(self) -> DataPosition | None:
        """The current log; None if it cannot be read."""

    @property
    @abstractmethod
    def keys(self) -> KeySet | Unknown:
        """All keys of the v3 API."""

    @property
    @abstractmethod
    def v2_keys(self) -> KeySet | Unknown:
        """The keys of the v2 API. They are read from the files, because that API may be disabled."""


class _Files(Current):
    """A data directory or a snapshot that the search has read."""

    def __init__(self, search: CopySearch, files: ReadCopy) -> None:
        super().__init__(search, files.copy, files.position)
        self._files = files

    def _look_up(self, sample: Sample) -> Sampled:
        return look_up_or_fail(sample, self._files.host, self._files.db_path)

    def surviving_puts(self, revision: int) -> Sample:
        return read_surviving_puts(revision, self._files.host, self._files.db_path)

    @property
    def log(self) -> DataPosition:
        return self._files.position

    @cached_property
    def keys(self) -> KeySet | Unknown:
        return self.search.or_unknown(lambda: reading.read_keys(self._files))

    @cached_property
    def v2_keys(self) -> KeySet | Unknown:
        return self.search.v2_or_unknown(self.copy.name, lambda: reading.read_v2_keys(self._files))


class _ServingMember(Current):
    """A member that is asked through its API. Its files supply what the API lacks, or denies to this user."""

    def __init__(self, search: CopySearch, member: Server) -> None:
        self._cluster = cluster_of(search)
        self._endpoint = member.endpoint
        self._host = search.hosts.get(member.name)
        """None if its files cannot be read."""
        # `settled` retries the requests, for example during an election.
        position = self._cluster.settled(lambda: ask_position(self._cluster, member, search.facts.voters))
        copy = DataCopy(kind=CopyKind.MEMBER, name=member.name, cluster_id=member.cluster_id, is_running=True)
        super().__init__(search, replace(copy, revision=position.revision), position)

    def _look_up(self, sample: Sample) -> Sampled:
        timeout_s = self._cluster.timeout_s
        try:
            return self._cluster.at(self._endpoint, lambda client: look_up_in_member(sample, client, timeout_s))
        except (PermissionDeniedError, UserEmptyError):
            if self._host is None:
                raise
            return look_up_or_fail(sample, self._host)

    def surviving_puts(self, revision: int) -> Sample:
        return Sample() if self._host is None else read_surviving_puts(revision, self._host)

    @cached_property
    def log(self) -> DataPosition | None:
        if self._host is not None:
            with self.search.skipping(self.copy.name):
                return read_positions([self._host], whole_log=True)[0]
        return None  # also after a failed read, which `skipping` catches and records

    @cached_property
    def keys(self) -> KeySet | Unknown:
        search = self.search
        return search.or_unknown(lambda: read_server_keys(search, self._endpoint, self._host, has_quorum=True))

    @cached_property
    def v2_keys(self) -> KeySet | Unknown:
        host, name = self._host, self.copy.name
        if host is None:
            return Unknown(self.search.sources.output.text("copy.v2-unknown", name=name))
        return self.search.v2_or_unknown(name, lambda: read_v2_on_host(host))


def _hosts_with(search: CopySearch, current: DataCopy) -> list[MemberHost]:
    """List the hosts of the members that have the current data."""
    names = {current.name, *names_of(search.case.having(Condition.SERVING))}
    names -= {second_cluster.name for second_cluster in search.facts.second_clusters}
    return [host for name, host in sorted(search.hosts.items()) if name in names]


def _read_current_data(
    search: CopySearch, copy: DataCopy, position: DataPosition, hosts: Sequence[MemberHost]
) -> CurrentData:
    """Add what the hosts show: the age of the data, and the copies that were given up for it."""
    data = CurrentData(position=position, now=search.facts.now, needs_new_cluster=needs_new_cluster(search.case))
    if copy.kind is not CopyKind.MEMBER:
        return replace(data, is_member=False, choices=Choices(earlier_marks=marks_on_hosts(search)))
    origins = [origin for origin in on_all(hosts, search.origin_of) if origin is not None]
    oldest = min(origins, key=lambda origin: origin.created_at, default=None)
    last_started_at = max((origin.started_at for origin in origins), default=math.inf)
    return replace(data, origin=oldest, last_started_at=last_started_at, choices=read_choices(copy, origins, oldest))


# ---- which member or file has the current data
#
# It reads nothing. The first row that applies decides; None means that nothing is compared.
#
#   a healthy voter has no other history or hash than the rest   that member
#   the cluster has a quorum                                     None
#   a member's intact files were read                            those with the newest log
#   members still have data, or no new cluster is needed         None
#   all members have lost their data                             the last written intact file, a trusted one first
#
# A file is *trusted* if no other user could have written it. One that was declined or merged is never chosen.


def choose_source(search: CopySearch) -> Server | ReadCopy | None:
    """Choose a serving member that agrees with the others, if possible one whose host can be read; or else files."""
    facts = search.facts
    others = {second_cluster.name for second_cluster in facts.second_clusters}.union(facts.divergent)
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

    given_up = marks_on_hosts(search)
    files = [read for read in undamaged if read.copy.kind is not CopyKind.MEMBER and read.copy.mark not in given_up]
    return max(files, key=rank, default=None)
