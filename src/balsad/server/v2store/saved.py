"""Saved v2 tree: the JSON in .snap files and in snapshots between members.

    {"Root": {"Path":"/","CreatedIndex":0,"ModifiedIndex":0,"ExpireTime":"0001-01-01T00:00:00Z","Value":"",
              "Children":{"0":{...},"1":{...}}},              null for a file
     "WatcherHub": {"EventHistory": {"Queue": {"Events":[{...},null,...],"Size":1,"Front":0,"Back":1,"Capacity":1000},
                                     "StartIndex":1,"LastIndex":1}},
     "CurrentIndex":1, "Stats":{...}, "CurrentVersion":2}

The bytes are the same as etcd's on a machine with time zone UTC (elsewhere etcd
writes ExpireTime in local time). Watchers are not saved.

A save captures the tree's state at its start, even if there are concurrent writes: before a node or the
content of a directory changes, the save copies the old state if it has not written that yet.

`recovery` reads it.

Source: etcd v2store/store.go (Save).
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from typing import Final

from balsad.base.go import json as go_json
from balsad.base.go import timestamps
from balsad.base.merge_sort import MergeSort
from balsad.server.v2store.events import event_json
from balsad.server.v2store.node import PERMANENT, Node
from balsad.server.v2store.store import Store

_SORTED_AT_ONCE: Final = 4096


def save(store: Store) -> bytes:
    """Encode the whole tree at once, without its watchers."""
    job = SaveJob(store)
    job.step(sys.maxsize)
    return job.data


class _Directory:
    """A directory whose children are being written."""

    __slots__ = ("is_first", "names", "node")

    def __init__(self, node: Node, names: Iterator[str]) -> None:
        self.node = node
        self.names = names
        self.is_first = True


class SaveJob:
    """Encodes a tree in slices. Until its end or `close` the store reports changes to it."""

    def __init__(self, store: Store) -> None:
        self.data = b""
        self._store = store
        self._chunks: list[bytes] = []  # the output of each step
        self._open: list[_Directory] = []  # the directories that are being written, the root first
        # The old state of nodes and directories that have changed since the save began.
        self._heads: dict[Node, str] = {}
        """A head is the JSON of a node without its children (see `_head`)."""
        self._children: dict[Node, dict[str, Node]] = {}
        self._sort: MergeSort[str] | None = None  # sorts the names of the innermost open directory, if they are many
        self._next: Node | None = store.root  # the node to write next
        history = store.hub.history
        self._events = iter(list(history.events))
        # The JSON that follows the events is built now, so that it shows the state at the start.
        self._history = (
            f'],"Size":{history.size},"Front":{history.front},"Back":{history.back},"Capacity":{history.capacity}}},'
            f'"StartIndex":{history.start_index},"LastIndex":{history.last_index}}}}}'
        )
        self._end = (
            f',"CurrentIndex":{store.current_index},"Stats":{store.stats.encode()},"CurrentVersion":{store.version}}}'
        )
        self._separator = '{"Root":'  # the text before the next node
        self._has_begun_history = False
        store.saves.append(self)

    def keep(self, node: Node) -> None:
        """Record that the value, index or expiry of `node` is about to change."""
        if node not in self._heads:
            self._heads[node] = _head(node)

    def keep_children(self, directory: Node) -> None:
        """Record that a child of `directory` is about to be added, replaced or removed."""
        if directory not in self._children:
            assert directory.children is not None
            self._children[directory] = dict(directory.children)

    def close(self) -> None:
        """End the save, finished or not."""
        if self in self._store.saves:
            self._store.saves.remove(self)

    @property
    def is_closed(self) -> bool:
        return self not in self._store.saves

    def step(self, count: int) -> bool:
        """Encode about `count` nodes; returns whether `data` is complete."""
        parts: list[str] = []
        while count > 0:
            if self._sort is not None:
                count -= self._sort_names(self._sort, count)
            elif self._next is not None:
                node, self._next = self._next, None
                count -= 1
                self._write(node, parts)
            elif self._open:
                self._write_next_child(self._open[-1], parts)
            elif not self._write_event(parts):
                self._chunks.append(_encoded(parts))
                self.data = b"".join(self._chunks)
                self.close()
                return True
            else:
                count -= 1
        self._chunks.append(_encoded(parts))
        return False

    def _children_of(self, node: Node) -> dict[str, Node] | None:
        kept = self._children.get(node)
        return node.children if kept is None else kept

    def _write(self, node: Node, parts: list[str]) -> None:
        """Encode a node up to its children."""
        parts.append(self._separator)
        parts.append(self._heads.pop(node, "") or _head(node))
        children = self._children_of(node)
        if not children:
            parts.append("null}" if children is None else "{}}")
            return
        parts.append("{")
        if len(children) > _SORTED_AT_ONCE and _sorts_like_bytes(children):
            # The sort gets a copy of the names, because the directory may change meanwhile.
            self._sort = MergeSort(list(children))
            names: Iterator[str] = iter(())
        else:
            names = iter(sorted(children, key=go_json.byte_order))
        self._open.append(_Directory(node, names))

    def _sort_names(self, sort: MergeSort[str], count: int) -> int:
        """Continue sorting the innermost directory's names. Returns the cost, as a number of nodes."""
        count = max(1, min(count, _SORTED_AT_ONCE))
        if sort.step(count):
            self._sort = None
            self._open[-1].names = (name for chunk in sort.chunks for name in chunk)
        # Sorting a name takes a fraction of the time of writing a node.
        return max(1, count // 4)

    def _write_next_child(self, directory: _Directory, parts: list[str]) -> None:
        """Select the directory's next child as the node to write, or end the directory after its last one."""
        name = next(directory.names, None)
        if name is None:
            parts.append("}}")
            self._open.pop()
            return
        children = self._children_of(directory.node)
        assert children is not None
        self._separator = f"{go_json.quote(name)}:" if directory.is_first else f",{go_json.quote(name)}:"
        directory.is_first = False
        self._next = children[name]

    def _write_event(self, parts: list[str]) -> bool:
        """Encode the next event of the history; False after the last one, with the end of the text."""
        if not self._has_begun_history:
            parts.append(',"WatcherHub":{"EventHistory":{"Queue":{"Events":[')
        try:
            event = next(self._events)
        except StopIteration:
            parts += [self._history, self._end]
            return False
        if self._has_begun_history:
            parts.append(",")
        self._has_begun_history = True
        parts.append("null" if event is None else event_json(event))
        return True


def _sorts_like_bytes(names: Iterable[str]) -> bool:
    """Whether the names have the same order by characters as by bytes.

    This is so for all text without invalid UTF-8.
    """
    try:
        "".join(names).encode()
    except UnicodeEncodeError:
        return False
    return True


def _encoded(parts: list[str]) -> bytes:
    return "".join(parts).encode("utf-8", "surrogateescape")


def _head(node: Node) -> str:
    """The JSON of a node, up to the value of "Children"."""
    expires = timestamps.ZERO_TEXT if node.expires_ns == PERMANENT else timestamps.format_ns(node.expires_ns)
    return (
        f'{{"Path":{go_json.quote(node.path)},"CreatedIndex":{node.created_index},'
        f'"ModifiedIndex":{node.modified_index},"ExpireTime":"{expires}","Value":{go_json.quote(node.value)},"Children":'
    )
