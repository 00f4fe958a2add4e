"""Search for v2 content in a data directory: `etcdutl check v2store`, for use before an upgrade to etcd 3.6.

That release has no v2 any more: with v2 keys or users in the newest .snap file it refuses to start, and it exits if the
log after that file has a v2 request about anything but the members and the cluster version.

Source: etcd etcdutl/etcdutl/check_command.go of 3.5.36.
"""

from __future__ import annotations

from dataclasses import dataclass

from google.protobuf.message import DecodeError

from balsad.base.wire import WireError
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.offline.backup import newest_snapshot
from balsad.server.offline.errors import OpsError
from balsad.server.raft.messages import Entry, EntryType
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from balsad.server.storage.wal.record import WalSnapshot
from balsad.server.storage.wal.replay import read_log
from balsad.server.storage.wal.segments import WalNotFoundError
from balsad.server.v2store.events import NodeView
from balsad.server.v2store.recovery import SavedStoreError, recover
from balsad.server.v2store.requests import Request, apply_request, is_of_clients, is_request, request_in
from balsad.server.v2store.store import CLUSTER_NAMESPACE, KEYS_NAMESPACE
from balsad.server.v2store.store import Store as V2Store


@dataclass(frozen=True, slots=True, kw_only=True)
class V2Content:
    """The places with content that etcd 3.6 refuses."""

    in_snapshot: bool
    in_log: bool
    keys: tuple[str, ...] = ()
    """The top-level keys and directories that exist at the end of the log, such as `/coreos.com`."""
    accounts: tuple[str, ...] = ()
    """The users and roles that exist there, such as `/users/alice`."""
    key_count: int = 0
    key_bytes: int = 0
    """The size of all keys below `keys`, with their values."""
    has_bare_requests: bool = False
    """Whether the log has a v2 request of any kind as a whole entry. etcd 3.5 publishes its members with those."""

    @property
    def problem(self) -> str:
        """The finding as etcd reports it; empty if nothing was found."""
        if self.in_snapshot and self.in_log:
            return "detected custom v2 content in both v2store and WAL records"
        if self.in_snapshot:
            return "detected custom content in v2store"
        return "detected custom v2 content in WAL records" if self.in_log else ""


def find_v2_content(data_dir: str, wal_dir: str = "", *, disk: Disk | None = None) -> V2Content:
    """Search the newest .snap file and the log after it; nothing is changed. Raises: OpsError."""
    disk = real_env().disk if disk is None else disk
    source = DataDir(data_dir, wal_dir or None)
    if not disk.is_dir(source.wal):
        raise OpsError(f"open {source.wal}: no such file or directory")
    tree = V2Store()
    try:
        snapshot = newest_snapshot(disk, source) if disk.is_dir(source.snap) else None
        start = WalSnapshot()
        if snapshot is not None:
            recover(tree, snapshot.data)
            start = WalSnapshot(snapshot.index, snapshot.term)
        entries = read_log(disk, source.wal, start).entries
    except WalNotFoundError:
        return V2Content(in_snapshot=False, in_log=False)
    except SavedStoreError as error:
        raise OpsError(f"failed to recover v2store from snapshot: {error}") from error
    except StorageError as error:
        raise OpsError(str(error)) from error
    in_snapshot = not tree.holds_only_cluster()
    requests = [request for request in map(_client_request, entries) if request is not None]
    for request in requests:
        apply_request(tree, request, 0)
    keys, accounts, sizes = [], [], []
    for namespace in tree.get("/", recursive=True, in_order=True).node.nodes or ():
        for node in namespace.nodes or ():
            if namespace.key == KEYS_NAMESPACE:
                keys.append(node.key.removeprefix(namespace.key))
                sizes += _sizes(node)
            elif namespace.key != CLUSTER_NAMESPACE:
                accounts += [account.key.removeprefix(namespace.key) for account in node.nodes or ()]
    return V2Content(
        in_snapshot=in_snapshot,
        in_log=bool(requests),
        keys=tuple(keys),
        accounts=tuple(accounts),
        key_count=len(sizes),
        key_bytes=sum(sizes),
        has_bare_requests=any(is_request(item.data) for item in entries if item.type == EntryType.NORMAL and item.data),
    )


def _sizes(node: NodeView) -> list[int]:
    """The size in bytes of each key at or below a node, with its value."""
    if node.is_dir:
        return [size for child in node.nodes or () for size in _sizes(child)]
    return [len(f"{node.key.removeprefix(KEYS_NAMESPACE)}{node.value or ''}".encode(errors="surrogateescape"))]


def _client_request(entry: Entry) -> Request | None:
    if entry.type != EntryType.NORMAL or not entry.data:
        return None
    try:
        request = request_in(entry.data)
    except (WireError, DecodeError) as error:
        raise OpsError(f"failed to unmarshal WAL entry at index {entry.index}: {error}") from error
    return request if request is not None and is_of_clients(request) else None
