"""The keys and accounts of the v2 API in a member's files or in a backup. No db file or snapshot contains them."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.chain import NO_LIMIT
from balsad.balsadm.backup.catalog.v2_copies import read_v2_copy
from balsad.balsadm.backup.formats.v2_copy import Extent, V2Copy, best_v2_copy
from balsad.balsadm.backup.restore_points.outcomes import Refusal, Request, RestorePoint
from balsad.balsadm.base.problem import BackupDamaged, Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.comparing.comparison import KeySet, pack_entry
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.output.reporter import Reporter
from balsad.server.offline.errors import OpsError
from balsad.server.v2store.node import Node
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import CLUSTER_NAMESPACE, KEYS_NAMESPACE, Store


@dataclass(frozen=True, slots=True)
class V2State:
    """The contents of a v2 store, as a value. `V2State()` is an empty one."""

    saved: bytes = b""
    """The tree as in a .snap file; empty if clients have stored nothing in it."""
    is_complete: bool = True
    """False if damaged files may hide later writes."""
    is_auth_known: bool = True
    """False if it is from a backup that does not record whether authentication was enabled."""

    def lacks(self, other: V2State) -> list[str]:
        """The keys of `other` that are missing here, or have another value."""
        differing = other._values().items() - self._values().items()
        return sorted(path.removeprefix(KEYS_NAMESPACE) for path, _ in differing)

    def key_set(self) -> KeySet:
        """Convert it for comparison.py. The v2 API has no versions, so each write counts as a creation."""
        tree, entries = self._tree(), {}
        for node in _client_keys(tree):
            key, value = _encoded(node.path.removeprefix(KEYS_NAMESPACE)), _encoded(node.value)
            entries[key] = pack_entry(node.modified_index, node.modified_index, 1, lease=node.expires_ns, value=value)
        return KeySet(tree.current_index, entries)

    def client_values(self) -> dict[bytes, bytes]:
        """Return the values by key, without the cluster's own records and the store's internal prefix for keys."""
        return {_encoded(path.removeprefix(KEYS_NAMESPACE)): _encoded(value) for path, value in self._values().items()}

    def _values(self) -> dict[str, str]:
        return {node.path: node.value for node in _client_keys(self._tree())}

    def _tree(self) -> Store:
        tree = Store()
        if self.saved:
            recover(tree, self.saved)
        return tree


def _encoded(text: str) -> bytes:
    return text.encode(errors="surrogateescape")


def _client_keys(tree: Store) -> Iterator[Node]:
    """Yield every node that is not a directory, except the cluster's own records."""
    pending = [tree.root]  # a recursive read would leave out the hidden keys
    while pending:
        node = pending.pop()
        if node.children is None:
            yield node
        elif node.path != CLUSTER_NAMESPACE:
            pending += node.children.values()


def read_v2(data_dir: str) -> V2State:
    """Read a data dir on this machine. Raises OSError."""
    from balsad.server.offline.v2_tree import replay_tree

    try:
        replayed = replay_tree(data_dir)
    except OpsError:
        return V2State(is_complete=False)
    tree = replayed.tree
    state = V2State(save(tree), replayed.is_complete)
    # Clients have stored nothing, which `V2State` represents by an empty `saved`.
    if tree.holds_only_cluster() and not V2State().lacks(state):
        return V2State(is_complete=replayed.is_complete)
    return state


class StoredV2(NamedTuple):
    """The v2 store of a restore point."""

    state: V2State
    copy: V2Copy
    skipped: Sequence[Problem] = ()
    """The damage of newer copies."""


def stored_v2(archive: Archive, point: RestorePoint, request: Request, identities: Sequence[Any]) -> StoredV2 | None:
    """Read the last copy of the v2 store before a point; None if it is empty, or there is none. Raises Problem.

    A damaged copy is a Refusal, except for a request of a revision: that does not say which v2 keys are meant.
    """
    copies, skipped = _copies_until(point, request), []
    while (copy := best_v2_copy(copies)) is not None and copy.extent is not Extent.EMPTY:
        try:
            tree = read_v2_copy(archive, point.stored, copy, identities, time.time_ns())
        except BackupDamaged as problem:
            copies.remove(copy)
            if copy.backup or not copies:
                raise
            if not request.revision:
                raise Refusal("v2-copy-damaged", point, part=copy.file, url=archive.target.url) from problem
            skipped.append(problem)
        else:
            return StoredV2(V2State(tree.saved, is_auth_known=tree.is_auth_known), copy, skipped)
    return StoredV2(V2State(), copy, skipped) if copy is not None and skipped else None


def report_v2(output: Reporter, v2: StoredV2) -> None:
    """Report what a restore lacks of the v2 store."""
    for problem in v2.skipped:
        output.find("v2-copy-skipped", about=str(problem.facts["part"]))
    if v2.copy.extent is Extent.LISTED:
        output.find("v2-restored-listed")


def _copies_until(point: RestorePoint, request: Request) -> list[V2Copy]:
    """The copies that are no later than a point, the newest first.

    v2 writes change no revision, so a copy can be later than the backup and the segments from which the point is built.
    """
    base, until_ms = point.chain.users_base, request.time_ms or NO_LIMIT
    if request.backup and request.time_ms is None and not request.revision:
        until_ms = base.time_ms
    until_revision = max(point.revision, base.revision)
    is_end = not (request.backup or request.revision or request.time_ms) and point.revision >= point.stored.reached
    if is_end:
        until_revision = NO_LIMIT  # the last copy may be ahead of the last segment
    copies = point.stored.v2_history(base.name)
    return [copy for copy in copies if copy.revision <= until_revision and copy.time_ms <= until_ms]


def read_v2_on_host(host: MemberHost) -> V2State:
    """Read a member's files, which are transferred only if they mention a v2 key. Raises Problem, OSError."""
    from balsad.balsadm.hosts.transport.interface import HostFailed
    from balsad.balsadm.hosts.usage import may_have_v2_keys

    if not may_have_v2_keys(host):
        return V2State()
    with scratch_dir(os.environ, "restores") as directory:
        try:
            fetch_v2_files(host, directory)
        except HostFailed:
            return V2State(is_complete=False)
        return read_v2(directory)


def fetch_v2_files(host: MemberHost, data_dir: str) -> None:
    """Copy a member's WAL and .snap files into a new data dir. It may be running. Raises Problem, OSError."""
    from balsad.balsadm.hosts.data_transfer import HostWork
    from balsad.balsadm.hosts.directories import fetch_by_suffix
    from balsad.balsadm.hosts.transport.machine import machine_of

    # The WAL comes first: the .snap file that it names exists by then.
    HostWork(host, "").fetch("wal", os.path.join(data_dir, "member", "wal"))
    snap_dir = os.path.join(data_dir, "member", "snap")
    os.makedirs(snap_dir)
    fetch_by_suffix(machine_of(host), f"{host.data_dir}/member/snap", "snap", snap_dir)
