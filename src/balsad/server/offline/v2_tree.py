"""The v2 tree of a stopped member: its newest readable .snap file, and every log entry that follows without a gap.

Changes of the membership are applied too. They advance the tree's index, on which a client's `prevIndex` and the names
of in-order keys depend.
"""

from __future__ import annotations

import glob
import os
import sys
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from google.protobuf.message import DecodeError

from balsad.base.wire import WireError
from balsad.errors import RequestError
from balsad.server.env.real import real_env
from balsad.server.membership.cluster import Cluster
from balsad.server.membership.member import Attributes, decode_attributes
from balsad.server.membership.versions import Version, parse_cluster_version
from balsad.server.offline.errors import OpsError
from balsad.server.offline.wal_scan import ScannedLog, scan_log
from balsad.server.proto.entries import decode_entry
from balsad.server.raft.codec import decode_conf_change
from balsad.server.raft.messages import Entry, EntryType
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError
from balsad.server.storage.snap import Snapshotter
from balsad.server.v2store.recovery import SavedStoreError, recover
from balsad.server.v2store.requests import (
    ClusterVersionPut,
    MemberAttributesPut,
    apply_request,
    decode_request,
    is_request,
)
from balsad.server.v2store.store import Store

_ANY_VERSION: Final = Version.parse("3.999.0")
"""The server version for the replay. It is above every release, so it accepts the log of any of them."""


@dataclass(frozen=True, slots=True)
class ReplayedTree:
    tree: Store
    is_complete: bool
    """False if damage has ended the replay before the end of the log."""
    member_id: int


def replay_tree(data_dir: str, until_index: int | None = None) -> ReplayedTree:
    """Rebuild the v2 tree of a data directory, which is not changed. Entries above the commit index are applied too.

    With `until_index`, the log may be that of a running member: later entries are ignored, and so is damage after it.

    Raises: OpsError, OSError.
    """
    place = DataDir(data_dir)
    with scan_log(place.wal) as log:
        # The tree is the state at index `start`. The entries after it have no gap up to index `end`.
        tree, start = _newest_tree(place, log)
        end = log.unbroken_until(start)
        if until_index is not None:
            end = min(end, max(start, until_index))
        # The v2 tree also stores the membership, so changes to `cluster` are written to it.
        cluster = Cluster(server_version=_ANY_VERSION, learners_max=sys.maxsize)
        cluster.use_tree(tree)
        try:
            cluster.recover()
            for entry in log.entries(range(start + 1, end + 1)):
                _apply(entry, tree, cluster)
        except (ValueError, WireError, DecodeError) as error:
            raise OpsError(f"failed to replay the v2 store: {error}") from error
        # A last write that a crash has torn hides nothing. Other damage at the end may hide further entries.
        is_end_known = all(defect.is_torn for defect in log.damage_at_end)
        # Without a .snap file, the replay begins with an empty tree. That may be wrong for a restored member, whose
        # entries do not contain the keys of its first snapshot.
        is_start_known = bool(start) or not log.may_be_restored
        # A gap has ended the replay early if the log shows that a later entry or snapshot existed.
        has_reached_end = end >= max(log.last_index, log.snapshot_index)
        if until_index is not None:
            is_end_known, has_reached_end = True, end >= until_index
        return ReplayedTree(tree, is_start_known and is_end_known and has_reached_end, log.member_id)


def _newest_tree(place: DataDir, log: ScannedLog) -> tuple[Store, int]:
    """The tree of the newest usable .snap file and its index; without one, the empty tree before the first entry."""
    snapshotter = Snapshotter(real_env().disk, place.snap)
    for path in sorted(glob.glob(os.path.join(glob.escape(place.snap), "*.snap")), reverse=True):
        with suppress(StorageError, SavedStoreError):  # the log may still reach back to an older one
            snapshot = snapshotter.read(path)
            # etcd ignores a file that is newer than all snapshots recorded in its log. A damaged log may have lost
            # that record, so any file is accepted then.
            if log.damage or snapshot.index <= log.snapshot_index:
                tree = Store()
                recover(tree, snapshot.data)
                return tree, snapshot.index
    return Store(), 0


def _apply(entry: Entry, tree: Store, cluster: Cluster) -> None:
    """Apply an entry to the tree if it is a v2 request, or changes the members or the cluster version.

    A v2 request is either the entry's whole data (`is_request`), or the field `v2` of a v3 request.
    `apply_v3=False` keeps `cluster` from writing to a db file, which this replay does not open.
    """
    if entry.type == EntryType.CONF_CHANGE:
        change = decode_conf_change(entry.data)
        with suppress(RequestError):  # the cluster has rejected it too
            cluster.validate(change)
            cluster.apply(change, apply_v3=False)
    elif entry.type != EntryType.NORMAL or not entry.data:
        return
    elif is_request(entry.data):
        _apply_v2(entry.data, tree, cluster)
    elif (request := decode_entry(entry.data)).HasField("v2"):
        _apply_v2(request.v2.SerializeToString(), tree, cluster)
    elif request.HasField("cluster_version_set"):
        cluster.set_version(parse_cluster_version(request.cluster_version_set.ver), apply_v3=False)
    elif request.HasField("cluster_member_attr_set"):
        published = request.cluster_member_attr_set.member_attributes
        attributes = Attributes(name=published.name, client_urls=tuple(published.client_urls))
        _publish(cluster, request.cluster_member_attr_set.member_ID, attributes)


def _apply_v2(data: bytes, tree: Store, cluster: Cluster) -> None:
    """Apply a v2 request. One that sets a member's attributes or the cluster version is passed on to `cluster`."""
    outcome = apply_request(tree, decode_request(data), 0)
    if isinstance(outcome, MemberAttributesPut):
        _publish(cluster, outcome.member_id, decode_attributes(outcome.value))
    elif isinstance(outcome, ClusterVersionPut):
        cluster.set_version(parse_cluster_version(outcome.version), apply_v3=False)


def _publish(cluster: Cluster, member_id: int, attributes: Attributes) -> None:
    """Record a member's name and client URLs, unless the cluster does not have that member."""
    if cluster.member(member_id) is not None:
        cluster.update_attributes(member_id, attributes, apply_v3=False)
