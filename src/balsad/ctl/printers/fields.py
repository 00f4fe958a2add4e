"""One `"Name" : value` line for each field. Source: etcdctl printer_fields.go."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, ClassVar

from balsad.base.go.quote import quote_go
from balsad.client import messages as m
from balsad.ctl.go_text import text_of
from balsad.ctl.printers.base import Health, Printer
from balsad.ctl.printers.rows import downgrade_cells, go_bool
from balsad.ctl.printers.simple import alarm_type, event_type

if TYPE_CHECKING:
    from balsad.server.offline.hashkv import HashKv
    from balsad.server.offline.snapshot_status import SnapshotStatus


_PERMISSIONS = {m.Permission.READ: "READ", m.Permission.WRITE: "WRITE", m.Permission.READWRITE: "READWRITE"}


class FieldsPrinter(Printer):
    """The `Printer` for `-w fields`. Each public method prints one kind of response.

    `layout.minor` selects the etcdctl release whose output is reproduced: 6 means 3.6.
    """

    name: ClassVar[str] = "fields"

    def _line(self, name: str, value: object) -> None:
        self.console.print(f'"{name}" : {value}')

    def _quoted(self, name: str, value: bytes | str) -> None:
        self._line(name, quote_go(text_of(value) if isinstance(value, bytes) else value))

    def _id(self, name: str, value: int, width: int = 0) -> None:
        """An ID; since 3.6, --hex prints it as the other formats do."""
        is_hex = self.is_hex and self.layout.minor >= 6
        self._line(name, f"{value:0{width}x}" if is_hex else value)

    def _header(self, header: m.ResponseHeader) -> None:
        self._id("ClusterID", header.cluster_id)
        self._id("MemberID", header.member_id)
        if header.revision or self.layout.minor < 6:
            self._line("Revision", header.revision)
        self._line("RaftTerm", header.raft_term)

    def _kv(self, prefix: str, kv: m.KeyValue) -> None:
        self._quoted(prefix + "Key", kv.key)
        self._line(prefix + "CreateRevision", kv.create_revision)
        self._line(prefix + "ModRevision", kv.mod_revision)
        self._line(prefix + "Version", kv.version)
        self._quoted(prefix + "Value", kv.value)
        self._id(prefix + "Lease", kv.lease, 16)

    # ---- keys

    def get(self, response: m.RangeResponse) -> None:
        self._header(response.header)
        for kv in response.kvs:
            self._kv("", kv)
        self._line("More", go_bool(response.more))
        self._line("Count", response.count)

    def put(self, response: m.PutResponse) -> None:
        self._header(response.header)
        if response.prev_kv is not None:
            self._kv("Prev", response.prev_kv)

    def delete(self, response: m.DeleteRangeResponse) -> None:
        self._header(response.header)
        self._line("Deleted", response.deleted)
        for kv in response.prev_kvs:
            self._kv("Prev", kv)

    def txn(self, response: m.TxnResponse) -> None:
        self._header(response.header)
        self._line("Succeeded", go_bool(response.succeeded))
        for operation_response in response.responses:
            if not self.operation(operation_response):
                self._quoted("Unknown", repr(operation_response))

    def watch(self, response: m.WatchResponse) -> None:
        self._header(response.header)
        for event in response.events:
            self._line("Type", event_type(event))
            if event.prev_kv is not None:
                self._kv("Prev", event.prev_kv)
            self._kv("", event.kv)

    # ---- leases

    def _lease(self, response: m.LeaseGrantResponse | m.LeaseKeepAliveResponse | m.LeaseTimeToLiveResponse) -> None:
        self._header(response.header)
        self._id("ID", response.ID, 16)
        self._line("TTL", response.TTL)

    grant = keep_alive = _lease

    def revoke(self, lease_id: int, response: m.LeaseRevokeResponse) -> None:
        self._header(response.header)

    def time_to_live(self, response: m.LeaseTimeToLiveResponse, *, keys: bool) -> None:
        self._lease(response)
        self._line("GrantedTTL", response.grantedTTL)
        for key in response.keys:
            self._quoted("Key", key)

    def leases(self, response: m.LeaseLeasesResponse) -> None:
        self._header(response.header)
        for lease in response.leases:
            self._id("ID", lease.ID, 16)

    # ---- members

    def member_list(self, response: m.MemberListResponse) -> None:
        self._header(response.header)
        for member in response.members:
            self._id("ID", member.ID)
            self._quoted("Name", member.name)
            for url in member.peerURLs:
                self._quoted("PeerURL", url)
            for url in member.clientURLs:
                self._quoted("ClientURL", url)
            self._line("IsLearner", go_bool(member.isLearner))
            self.console.print("")

    def alarms(self, response: m.AlarmResponse) -> None:
        self._header(response.header)
        for alarm in response.alarms:
            self._id("MemberID", alarm.memberID)
            self._line("AlarmType", alarm_type(alarm.alarm))
            self.console.print("")

    # ---- endpoints and files

    def endpoint_health(self, healths: list[Health]) -> None:
        for health in healths:
            self._quoted("Endpoint", health.endpoint)
            self._line("Health", go_bool(health.is_healthy))
            self._line("Took", health.took)
            self._line("Error", health.error)
            self.console.print("")

    def endpoint_status(self, statuses: list[tuple[str, m.StatusResponse]]) -> None:
        self.layout.learn(status.version for _, status in statuses)
        is_newer = self.layout.minor >= 6
        for endpoint, status in statuses:
            self._header(status.header)
            self._quoted("Version", status.version)
            if is_newer:
                self._quoted("StorageVersion", status.storageVersion)
            self._line("DBSize", status.dbSize)
            if is_newer:
                self._line("DBSizeInUse", status.dbSizeInUse)
                self._line("DBSizeQuota", status.dbSizeQuota)
            self._line("Leader", status.leader)
            self._line("IsLearner", go_bool(status.isLearner))
            self._line("RaftIndex", status.raftIndex)
            self._line("RaftAppliedIndex", status.raftAppliedIndex)
            self._line("Errors", f"[{' '.join(status.errors)}]")
            self._quoted("Endpoint", endpoint)
            if is_newer:
                target, is_on = downgrade_cells(status)
                self._quoted("DowngradeTargetVersion", target)
                self._line("DowngradeEnabled", is_on)
            self.console.print("")

    def endpoint_hash_kv(self, hashes: list[tuple[str, m.HashKVResponse]]) -> None:
        for endpoint, response in hashes:
            self._header(response.header)
            self._quoted("Endpoint", endpoint)
            self._line("Hash", response.hash)
            if self.layout.minor >= 6:
                self._line("HashRevision", response.hash_revision)
            self.console.print("")

    def snapshot_status(self, status: SnapshotStatus) -> None:
        self._line("Hash", status.hash)
        self._line("Revision", status.revision)
        self._line("Keys", status.total_key)
        self._line("Size", status.total_size)
        if status.version:
            self._line("Version", status.version)

    def db_hash_kv(self, result: HashKv) -> None:
        self._line("Hash", result.hash)
        self._line("Hash revision", result.hash_revision)
        self._line("Compact revision", result.compact_revision)

    # ---- auth

    def change(self, text: str, response: Any) -> None:
        self._header(response.header)

    def role_get(self, role: str, response: m.AuthRoleGetResponse) -> None:
        self._header(response.header)
        for permission in response.perm:
            kind = _PERMISSIONS.get(permission.permType, str(permission.permType))
            self._line("PermType", f" {kind}")
            self._quoted("Key", permission.key)
            self._quoted("RangeEnd", permission.range_end)

    def role_list(self, response: m.AuthRoleListResponse) -> None:
        self._header(response.header)
        self.console.print('"Roles" :' + "".join(f" {quote_go(role)}" for role in response.roles))
