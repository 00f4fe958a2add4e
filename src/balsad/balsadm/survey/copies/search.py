"""`CopySearch`: finds the copies of a cluster's data on its hosts, and reads a few pages of each.

The caller runs `read_failed_members`, and then, for a full search, `read_other_copies`. That also follows the *leads*:
servers that settings or files still name, but that the member list lacks. It adds those to `facts`, so the caller
must continue with the search's `facts` instead of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final, NamedTuple, TypeVar

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.unknown import Unknown
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.history.comparison import KeySet
from balsad.balsadm.history.v2_keys import V2State
from balsad.balsadm.hosts.data_origin import DataOrigin, read_origin
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.stored_copies import HostListing, SkipReason, StoredFile, list_copies
from balsad.balsadm.hosts.transport.machine import HostSkipped, HostUnreachable, on_all
from balsad.balsadm.survey.cluster_survey import Sources, has_backups
from balsad.balsadm.survey.copies import reading
from balsad.balsadm.survey.copies.leads import follow_leads, former_members, initial_members, peer_addresses
from balsad.balsadm.survey.copies.model import CopyKind, DataCopy
from balsad.balsadm.survey.copies.reading import ReadCopy
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.member_files.positions import DataPosition, read_positions
from balsad.balsadm.survey.member_search.rivals import with_rivals
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts, Unread, address
from balsad.balsadm.survey.readings.host import DataState
from balsad.balsadm.survey.table.case import INTACT, Case, names_of
from balsad.balsadm.survey.table.member_condition import Answers, Condition
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError

T = TypeVar("T")
_DIRECTORIES_MAX: Final = 6
_RECORDS_MAX: Final = 3
"""How many of the last recorded member lists give leads."""


class _FoundFile(NamedTuple):
    kind: CopyKind
    host: MemberHost
    file: StoredFile


class CopySearch:
    """Collects the copies in `found`. Whatever cannot be read is recorded in `unread`, and skipped."""

    def __init__(self, sources: Sources, facts: Facts, visits: Mapping[str, Visit]) -> None:
        self.sources, self.session, self.facts = sources, sources.session, facts
        self.case = Case(facts, Answers())
        self.has_backups = has_backups(sources)
        self.installations = {name: visit.installation for name, visit in visits.items()}
        self.hosts: dict[str, MemberHost] = {}
        """The members whose files can be read, by name."""
        self.peers = {address(url) for member in facts.members for url in member.peer_urls}
        """The peer addresses by which a file is recognized as this cluster's."""
        for name, installation in self.installations.items():
            if _has_readable_files(installation):
                self.hosts[name] = installation.host
            if installation.server is not None:
                self.peers.update(map(address, installation.server.peer_urls))

        self.found: list[ReadCopy] = []
        self.packed: list[tuple[MemberHost, StoredFile]] = []
        """The archives, which packed.py may add to `found`."""
        self.listings: dict[str, HostListing] = {}
        self.unread: list[Unread] = []
        self.hung_places: list[str] = []
        self.has_leads = False
        """Whether settings or files name a server that the member list lacks."""
        self._origins: dict[tuple[str, str], DataOrigin | None] = {}

    @contextmanager
    def skipping(self, name: str) -> Iterator[None]:
        """End the block at a failed read, and record that `name` was skipped for that reason."""
        try:
            yield
        except HostSkipped:
            pass  # the operator has ruled out ssh
        except (Problem, OSError, RequestError) as error:
            problem = self.session.problem_of(error)
            self.skip(name, self.sources.output.text.reason(problem.id, problem.facts))

    def skip(self, name: str, reason: str) -> None:
        """Record for the report that a copy or a place was left out."""
        self.unread.append(Unread(source="copies", about=name, reason=reason.rstrip("."), is_fault=False))

    def or_unknown(self, read: Callable[[], T]) -> T | Unknown:
        """Return the result of `read`, or the reason why it has failed."""
        try:
            return read()
        except (Problem, OSError, RequestError) as error:
            problem = self.session.problem_of(error)
            reason = self.sources.output.text.reason(problem.id, problem.facts).rstrip(".")
            return Unknown(reason, needs_login=isinstance(error, PermissionDeniedError | UserEmptyError))

    def v2_or_unknown(self, name: str, read: Callable[[], V2State]) -> KeySet | Unknown:
        """Like `or_unknown`, for the v2 keys of a copy. Those of damaged files count as far as they are readable."""
        state = self.or_unknown(read)
        if isinstance(state, Unknown):
            return state
        if not state.saved and not state.is_complete:
            return Unknown(self.sources.output.text("copy.v2-unknown", name=name))
        return state.key_set()

    def origin_of(self, host: MemberHost) -> DataOrigin | None:
        """Read since when a server has had its data. None if it has none, or its host cannot be read."""
        place = (host.ssh, host.data_dir)
        if place not in self._origins:
            self._origins[place] = None
            with self.skipping(host.place):
                self._origins[place] = read_origin(host)
        return self._origins[place]

    # ---- members and files

    def read_failed_members(self) -> None:
        """Add the members whose files the survey has already read, because they do not serve."""
        on_all([member for member in self.facts.members if member.host.position is not None], self.read_member)

    def read_member(self, member: MemberFacts) -> None:
        """Add the files of a listed member to `found`."""
        host = self.installations[member.name].host
        with self.skipping(member.name):
            position = member.host.position or read_positions([host])[0]
            if not position.fingerprint:  # it has no files
                return
            read = reading.of_server(CopyKind.MEMBER, host, position)
            copy = replace(
                read.copy,
                name=member.name,
                revision=max(read.copy.revision, member.revision),
                is_running=member.host.is_running,
                is_damaged=member.host.data is DataState.DAMAGED,
            )
            # The list has no name for a member that it has never seen start. Use that of its settings, if it is free.
            name = member.host.installed_name or host.name
            if member.health is Health.UNSTARTED and name not in names_of(self.facts.members):
                copy = replace(copy, name=name, peer_url=member.peer_urls[0])
            self.found.append(replace(read, copy=copy))

    def read_other_copies(self) -> None:
        """Search the hosts for former members, old directories and snapshots. A pod has only its member's data."""
        if self.session.connection.statefulset is not None:
            return
        on_all(self._unread_candidates(), self.read_member)
        self._report_other_data_dirs()
        listed = list(self.hosts.values())
        on_all(listed, self._list)  # fills `listings`, which give further leads
        unlisted = self._read_leads()  # extends `peers`, by which the files are then recognized
        on_all(unlisted, self._list)
        on_all(self._select_files([*listed, *unlisted]), self._read_files)

    def _unread_candidates(self) -> list[MemberFacts]:
        """List the members that may compete with the current data, and whose files the survey has not read."""
        names = {rival.name for rival in self.facts.rivals if not rival.is_member}
        if not self.facts.has_quorum:
            names.update(names_of(self.case.having(*INTACT)))
        names.intersection_update(self.hosts)
        return [member for member in self.facts.members if member.name in names and member.host.position is None]

    def _report_other_data_dirs(self) -> None:
        """Name each serving member whose next start would use other data."""
        for member in self.case.having(Condition.SERVING):
            problem = self.installations[member.name].problem if member.name in self.installations else None
            if problem is not None and problem.id == "data-dir-differs":
                self.skip(member.name, member.host.reason)

    def _list(self, host: MemberHost) -> None:
        """List the candidate files on a host, and record the places that could not be searched."""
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
        """Choose the files to read, grouped by machine. Members that share a machine find the same files."""
        in_use = {(host.ssh, f"{host.data_dir}/member") for host in hosts}
        has_data = self.facts.has_quorum or any(read.has_writes for read in self.found)
        by_machine: dict[str, dict[str, _FoundFile]] = {}
        for host in hosts:
            listing = self.listings.get(host.name, HostListing())
            files = by_machine.setdefault(host.ssh, {})
            old = [file for file in listing.directories if (host.ssh, file.path) not in in_use]
            if has_data:  # the operator has confirmed the loss of what a repair has moved aside
                old = [file for file in old if not reading.is_from_repair(file)]
            for file in old[:_DIRECTORIES_MAX]:
                files[file.path] = _FoundFile(CopyKind.DIRECTORY, host, file)
            if len(old) > _DIRECTORIES_MAX:
                self.skip(host.place, self.sources.output.text("copy.skipped-too-many"))
            for file in reading.worth_reading(listing, self.origin_of(host)):
                files[file.path] = _FoundFile(CopyKind.SNAPSHOT, host, file)
        return [list(files.values()) for files in by_machine.values()]

    def _read_files(self, files: Sequence[_FoundFile]) -> None:
        """Add the files of one machine to `found`, and the compressed ones to `packed`."""
        for kind, host, file in files:
            name = reading.name_of_path(host, file.path)
            if file.is_packed:
                self.packed.append((host, file))
                continue
            with self.skipping(name):
                self.add(kind, name, reading.of_file(kind, host, file, self.peers))

    def add(self, kind: CopyKind, name: str, read: ReadCopy | None) -> None:
        """Add a file to `found`, unless it is empty. `read` is None for the file of another cluster."""
        if read is None:
            if kind is CopyKind.SNAPSHOT:  # a neighbour's directory is not worth a line
                self.skip(name, self.sources.output.text("copy.foreign"))
            return
        if not self.case.can_serve:  # it may become the source of a new cluster
            read = self.with_log(read)
        if read.has_writes or read.has_unread_log:
            self.found.append(read)

    def with_log(self, read: ReadCopy) -> ReadCopy:
        """Read the log of an old directory, and update it in `found`. Any other copy is returned as it is."""
        if not read.has_unread_log:
            return read
        whole = read
        with self.skipping(read.copy.name):
            whole = reading.with_log(read)
        if read in self.found:
            self.found[self.found.index(read)] = whole
        return whole

    # ---- servers that the member list lacks

    def _collect_leads(self) -> list[KnownMember]:
        """List every member that a setting, a file or balsadm's record names."""
        leads = []
        for installation in self.installations.values():
            leads += initial_members(installation)
        for read in self.found:
            leads += read.position.members
        for listing in self.listings.values():
            leads += former_members(listing)
        for record in self.session.recorded[-_RECORDS_MAX:]:
            leads += record.members
        if self.facts.removed_here is not None:
            leads.append(self.facts.removed_here)
        return leads

    def _read_leads(self) -> list[MemberHost]:
        """Add the unlisted servers that belong to this cluster to the facts, and return their hosts."""
        unlisted = follow_leads(self.session, self.facts, self._collect_leads())
        self.has_leads = bool(unlisted)
        servers = [server for server in on_all(unlisted, self._read_lead) if server is not None]
        installed = []
        for server in servers:
            endpoints = () if server.running is None else tuple(server.running.endpoints)
            installed.append(KnownMember(name=server.name, peer_urls=server.host.peer_urls, client_urls=endpoints))
        self.facts = replace(self.facts, installed=tuple(installed))
        self.peers |= peer_addresses(installed)

        running = [member.client_urls[0] for member in installed if member.client_urls]
        if running and self.facts.responding:
            self.facts = with_rivals(self.facts, self.session, asks_former=True, related=running)
        return [server.host for server in servers]

    def _read_lead(self, lead: Installation) -> Installation | None:
        """Read a former member's data, if it belongs to this cluster. Returns the lead if its server could rejoin."""
        host = lead.host
        label = f"{host.name} ({host.place})"
        with self.skipping(label):
            if isinstance(lead.problem, HostUnreachable):
                raise lead.problem
            if not _has_readable_files(lead):
                return None
            if any(set(member.client_urls) & set(host.client_urls) for member in self.facts.members):
                return lead  # a member, which a restore by hand has listed at a wrong peer URL
            if any((own.ssh, own.data_dir) == (host.ssh, host.data_dir) for own in self.hosts.values()):
                return None  # the old address of a member

            (position,) = read_positions([host])
            if not self._is_of_this_cluster(lead, position):
                if position.has_writes:
                    self.skip(label, self.sources.output.text("copy.foreign"))
                return None
            read = reading.of_server(CopyKind.UNLISTED, host, position)
            if host.name in names_of(self.facts.members):
                # A new member has taken over its name. It cannot rejoin, and only its path can select its data.
                path_name = reading.name_of_path(host, read.copy.path)
                self._add_if_written(read, replace(read.copy, kind=CopyKind.DIRECTORY, name=path_name))
                return None
            is_running = lead.running is not None
            self._add_if_written(read, replace(read.copy, peer_url=host.peer_urls[0], is_running=is_running))
            return lead
        return None

    def _add_if_written(self, read: ReadCopy, copy: DataCopy) -> None:
        if read.has_writes:
            self.found.append(replace(read, copy=copy))

    def _is_of_this_cluster(self, lead: Installation, position: DataPosition) -> bool:
        """Whether a server names one of our peers, or has our cluster ID. Its address may have been reused."""
        if self.peers & peer_addresses([*position.members, *initial_members(lead)]):
            return True
        if not position.has_log:
            return False
        # Two members that were forced apart list none of each other's peers, but keep the cluster ID.
        for member in self.facts.members:
            stored = member.host.position
            if member.cluster_id == f"{position.cluster_id:x}" or (stored and stored.cluster_id == position.cluster_id):
                return True
        return False


def _has_readable_files(installation: Installation) -> bool:
    host = installation.host
    return bool(host.data_dir) and not host.pod and not isinstance(installation.problem, HostUnreachable)
