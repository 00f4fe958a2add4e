"""`with_copies`: finds the copies of a cluster's data, and compares each with the current data.

    the cluster                                       what is read
    has a quorum, and a failed member                 that member's files; all copies only if it has other writes
    serves with all members, or has no quorum         also leads, old directories, snapshots and backups
    needs a new cluster, and there is a choice        also a salvage of each damaged member that could win
    has new data, and has compacted a backup's end    also that backup's db file

Whatever cannot be read is recorded as `Unread`, and skipped.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import cached_property
from typing import Final

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.members import call_endpoint
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile, list_copies
from balsad.balsadm.hosts.transport.machine import HostSkipped, HostUnreachable, on_all
from balsad.balsadm.survey.cluster_client import ClusterClient
from balsad.balsadm.survey.cluster_survey import Sources, has_backups
from balsad.balsadm.survey.conditions import Answers, Condition
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.backups import BackupCopy, downloaded, relate_timeline, stored_timelines
from balsad.balsadm.survey.copies.choices import declined_until, is_exported
from balsad.balsadm.survey.copies.leads import follow_leads, initial_members, peer_addresses
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy, Relation, ranked
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.copies.relations import (
    CopyEvidence,
    CurrentData,
    count_discarded,
    is_declined,
    lacks_entries,
    lacks_replaced_data,
    may_be_rolled_back,
    predates_new_data,
    relate,
    unapplied_writes,
    writes_after_fork,
)
from balsad.balsadm.survey.data.histories import Match, compare_logs, has_same_history
from balsad.balsadm.survey.data.positions import DataPosition, read_positions
from balsad.balsadm.survey.data.sampled_writes import Sample, contradicts_host, look_up_in_member, look_up_on_host
from balsad.balsadm.survey.data.surviving_keys import KeyListing
from balsad.balsadm.survey.evidence import DataState
from balsad.balsadm.survey.facts import Facts, MemberFacts, Unread, address
from balsad.balsadm.survey.host_evidence import Visit
from balsad.balsadm.survey.rivals import with_rivals
from balsad.balsadm.survey.table.case import INTACT, Case, names_of
from balsad.balsadm.survey.table.sources import needs_new_cluster
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError

_DIRECTORIES_MAX: Final = 6
_UNPACKED_MAX: Final = 3
_PACKED_BYTES_MAX: Final = 1 << 30


def with_copies(sources: Sources, facts: Facts, visits: Mapping[str, Visit]) -> Facts:
    search = _CopySearch(sources, facts, visits)
    on_all([member for member in facts.members if member.host.position is not None], search.read_member)
    has_failed_member = facts.has_quorum and len(search.case.having(Condition.SERVING)) < len(facts.members)
    copies = _Comparison(search).run(reads_backups=False) if has_failed_member else []
    if not has_failed_member or facts.rivals or any(copy.is_missed for copy in copies):
        with ExitStack() as scratch:
            search.read_other_copies(scratch)
            copies = _Comparison(search).run(reads_backups=facts.has_quorum and search.has_backups)
    unread = tuple(dict.fromkeys([*search.facts.unread, *search.unread]))
    by_hand = frozenset(name for name, listing in search.listings.items() if not reading.is_placed_by_repair(listing))
    return replace(search.facts, copies=tuple(copies), are_copies_read=True, placed_by_hand=by_hand, unread=unread)


class _CopySearch:
    def __init__(self, sources: Sources, facts: Facts, visits: Mapping[str, Visit]) -> None:
        self.sources, self.session, self.facts = sources, sources.session, facts
        self.case = Case(facts, Answers())
        self.installations = {name: visit.installation for name, visit in visits.items()}
        self.hosts = {
            name: installation.host
            for name, installation in self.installations.items()
            if _has_readable_files(installation)
        }
        self.found: list[ReadCopy] = []
        self.listings: dict[str, HostListing] = {}
        self.unread: list[Unread] = []
        self.has_leads = False
        self.cluster_ids = {member.cluster_id for member in facts.members}
        self.cluster_ids |= {f"{log.cluster_id:x}" for member in facts.members if (log := member.host.position)}
        self.has_backups = has_backups(sources)
        servers = filter(None, (installation.server for installation in self.installations.values()))
        self.peers = {address(url) for member in facts.members for url in member.peer_urls}
        self.peers |= {address(url) for server in servers for url in server.peer_urls}

    @contextmanager
    def skipping(self, name: str) -> Iterator[None]:
        try:
            yield
        except HostSkipped:
            pass
        except (Problem, OSError, RequestError) as error:
            problem = self.session.problem_of(error)
            self.skip(name, self.sources.output.text.reason(problem.id, problem.facts))

    def skip(self, name: str, reason: str) -> None:
        self.unread.append(Unread(source="copies", about=name, reason=reason.rstrip("."), is_fault=False))

    def read_member(self, member: MemberFacts) -> None:
        host = self.installations[member.name].host
        with self.skipping(member.name):
            position = member.host.position or read_positions([host])[0]
            if position.fingerprint:
                read = reading.of_server(CopyKind.MEMBER, host, position)
                copy = replace(read.copy, name=member.name, is_running=member.host.is_running)
                copy = replace(copy, is_damaged=member.host.data is DataState.DAMAGED)
                copy = replace(copy, revision=max(copy.revision, member.revision))
                name = member.host.installed_name or host.name  # a clone has published it for its original
                if member.health is Health.UNSTARTED and name not in names_of(self.facts.members):
                    copy = replace(copy, name=name, peer_url=member.peer_urls[0])
                self.found.append(replace(read, copy=copy))

    def read_other_copies(self, scratch: ExitStack) -> None:
        if self.session.connection.statefulset is not None:
            return
        names = {rival.name for rival in self.facts.rivals if not rival.is_member}
        names.update(() if self.facts.has_quorum else names_of(self.case.having(*INTACT)))
        unread = [member for member in self.facts.members if member.name in names and member.host.position is None]
        on_all([member for member in unread if member.name in self.hosts], self.read_member)
        for member in self.case.having(Condition.SERVING):
            problem = self.installations[member.name].problem if member.name in self.installations else None
            if problem is not None and problem.id == "data-dir-differs":  # its next start would use other data
                self.skip(member.name, member.host.reason)
        hosts = [*self.hosts.values(), *self._read_leads()]
        on_all(hosts, self._list)
        in_use = {(host.ssh, f"{host.data_dir}/member") for host in hosts}
        has_data = self.facts.has_quorum or any(read.position.has_writes for read in self.found)
        files: dict[str, dict[str, tuple[CopyKind, MemberHost, StoredFile]]] = {host.ssh: {} for host in hosts}
        for host in hosts:
            listing = self.listings.get(host.name, HostListing())
            old = [file for file in listing.directories if (host.ssh, file.path) not in in_use]
            old = [file for file in old if not (has_data and reading.is_from_repair(file))]
            files[host.ssh] |= {file.path: (CopyKind.DIRECTORY, host, file) for file in old[:_DIRECTORIES_MAX]}
            files[host.ssh] |= {file.path: (CopyKind.SNAPSHOT, host, file) for file in reading.worth_reading(listing)}
        on_all(list(files.values()), self._read_files)
        packed = [(host, file) for own in files.values() for kind, host, file in own.values() if _is_packed(kind, file)]
        self._read_packed(sorted(packed, key=lambda pair: -pair[1].written_at), scratch)

    def oldest(self, names: Sequence[str]) -> HostListing:
        """Of the member whose data was created first; empty if none of their hosts was searched."""
        listings = (listing for name, listing in sorted(self.listings.items()) if name in names)
        return min(listings, key=lambda listing: listing.began_at, default=HostListing())

    def _read_packed(self, files: Sequence[tuple[MemberHost, StoredFile]], scratch: ExitStack) -> None:
        """Each needs a transfer, so only the newest are opened whose time suggests writes that the members lack."""
        intact = (read.copy for read in self.found if read.copy.kind is CopyKind.MEMBER and not read.copy.is_damaged)
        last_write = max((copy.written_at for copy in intact), default=0.0)
        began_at = self.oldest(names_of(self.case.having(Condition.SERVING) or self.case.having(*INTACT))).began_at
        opened = 0
        for host, file in files:
            is_newer = needs_new_cluster(self.case) and file.written_at >= last_write
            could_win = is_newer or predates_new_data(file.written_at, began_at, self.facts.now)
            with self.skipping(name := reading.name_of_path(host, file.path)):
                if could_win and opened < _UNPACKED_MAX and file.size_bytes <= _PACKED_BYTES_MAX:
                    opened += 1
                    self._add(CopyKind.SNAPSHOT, name, reading.of_packed(host, file, self.peers, scratch))
                else:
                    self.skip(name, self.sources.output.text("copy.packed"))

    def _list(self, host: MemberHost) -> None:
        with self.skipping(host.place):
            if self.listings.setdefault(host.name, list_copies(host)).has_backup_job and not self.has_backups:
                text = self.sources.output.text
                self.skip(text("copy.backups-of", host=host.place), text("copy.backups-unknown"))

    def _read_files(self, files: Mapping[str, tuple[CopyKind, MemberHost, StoredFile]]) -> None:
        for kind, host, file in files.values():
            with self.skipping(name := reading.name_of_path(host, file.path)):
                if not _is_packed(kind, file):
                    self._add(kind, name, reading.of_file(kind, host, file, self.peers))

    def _add(self, kind: CopyKind, name: str, read: ReadCopy | None) -> None:
        if read is None and kind is CopyKind.SNAPSHOT:  # a neighbour's directory is not worth a line
            self.skip(name, self.sources.output.text("copy.foreign"))
        elif read is not None and read.position.has_writes:
            self.found.append(read)

    def _read_leads(self) -> list[MemberHost]:
        """Returns the hosts of the servers that turn out to belong to this cluster."""
        leads = [lead for installation in self.installations.values() for lead in initial_members(installation)]
        leads += [lead for read in self.found for lead in read.position.members]
        leads += [lead for record in self.session.recorded[-3:] for lead in record.members]
        if (here := self.facts.removed_here) is not None:
            leads.append(here)
        unlisted = follow_leads(self.session, self.facts, leads)
        self.has_leads = bool(unlisted)
        servers = list(filter(None, on_all(unlisted, self._read_lead)))
        installed = tuple(KnownMember(name=item.name, peer_urls=item.host.peer_urls) for item in servers)
        self.facts = replace(self.facts, installed=installed)
        self.peers |= peer_addresses(installed)
        running = [url for item in servers if item.running is not None for url in item.running.endpoints[:1]]
        if running and self.facts.responding:
            self.facts = with_rivals(self.facts, self.session, asks_former=True, related=running)
        return [item.host for item in servers]

    def _read_lead(self, lead: Installation) -> Installation | None:
        """Its address may serve another cluster by now. A restore by hand can list a member at a wrong address."""
        host = lead.host
        with self.skipping(f"{host.name} ({host.place})"):
            if isinstance(lead.problem, HostUnreachable):
                raise lead.problem
            if not _has_readable_files(lead):
                return None
            if any(set(member.client_urls) & set(host.client_urls) for member in self.facts.members):
                return lead
            if any((own.ssh, own.data_dir) == (host.ssh, host.data_dir) for own in self.hosts.values()):
                return None
            (position,) = read_positions([host])
            # Two members that were forced apart list none of each other's peers, but keep the cluster ID.
            has_our_id = bool(position.cluster_id) and f"{position.cluster_id:x}" in self.cluster_ids
            if not has_our_id and self.peers.isdisjoint(peer_addresses([*position.members, *initial_members(lead)])):
                if position.has_writes:
                    self.skip(f"{host.name} ({host.place})", self.sources.output.text("copy.foreign"))
                return None
            read = reading.of_server(CopyKind.UNLISTED, host, position)
            copy = replace(read.copy, peer_url=host.peer_urls[0], is_running=lead.running is not None)
            if is_replaced := host.name in names_of(self.facts.members):
                copy = replace(read.copy, kind=CopyKind.DIRECTORY, name=reading.name_of_path(host, copy.path))
            if position.has_writes:
                self.found.append(replace(read, copy=copy))
            return None if is_replaced else lead
        return None


def _is_packed(kind: CopyKind, file: StoredFile) -> bool:
    return kind is CopyKind.SNAPSHOT and file.is_packed


def _has_readable_files(installation: Installation) -> bool:
    host = installation.host
    return bool(host.data_dir) and not host.pod and not isinstance(installation.problem, HostUnreachable)


class _Comparison:
    def __init__(self, search: _CopySearch) -> None:
        self.search, self.session, self.facts = search, search.session, search.facts
        self.found = sorted(search.found, key=lambda read: read.copy.name)
        rivals = {rival.name for rival in self.facts.rivals}
        serving = [item for item in self.facts.voters if item.health is Health.HEALTHY and item.name not in rivals]
        self.serving = max(serving, key=lambda member: member.name in search.hosts, default=None)
        self.listing = KeyListing()
        self.intact = names_of(search.case.having(*INTACT, Condition.BLOCKED, Condition.MOVED))
        logs = [read for read in self.found if read.copy.name in self.intact and not read.copy.is_damaged]
        self.newest = None if self.facts.has_quorum else max(logs, key=lambda read: read.position.end, default=None)

    def run(self, *, reads_backups: bool) -> list[DataCopy]:
        """Raises Problem if the cluster stops serving meanwhile: its health would be without evidence."""
        self._record_discarded()
        timelines = []
        if reads_backups:
            with suppress(Problem):  # the checks of the backups report it
                timelines = list(stored_timelines(self.search.sources.backups, self.facts))
        listings = self.search.listings.values()
        is_restored = any(own.is_restored and not reading.is_placed_by_repair(own) for own in listings)
        if not (self.found or timelines or is_restored) or (own := self._current_copy()) is None:
            return list(map(self._measured, self.found))
        current = self._current_data(own)
        others = [read for read in self.found if read is not self.newest]
        copies = [replace(self._measured(read), relation=self._relate(read, current)) for read in others]
        copies += [replace(backup.copy, relation=self._relate_backup(backup, current)) for backup in timelines]
        if self.serving is not None and lacks_replaced_data(copies, current):
            text = self.search.sources.output.text
            self.search.skip(text("copy.replaced"), text("copy.replaced-unknown"))
        for copy in (copy for copy in copies if copy.relation is Relation.FOREIGN):
            self.search.skip(copy.name, self.search.sources.output.text("copy.foreign"))
        related = (copy for copy in copies if copy.relation is not Relation.FOREIGN)
        return [own, *(replace(copy, is_declined=is_declined(copy, current)) for copy in related)]

    def _record_discarded(self) -> None:
        """The log of a serving member is transferred for that only if it is alone, or servers have left its cluster."""
        logs = [read.position for read in self.found]
        if (self.search.has_leads or len(self.facts.members) == 1) and self._current_log is not None:
            logs.append(self._current_log)
        counts = {log.name: count for log in logs if (count := count_discarded(log, logs))}
        self.search.facts = replace(self.search.facts, discarded_writes=counts)

    def _current_copy(self) -> DataCopy | None:
        if (member := self.serving) is None:
            return None if self.newest is None else replace(self.newest.copy, relation=Relation.CURRENT)
        cluster = ClusterClient(self.session.client, self.session.loop, self.session)

        def revision() -> int:
            if not cluster.serving([member.endpoint]):  # after this read, it has applied all acknowledged writes
                raise Problem("no-answer", endpoints=member.endpoint)
            status = cluster.at(member.endpoint, lambda client: client.maintenance.status(timeout=cluster.timeout_s))
            return status.header.revision

        copy = DataCopy(kind=CopyKind.MEMBER, name=member.name, cluster_id=member.cluster_id, is_running=True)
        return replace(copy, revision=cluster.settled(revision), relation=Relation.CURRENT)

    def _current_data(self, own: DataCopy) -> CurrentData:
        oldest = self.search.oldest([own.name, *names_of(self.search.case.having(Condition.SERVING))])
        return CurrentData(
            revision=own.revision,
            now=self.facts.now,
            began_at=oldest.began_at,
            is_restored=oldest.is_restored,
            is_rebuilt=reading.is_placed_by_repair(oldest),
            is_exported=is_exported(own, oldest.began_at),
            declined_until=declined_until(own, oldest.began_at),
        )

    def _relate(self, read: ReadCopy, current: CurrentData) -> Relation:
        """The current log is transferred only if the db file of the copy leaves the question open."""
        position = read.position
        unstarted = [member for member in self.facts.members if member.health is Health.UNSTARTED]
        is_forgotten = position.db_revision > 1 and any(
            member.id == f"{position.member_id:x}" and member.host.has_served for member in unstarted
        )
        samples = self._look_up(read.copy, self._sample_of(read, current), current)
        if Match.DIFFERENT in samples and read.copy.kind is CopyKind.MEMBER and self._shares_log(position):
            samples = {Match.SAME}  # its db file is corrupt, which the members' hashes show
        is_forgotten &= Match.SAME not in samples
        evidence = CopyEvidence(applied=position.db_revision, samples=samples, is_forgotten=is_forgotten)
        evidence = replace(evidence, began_at=self.search.oldest([read.host.name]).began_at)
        relation = relate(read.copy, evidence, current)
        if relation is not Relation.CONTAINED:
            return relation
        is_continued = self._is_continued(read.copy, read.sample, current)
        has_open_writes = any(index > position.db_index or not is_continued for index in position.writes)
        if has_open_writes and (log := self._current_log) is not None:
            indexes = unapplied_writes(position, [log, *(other.position for other in self.found)])
            indexes += [] if is_continued else writes_after_fork(log, position)
            evidence = replace(evidence, has_other_entries=lacks_entries(log, position, indexes))
        return relate(read.copy, evidence, current)

    def _sample_of(self, read: ReadCopy, current: CurrentData) -> Sample:
        """The reverse comparison reads many pages. One snapshot stands for all since the data began."""
        snapshots = (other for other in self.found if other.copy.kind is CopyKind.SNAPSHOT)
        later = [other.copy for other in snapshots if 0 < current.began_at < int(other.copy.written_at)]
        if read.copy in later and read.copy is not ranked(later)[0]:
            return replace(read.sample, contradicts=None)
        return read.sample

    def _relate_backup(self, backup: BackupCopy, current: CurrentData) -> Relation:
        copy, sources = backup.copy, self.search.sources
        relation = self.session.call(relate_timeline(self.session.client, backup, current.revision))
        if relation is None and copy.revision > 1 and may_be_rolled_back(copy, current):
            sources.output.status("copy.downloads", name=copy.name)
            with self.search.skipping(copy.name), downloaded(sources.backups, backup) as sample:
                evidence = CopyEvidence(applied=copy.revision, samples=self._look_up(copy, sample, current))
                if (relation := relate(copy, evidence, current)) is Relation.CONTAINED:
                    self._is_continued(copy, sample, current)
        return relation or Relation.CONTAINED

    def _is_continued(self, copy: DataCopy, sample: Sample, current: CurrentData) -> bool:
        """Whether the current data has the copy's last write. If not, and a loss is plausible, the copy is named."""
        if not sample.writes or Match.SAME in self._look_up(copy, sample.end, current):
            return True
        if may_be_rolled_back(copy, current):
            self.search.skip(copy.name, self.search.sources.output.text("copy.inconclusive"))
        return False

    def _shares_log(self, position: DataPosition) -> bool:
        log = self._current_log
        return log is not None and not position.is_log_truncated and compare_logs(log, position) is Match.SAME

    def _look_up(self, copy: DataCopy, whole: Sample, current: CurrentData) -> set[Match]:
        sample = whole.until(current.revision)
        with self.search.skipping(copy.name):
            if sample.writes and self.serving is not None:
                return self._look_up_in_member(sample, self.serving)
            if sample.writes and self.newest is not None:
                return look_up_on_host(sample, self.newest.host)
        return set()

    def _look_up_in_member(self, sample: Sample, member: MemberFacts) -> set[Match]:
        session, host = self.session, self.search.hosts.get(member.name)
        call = call_endpoint(
            session.client,
            member.endpoint,
            lambda client: look_up_in_member(sample, client, session.timeout_s, self.listing),
        )
        try:
            matches = session.loop.run(call)
        except (PermissionDeniedError, UserEmptyError):
            if host is None:
                raise
            return look_up_on_host(sample, host)
        if Match.UNKNOWN in matches and sample.contradicts and host is not None and contradicts_host(sample, host):
            matches.add(Match.DIFFERENT)
        return matches

    @cached_property
    def _current_log(self) -> DataPosition | None:
        if self.serving is not None and self.serving.name in self.search.hosts:
            with self.search.skipping(self.serving.name):
                return read_positions([self.search.hosts[self.serving.name]])[0]
        return self.newest.position if self.newest else None

    def _measured(self, read: ReadCopy) -> DataCopy:
        if read.copy.kind is CopyKind.MEMBER and read.copy.is_damaged and self._could_win(read.position):
            self.search.sources.output.status("copy.salvages", name=read.copy.name)
            with self.search.skipping(read.copy.name):
                return reading.salvaged(read)
        return read.copy

    def _could_win(self, damaged: DataPosition) -> bool:
        if not needs_new_cluster(self.search.case) or (len(self.found) == 1 and not self.search.has_backups):
            return False
        if self.newest is None or not damaged.has_log or damaged.is_log_truncated:
            return True
        return damaged.end > self.newest.position.end or not has_same_history(damaged, self.newest.position)
