"""V2 content, the keys and users of the v2 API: a member of level 3.6 or later refuses it, as it would lose them.

    start           keys in the newest .snap file, or a client's v2 request in the log after it: does not start
    .snap received  from a leader that has v2 keys: exits before any of it is stored
    entry applied   a client's v2 request: exits

`--v2-deprecation=write-only-skip-check` discards the content. Once the cluster version is above 3.5 there is none left.
Source: real etcd 3.6.17, which refuses it at the same places; assertNoV2StoreContent, v2ToV3Request.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from balsad.server.config.server_config import StartError
from balsad.server.membership.member_stores import read_version
from balsad.server.membership.versions import Version
from balsad.server.observe.logs import get_logger
from balsad.server.raft.messages import EntryType
from balsad.server.storage import schema
from balsad.server.v2store.recovery import recover
from balsad.server.v2store.requests import is_of_clients, request_in
from balsad.server.v2store.store import Store

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.raft.messages import Entry
    from balsad.server.storage.buckets import ReadableBuckets
    from balsad.server.v2store.requests import Request

log = get_logger(__name__)

_IN_LOG = "detected disallowed v2 WAL for stage --v2-deprecation=write-only"


def has_left_v2(buckets: ReadableBuckets) -> bool:
    """Whether the cluster of this db has been above 3.5. `etcdutl migrate` alone changes only the storage version."""
    version = read_version(buckets)
    return bool(schema.read_storage_version(buckets)) and (version is None or version >= Version(3, 6, 0))


def check_tree(config: ServerConfig, tree: Store) -> None:
    """Refuse v2 keys and users in a tree. Raises: StartError."""
    if config.refuses_v2_content and not tree.holds_only_cluster():
        stage = "write-only" if config.v2_deprecation == "not-yet" else config.v2_deprecation
        raise _refusal(f"detected disallowed custom content in v2store for stage --v2-deprecation={stage}")


def check_saved_tree(config: ServerConfig, data: bytes) -> None:
    """Refuse v2 keys and users in the tree of a snapshot. Raises: StartError; SavedStoreError."""
    if config.refuses_v2_content and data:
        tree = Store()
        recover(tree, data)
        check_tree(config, tree)


def check_entries(config: ServerConfig, entries: Iterable[Entry]) -> None:
    """Refuse v2 requests of clients in the log after the last snapshot. Raises: StartError."""
    if config.level.has_v2 or not config.refuses_v2_content:
        return
    for entry in entries:
        if entry.type == EntryType.NORMAL and entry.data:
            request = request_in(entry.data)
            if request is not None:
                check_request(config, request)


def check_request(config: ServerConfig, request: Request) -> None:
    """Refuse a client's v2 request. Raises: StartError."""
    if not config.level.has_v2 and config.refuses_v2_content and is_of_clients(request):
        raise _refusal(_IN_LOG)


def _refusal(message: str) -> StartError:
    remedy = (
        "start with --etcd-level=3.5 and delete all v2 keys and users, or discard them with "
        "--v2-deprecation=write-only-skip-check"
    )
    log.error("illegal v2store content", extra={"error": message, "remedy": remedy})
    return StartError(message)
