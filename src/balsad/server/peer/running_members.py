"""Warning before --force-new-cluster: lists other members that still run.

They are not in the new cluster, learn from it that they were removed, and stop. So each that responds is logged at
level `error` before anything is written.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from balsad.server.config.server_config import ServerConfig
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import Member, MemberFormatError, decode_member
from balsad.server.observe.logs import get_logger
from balsad.server.peer.peer_client import PeerClient, PeerRequestError
from balsad.server.storage import schema
from balsad.server.storage.bolt.db import Database
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk

log = get_logger(__name__)

RESPONSE_S: Final = 1.0
_PAGE: Final = 1000


async def warn_of_running(config: ServerConfig, disk: Disk, asker: PeerClient) -> list[Member]:
    """Log the other members that respond; returns them."""
    own = {str(url) for url in config.initial_advertise_peer_urls}
    others = [
        member for member in _known(config, disk) if member.name != config.name and not own & set(member.peer_urls)
    ]
    responses = await asyncio.gather(*(_runs(member, asker) for member in others))
    running = [member for member, is_running in zip(others, responses, strict=True) if is_running]
    if running:
        log.error(
            "--force-new-cluster is set, but other members are still running",
            extra={
                "remote-members": [
                    f"{member.name or format_id(member.id)}={','.join(member.peer_urls)}" for member in running
                ],
                "what-happens": "they will be removed and will stop; writes that only they have are lost",
                "instead": "stop them first, or start this member without --force-new-cluster",
            },
        )
    return running


def _known(config: ServerConfig, disk: Disk) -> list[Member]:
    """The members in the db, which is not open yet."""
    path = DataDir(config.data_dir, config.wal_dir or None).db
    try:
        database = Database.open(disk, path, read_only=True)
    except (OSError, StorageError):
        return []  # the start will report the error
    try:
        if schema.MEMBERS not in database.view.buckets:
            return []
        _, values = database.view.scan(schema.MEMBERS, b"", None, _PAGE)
        members = []
        for value in values:
            with contextlib.suppress(MemberFormatError):
                members.append(decode_member(bytes(value)))
        return members
    finally:
        database.close()


async def _runs(member: Member, asker: PeerClient) -> bool:
    try:
        await asker.get_cluster_from_peers(member.peer_urls, timeout_s=RESPONSE_S, log_errors=False)
    except PeerRequestError:
        return False
    return True
