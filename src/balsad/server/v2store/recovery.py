"""Recovery of a saved v2 tree from its JSON (see `saved`), node by node.

    {"Root": node, "WatcherHub": ...}     {"Path":...,"Children": null}     a file
       |      (a slice at a time)         {"Path":...,"Children":{          a directory, and
       v                                     "name": node, ...}}            what is in it
    the rest, in one piece

It is parsed in slices, to any depth, so that a hundred thousand nodes do not block requests. The fields of a node must
be in this order, in which all releases of etcd write them.

The parameter `place` of the helper functions names the position in the JSON, for error messages.

Source: etcd v2store/store.go (Recovery).
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Final, TypeAlias

from balsad.base.go import json as go_json
from balsad.base.go import timestamps
from balsad.server.v2store.event_history import EventHistory
from balsad.server.v2store.events import Event, NodeView
from balsad.server.v2store.node import PERMANENT, Node, TtlHeap
from balsad.server.v2store.stats import Stats
from balsad.server.v2store.store import Store

Fields: TypeAlias = dict[str, object]
_EMPTY: Final[Fields] = {}

_TEXT: Final = r'"([^"\\\x00-\x1f]*(?:\\.[^"\\\x00-\x1f]*)*)"'
_NODE: Final = (
    rf'{{"Path":{_TEXT},"CreatedIndex":(0|[1-9][0-9]{{0,18}}),"ModifiedIndex":(0|[1-9][0-9]{{0,18}}),'
    # Until etcd 2.0 there was a field ACL, always empty.
    rf'"ExpireTime":{_TEXT},(?:"ACL":"",)?"Value":{_TEXT},"Children":(null}}|{{)'
)
"""A node up to its children. Groups: path, the two indexes, expiry, value, and `{` if it is a directory."""
_ROOT: Final = re.compile(rf'{{"Root":{_NODE}')
_CHILD: Final = re.compile(rf"{_TEXT}:{_NODE}")
_AT_ONCE: Final = 10_000


class SavedStoreError(ValueError):
    """The bytes are not a saved v2 tree; the text names place and error."""


def recover(store: Store, data: bytes) -> None:
    """Replace the content of `store`, but not its watchers and counters. Raises SavedStoreError, without any change."""
    job = RecoveryJob(data)
    while not job.step(_AT_ONCE):
        pass
    job.hand_over(store)


class OldTree:
    """A tree that is no longer used. Its nodes refer to their directories, so it is not freed by itself."""

    def __init__(self, root: Node) -> None:
        self._nodes = [root]

    def shed(self, count: int) -> int:
        """Free up to `count` nodes; returns their number."""
        nodes = self._nodes
        shed = 0
        while nodes and shed < count:
            node = nodes.pop()
            node.parent = None
            if node.children:
                nodes.extend(node.children.values())
                node.children = None
            shed += 1
        return shed


class RecoveryJob:
    """Reads a saved tree in slices, into new nodes."""

    def __init__(self, data: bytes) -> None:
        self._text = data.decode("utf-8", "replace")
        self._position = 0
        self._heap = TtlHeap()
        # The directories that are open, the root first; none before it was found and when all is read.
        self._open: list[Node] = []
        self._root: Node | None = None
        self._current_index = 0
        self._version = 0
        self._history = EventHistory()
        self._stats = Stats()

    def step(self, count: int) -> bool:
        """Read the next `count` nodes; returns whether all are read. Raises: SavedStoreError."""
        if self._root is None:
            self._begin()
        if not self._read_some(count):
            return False
        # The root is followed by a comma and the rest of the object.
        rest = self._text[self._position :]
        self._text = ""
        self._read_rest(_parse("{" + rest.removeprefix(",")))
        return True

    def hand_over(self, store: Store) -> OldTree:
        """Replace the tree of `store` by the new one; returns the old one."""
        root = self._root
        assert root is not None
        before = OldTree(store.root)
        store.replace_tree(root, self._heap, self._current_index)
        store.version = self._version
        store.hub.history = self._history
        store.stats = self._stats
        return before

    def _begin(self) -> None:
        match = _ROOT.match(self._text)
        if match is None or match.groups()[-1] != "{":
            raise self._broken(0)
        self._root = root = _parse_node(match.groups(), None, self._heap)
        root.children = {}
        self._open = [root]
        self._position = match.end()

    def _read_some(self, count: int) -> bool:
        """Read `count` nodes or a few more; returns whether the root is complete."""
        text, place, heap, directories = self._text, self._position, self._heap, self._open
        read_child = _CHILD.match
        while directories:
            char = text[place : place + 1]
            if char == "}":
                # The end of the children, and of their directory.
                if text[place + 1 : place + 2] != "}":
                    raise self._broken(place)
                place += 2
                directories.pop()
                continue
            if count <= 0:
                self._position = place
                return False
            if char == ",":
                place += 1
            match = read_child(text, place)
            directory = directories[-1]
            children = directory.children
            # A comma must precede each child but the first.
            if match is None or children is None or (char == ",") != bool(children):
                raise self._broken(place)
            name, *fields = match.groups()
            node = _parse_node(fields, directory, heap)
            children[_unquoted(name)] = node
            place = match.end()
            is_directory = fields[-1] == "{"
            if is_directory:
                node.children = {}
                directories.append(node)
            count -= 1
        self._position = place
        return True

    def _broken(self, place: int) -> SavedStoreError:
        excerpt = self._text[place : place + 40]
        return SavedStoreError(f"v2 tree: expected a node at character {place}, found {excerpt!r}")

    def _read_rest(self, top: Fields) -> None:
        """Read the fields that follow the root: the index, the version, the event history and the statistics."""
        self._current_index = _number(top, "CurrentIndex", "v2 tree")
        self._version = _number(top, "CurrentVersion", "v2 tree")
        hub = _fields(top.get("WatcherHub", _EMPTY), "WatcherHub")
        self._history = _read_history(_fields(hub.get("EventHistory", _EMPTY), "WatcherHub.EventHistory"))
        try:
            self._stats = Stats.decode(_fields(top.get("Stats", _EMPTY), "Stats"))
        except ValueError as error:
            raise SavedStoreError(str(error)) from error


def _unquoted(text: str) -> str:
    """Decode a JSON string, given without its quotes."""
    if "\\" not in text:
        return text
    try:
        value: str = json.loads(f'"{text}"')
    except ValueError as error:
        raise SavedStoreError(f"v2 tree: {error}") from None
    return value


def _parse_node(fields: Sequence[str], parent: Node | None, heap: TtlHeap) -> Node:
    """A node from the groups of `_NODE`."""
    path, created, modified, expires, value, _ = fields
    node = Node(_unquoted(path), int(created), parent, value=_unquoted(value))
    node.modified_index = int(modified)
    if expires != timestamps.ZERO_TEXT:
        node.expires_ns = _timestamp({"ExpireTime": _unquoted(expires)}, "ExpireTime", node.path)
        if node.expires_ns != PERMANENT:
            heap.push(node)
    return node


def _parse(text: str) -> Fields:
    try:
        value = go_json.loads(text)
    except ValueError as error:
        raise SavedStoreError(f"v2 tree: expected JSON: {error}") from error
    return _fields(value, "v2 tree")


def _fields(value: object, place: str) -> Fields:
    if not isinstance(value, dict):
        raise SavedStoreError(f"{place}: expected an object, found {_shortened(value)}")
    return value


def _number(fields: Fields, name: str, place: str) -> int:
    value = fields.get(name, 0)
    if not isinstance(value, int) or isinstance(value, bool):
        raise SavedStoreError(f"{place}.{name}: expected a number, found {_shortened(value)}")
    return value


def _string(fields: Fields, name: str, place: str) -> str:
    value = fields.get(name, "")
    if not isinstance(value, str):
        raise SavedStoreError(f"{place}.{name}: expected a string, found {_shortened(value)}")
    return value


def _timestamp(fields: Fields, name: str, place: str) -> int:
    text = _string(fields, name, place)
    try:
        return timestamps.parse_ns(text) if text else PERMANENT
    except ValueError as error:
        raise SavedStoreError(f"{place}.{name}: {error}") from error


def _shortened(value: object) -> str:
    text = json.dumps(value)
    return text if len(text) <= 40 else text[:40] + "..."


def _read_history(fields: Fields) -> EventHistory:
    place = "WatcherHub.EventHistory"
    queue = _fields(fields.get("Queue", _EMPTY), f"{place}.Queue")
    saved = queue.get("Events", [])
    capacity = _number(queue, "Capacity", place)
    if not isinstance(saved, list) or len(saved) != capacity or capacity < 1:
        raise SavedStoreError(f"{place}.Queue.Events: expected an array of Capacity events")
    history = EventHistory(capacity)
    history.events = [None if item is None else _read_event(_fields(item, place)) for item in saved]
    history.size = _number(queue, "Size", place)
    history.front = _number(queue, "Front", place)
    history.back = _number(queue, "Back", place)
    history.start_index = _number(fields, "StartIndex", place)
    history.last_index = _number(fields, "LastIndex", place)
    ring_is_sound = (
        0 <= history.front < capacity
        and 0 <= history.back < capacity
        and history.back == (history.front + history.size) % capacity
        and all(history.events[(history.front + i) % capacity] is not None for i in range(min(history.size, capacity)))
        and history.size <= capacity
    )
    if not ring_is_sound:
        raise SavedStoreError(
            f"{place}.Queue: Size {history.size}, Front {history.front} and Back {history.back} do not fit its events"
        )
    return history


def _read_event(fields: Fields) -> Event:
    place = "WatcherHub.EventHistory.Queue.Events"
    node = fields.get("node")
    prev_node = fields.get("prevNode")
    return Event(
        _string(fields, "action", place),
        _read_view(_fields(node, f"{place} node")),
        prev_node=None if prev_node is None else _read_view(_fields(prev_node, f"{place} prevNode")),
        is_refresh=fields.get("refresh") is True,
    )


def _read_view(fields: Fields) -> NodeView:
    """A node of an event; those of the history have no children."""
    place = "WatcherHub.EventHistory.Queue.Events"
    return NodeView(
        _string(fields, "key", place),
        _number(fields, "modifiedIndex", place),
        _number(fields, "createdIndex", place),
        value=_string(fields, "value", place) if "value" in fields else None,
        is_dir=fields.get("dir") is True,
        expires_ns=_timestamp(fields, "expiration", place),
        ttl_s=_number(fields, "ttl", place),
    )
