"""Search for the members and the newest data of a cluster that no longer serves.

    who     from running members, balsadm's records and the db files on the hosts: the highest index wins
    where   the host of each member, and every address at which a member was before: the longest log wins

Nothing is changed. Where the newest data is not at the member's own place, both places are named, and nothing is done.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.member_records import Membership, former_addresses, newest
from balsad.balsadm.history.salvage import salvage, salvage_all
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.inspection import find_any_data
from balsad.balsadm.hosts.machine import on_all
from balsad.balsadm.operations.recover.new_data import membership_in, storage_version
from balsad.balsadm.operations.recover.survivors import Survivor, choose, survey

HostSettings = Callable[[str], Mapping[str, str]]


def with_strays(chosen: Membership, responses: Iterable[Membership]) -> Membership:
    """Add servers of other clusters that respond at this cluster's endpoints, but not their peers."""
    names = {member.name for member in chosen.members}
    strays = {
        member.name: member
        for response in responses
        for member in response.members
        if response.cluster_id != chosen.cluster_id and member.id == response.told_by and member.name not in names
    }
    members = sorted((*chosen.members, *strays.values()), key=lambda member: member.name)
    return replace(chosen, members=tuple(member for member in members if member.name))


@dataclass(frozen=True, slots=True)
class HostSearch:
    """Inspects data dirs. `directory` gets copies, and `settings` are the cluster file's settings for a member's
    host.
    """

    directory: str
    stamp: str
    settings: HostSettings
    data_versions: dict[str, str] = field(default_factory=dict)
    """By member: the storage version of the data that was found intact."""

    def members_on(self, places: Sequence[tuple[str, str]]) -> Membership | None:
        """The members by the newest data at these places, each a member's name and a URL; None without any data."""
        data = on_all(places, lambda place: _data_at(*place, self.settings(place[0])))
        works = [HostWork(host, self.stamp) for hosts in data for host in hosts]
        logs = zip(survey(works, self.directory), works, strict=True)
        # The next one may know, where a db file cannot be read.
        for log, work in sorted(logs, key=lambda pair: (pair[0].term, pair[0].index), reverse=True):
            if not log.reason and (membership := self.members_of(work, f"{log.cluster_id:x}")) is not None:
                return membership
        return next(filter(None, map(self._members_by_salvage, works)), None)

    def _members_by_salvage(self, work: HostWork) -> Membership | None:
        """The members according to a damaged data dir; None if nothing can be salvaged."""
        with tempfile.TemporaryDirectory(dir=self.directory) as directory:
            copy, scratch, path = (os.path.join(directory, name) for name in ("copy", "work", "db"))
            try:
                work.fetch_data_dir(copy)
                salvage(copy, scratch, path)
                membership = membership_in(path)
            except Problem:
                return None
        return replace(membership, source=work.name) if membership.members else None

    def damage_of(self, work: HostWork) -> str:
        """Why a member's data cannot be the source of a cluster; empty if it can. Raises Problem."""
        with tempfile.TemporaryDirectory(dir=self.directory) as directory:
            copy, scratch, path = (os.path.join(directory, name) for name in ("copy", "work", "db"))
            work.fetch_data_dir(copy)
            try:
                salvage_all(copy, scratch, path)
                self.data_versions[work.name] = storage_version(path)
            except Problem as problem:
                if problem.id != "does-not-restore":
                    raise
                return str(problem.facts["reason"]).replace(f"{copy}/", "")
        return ""

    def members_of(self, work: HostWork, cluster_id: str) -> Membership | None:
        """As the member's db file has them; None where it cannot be read."""
        with tempfile.TemporaryDirectory(dir=self.directory) as directory:
            try:
                work.fetch("snap", directory)
                membership = membership_in(os.path.join(directory, "db"))
            except Problem:
                return None
        return replace(membership, cluster_id=cluster_id, source=work.name) if membership.members else None

    def refuse_newer_elsewhere(
        self, chosen: Survivor, hosts: Sequence[MemberHost], known: Sequence[Membership]
    ) -> None:
        """Raises Problem if a place where a member was before has a longer log than the best of `hosts`."""
        taken = {(host.ssh, host.data_dir) for host in hosts}
        current = newest(known, f"{chosen.cluster_id:x}")
        members = () if current is None else current.members
        places = [(member.name, url) for member in members for url in former_addresses(known, member)]
        # The cluster file describes the member's current host.
        hosts_by_place = on_all(places, lambda place: _data_at(*place, {}))
        works = [
            HostWork(former, self.stamp)
            for former_hosts in hosts_by_place
            for former in former_hosts
            if (former.ssh, former.data_dir) not in taken
        ]
        for log, work in zip(survey(works, self.directory), works, strict=True):
            if log.reason or log.cluster_id != chosen.cluster_id:
                continue
            if (log.term, log.index) > (chosen.term, chosen.index):
                other = next((host for host in hosts if host.name == chosen.name), hosts[0])
                facts = {"member": work.name, "place": work.place, "path": work.host.data_dir}
                facts |= {"other": chosen.name, "other_place": other.place, "other_path": other.data_dir}
                raise Problem("two-places", code=REFUSED, **facts)


def _data_at(name: str, url: str, settings: Mapping[str, str]) -> list[MemberHost]:
    """Every place with data on a host that can be asked."""
    try:
        return find_any_data(name, [url] if url else [], settings)
    except Problem:
        return []


def newest_log(
    search: HostSearch, hosts: Sequence[MemberHost], *, wanted: str = "", cluster_id: str = ""
) -> tuple[Survivor, list[Survivor]]:
    """The log that is taken, and those of all members. Raises Problem."""
    survivors = survey([HostWork(host, search.stamp) for host in hosts], search.directory)
    return choose(survivors, wanted, cluster_id), survivors


def is_outdated(known: Membership, log: Survivor) -> bool:
    """Whether members may have changed after `known` was learned, by the newest log."""
    is_same = known.cluster_id == f"{log.cluster_id:x}"
    return is_same and bool(known.index) and known.index < max(log.begins, log.changed)
