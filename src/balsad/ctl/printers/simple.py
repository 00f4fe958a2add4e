"""The output format `simple`. Source: etcdctl printer_simple.go."""

from __future__ import annotations

from typing import ClassVar

from balsad.client import messages as m
from balsad.client.codec import Message
from balsad.client.kv import OPEN_END, prefix_end
from balsad.ctl.go_text import text_of
from balsad.ctl.printers.base import Health
from balsad.ctl.printers.rows import Rows, RowsPrinter

_ALARMS = {m.ALARM_NONE: "NONE", m.ALARM_NOSPACE: "NOSPACE", m.ALARM_CORRUPT: "CORRUPT"}


def event_type(event: m.Event) -> str:
    return {m.Event.PUT: "PUT", m.Event.DELETE: "DELETE"}.get(event.type, str(event.type))


def alarm_type(alarm: int) -> str:
    return _ALARMS.get(alarm, str(alarm))


class SimplePrinter(RowsPrinter):
    """The `Printer` for the default format. Its base class passes tabular responses to `rows`.

    `layout.minor` selects the etcdctl release whose output is reproduced: 6 means 3.6.
    """

    name: ClassVar[str] = "simple"

    def _kv(self, kv: m.KeyValue) -> None:
        key, value = kv.key, kv.value
        if self.is_hex:
            key, value = _hex_escaped(key), _hex_escaped(value)
        self.console.write(value + b"\n" if self.values_only else key + b"\n" + value + b"\n")

    def sentence(self, text: str, response: Message) -> None:
        self.console.print(text)

    # ---- keys

    def get(self, response: m.RangeResponse) -> None:
        for kv in response.kvs:
            self._kv(kv)

    def put(self, response: m.PutResponse) -> None:
        self.console.print("OK")
        if response.prev_kv is not None:
            self._kv(response.prev_kv)

    def delete(self, response: m.DeleteRangeResponse) -> None:
        self.console.print(str(response.deleted))
        for kv in response.prev_kvs:
            self._kv(kv)

    def txn(self, response: m.TxnResponse) -> None:
        self.console.print("SUCCESS" if response.succeeded else "FAILURE")
        for operation_response in response.responses:
            self.console.print("")
            if not self.operation(operation_response):
                self.console.print(f"unexpected response {operation_response!r}")

    def watch(self, response: m.WatchResponse) -> None:
        for event in response.events:
            self.console.print(event_type(event))
            if event.prev_kv is not None:
                self._kv(event.prev_kv)
            self._kv(event.kv)

    # ---- leases

    def grant(self, response: m.LeaseGrantResponse) -> None:
        self.console.print(f"lease {response.ID:016x} granted with TTL({response.TTL}s)")

    def revoke(self, lease_id: int, response: m.LeaseRevokeResponse) -> None:
        self.console.print(f"lease {lease_id:016x} revoked")

    def keep_alive(self, response: m.LeaseKeepAliveResponse) -> None:
        self.console.print(f"lease {response.ID:016x} keepalived with TTL({response.TTL})")

    def time_to_live(self, response: m.LeaseTimeToLiveResponse, *, keys: bool) -> None:
        if response.grantedTTL == 0 and response.TTL == -1:
            self.console.print(f"lease {response.ID:016x} already expired")
            return
        text = f"lease {response.ID:016x} granted with TTL({response.grantedTTL}s), remaining({response.TTL}s)"
        if keys:
            text += f", attached keys([{' '.join(text_of(key) for key in response.keys)}])"
        self.console.print(text)

    def leases(self, response: m.LeaseLeasesResponse) -> None:
        self.console.print(f"found {len(response.leases)} leases")
        for lease in response.leases:
            self.console.print(f"{lease.ID:016x}")

    # ---- members

    def member_add(self, response: m.MemberAddResponse) -> None:
        cluster_id = response.header.cluster_id
        role = "as learner " if response.member.isLearner and self.layout.minor >= 6 else ""
        self.console.print(f"Member {response.member.ID:16x} added {role}to cluster {cluster_id:16x}")

    def rows(self, rows: Rows) -> None:
        _header, body = rows
        for row in body:
            self.console.print(", ".join(row))

    def alarms(self, response: m.AlarmResponse) -> None:
        for alarm in response.alarms:
            text = f"memberID:{alarm.memberID} " if alarm.memberID else ""
            text += f"alarm:{alarm_type(alarm.alarm)} " if alarm.alarm else ""
            self.console.print(text.rstrip() if self.layout.minor >= 7 else text)

    # ---- endpoints and files

    def endpoint_health(self, healths: list[Health]) -> None:
        for health in healths:
            if health.error:
                self.console.error(f"{health.endpoint} is unhealthy: failed to commit proposal: {health.error}")
            else:
                self.console.print(
                    f"{health.endpoint} is healthy: successfully committed proposal: took = {health.took}"
                )

    # ---- auth

    def role_get(self, role: str, response: m.AuthRoleGetResponse) -> None:
        self.console.print(f"Role {role}")
        if role == "root" and not response.perm and self.layout.minor >= 6:
            # The root role has all permissions implicitly.
            self.console.print("KV Read:\n\t[, <open ended>\nKV Write:\n\t[, <open ended>")
            return
        for title, kinds in (
            ("KV Read:", (m.Permission.READ, m.Permission.READWRITE)),
            ("KV Write:", (m.Permission.WRITE, m.Permission.READWRITE)),
        ):
            self.console.print(title)
            for permission in response.perm:
                if permission.permType in kinds:
                    self._permission(permission.key, permission.range_end)

    def _permission(self, key: bytes, range_end: bytes) -> None:
        """Print the key or range of a permission, and its prefix if the range is one."""
        line = b"\t" + key
        if range_end:
            line = b"\t[" + key + (b", <open ended>" if range_end == OPEN_END else b", " + range_end + b")")
            if prefix_end(key) == range_end and (key or self.layout.minor < 6):
                line += b" (prefix " + key + b")"
        self.console.write(line + b"\n")

    def role_list(self, response: m.AuthRoleListResponse) -> None:
        for role in response.roles:
            self.console.print(role)

    def user_list(self, response: m.AuthUserListResponse) -> None:
        for user in response.users:
            self.console.print(user)


def _hex_escaped(data: bytes) -> bytes:
    return b"\\x" + data.hex(" ").replace(" ", "\\x").encode() if data else b""
