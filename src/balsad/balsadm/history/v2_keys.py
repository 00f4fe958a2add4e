"""The keys and accounts of the v2 API in a member's files. No db file or snapshot contains them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass

from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.history.comparison import KeySet, pack_entry
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.directories import fetch_by_suffix
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.usage import may_have_v2_keys
from balsad.server.offline.errors import OpsError
from balsad.server.offline.v2_tree import replay_tree
from balsad.server.v2store.node import Node
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import CLUSTER_NAMESPACE, KEYS_NAMESPACE, Store


@dataclass(frozen=True, slots=True)
class V2State:
    saved: bytes = b""
    """The tree as in a .snap file; empty if clients have stored nothing in it."""
    is_complete: bool = True
    """False if damaged files may hide later writes."""

    def lacks(self, other: V2State) -> list[str]:
        """The keys of `other` that are missing here, or have another value."""
        differing = other._values().items() - self._values().items()
        return sorted(path.removeprefix(KEYS_NAMESPACE) for path, _ in differing)

    def key_set(self) -> KeySet:
        """Convert it for comparison.py. The v2 API has no versions, so each write counts as a creation."""
        tree, entries = self._tree(), {}
        for node in _client_keys(tree):
            key = node.path.removeprefix(KEYS_NAMESPACE).encode(errors="surrogateescape")
            value = node.value.encode(errors="surrogateescape")
            entries[key] = pack_entry(node.modified_index, node.modified_index, 1, lease=node.expires_ns, value=value)
        return KeySet(tree.current_index, entries)

    def _values(self) -> dict[str, str]:
        return {node.path: node.value for node in _client_keys(self._tree())}

    def _tree(self) -> Store:
        tree = Store()
        if self.saved:
            recover(tree, self.saved)
        return tree


def _client_keys(tree: Store) -> Iterator[Node]:
    pending = [tree.root]  # a recursive read would leave out the hidden keys
    while pending:
        node = pending.pop()
        if node.children is None:
            yield node
        elif node.path != CLUSTER_NAMESPACE:
            pending += node.children.values()


def read_v2(data_dir: str) -> V2State:
    """Read a data dir on this machine. Raises OSError."""
    try:
        replayed = replay_tree(data_dir)
    except OpsError:
        return V2State(is_complete=False)
    tree = replayed.tree
    state = V2State(save(tree), replayed.is_complete)
    if tree.holds_only_cluster() and not V2State().lacks(state):
        return V2State(is_complete=replayed.is_complete)
    return state


def read_v2_on_host(host: MemberHost) -> V2State:
    """Read a member's files, which are transferred only if they mention a v2 key. Raises Problem, OSError."""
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
    # The WAL comes first: the .snap file that it names exists by then.
    HostWork(host, "").fetch("wal", os.path.join(data_dir, "member", "wal"))
    snap_dir = os.path.join(data_dir, "member", "snap")
    os.makedirs(snap_dir)
    fetch_by_suffix(machine_of(host), f"{host.data_dir}/member/snap", "snap", snap_dir)
