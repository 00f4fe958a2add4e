"""The response's own bytes. Source: etcdctl printer_protobuf.go."""

from __future__ import annotations

from typing import Any, ClassVar

from balsad.client import messages as m
from balsad.client.codec import Message
from balsad.client.encoding import encode
from balsad.ctl.console import EXIT_BAD_FEATURE, Failure
from balsad.ctl.printers.base import Printer


class ProtobufPrinter(Printer):
    name: ClassVar[str] = "protobuf"

    def response(self, response: Message) -> None:
        self.console.write(encode(response))

    def watch(self, response: m.WatchResponse) -> None:
        kept = m.WatchResponse(
            header=response.header,
            created=response.created,
            canceled=response.canceled,
            compact_revision=response.compact_revision,
            events=response.events,
        )
        self.response(kept)

    # For lease responses etcdctl writes only the header: its client's structures embed the header, and so inherit its
    # marshalling method.

    def _header(self, response: Any) -> None:
        self.response(response.header)

    grant = keep_alive = leases = _header

    def revoke(self, lease_id: int, response: m.LeaseRevokeResponse) -> None:
        text = f"marshal unsupported for type clientv3.LeaseRevokeResponse ({response.header!r})"
        raise Failure(EXIT_BAD_FEATURE, text)

    def time_to_live(self, response: m.LeaseTimeToLiveResponse, *, keys: bool) -> None:
        self.response(response.header)
