"""The user that a member was last seen running as, for when its data is gone and its start command does not show it.

    STATE_DIR/owners/DIGEST.json
    {"format": 1, "host": "10.0.0.32", "data_dir": "/data/etcd", "start": "supervisorctl start etcd", "user": "998:997"}

The digest is of the host, the data dir and the start command, so a record no longer applies once one of them changes.
"""

from __future__ import annotations

import json
import os
import re
from contextlib import suppress
from hashlib import sha256
from typing import Final

from balsad.balsadm.base.files import replace_file
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import state_dir
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.base.small_files import parse_json, read_small_file

_FORMAT: Final = 1


def record_owner(host: MemberHost, user: str) -> None:
    """Record the member's user, as `UID:GID`. Does nothing without write access; a repair then asks for the setting."""
    if recorded_owner(host) != user:
        record = {"format": _FORMAT, "host": host.ssh, "data_dir": host.data_dir, "start": host.start, "user": user}
        with suppress(OSError, Problem):
            replace_file(_path(host), json.dumps(record).encode())


def recorded_owner(host: MemberHost) -> str:
    """Return the recorded `UID:GID`; empty without a valid record."""
    try:
        record = parse_json(read_small_file(_path(host)))
        return record["user"] if record["format"] == _FORMAT and re.fullmatch(r"\d+:\d+", record["user"]) else ""
    except (OSError, Problem, ValueError, KeyError, TypeError):
        return ""


def _path(host: MemberHost) -> str:
    digest = sha256(json.dumps([host.ssh, host.data_dir, host.start]).encode()).hexdigest()[:16]
    return os.path.join(state_dir(os.environ, "owners"), f"{digest}.json")
