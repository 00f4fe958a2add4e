"""The components below a member's log, as one value: the state machine and its storage."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from balsad.server.auth.store import AuthStore
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.core.bootstrap import Booted
    from balsad.server.core.kv.responses import HeaderBytes
    from balsad.server.core.maintenance.alarms import Alarms
    from balsad.server.core.maintenance.backend_commits import BackendCommits
    from balsad.server.core.maintenance.compactions import Compactions
    from balsad.server.core.maintenance.storage_version import StorageVersion
    from balsad.server.core.maintenance.unsynced_watchers import UnsyncedWatchers
    from balsad.server.core.peer_links import Peers
    from balsad.server.env.protocols import Env
    from balsad.server.lease.lessor import Lessor
    from balsad.server.mvcc.store import Store
    from balsad.server.observe.metrics import Metrics


@dataclass(frozen=True, slots=True)
class Parts:
    config: ServerConfig
    env: Env
    metrics: Metrics
    failed: Callable[[BaseException], None]
    """Called with an error that ends the member."""
    peers: Peers | None
    """None for a member without connections to others."""
    booted: Booted
    """Files and their content: db, log, snapshots, members, v2 tree."""
    header: HeaderBytes
    store: Store
    lessor: Lessor
    alarms: Alarms
    auth: AuthStore
    commits: BackendCommits
    compactions: Compactions
    late_watchers: UnsyncedWatchers
    storage_version: StorageVersion

    def header_now(self) -> bytes:
        """The header of a response at the present revision."""
        return self.header.at(self.store.current_revision)
