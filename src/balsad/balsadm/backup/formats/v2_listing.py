"""The stored form of the v2 store, in a full backup and in a guard's copy. It is JSON in one of two forms.

From a member's files, the whole store is saved as in a .snap file (server/v2store/saved.py), without the membership and
the recent events:

{"Root": {"Path": "/", ..., "Children": {"1": KEYS, "2": USERS}}, ..., "CurrentIndex": 7}

From the API, it is a recursive listing with the index of its response. That lacks the hidden keys and the users.
`auth_enabled` is absent in the backups of 0.8.0.

{"index": 7, "auth_enabled": false, "node": {"dir": true, "nodes": [
    {"key": "/net", "dir": true, "createdIndex": 4, "modifiedIndex": 4, "nodes": [
        {"key": "/net/a", "value": "x", "expiration": "2026-12-19T15:00:04Z", "createdIndex": 7, "modifiedIndex": 7}
]}]}}
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from balsad.base.go.timestamps import parse_ns
from balsad.server.v2store.node import PERMANENT, Node, TtlHeap
from balsad.server.v2store.recovery import SavedStoreError, recover
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import CLUSTER_NAMESPACE, KEYS_NAMESPACE, Store

_INDEXES_AHEAD: Final = 1_000_000_000
"""The cluster has used later indexes, for which its clients wait."""
_WHOLE: Final = b'{"Root":'
_AUTH_SWITCH: Final = "/2/enabled"


class V2Tree(NamedTuple):
    saved: bytes
    """As in a .snap file."""
    key_count: int
    """Without the directories."""
    listed_index: int
    """The tree's own index is far higher."""
    is_auth_known: bool
    """False if it does not record whether authentication was enabled."""


def encode_whole(tree: Store) -> bytes:
    """Return the stored form of a member's tree, which is used up; empty if clients have stored nothing in it."""
    assert tree.root.children is not None
    tree.root.children.pop(CLUSTER_NAMESPACE[1:], None)
    # Deleted keys leave their directories behind, and authentication that was turned off leaves its switch.
    if not _keys_of(tree).children and not any(node.path != _AUTH_SWITCH for node in _files(tree.root)):
        return b""
    return _saved(tree, tree.current_index)


def build_tree(stored: bytes, now_ns: int = 0) -> V2Tree:
    """The tree that a restored member gets, without the nodes that have expired by `now_ns`. Raises ValueError."""
    tree, is_auth_known = Store(), True
    try:
        if stored.startswith(_WHOLE):
            recover(tree, stored)
        else:
            listing = json.loads(stored)
            _fill_from_listing(tree, listing)
            is_auth_known = "auth_enabled" in listing
        index = tree.current_index
        tree.delete_expired_keys(now_ns)
        saved = _saved(tree, index + _INDEXES_AHEAD)
    except (SavedStoreError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"not a v2 store: {type(error).__name__} {error}") from error
    return V2Tree(saved, sum(1 for _ in _files(_keys_of(tree))), index, is_auth_known)


def _fill_from_listing(tree: Store, stored: dict[str, Any]) -> None:
    expiring = TtlHeap()
    if stored.get("auth_enabled"):
        tree.set_file(_AUTH_SWITCH, "true")  # The listing has no users, but its keys must not be opened to everybody.
    pending = [(_keys_of(tree), stored["node"])]
    while pending:
        directory, listed = pending.pop()
        assert directory.children is not None
        for fields in listed.get("nodes", ()):
            node = Node(KEYS_NAMESPACE + fields["key"], fields["createdIndex"], directory, is_dir="dir" in fields)
            node.value, node.modified_index = fields.get("value", ""), fields["modifiedIndex"]
            node.expires_ns = parse_ns(fields["expiration"]) if "expiration" in fields else PERMANENT
            if node.expires_ns != PERMANENT:
                expiring.push(node)
            directory.children[node.name] = node
            if node.is_dir:
                pending.append((node, fields))
    tree.replace_tree(tree.root, expiring, stored["index"])


def _saved(tree: Store, index: int) -> bytes:
    """Save the nodes of a tree under an index, without its events and counters."""
    bare = Store()
    bare.replace_tree(tree.root, tree.ttl_heap, index)
    return save(bare)


def _keys_of(tree: Store) -> Node:
    assert tree.root.children is not None
    return tree.root.children[KEYS_NAMESPACE[1:]]


def _files(directory: Node) -> Iterator[Node]:
    pending = [directory]
    while pending:
        node = pending.pop()
        if node.children is None:
            yield node
        else:
            pending += node.children.values()
