"""Lets the data gate read only the changed keys, if the source of a restore is an earlier state of the serving cluster.

The proof needs the hash of the source with its history, which the new db lacks. So the planner computes it, and leaves
it beside the journal for the statement of losses that follows. A resumed operation does not read that file.
"""

from __future__ import annotations

import json
import os
from base64 import b64decode, b64encode
from collections.abc import Collection
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.journal import PLAN, Journal
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import os_errors_as
from balsad.balsadm.cluster.cluster_client import ClusterClient
from balsad.balsadm.history.comparing.changed_keys import FileHash, has_few_changes, hash_file, read_changed_keys
from balsad.balsadm.history.comparing.comparison import KeySet
from balsad.balsadm.operations.member_data.archives import NEW_DB
from balsad.balsadm.operations.rebuild.sources.kept_holders import ask_member
from balsad.client import Client
from balsad.server.mvcc.key_index import KeyIndex

ANCESTRY: Final = "ancestry.json"
KEYS_MIN: Final = 10_000
"""Fewer keys are read sooner than etcd begins to answer a watch."""


def hash_source(cluster: ClusterClient, path: str, revision: int, index: KeyIndex) -> FileHash | None:
    """Hash a source as the serving members would; None if that would not save time. Raises Problem."""

    async def read(client: Client) -> FileHash | None:
        if await has_few_changes(client, revision, len(index.live), os.path.getsize(path)):
            return await hash_file(client, path, revision, index)
        return None

    serving = cluster.serving(cluster.client.endpoints) if len(index.live) >= KEYS_MIN else []
    return ask_member(cluster, serving[0], read) if serving else None


def save_ancestry(journal: Journal, source: FileHash | None, edited: Collection[bytes]) -> None:
    """`edited` are the keys in which the new db may differ from the source. Raises Problem."""
    if source is None:
        journal.discard(ANCESTRY)  # of an earlier attempt to plan
        return
    stored = {"source": to_plain(source), "edited": [b64encode(key).decode() for key in edited]}
    with os_errors_as("system", path=journal.path(ANCESTRY)):
        replace_file(journal.path(ANCESTRY), json.dumps(stored).encode())


def read_differing_keys(cluster: ClusterClient, journal: Journal, endpoint: str) -> tuple[KeySet, KeySet] | None:
    """The result of `read_changed_keys` for the new db and a serving member. Raises Problem, OSError."""
    path = Path(journal.path(ANCESTRY))
    if PLAN in journal.done or not path.exists():
        return None
    stored = json.loads(path.read_bytes())
    source, edited = of_plain(FileHash, stored["source"]), list(map(b64decode, stored["edited"]))
    return ask_member(cluster, endpoint, lambda client: read_changed_keys(client, journal.path(NEW_DB), source, edited))
