"""Memory budgets of a member: set by flags, or derived from its memory limit.

    budget        default     with a memory limit, at most
    value cache   256 MiB     1/16 of it
    raft log      128 MiB     1/16
    backend        32 MiB     1/64
    clients         1 GiB     1/4

The rest of the limit is left for the key index, for temporary copies, and for the page cache of the db file.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.server.config.server_config import ServerConfig

RAFT_LOG_BYTES: Final = 128 << 20
BACKEND_BYTES: Final = 32 << 20
CLIENT_BYTES: Final = 1 << 30
MEMORY_LIMIT_BYTES_MIN: Final = 64 << 20
"""An idle member needs about half of this. A lower limit was probably given in another unit."""


@dataclass(frozen=True, slots=True)
class Budgets:
    """Limits in bytes."""

    value_cache: int
    raft_log: int
    """Applied entries in memory: half since the last snapshot, half before it for followers that lag."""
    backend: int
    """Changes that wait for the next commit of the db file."""
    clients: int
    """Waiting requests, partial requests and unsent responses."""

    @property
    def waiting_requests(self) -> int:
        """The part of `clients` for waiting requests. Each is in memory twice: as received, and decoded or logged."""
        return self.clients // 4


def budgets_of(config: ServerConfig) -> Budgets:
    def derived(default: int, divisor: int) -> int:
        return min(default, max(1, config.memory_limit_bytes // divisor)) if config.memory_limit_bytes else default

    cache = config.value_cache_bytes
    return Budgets(
        value_cache=derived(cache, 16) if "value_cache_bytes" in config.unset else cache,
        raft_log=config.raft_log_budget_bytes or derived(RAFT_LOG_BYTES, 16),
        backend=config.backend_budget_bytes or derived(BACKEND_BYTES, 64),
        clients=config.client_budget_bytes or derived(CLIENT_BYTES, 4),
    )
