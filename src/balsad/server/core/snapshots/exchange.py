"""Exchange of snapshots: a leader makes them for followers that are too far behind, and a follower installs them.

    leader    MsgSnap wanted --> backend committed, and meanwhile the v2 tree saved, both as of one entry --> links
    follower  db received as a file --> state prepared from it, in slices --> MsgSnap stepped
              --> .snap and WAL record safe --> backend, leases, store, alarms, members swapped in one loop iteration

While a follower prepares the state, raft does not know of the snapshot yet, as if the message took longer. Heartbeats
are acknowledged, and reads are served from the old state. A crash leaves an unused file. If two snapshots arrive, the
later one wins.

Source: etcd server/etcdserver/snapshot_merge.go, server.go (applySnapshot).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from balsad.errors import StoppedError
from balsad.server.config.server_config import StartError
from balsad.server.core.apply.cluster import note_capabilities
from balsad.server.core.maintenance.histories import check_snapshot
from balsad.server.core.snapshots.disposal import DictShed, Disposal
from balsad.server.core.snapshots.preparation import AT_ONCE, Preparation
from balsad.server.core.v2.content import check_saved_tree
from balsad.server.raft.messages import Message, Snapshot
from balsad.server.storage import schema
from balsad.server.storage.errors import StorageError
from balsad.server.v2store.recovery import SavedStoreError

if TYPE_CHECKING:
    from balsad.server.core.apply.dispatch import Applier
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.maintenance.backend_commits import BackendCommits
    from balsad.server.core.parts import Parts
    from balsad.server.core.peer_links import PeerLinks
    from balsad.server.core.snapshots.tree_saves import TreeSaves
    from balsad.server.storage.backend import Backend
    from balsad.server.storage.bolt.snapshot import BackendSnapshot

log = logging.getLogger(__name__)

_HANDED_S: Final = 0.01
"""The interval at which a prepared snapshot checks whether the previous one is installed."""


@dataclass(frozen=True, slots=True, eq=False)
class _Incoming:
    """A snapshot that is being prepared, and the callback that waits for it."""

    message: Message
    snapshot: Snapshot
    prepared: Preparation
    on_response: Callable[[str], None]


class _Outgoing:
    """A snapshot for a follower: the db and the v2 tree as of one entry.

    If the db were ahead of the snapshot's index, a follower that is killed before it has the entries between would find
    its log too short, as if it had lost some.
    """

    def __init__(self, message: Message, links: PeerLinks, applier: Applier, backend: Backend) -> None:
        self._message = message
        self._links = links
        self._applier = applier
        self._backend = backend
        self._db: BackendSnapshot | None = None
        self._is_saved = False
        self._is_dropped = False

    def begin(self, commits: BackendCommits, saves: TreeSaves) -> None:
        commits.commit_then(self._on_committed, begun=lambda: self._save_tree(saves))

    def _save_tree(self, saves: TreeSaves) -> None:
        applier = self._applier
        index, term, conf_state = applier.applied_index, applier.applied_term, applier.conf_state

        def saved(data: bytes) -> None:
            self._message.snapshot = Snapshot(index, term, conf_state, data)
            self._is_saved = True
            self._send()

        # With its v2 keys, also for a member of 3.6 or later, which refuses them: without them it would join, and they
        # would be lost with the last older member.
        saves.save(saved, dropped=self._drop)

    def _on_committed(self) -> None:
        if not self._is_dropped:
            self._db = self._backend.committed_snapshot()
            self._send()

    def _drop(self) -> None:
        self._is_dropped = True
        if self._db is not None:
            self._db.close()

    def _send(self) -> None:
        """Send the snapshot once both parts are ready."""
        message, db, snapshot = self._message, self._db, self._message.snapshot
        if db is None or not self._is_saved or snapshot is None:
            return
        log.info(
            "sending database snapshot",
            extra={"snapshot-index": snapshot.index, "remote-peer-id": f"{message.to:x}", "bytes": db.size},
        )
        self._links.send_snapshot(message, db)


def _is_same(first: Snapshot, other: Snapshot) -> bool:
    return (first.index, first.term) == (other.index, other.term)


class SnapshotExchange:
    """Sends and receives snapshots. A received one passes through these methods:

        receive --> _step ... --> _hand_over --> _pass_to_raft --> (the driver saves it) --> install

    It is `_incoming` until raft gets the message, and `_handed` from then until `install`. A callback does nothing if a
    later snapshot, or `stop`, has removed its snapshot from `_incoming`.
    """

    def __init__(self, parts: Parts, driver: Driver, saves: TreeSaves) -> None:
        self._parts = parts
        self._backend = parts.booted.backend
        self._saves = saves
        self._snapshotter = parts.booted.snapshotter
        self._commits = parts.commits
        self._disk = parts.env.disk
        self._driver = driver
        self._failed = parts.failed
        # 1 while a received snapshot is being installed.
        self._in_progress = parts.metrics.snapshot_apply_in_progress.set
        self._loop = asyncio.get_running_loop()
        self._disposal = Disposal()
        self._incoming: _Incoming | None = None
        self._handed: Preparation | None = None  # passed to raft, not installed yet
        self._stopped = False
        self.at_once = AT_ONCE
        """Number of rows, keys, leases or nodes in a slice."""

    def send(self, message: Message, links: PeerLinks) -> None:
        """Send the present state instead of the older snapshot in raft's `message`."""
        _Outgoing(message, links, self._driver.applier, self._backend).begin(self._commits, self._saves)

    # Receiving a snapshot.

    def receive(self, message: Message, on_response: Callable[[str], None]) -> None:
        """Prepare the state of a MsgSnap whose db was received as a file, then pass the message to raft.

        `on_response` gets "" when raft has the message, otherwise the reason why it does not get it.
        """
        snapshot = message.snapshot
        assert snapshot is not None
        if self._stopped:
            on_response(StoppedError.message)
            return
        if snapshot.index <= self._driver.node.committed:
            # Raft will ignore it.
            self._driver.step([message])
            on_response("")
            return
        current = self._incoming
        if current is not None:
            if (message.term, snapshot.index) < (current.message.term, current.snapshot.index):
                on_response("a later snapshot is being applied")
                return
            self._incoming = None
            current.on_response("a later snapshot came")
            if _is_same(snapshot, current.snapshot):
                # The leader has sent the same snapshot again: keep the work done so far.
                self._prepare(_Incoming(message, snapshot, current.prepared, on_response))
                return
            current.prepared.close()
        try:
            check_saved_tree(self._parts.config, snapshot.data)
            prepared = self._begin(snapshot)
        except (StorageError, SavedStoreError) as error:
            self._refuse(snapshot, error, on_response)
            return
        except StartError as error:
            self._refuse(snapshot, error, on_response)
            self._failed(error)
            return
        self._prepare(_Incoming(message, snapshot, prepared, on_response))

    def _begin(self, snapshot: Snapshot) -> Preparation:
        """Open the received db, and return the job that builds the new state from it."""
        self._in_progress(1)
        log.info("applying snapshot", extra={"incoming-leader-snapshot-index": snapshot.index})
        return Preparation(
            self._disk,
            self._snapshotter.db_path(snapshot.index),
            snapshot,
            min_lease_ttl_s=self._parts.lessor.min_ttl_s,
            sync=self._backend.sync,
        )

    def _prepare(self, incoming: _Incoming) -> None:
        self._incoming = incoming
        self._loop.call_soon(self._step, incoming)

    def _step(self, incoming: _Incoming) -> None:
        if incoming is not self._incoming:
            return
        try:
            if not incoming.prepared.step(self.at_once):
                self._loop.call_soon(self._step, incoming)
                return
        except (StorageError, SavedStoreError) as error:
            self._incoming = None
            incoming.prepared.close()
            self._refuse(incoming.snapshot, error, incoming.on_response)
            return
        except Exception as error:
            self._failed(error)
            return
        # The old backend must not be in the middle of a commit, nor have much to commit.
        self._commits.commit_then(lambda: self._hand_over(incoming))

    def _refuse(self, snapshot: Snapshot, error: Exception, on_response: Callable[[str], None]) -> None:
        """Reject an unusable snapshot. Its file is removed, so that it is not mistaken for the leader's next one."""
        self._in_progress(0)
        log.error(
            "failed to apply snapshot",
            extra={"incoming-leader-snapshot-index": snapshot.index, "error": str(error)},
        )
        with contextlib.suppress(OSError):
            self._disk.unlink(self._snapshotter.db_path(snapshot.index))
        on_response(str(error))

    def _hand_over(self, incoming: _Incoming) -> None:
        if incoming is not self._incoming:
            return
        if self._handed is not None:
            # The previous snapshot is still being processed by raft.
            self._loop.call_later(_HANDED_S, self._hand_over, incoming)
            return
        # Raft takes over the snapshot's members at once. Older membership changes that are applied only afterwards
        # would be applied on top of them.
        self._driver.between_saves(partial(self._pass_to_raft, incoming))

    def _pass_to_raft(self, incoming: _Incoming) -> None:
        """Give raft the MsgSnap, and discard the prepared state if raft does not accept the snapshot."""
        if incoming is not self._incoming:
            return
        self._incoming = None
        self._handed = incoming.prepared
        self._driver.step([incoming.message])
        accepted = self._driver.node.incoming_snapshot
        if accepted is None or not _is_same(accepted, incoming.snapshot):
            self._drop()
        incoming.on_response("")

    def _drop(self) -> None:
        handed, self._handed = self._handed, None
        if handed is not None:
            handed.close()
            self._in_progress(0)

    def stop(self) -> None:
        """Accept no more snapshots, and drop the one that is not installed yet."""
        self._stopped = True
        incoming, self._incoming = self._incoming, None
        if incoming is not None:
            incoming.prepared.close()
            incoming.on_response(StoppedError.message)
        self._drop()

    def _prepared(self, snapshot: Snapshot) -> Preparation:
        """The state prepared for this snapshot; if there is none, prepare it now. Raises: StorageError."""
        handed, self._handed = self._handed, None
        if handed is not None:
            if _is_same(handed.snapshot, snapshot):
                return handed
            handed.close()
        prepared = self._begin(snapshot)
        try:
            while not prepared.step(self.at_once):
                pass
        except BaseException:
            prepared.close()
            raise
        return prepared

    def install(self, snapshot: Snapshot) -> None:
        """Replace the member's state by that of a received snapshot. Raises: StorageError."""
        prepared = self._prepared(snapshot)
        try:
            self._backend.commit()
        except BaseException:
            prepared.close()
            raise
        parts = self._parts
        store, cluster = parts.store, parts.booted.cluster
        check_snapshot(self._backend, store, prepared.backend, prepared.store)
        store.prepare_replacement()
        retired = self._backend.replace_by(prepared.backend)
        if retired is not None:
            # In a thread: unmapping a large file takes a while.
            self._loop.run_in_executor(None, retired)
        schema.create_all_buckets(self._backend)
        # Leases before the keys that are attached to them.
        for leases in parts.lessor.take_over(prepared.leases):
            self._disposal.take(DictShed(leases))
        self._disposal.take(*store.replace_backend(self._backend, prepared.store))
        parts.alarms.recover()
        parts.auth.recover()
        self._disposal.take(prepared.tree.hand_over(parts.booted.tree))
        known = cluster.version
        cluster.recover()
        if cluster.version is not None and cluster.version != known:
            note_capabilities(cluster.version)
        self._heal_buckets()
        self._driver.applier.resume_after_snapshot(snapshot)
        parts.compactions.replace(store.compactions)
        self._snapshotter.release_dbs(snapshot.index)
        self._in_progress(0)
        log.info("applied snapshot", extra={"incoming-leader-snapshot-index": snapshot.index})

    def _heal_buckets(self) -> None:
        """Repair mistakes of older versions of etcd in the members' bucket of a received db."""
        cluster = self._parts.booted.cluster
        for member in cluster.remove_zombies():
            log.warning("removed a zombie member from the backend", extra={"member-id": f"{member.id:x}"})
        for member in cluster.promote_in_buckets_as_in_tree():
            log.warning(
                "promoted a learner in the backend to match the v2 store", extra={"member-id": f"{member.id:x}"}
            )
