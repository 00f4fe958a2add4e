"""Refuses to write old keys if they would fill the database: the NOSPACE alarm would stop all clients' writes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from math import ceil
from typing import Final, TypeAlias

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.cluster.members import PROBE_TIMEOUT_S, MemberStatus, call_endpoint, probe_cluster, run_concurrently
from balsad.balsadm.history.writing.key_writer import TXN_BYTES
from balsad.base.go.sizes import humanize_bytes
from balsad.client import Client
from balsad.client.messages import StatusResponse
from balsad.errors import RequestError

QuotaReader: TypeAlias = Callable[[MemberStatus], Awaitable[int | None]]
"""Returns a member's quota: 0 without a limit, None if the member does not expose it."""

_PAGE_BYTES: Final = 4096
_FILL_SHARE: Final = 0.9
_ROW_BYTES: Final = 64
"""The revision, the header of a page element, and the numbers of a KeyValue."""
_FREE_SPACE: Final = balsadm("recover space")


def stored_bytes(size_bytes: int) -> int:
    """The share of the db file that a write takes. bbolt puts at least two rows into a leaf of whole pages."""
    row_bytes = size_bytes + _ROW_BYTES
    rows = max(2, int(_FILL_SHARE * _PAGE_BYTES / row_bytes))
    return ceil(rows * row_bytes / _PAGE_BYTES) * _PAGE_BYTES // rows


class QuotaCheck:
    """Reads the members' quotas once, and their sizes at each check."""

    def __init__(self, client: Client, read_quota: QuotaReader, *, needs_history: bool) -> None:
        """`needs_history`: the values come from the cluster's own history, which a compaction would discard."""
        self._client = client
        self._read_quota = read_quota
        self._needs_history = needs_history
        self._quotas: dict[str, int] | None = None
        """By endpoint; 0 without a limit."""

    async def require_space(self, sizes: Sequence[int], *, is_dry_run: bool) -> list[Finding]:
        """Raise Problem unless puts of these sizes fit on each member. Returns warnings."""
        if not sizes:
            return []
        # etcd adds the size of a request to that of its file, and a commit copies the last pages.
        reserve = max(min(sum(sizes), TXN_BYTES), max(sizes))
        growth = ceil(sum(map(stored_bytes, sizes)) / _FILL_SHARE)
        members = await self._read_members()
        for status, quota in members:
            is_full = any("NOSPACE" in error for error in status.errors)
            if is_full and is_dry_run:  # a preview stays possible under the alarm
                return [Finding(id="keys-wait-for-space", remedy="")]
            total = max(status.dbSize, status.dbSizeInUse + growth) + reserve
            if is_full or (quota and total > quota):
                raise self._refusal(status, quota, needed=growth + reserve, total=total)
        if members:
            return []
        is_risk = growth > TXN_BYTES  # otherwise it is no more than one request of any client
        return [Finding(id="quota-unchecked", remedy="", facts={"needed": humanize_bytes(growth)}, is_risk=is_risk)]

    async def _read_members(self) -> list[tuple[StatusResponse, int]]:
        """The status and the quota of each member that reports both."""
        if self._quotas is not None:
            statuses = await run_concurrently(self._client, map(self._status, self._quotas))
            return [(status, quota) for status, quota in zip(statuses, self._quotas.values(), strict=True) if status]
        self._quotas, members = {}, []
        with suppress(RequestError):
            for member in await probe_cluster(self._client, PROBE_TIMEOUT_S):
                if member.status is not None and (quota := await self._read_quota(member)) is not None:
                    self._quotas[member.endpoint] = quota
                    members.append((member.status, quota))
        return members

    async def _status(self, endpoint: str) -> StatusResponse | None:
        try:
            return await call_endpoint(
                self._client, endpoint, lambda member: member.maintenance.status(timeout=PROBE_TIMEOUT_S)
            )
        except RequestError:
            return None

    def _refusal(self, status: StatusResponse, quota: int, *, needed: int, total: int) -> Problem:
        """The refusal advises a larger quota, and first `recover space` if that could free enough."""
        from balsad.balsadm.operations.engine.verification import quota_command

        free = _FREE_SPACE.with_arguments("--keep", "all") if self._needs_history else _FREE_SPACE
        retained_bytes = status.dbSizeInUse if self._needs_history else 0
        enlarge = quota_command(max(total, quota))
        sizes = {"needed": needed, "size": status.dbSize, "quota": quota}
        facts = {name: humanize_bytes(size) for name, size in sizes.items()}
        if retained_bytes + needed >= quota:
            return Problem("keys-exceed-quota", code=REFUSED, command=enlarge, **facts).suggest(enlarge)
        return Problem("keys-need-space", code=REFUSED, free=free, command=enlarge, **facts).suggest(free, enlarge)
