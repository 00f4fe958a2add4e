"""The names and client URLs that etcd 3.5.1 to 3.5.19 have left out of the db file.

Those releases store what a member publishes only in the v2 tree: in the log, and later in the .snap files.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.hosts.directories import fetch_by_suffix
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.server.env.real import real_env
from balsad.server.membership.member import Attributes, decode_attributes
from balsad.server.membership.member_stores import attributes_path
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import Snapshotter
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.store import Store


def with_published(members: Iterable[KnownMember], values: Mapping[str, str]) -> tuple[KnownMember, ...]:
    """Complete the members that have no name. `values` are those of the v2 tree, by path."""

    def completed(member: KnownMember) -> KnownMember:
        published = Attributes()
        with suppress(ValueError, KeyError):
            published = decode_attributes(values[attributes_path(int(member.id, 16))])
        if member.own_name or not published.name:
            return member
        return replace(member, name=published.name, client_urls=published.client_urls)

    return tuple(map(completed, members))


def read_published(host: MemberHost, members: Iterable[KnownMember], scratch: str) -> dict[str, str]:
    """Read the members' values from the newest .snap file; none if that is unreadable. Raises Problem, OSError."""
    tree = Store()
    with tempfile.TemporaryDirectory(dir=scratch) as directory, suppress(HostFailed, StorageError, ValueError):
        fetch_by_suffix(machine_of(host), f"{host.data_dir}/member/snap", "snap", directory)
        if (snapshot := Snapshotter(real_env().disk, directory).peek_newest()) is not None:
            recover(tree, snapshot.data)
    paths = [attributes_path(int(member.id, 16)) for member in members]
    return {path: node.value or "" for path in paths if (node := tree.read_tree(path)) is not None}
