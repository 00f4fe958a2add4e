"""The v2 tree: files and directories with versions, TTLs and watchers.

    /0   the cluster: members, removed members, version (membership writes it)
    /1   what clients of the v2 keys API see as /
    /2   users and roles of the v2 auth API

Each write has the next index, from 1. The tree has no clock: `now_ns` (Unix
nanoseconds) is passed to each call, and only matters for the `ttl` in views. Keys
expire by `delete_expired_keys`, which comes from the log.

Some of etcd's bugs are reproduced, because all members of a cluster must keep identical counts: parent directories
remain if the creation of a node then fails, and some refusals count as successes.

Source: etcd v2store/store.go (3.5.1; updating a directory's TTL as in 3.4).
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NoReturn

from balsad.server.v2store import events, paths
from balsad.server.v2store.errors import (
    DIR_NOT_EMPTY,
    KEY_NOT_FOUND,
    NODE_EXIST,
    NOT_DIR,
    NOT_FILE,
    ROOT_READ_ONLY,
    TEST_FAILED,
    V2Error,
)
from balsad.server.v2store.events import Event, NodeView
from balsad.server.v2store.node import PERMANENT, Node, TtlHeap, walk_children_first
from balsad.server.v2store.stats import Counters, Stats
from balsad.server.v2store.watcher_hub import Watcher, WatcherHub

if TYPE_CHECKING:
    from balsad.server.v2store.saved import SaveJob

CLUSTER_NAMESPACE: Final = "/0"
KEYS_NAMESPACE: Final = "/1"
_USERS_NAMESPACE: Final = "/2"
STORE_VERSION: Final = 2

# 2000-01-01: an earlier expiry means "never".
_EXPIRES_NS_MIN: Final = 946_684_800_000_000_000


class Store:
    """The tree, with its watchers and statistics. The numbers after V2Error are etcd's codes (see `errors`)."""

    def __init__(self, namespaces: tuple[str, ...] = (CLUSTER_NAMESPACE, KEYS_NAMESPACE)) -> None:
        self.version = STORE_VERSION
        self.current_index = 0
        self.root = Node("/", 0, None, is_dir=True)
        self.namespaces = namespaces
        self.add_namespaces()
        self.stats = Stats()
        self.counters = Counters()
        self.hub = WatcherHub()
        self.ttl_heap = TtlHeap()
        self.saves: list[SaveJob] = []
        """Saves in progress, each of which needs the tree as it was when the save began."""
        self._read_only = frozenset((*namespaces, "/"))

    def add_namespaces(self) -> None:
        """Create missing directories of the namespaces."""
        assert self.root.children is not None
        for path in self.namespaces:
            self.root.children.setdefault(path[1:], Node(path, 0, self.root, is_dir=True))

    def replace_tree(self, root: Node, ttl_heap: TtlHeap, current_index: int) -> None:
        """Replace the tree and its index."""
        for save in tuple(self.saves):
            save.close()
        self.root = root
        self.ttl_heap = ttl_heap
        self.current_index = current_index
        self.add_namespaces()

    # Reading.

    def get(self, path: str, *, recursive: bool = False, in_order: bool = False, now_ns: int = 0) -> Event:
        """The node at `path`; a directory with one level of children, or all. Raises V2Error."""
        self.counters.read(recursive=recursive)
        try:
            node = self._find(path)
        except V2Error:
            self.stats.count(events.GET, ok=False)
            raise
        view = node.listing(path, recursive=recursive, in_order=in_order, now_ns=now_ns)
        self.stats.count(events.GET, ok=True)
        return Event(events.GET, view, etcd_index=self.current_index)

    def watch(
        self,
        path: str,
        *,
        recursive: bool = False,
        stream: bool = False,
        since_index: int = 0,
        wake: Callable[[], None] | None = None,
    ) -> Watcher:
        """Wait for the next event at `path`, or the first from `since_index` on. Raises V2Error 401."""
        self.counters.watch_requests += 1
        return self.hub.watch(
            paths.clean(path),
            recursive=recursive,
            stream=stream,
            since_index=since_index or self.current_index + 1,
            store_index=self.current_index,
            wake=wake,
        )

    def has_ttl_keys(self) -> bool:
        """Whether there are keys with a TTL, for which the leader has to propose its time."""
        return len(self.ttl_heap) > 0

    def encode_stats(self) -> bytes:
        """The JSON object of /v2/stats/store."""
        self.stats.counts["watchers"] = self.hub.count
        return self.stats.encode().encode()

    # Writing.

    def create(
        self,
        path: str,
        *,
        value: str = "",
        is_dir: bool = False,
        unique: bool = False,
        expires_ns: int = PERMANENT,
        now_ns: int = 0,
    ) -> Event:
        """Create a file or directory, with its parent directories; `unique`: in the directory `path`, named by its
        index.

        Raises: V2Error 105 if it exists, 104 if a parent is a file.
        """
        try:
            event = self._create(
                path, value, is_dir, unique, replace=False, expires_ns=expires_ns, action=events.CREATE, now_ns=now_ns
            )
        except V2Error:
            self._count(events.CREATE, ok=False)
            raise
        self.hub.notify(event)
        self._count(events.CREATE, ok=True)
        return event

    def set(
        self,
        path: str,
        *,
        value: str = "",
        is_dir: bool = False,
        expires_ns: int = PERMANENT,
        refresh: bool = False,
        now_ns: int = 0,
    ) -> Event:
        """Create the node or replace the file at `path`; `refresh` keeps the value. Raises V2Error."""
        try:
            event = self._set(path, value, is_dir, expires_ns, refresh, now_ns)
        except V2Error:
            self._count(events.SET, ok=False)
            raise
        self._publish(event, refresh)
        self._count(events.SET, ok=True)
        return event

    def _count(self, action: str, *, ok: bool) -> None:
        self.stats.count(action, ok=ok)
        self.counters.write(action)

    def _set(self, path: str, value: str, is_dir: bool, expires_ns: int, refresh: bool, now_ns: int) -> Event:
        node: Node | None = None
        try:
            node = self._find(path)
        except V2Error as error:
            if error.code != KEY_NOT_FOUND or refresh:
                raise
        prev: NodeView | None = None
        if node is not None:
            prev = node.listing(path, recursive=False, in_order=False, now_ns=now_ns)
            if refresh:
                value = node.value
        event = self._create(
            path, value, is_dir, unique=False, replace=True, expires_ns=expires_ns, action=events.SET, now_ns=now_ns
        )
        event.prev_node = prev
        return event

    def update(
        self,
        path: str,
        *,
        value: str = "",
        expires_ns: int = PERMANENT,
        refresh: bool = False,
        now_ns: int = 0,
    ) -> Event:
        """Give a file a new value and TTL, or a directory a new TTL. Raises V2Error."""
        path = self._writable(path, events.UPDATE)
        try:
            node = self._find(path)
        except V2Error:
            self._count(events.UPDATE, ok=False)
            raise
        if node.is_dir and value:
            self._count(events.UPDATE, ok=True)
            self._refuse(NOT_FILE, path)
        if refresh:
            value = node.value
        index = self.current_index + 1
        prev = node.view(now_ns)
        self._copy_for_saves(node)
        if not node.is_dir:
            # A directory keeps its modified index: like etcd 3.4; 3.5 fails here with code 300.
            node.value = value
            node.modified_index = index
        self._set_expiry(node, expires_ns)
        view = node.view(now_ns)
        view.modified_index = index
        event = Event(events.UPDATE, view, prev_node=prev, etcd_index=index)
        # Before watchers are notified, as they may ask for the next event at once.
        self.current_index = index
        self._publish(event, refresh)
        self._count(events.UPDATE, ok=True)
        return event

    def compare_and_swap(
        self,
        path: str,
        *,
        prev_value: str = "",
        prev_index: int = 0,
        value: str = "",
        expires_ns: int = PERMANENT,
        refresh: bool = False,
        now_ns: int = 0,
    ) -> Event:
        """Give a file a new value and TTL if it has that value and index ("" and 0 match all). Raises V2Error."""
        path = self._writable(path, events.COMPARE_AND_SWAP)
        try:
            node = self._matching_file(path, prev_value, prev_index)
        except V2Error:
            self._count(events.COMPARE_AND_SWAP, ok=False)
            raise
        self.current_index += 1
        prev = node.view(now_ns)
        self._copy_for_saves(node)
        if not refresh:
            node.value = value
        node.modified_index = self.current_index
        self._set_expiry(node, expires_ns)
        view = node.view(now_ns)
        event = Event(events.COMPARE_AND_SWAP, view, prev_node=prev, etcd_index=self.current_index)
        self._publish(event, refresh)
        self._count(events.COMPARE_AND_SWAP, ok=True)
        return event

    def _writable(self, path: str, action: str) -> str:
        """The clean path, unless it is a namespace; that refusal counts as a success. Raises V2Error 107."""
        path = paths.clean(path)
        if path in self._read_only:
            self._count(action, ok=True)
            self._refuse(ROOT_READ_ONLY, "/")
        return path

    def _matching_file(self, path: str, prev_value: str, prev_index: int) -> Node:
        """The file at `path`, if it has that value and index. Raises V2Error."""
        node = self._find(path)
        if node.is_dir:
            self._refuse(NOT_FILE, path)
        difference = node.compare(prev_value, prev_index)
        if difference:
            self._refuse(TEST_FAILED, difference)
        return node

    def delete(self, path: str, *, is_dir: bool = False, recursive: bool = False, now_ns: int = 0) -> Event:
        """Delete a file, an empty directory (`is_dir`) or a directory with its content (`recursive`). Raises
        V2Error.
        """
        path = self._writable(path, events.DELETE)
        index = self.current_index + 1
        try:
            node = self._find(path)
            if node.children is not None:
                if not (is_dir or recursive):
                    self._refuse(NOT_FILE, path)
                if node.children and not recursive:
                    self._refuse(DIR_NOT_EMPTY, path)
        except V2Error:
            self._count(events.DELETE, ok=False)
            raise
        prev = node.view(now_ns)
        view = NodeView(path, index, node.created_index, is_dir=node.is_dir)
        event = Event(events.DELETE, view, prev_node=prev, etcd_index=index)
        self.current_index = index
        self._remove(node, event)
        self.hub.notify(event)
        self._count(events.DELETE, ok=True)
        return event

    def compare_and_delete(self, path: str, *, prev_value: str = "", prev_index: int = 0, now_ns: int = 0) -> Event:
        """Delete a file if it has that value and index ("" and 0 match all). Raises V2Error."""
        path = paths.clean(path)
        try:
            self._find(path)
        except V2Error:
            self._count(events.COMPARE_AND_DELETE, ok=False)
            raise
        # From here on etcd counts a success, even for an error.
        self._count(events.COMPARE_AND_DELETE, ok=True)
        node = self._matching_file(path, prev_value, prev_index)
        self.current_index += 1
        prev = node.view(now_ns)
        view = NodeView(path, self.current_index, node.created_index)
        event = Event(events.COMPARE_AND_DELETE, view, prev_node=prev, etcd_index=self.current_index)
        self._remove(node, event)
        self.hub.notify(event)
        return event

    def delete_expired_keys(self, cutoff_ns: int, *, now_ns: int = 0, limit: int = sys.maxsize) -> list[Event]:
        """Delete keys that expired at or before `cutoff_ns`, the leader's time in its proposal; at most `limit`.

        Each deletion has its own index, so readers in between see the tree at one of its indices.
        """
        expired: list[Event] = []
        while len(expired) < limit:
            node = self.ttl_heap.soonest()
            if node is None or node.expires_ns > cutoff_ns:
                break
            self.current_index += 1
            prev = node.view(now_ns)
            view = NodeView(node.path, self.current_index, node.created_index, is_dir=node.is_dir)
            event = Event(events.EXPIRE, view, prev_node=prev, etcd_index=self.current_index)
            self._remove(node, event)
            self.stats.counts["expireCount"] += 1
            self.counters.expires += 1
            self.hub.notify(event)
            expired.append(event)
        return expired

    # The tree.

    def _refuse(self, code: int, cause: str) -> NoReturn:
        raise V2Error(code, cause, self.current_index)

    def _find(self, path: str) -> Node:
        """The node at `path`. Raises V2Error 100, or 104 if a parent is a file."""
        path = paths.clean(path)
        node = self.root
        if path == "/":
            return node
        for name in path[1:].split("/"):
            if node.children is None:
                self._refuse(NOT_DIR, node.path)
            child = node.children.get(name)
            if child is None:
                self._refuse(KEY_NOT_FOUND, paths.join(node.path, name))
            node = child
        return node

    def _directory(self, path: str) -> Node:
        """The directory at `path`, created if missing. Raises V2Error 104 if a parent is a file."""
        node = self.root
        if path == "/":
            return node
        for name in path[1:].split("/"):
            assert node.children is not None
            child = node.children.get(name)
            if child is None:
                child = Node(paths.join(node.path, name), self.current_index + 1, node, is_dir=True)
                self._copy_children_for_saves(node)
                node.children[name] = child
            elif child.children is None:
                self._refuse(NOT_DIR, child.path)
            node = child
        return node

    def _create(
        self,
        path: str,
        value: str,
        is_dir: bool,
        unique: bool,
        replace: bool,
        expires_ns: int,
        action: str,
        now_ns: int,
    ) -> Event:
        """Put a new node at `path`, and return its event without notifying watchers. Raises V2Error.

        `replace` allows it to replace a file. `unique` appends the new index to the path.
        """
        index = self.current_index + 1
        if unique:
            path += f"/{index:020d}"
        path = paths.clean(path)
        if path in self._read_only:
            self._refuse(ROOT_READ_ONLY, "/")
        if expires_ns < _EXPIRES_NS_MIN:
            expires_ns = PERMANENT
        directory_path, name = paths.split(path)
        try:
            directory = self._directory(directory_path)
        except V2Error:
            # Counted here, and once more by the operation itself.
            self.stats.count(events.SET, ok=False)
            self.counters.write(action)
            raise
        assert directory.children is not None
        existing = directory.children.get(name)
        if existing is not None:
            if not replace:
                self._refuse(NODE_EXIST, path)
            if existing.is_dir:
                self._refuse(NOT_FILE, path)
            self.ttl_heap.remove(existing)
        node = Node(path, index, directory, value="" if is_dir else value, is_dir=is_dir, expires_ns=expires_ns)
        self._copy_children_for_saves(directory)
        directory.children[name] = node
        if expires_ns != PERMANENT:
            self.ttl_heap.push(node)
        self.current_index = index
        return Event(action, node.view(now_ns), etcd_index=index)

    def _copy_for_saves(self, node: Node) -> None:
        """Let the saves in progress copy a node before it changes."""
        for save in self.saves:
            save.keep(node)

    def _copy_children_for_saves(self, directory: Node) -> None:
        """Let the saves in progress copy a directory's list of children before it changes."""
        for save in self.saves:
            save.keep_children(directory)

    def _set_expiry(self, node: Node, expires_ns: int) -> None:
        if expires_ns == PERMANENT:
            self.ttl_heap.remove(node)
        node.expires_ns = expires_ns
        if expires_ns != PERMANENT:
            self.ttl_heap.push(node)

    def _remove(self, node: Node, event: Event) -> None:
        """Remove `node` with all nodes below it, and notify their watchers."""
        assert node.parent is not None and node.parent.children is not None
        self._copy_children_for_saves(node.parent)
        del node.parent.children[node.name]
        hub, heap = self.hub, self.ttl_heap
        has_watchers_or_ttls = not hub.is_idle() or len(heap) > 0
        if node.children and has_watchers_or_ttls:

            def forget(removed: Node) -> None:
                hub.notify_path(event, removed.path, deleted=True)
                heap.remove(removed)

            walk_children_first(node, forget)
        else:
            hub.notify_path(event, node.path, deleted=True)
            heap.remove(node)

    def _publish(self, event: Event, refresh: bool) -> None:
        """Notify the watchers of an event. A refresh, which changes only the TTL, is only added to the history."""
        if refresh:
            event.is_refresh = True
            self.hub.history.add(event)
        else:
            self.hub.notify(event)

    # Methods for membership, without events and errors.

    def read_tree(self, path: str) -> NodeView | None:
        """The node with all nodes below it, sorted; None if there is none."""
        try:
            return self.get(path, recursive=True, in_order=True).node
        except V2Error as error:
            if error.code != KEY_NOT_FOUND:
                raise
            return None

    def read_file(self, path: str) -> str | None:
        try:
            return self.get(path).node.value
        except V2Error as error:
            if error.code != KEY_NOT_FOUND:
                raise
            return None

    def create_file(self, path: str, value: str) -> bool:
        """Create a file; False if it exists already."""
        try:
            self.create(path, value=value)
        except V2Error as error:
            if error.code != NODE_EXIST:
                raise
            return False
        return True

    def set_file(self, path: str, value: str) -> None:
        self.set(path, value=value)

    def update_file(self, path: str, value: str) -> None:
        self.update(path, value=value)

    def delete_tree(self, path: str) -> bool:
        """Delete a node with all nodes below it; False if there is none."""
        try:
            self.delete(path, is_dir=True, recursive=True)
        except V2Error as error:
            if error.code != KEY_NOT_FOUND:
                raise
            return False
        return True

    def holds_only_cluster(self) -> bool:
        """Whether the tree only has the membership: no keys and no v2 users. Empty directories for these do not count.

        Source: etcd membership.IsMetaStoreOnly.
        """
        for directory in self.get("/", recursive=True).node.nodes or ():
            if directory.key == _USERS_NAMESPACE:
                if any(child.nodes for child in directory.nodes or ()):
                    return False
            elif directory.key != CLUSTER_NAMESPACE and directory.nodes:
                return False
        return True
