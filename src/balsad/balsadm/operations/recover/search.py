"""Search for the newest intact data of a cluster that no longer serves.

It covers the host of each member, and every address at which a member was before. Nothing is changed. Where the newest
data is not at the member's own place, both places are named, and nothing is done.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.cluster.member_records import Membership, former_addresses, newest
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.inspection import find_any_data
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.operations.recover.new_data import storage_version
from balsad.balsadm.operations.recover.survivors import COPY, SNAPSHOT, Survivor, choose, db_of, survey

HostSettings = Callable[[str], Mapping[str, str]]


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
    tails: dict[str, int] = field(default_factory=dict)
    """For the member whose data `directory` has, as COPY and SNAPSHOT: the entries above its commit index."""

    def damage_of(self, work: HostWork) -> str:
        """Why a member's data cannot be the source of a cluster; empty if it can. Raises Problem."""
        copy, scratch, path = (os.path.join(self.directory, name) for name in (COPY, "work", SNAPSHOT))
        before = placement.fingerprint(work.host)
        self.tails.clear()
        try:
            work.fetch_data_dir(copy)
            # A copy of files that change may mix two states, without any damage that shows.
            is_consistent = placement.fingerprint(work.host) == before
            tail = db_of(copy, scratch, path)
            self.data_versions[work.name] = storage_version(path)
            if is_consistent:
                self.tails[work.name] = tail
        except Problem as problem:
            if problem.id != "does-not-restore":
                raise
            return str(problem.facts["reason"]).replace(f"{copy}/", "")
        finally:
            if not self.tails:
                shutil.rmtree(copy, ignore_errors=True)
                Path(path).unlink(missing_ok=True)
        return ""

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
    search: HostSearch,
    hosts: Sequence[MemberHost],
    *,
    wanted: str = "",
    cluster_id: str = "",
    or_ask: ClusterClient | None = None,
) -> tuple[Survivor, list[Survivor]]:
    """The log that is taken, and those of all members. Raises Problem."""
    survivors = survey([HostWork(host, search.stamp) for host in hosts], search.directory, or_ask)
    return choose(survivors, wanted, cluster_id), survivors
