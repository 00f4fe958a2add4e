"""Remembers across restarts which members run etcd 3.6 or later: one that is down cannot report its version.

member/newer-peer-8e9e05c52164694d    an empty file for each; etcd ignores it
"""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING, Final

from balsad.server.membership.ids import format_id

if TYPE_CHECKING:
    from balsad.server.env.protocols import Disk

log = logging.getLogger(__name__)

_PREFIX: Final = "newer-peer-"


class NewerPeers:
    def __init__(self, disk: Disk, member_dir: str) -> None:
        self._disk = disk
        self._directory = member_dir
        self._names = {name for name in disk.listdir(member_dir) if name.startswith(_PREFIX)}

    def __contains__(self, member_id: int) -> bool:
        return bool(self._names) and _PREFIX + format_id(member_id) in self._names

    def record(self, member_id: int, *, is_newer: bool) -> None:
        if is_newer == (member_id in self):
            return
        name = _PREFIX + format_id(member_id)
        self._names ^= {name}
        disk, path = self._disk, os.path.join(self._directory, name)
        try:
            if is_newer:
                disk.close(disk.open(path, os.O_WRONLY | os.O_CREAT))
            else:
                disk.unlink(path)
            disk.sync_dir(self._directory)
        except OSError as error:
            log.warning("failed to record the version of a peer", extra={"path": path, "error": str(error)})
