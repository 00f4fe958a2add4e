"""The keys of the v2 API in a full backup: a member's recursive listing, with the index of its response.

{"index": 7, "node": {"dir": true, "nodes": [
    {"key": "/net", "dir": true, "createdIndex": 4, "modifiedIndex": 4, "nodes": [
        {"key": "/net/a", "value": "x", "expiration": "2026-12-19T15:00:04Z", "createdIndex": 7, "modifiedIndex": 7}
]}]}}
"""

from __future__ import annotations

import json
from typing import Final, NamedTuple

from balsad.base.go.timestamps import parse_ns
from balsad.server.v2store.node import PERMANENT, Node, TtlHeap
from balsad.server.v2store.saved import save
from balsad.server.v2store.store import KEYS_NAMESPACE, Store

_INDEXES_AHEAD: Final = 1_000_000_000
"""The cluster has used later indexes, for which its clients wait."""


class V2Tree(NamedTuple):
    saved: bytes
    """As in a .snap file."""
    key_count: int
    """Without the directories."""
    listed_index: int
    """The tree's own index is far higher."""


def build_tree(listing: bytes, now_ns: int = 0) -> V2Tree:
    """The tree that a restored member gets, without the nodes that have expired by `now_ns`. Raises ValueError."""
    tree, expiring, key_count = Store(), TtlHeap(), 0
    assert tree.root.children is not None
    try:
        stored = json.loads(listing)
        pending = [(tree.root.children[KEYS_NAMESPACE[1:]], stored["node"])]
        while pending:
            directory, listed = pending.pop()
            assert directory.children is not None
            for fields in listed.get("nodes", ()):
                node = Node(KEYS_NAMESPACE + fields["key"], fields["createdIndex"], directory, is_dir="dir" in fields)
                node.value, node.modified_index = fields.get("value", ""), fields["modifiedIndex"]
                node.expires_ns = parse_ns(fields["expiration"]) if "expiration" in fields else PERMANENT
                if node.expires_ns != PERMANENT:
                    if node.expires_ns <= now_ns:
                        continue
                    expiring.push(node)
                directory.children[node.name] = node
                if node.is_dir:
                    pending.append((node, fields))
                else:
                    key_count += 1
        tree.replace_tree(tree.root, expiring, stored["index"] + _INDEXES_AHEAD)
    except (KeyError, TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"not a listing of the v2 API: {type(error).__name__} {error}") from error
    return V2Tree(save(tree), key_count, stored["index"])
