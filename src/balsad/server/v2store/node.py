"""Nodes of the v2 tree (files and directories), and the heap of those with a TTL.

Directories may be nested deeper than Python's recursion limit, so all walks through a tree use a list instead of
recursion.

Source: etcd v2store/node.go, ttl_key_heap.go.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Final

from balsad.base.go.json import byte_order
from balsad.base.go.timestamps import NS
from balsad.server.v2store.events import NodeView

PERMANENT: Final = 0


class Node:
    """`children` is None for a file; `expires_ns` is Unix time, PERMANENT without a TTL."""

    __slots__ = ("children", "created_index", "expires_ns", "modified_index", "parent", "path", "ttl_entry", "value")

    def __init__(
        self,
        path: str,
        created_index: int,
        parent: Node | None,
        *,
        value: str = "",
        is_dir: bool = False,
        expires_ns: int = PERMANENT,
    ) -> None:
        self.path = path
        self.created_index = created_index
        self.modified_index = created_index
        self.parent = parent
        self.expires_ns = expires_ns
        self.value = value
        self.children: dict[str, Node] | None = {} if is_dir else None
        self.ttl_entry: TtlEntry | None = None

    @property
    def name(self) -> str:
        return self.path.rpartition("/")[2]

    @property
    def is_dir(self) -> bool:
        return self.children is not None

    def ttl_s(self, now_ns: int) -> int:
        """Seconds left, rounded up; 0 for a permanent node."""
        if self.expires_ns == PERMANENT:
            return 0
        return -((now_ns - self.expires_ns) // NS)

    def listing(self, key: str, *, recursive: bool, in_order: bool, now_ns: int) -> NodeView:
        """The node in the response to a get of `key`, with one level of children or all."""
        top = self.view(now_ns)
        top.key = key
        if self.children is not None:
            _fill(top, self, recursive=recursive, in_order=in_order, now_ns=now_ns)
        return top

    def view(self, now_ns: int) -> NodeView:
        """The node in events, without its children."""
        is_dir = self.children is not None
        return NodeView(
            self.path,
            self.modified_index,
            self.created_index,
            value=None if is_dir else self.value,
            is_dir=is_dir,
            expires_ns=self.expires_ns,
            ttl_s=self.ttl_s(now_ns),
        )

    def compare(self, prev_value: str, prev_index: int) -> str:
        """The difference, in etcd's format; "" if the node has this value and index ("" and 0 match all)."""
        value_matches = not prev_value or self.value == prev_value
        index_matches = not prev_index or self.modified_index == prev_index
        if value_matches and index_matches:
            return ""
        if value_matches:
            return f"[{prev_index} != {self.modified_index}]"
        if index_matches:
            return f"[{prev_value} != {self.value}]"
        return f"[{prev_value} != {self.value}] [{prev_index} != {self.modified_index}]"


def _fill(top: NodeView, node: Node, *, recursive: bool, in_order: bool, now_ns: int) -> None:
    """Add views of the children of `node` to `top`, with all levels if `recursive`."""
    todo: list[tuple[NodeView, Node]] = [(top, node)]
    while todo:
        view, directory = todo.pop()
        assert directory.children is not None
        nodes: list[NodeView] = []
        for name, child in directory.children.items():
            if name[:1] == "_":  # hidden
                continue
            if child.children is None and child.expires_ns == PERMANENT:
                nodes.append(NodeView(child.path, child.modified_index, child.created_index, value=child.value))
                continue
            child_view = child.view(now_ns)
            nodes.append(child_view)
            if recursive and child.children is not None:
                todo.append((child_view, child))
        if in_order:
            nodes.sort(key=lambda item: byte_order(item.key))
        view.nodes = nodes


def walk_children_first(top: Node, visit: Callable[[Node], None]) -> None:
    """Visit `top` and all below it, each after its children."""
    result: list[Node] = []
    todo = [top]
    while todo:
        node = todo.pop()
        result.append(node)
        if node.children:
            todo.extend(node.children.values())
    for node in reversed(result):
        visit(node)


class TtlEntry:
    """An entry of the heap; `node` is None for an outdated one."""

    __slots__ = ("expires_ns", "node", "path")

    def __init__(self, node: Node) -> None:
        self.expires_ns = node.expires_ns
        self.path = node.path
        self.node: Node | None = node

    def __lt__(self, other: TtlEntry) -> bool:
        # Nodes with the same expiry are in order of their paths, so that all members agree.
        if self.expires_ns != other.expires_ns:
            return self.expires_ns < other.expires_ns
        return self.path < other.path


class TtlHeap:
    """The nodes that will expire, soonest first.

    Changed and removed nodes leave a dead entry, which is dropped when it reaches the top. The heap is rebuilt when
    most entries are dead.
    """

    __slots__ = ("_entries", "_live")

    def __init__(self) -> None:
        self._entries: list[TtlEntry] = []
        self._live = 0

    def __len__(self) -> int:
        return self._live

    def push(self, node: Node) -> None:
        """Add a node, or move it to its new time."""
        self.remove(node)
        entry = TtlEntry(node)
        node.ttl_entry = entry
        self._live += 1
        is_mostly_dead = len(self._entries) > 2 * self._live + 64
        if is_mostly_dead:
            self._entries = [queued for queued in self._entries if queued.node is not None]
            heapq.heapify(self._entries)
        heapq.heappush(self._entries, entry)

    def remove(self, node: Node) -> None:
        """Remove a node; a permanent one is ignored."""
        entry = node.ttl_entry
        if entry is not None:
            entry.node = None
            node.ttl_entry = None
            self._live -= 1

    def soonest(self) -> Node | None:
        entries = self._entries
        while entries:
            node = entries[0].node
            if node is not None:
                return node
            heapq.heappop(entries)
        return None
