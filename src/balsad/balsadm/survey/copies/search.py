"""`CopySearch`: finds the copies of a cluster's data on its hosts, and reads a few pages of each."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.hosts.data_origin import DataOrigin, read_origin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.stored_copies import HostListing, SkipReason, StoredFile, list_copies
from balsad.balsadm.hosts.transport.machine import HostSkipped, HostUnreachable, on_all
from balsad.balsadm.survey.cluster_survey import Sources, has_backups
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.leads import follow_leads, former_members, initial_members, peer_addresses
from balsad.balsadm.survey.copies.model import CopyKind
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.member_files.positions import read_positions
from balsad.balsadm.survey.member_search.rivals import with_rivals
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts, Unread, address
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.survey.table.case import INTACT, Case, names_of
from balsad.balsadm.survey.table.member_condition import Answers, Condition
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError

_DIRECTORIES_MAX: Final = 6


class _FoundFile(NamedTuple):
    kind: CopyKind
    host: MemberHost
    file: StoredFile


class CopySearch:
    """Whatever cannot be read is recorded in `unread`, and skipped."""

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
        self.packed: list[tuple[MemberHost, StoredFile]] = []
        self.hung_places: list[str] = []
        self._origins: dict[tuple[str, str], DataOrigin | None] = {}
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

    def or_unknown(self, read_keys: Callable[[], KeySet]) -> KeySet | Unknown:
        try:
            return read_keys()
        except (Problem, OSError, RequestError) as error:
            problem = self.session.problem_of(error)
            reason = self.sources.output.text.reason(problem.id, problem.facts).rstrip(".")
            return Unknown(reason, needs_login=isinstance(error, PermissionDeniedError | UserEmptyError))

    def origin_of(self, host: MemberHost) -> DataOrigin | None:
        """None if the server has no data, or its host cannot be read."""
        place = (host.ssh, host.data_dir)
        if place not in self._origins:
            self._origins[place] = None
            with self.skipping(host.place):
                self._origins[place] = read_origin(host)
        return self._origins[place]

    def read_failed_members(self) -> None:
        on_all([member for member in self.facts.members if member.host.position is not None], self.read_member)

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

    def read_other_copies(self) -> None:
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
        on_all(list(self.hosts.values()), self._list)
        unlisted = self._read_leads()
        on_all(unlisted, self._list)
        on_all(self._select_files([*self.hosts.values(), *unlisted]), self._read_files)

    def _list(self, host: MemberHost) -> None:
        text = self.sources.output.text
        with self.skipping(host.place):
            listing = self.listings.setdefault(host.name, list_copies(host))
            self.origin_of(host)
            for path, reason in listing.skipped:
                self.skip(reading.name_of_path(host, path), text(f"copy.skipped-{reason}"))
                if reason is SkipReason.HUNG:
                    self.hung_places.append(reading.name_of_path(host, path))
            if listing.has_backup_job and not self.has_backups:
                self.skip(text("copy.backups-of", host=host.place), text("copy.backups-unknown"))

    def _select_files(self, hosts: Sequence[MemberHost]) -> list[list[_FoundFile]]:
        """The files to read on each machine. Members that share one find the same files."""
        in_use = {(host.ssh, f"{host.data_dir}/member") for host in hosts}
        has_data = self.facts.has_quorum or any(read.position.has_writes for read in self.found)
        by_machine: dict[str, dict[str, _FoundFile]] = {}
        for host in hosts:
            listing, files = self.listings.get(host.name, HostListing()), by_machine.setdefault(host.ssh, {})
            old = [file for file in listing.directories if (host.ssh, file.path) not in in_use]
            if has_data:  # the operator has confirmed the loss of what a repair has moved aside
                old = [file for file in old if not reading.is_from_repair(file)]
            for file in old[:_DIRECTORIES_MAX]:
                files[file.path] = _FoundFile(CopyKind.DIRECTORY, host, file)
            for file in reading.worth_reading(listing, self.origin_of(host)):
                files[file.path] = _FoundFile(CopyKind.SNAPSHOT, host, file)
        return [list(files.values()) for files in by_machine.values()]

    def _read_files(self, files: Sequence[_FoundFile]) -> None:
        for kind, host, file in files:
            name = reading.name_of_path(host, file.path)
            if file.is_packed:
                self.packed.append((host, file))
                continue
            with self.skipping(name):
                self.add(kind, name, reading.of_file(kind, host, file, self.peers))

    def add(self, kind: CopyKind, name: str, read: ReadCopy | None) -> None:
        """`read` is None for the file of another cluster."""
        if read is None:
            if kind is CopyKind.SNAPSHOT:  # a neighbour's directory is not worth a line
                self.skip(name, self.sources.output.text("copy.foreign"))
            return
        if not self.case.can_serve:  # it may become the source of a new cluster
            read = self.with_log(read)
        if read.position.has_writes or read.has_unread_log:
            self.found.append(read)

    def with_log(self, read: ReadCopy) -> ReadCopy:
        if read.has_unread_log:
            with self.skipping(read.copy.name):
                return reading.with_log(read)
        return read

    def _read_leads(self) -> list[MemberHost]:
        """Returns the hosts of the servers that turn out to belong to this cluster."""
        leads = [lead for installation in self.installations.values() for lead in initial_members(installation)]
        leads += [lead for read in self.found for lead in read.position.members]
        leads += [lead for listing in self.listings.values() for lead in former_members(listing)]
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


def _has_readable_files(installation: Installation) -> bool:
    host = installation.host
    return bool(host.data_dir) and not host.pod and not isinstance(installation.problem, HostUnreachable)
