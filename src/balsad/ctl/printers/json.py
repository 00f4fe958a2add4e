"""JSON as Go's encoding/json writes etcd's response structures: one line, fields in order, zeros left out.

Source: etcdctl printer_json.go; the json tags of client/v3's structures.
"""

from __future__ import annotations

from binascii import b2a_base64
from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from balsad.base.go.json import quote
from balsad.client import messages as m
from balsad.client.codec import Message
from balsad.client.encoding import BOOL, BYTES, MESSAGE, STRING
from balsad.ctl.printers.base import Health, Printer

if TYPE_CHECKING:
    from balsad.server.offline.hashkv import HashKv
    from balsad.server.offline.snapshot_status import SnapshotStatus


def json_bytes(value: bytes) -> str:
    return f'"{b2a_base64(value, newline=False).decode()}"'


def json_strings(values: Sequence[str]) -> str:
    return f"[{','.join([quote(value) for value in values])}]"


def json_object(parts: Sequence[str]) -> str:
    return "{" + ",".join(parts) + "}"


def message_parts(message: Message) -> list[str]:
    """The members of a message's JSON object."""
    parts = []
    for item in message.FIELDS:
        value = getattr(message, item.name)
        if item.repeated:
            if value:
                inner = ",".join([_scalar(item.kind, element) for element in value])
                parts.append(f'"{item.name}":[{inner}]')
        elif item.kind == MESSAGE:
            if value is not None and item.name in message.__dict__:
                parts.append(f'"{item.name}":{json_message(value)}')
        elif value:
            parts.append(f'"{item.name}":{_scalar(item.kind, value)}')
    return parts


def json_message(message: Message) -> str:
    """A message as Go writes it."""
    if isinstance(message, m.ResponseOp):
        # A oneof is an interface in Go: a field of its own around the one that is set.
        return '{"Response":' + json_object(message_parts(message)) + "}"
    return json_object(message_parts(message))


def _scalar(kind: int, value: object) -> str:
    """Return the JSON of one value of a field of this kind, which may also be a message."""
    if kind == MESSAGE:
        assert isinstance(value, Message)
        return json_message(value)
    if kind == BYTES:
        assert isinstance(value, bytes)
        return json_bytes(value)
    if kind == STRING:
        assert isinstance(value, str)
        return quote(value)
    if kind == BOOL:
        return "true" if value else "false"
    return str(value)


_Membership = (
    m.MemberAddResponse
    | m.MemberRemoveResponse
    | m.MemberUpdateResponse
    | m.MemberPromoteResponse
    | m.MemberListResponse
)


