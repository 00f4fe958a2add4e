"""Recorder of the audit log: gathers finished calls and writes them a hundred times a second.

    call ends ── on_end ──> gathered ──(every 10 ms)──> lines ──> AuditFile, which writes them in a thread

It uses a timer, not the next event-loop iteration: an additional iteration would take requests out of the batch that
shares a sync.

Calls that change something are always recorded. Reads are recorded if `reads` is set, or if they were refused for
missing permission. Locks and elections appear as their txns and leases; lease keep-alives do not appear.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError
from balsad.server.api.audit import entries
from balsad.server.api.audit.rejections import RateLimit, truncate
from balsad.server.api.audit.v2 import audited
from balsad.server.config.log_settings import Rotation
from balsad.server.config.server_config import StartError
from balsad.server.membership.ids import format_id
from balsad.server.observe.audit_file import AuditFile
from balsad.server.observe.cells import Counter
from balsad.server.observe.times import Stamps

if TYPE_CHECKING:
    from balsad.server.api.web.responses import Handler
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.core.log.propose import Result
    from balsad.server.core.member import Member
    from balsad.server.env.protocols import Clock
    from balsad.server.transport.call import Call
    from balsad.server.transport.rpc_server import RpcServer

# The methods that are always recorded, by service. The other methods of these services count as reads.
_WRITES: Final = {
    "KV": "Put DeleteRange Txn Compact",
    "Lease": "LeaseGrant LeaseRevoke",
    "Cluster": "MemberAdd MemberRemove MemberUpdate MemberPromote",
    "Maintenance": "Alarm Defragment Snapshot MoveLeader Downgrade",
    "Auth": "AuthEnable AuthDisable Authenticate UserAdd UserDelete UserChangePassword UserGrantRole UserRevokeRole "
    "RoleAdd RoleDelete RoleGrantPermission RoleRevokePermission",
}
WRITES: Final = frozenset(
    f"/etcdserverpb.{service}/{name}" for service, names in _WRITES.items() for name in names.split()
)
_SERVICES: Final = tuple(f"etcdserverpb.{service}" for service in _WRITES)
_NEVER_RECORDED: Final = ("/etcdserverpb.Lease/LeaseKeepAlive",)
GATHER_S: Final = 0.01


class Recorder:
    """Records the calls and events of a member. Implements AuditTrail."""

    def __init__(self, file: AuditFile, clock: Clock, *, reads: bool) -> None:
        self._file = file
        self.lost = file.lost
        """Counts the entries that could not be written to disk."""
        self.reads = reads
        """Whether all reads are recorded, and not only those refused for missing permission."""
        self._loop = asyncio.get_running_loop()
        self.ends = entries.FinishedCalls(Stamps(clock.time).now, self._write_soon, RateLimit(clock.monotonic))
        """The finished calls and other entries that wait for the next write. The first one starts the timer."""
        self.on_end = self.ends.add
        """Called with each finished call. A hot path."""
        self._revoked: dict[int, list[bytes]] = {}
        """The deleted keys of the leases that were revoked since the last write, by lease ID."""

    def on_read_end(self, call: Call, code: int, text: str, response: bytes) -> None:
        """Record a finished read if all reads are recorded, or if it was refused for missing permission."""
        if self.reads or entries.lacks_rights(code, text):
            self.on_end(call, code, text, response)

    def on_watch(self, call: Call, key: bytes, end: bytes, refusal: RequestError | None) -> None:
        """Record that a client asked to watch a range."""
        if refusal is None and not self.reads:
            return
        fields: entries.Fields = {"call": "Watch"}
        entries.add_range(fields, key, end)
        fields["result"] = entries.name_of(0 if refusal is None else int(refusal.code))
        if refusal is not None:
            fields["error"] = refusal.text
        self.add(entries.who_calls(call), fields, is_authenticated=bool(call.user) or not self.ends.requires_login())

    def on_revoked(self, lease_id: int, keys: list[bytes]) -> None:
        """Retain the keys that a revocation has deleted, for its audit entry.

        Every member calls this when it applies a revocation. If this member's client has requested it, that call ends
        in the same event-loop iteration, so `_write` finds both. `on_expired` uses them for an expiry. `_write`
        discards all others.
        """
        if not self._revoked:
            self._write_soon()
        self._revoked[lease_id] = keys

    def on_expired(self, lease_id: int, result: Result) -> None:
        """Record an expired lease that this member, as leader, revoked. Refused attempts are repeated, not recorded."""
        if not isinstance(result, RequestError):
            fields: entries.Fields = {
                "call": "LeaseRevoke",
                "reason": "expired",
                "request": {"id": format_id(lease_id)},
            }
            changes = entries.add_revoked(fields, self._revoked.pop(lease_id, []))
            entries.add_revisions(fields, result, changes=changes)
            fields["result"] = "OK"
            self.add(b"", fields)

    def add(self, who: bytes, fields: entries.Fields, is_authenticated: bool = True) -> None:
        """Record something other than a gRPC call.

        `who` is the encoded part about the client. The entry of a failure is truncated, and is rate-limited too unless
        `is_authenticated`.
        """
        ends = self.ends
        if fields["result"] == "OK":
            ends.add_line(entries.line(who, fields))
        elif is_authenticated:
            ends.add_line(entries.line(who, truncate(fields)))
        elif ends.rate_limit.admit():
            ends.add_line(ends.unauthenticated_line(who, fields))

    def _write_soon(self) -> None:
        self._loop.call_later(GATHER_S, self._write)

    def _write(self) -> None:
        """Format the gathered entries, and pass them to the file."""
        lines, count = self.ends.take(self._revoked, reads=self.reads)
        self._revoked.clear()
        if count:
            self._file.write(lines, count)

    def close(self) -> None:
        """Write the remaining entries; those that the disk does not take in time are lost."""
        self._write()
        self._file.close()


def open_recorder(config: ServerConfig, clock: Clock) -> Recorder | None:
    """The recorder for the configuration, None without an audit log. Raises: StartError."""
    path = config.audit_log_path
    if not path:
        return None
    rotation = Rotation(
        max_size_mb=config.audit_log_max_size_mb,
        max_backups=config.audit_log_max_backups,
        compress=config.audit_log_compress,
    )
    try:
        return Recorder(AuditFile(path, rotation), clock, reads=config.audit_log_reads)
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise StartError(f"--audit-log-path: cannot write to {path}: {reason}") from None


def record_calls(
    recorder: Recorder, member: Member, server: RpcServer, mounts: dict[str, Handler]
) -> dict[str, Handler]:
    """Record all client requests to `member`; returns the mounts to use instead of `mounts`."""
    member.metrics.add_counter(
        "balsad_audit_log_lost_total", "Audit log entries that could not be written to disk.", recorder.lost
    )
    suppressed = Counter()
    member.metrics.add_counter(
        "balsad_audit_log_suppressed_total",
        "Rejected requests of unauthenticated clients that were not recorded because of the rate limit.",
        suppressed,
    )

    def copy_suppressed() -> None:
        suppressed.value = recorder.ends.rate_limit.suppressed_total

    member.metrics.on_scrape.append(copy_suppressed)
    auth = member.auth
    # Rejections of clients that have not logged in are rate-limited. The header supplies the revisions of plain puts.
    recorder.ends.requires_login = lambda: auth.enabled
    recorder.ends.header = member.header
    # `note_ends` reports the end of each Call. Some reads take a fast path that creates no Call, and so go unreported.
    # `with_fast=True` asks for those too, which it achieves by disabling the fast path. That is needed only to record
    # all reads: a write or a refused request never ends on the fast path.
    for method in server.methods:
        if method.path in WRITES:
            method.note_ends(recorder.on_end, with_fast=recorder.reads)
        elif method.service in _SERVICES and method.path not in _NEVER_RECORDED:
            method.note_ends(recorder.on_read_end, with_fast=recorder.reads)
    return {
        path: audited(handler, recorder.add) if path.startswith("/v2/") else handler for path, handler in mounts.items()
    }