class JsonPrinter(Printer):
    """The `Printer` for `-w json`. `response` prints every kind of response that has no method of its own.

    `layout.minor` selects the etcdctl release whose output is reproduced: 6 means 3.6.
    """

    name: ClassVar[str] = "json"

    def response(self, response: Message) -> None:
        if self.is_hex and isinstance(response, _Membership) and self.layout.minor >= 7:
            self._members(response)
        else:
            self.console.print(json_message(response))

    def _header_with(self, header: m.ResponseHeader, *parts: str) -> None:
        """Lease responses embed the header: its members and theirs are one object."""
        self.console.print(json_object([*message_parts(header), *parts]))

    def watch(self, response: m.WatchResponse) -> None:
        events = "null"
        # Up to 3.6 an empty result is printed as a list, unless the server sent nothing.
        if response.events or (isinstance(response.events, list) and self.layout.minor < 7):
            events = "[" + ",".join([json_message(event) for event in response.events]) + "]"
        parts = [
            f'"Header":{json_message(response.header)}',
            f'"Events":{events}',
            f'"CompactRevision":{response.compact_revision}',
            f'"Canceled":{_scalar(BOOL, response.canceled)}',
            f'"Created":{_scalar(BOOL, response.created)}',
        ]
        if self.layout.minor >= 7:
            parts.append(f'"CancelReason":{quote(response.cancel_reason)}')
        self.console.print(json_object(parts))

    def grant(self, response: m.LeaseGrantResponse) -> None:
        self._header_with(
            response.header,
            f'"ID":{response.ID}',
            f'"TTL":{response.TTL}',
            f'"Error":{quote(response.error)}',
        )

    def keep_alive(self, response: m.LeaseKeepAliveResponse) -> None:
        self._header_with(response.header, f'"ID":{response.ID}', f'"TTL":{response.TTL}')

    def time_to_live(self, response: m.LeaseTimeToLiveResponse, *, keys: bool) -> None:
        listed = f"[{','.join([json_bytes(key) for key in response.keys])}]" if response.keys else "null"
        self._header_with(
            response.header,
            f'"id":{response.ID}',
            f'"ttl":{response.TTL}',
            f'"granted-ttl":{response.grantedTTL}',
            f'"keys":{listed}',
        )

    def leases(self, response: m.LeaseLeasesResponse) -> None:
        listed = ",".join([f'{{"id":{lease.ID}}}' for lease in response.leases])
        self._header_with(response.header, f'"leases":[{listed}]')

    def member_list(self, response: m.MemberListResponse) -> None:
        """Print the members. With --hex, etcdctl before 3.7 has a special format, which is built here."""
        if not self.is_hex or self.layout.minor >= 7:
            self.response(response)
            return
        header = response.header
        # Names are written as etcdctl writes them here: unescaped.
        text = f'{{"header":{{"cluster_id":"{header.cluster_id:x}","member_id":"{header.member_id:x}",'
        text += f'"raft_term":{header.raft_term}}}'
        client_urls = "clientURLs" if self.layout.minor >= 6 else "clientURLS"
        members = [
            f'{{"ID":"{member.ID:x}","name":"{member.name}","peerURLs":{_urls(member.peerURLs)},'
            f'"{client_urls}":{_urls(member.clientURLs)}}}'
            for member in response.members
        ]
        if members:
            text += f',"members":[{",".join(members)}]'
        self.console.print(text + "}")

    def _members(self, response: _Membership) -> None:
        """Print a response with members; --hex writes their ids as other commands take them."""
        header = response.header
        ids = [f'"cluster_id":"{header.cluster_id:x}"', f'"member_id":"{header.member_id:x}"']
        rest = [part for part in message_parts(header) if not part.startswith(('"cluster_id"', '"member_id"'))]
        parts = [f'"header":{json_object([*ids, *rest])}']
        if isinstance(response, m.MemberAddResponse):
            parts.append(f'"member":{_hex_member(response.member)}')
        parts.append(f'"members":[{",".join([_hex_member(member) for member in response.members])}]')
        self.console.print(json_object(parts))

    def endpoint_health(self, healths: list[Health]) -> None:
        parts = []
        for health in healths:
            fields = [
                f'"endpoint":{quote(health.endpoint)}',
                f'"health":{_scalar(BOOL, health.is_healthy)}',
                f'"took":{quote(health.took)}',
            ]
            if health.error:
                fields.append(f'"error":{quote(health.error)}')
            parts.append(json_object(fields))
        self.console.print(f"[{','.join(parts)}]")

    def endpoint_status(self, statuses: list[tuple[str, m.StatusResponse]]) -> None:
        self._per_endpoint("Status", statuses)

    def endpoint_hash_kv(self, hashes: list[tuple[str, m.HashKVResponse]]) -> None:
        self._per_endpoint("HashKV", hashes)

    def _per_endpoint(self, name: str, responses: Sequence[tuple[str, Message]]) -> None:
        parts = [
            f'{{"Endpoint":{quote(endpoint)},"{name}":{json_message(response)}}}' for endpoint, response in responses
        ]
        if not parts:
            self.layout.learn([""])  # no server responded; do not ask again
        self.console.print("null" if not parts and self.layout.minor >= 6 else f"[{','.join(parts)}]")

    def snapshot_status(self, status: SnapshotStatus) -> None:
        fields = [
            f'"hash":{status.hash},"revision":{status.revision}',
            f'"totalKey":{status.total_key},"totalSize":{status.total_size}',
        ]
        if status.version:
            fields.append(f'"version":{quote(status.version)}')
        self.console.print(json_object(fields))

    def db_hash_kv(self, result: HashKv) -> None:
        self.console.print(
            f'{{"hash":{result.hash},"hashRevision":{result.hash_revision},'
            f'"compactRevision":{result.compact_revision}}}'
        )


def _hex_member(member: m.Member) -> str:
    rest = [part for part in message_parts(member) if not part.startswith('"ID"')]
    return json_object([f'"ID":"{member.ID:x}"', *rest])


def _urls(urls: Sequence[str]) -> str:
    return json_strings(urls) if urls else "null"
