"""python-etcd3's `grpc_options`, translated to the settings of balsad's client."""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Mapping
from ssl import SSLContext
from typing import Any, Final

from balsad.client import sync

GrpcOptions = Iterable[tuple[str, Any]] | Mapping[str, Any] | None
_KEEPALIVE_TIMEOUT_S: Final = 60.0
"""python-etcd3 sends no pings, so its calls outlast a server's pause. Watches must still notice a dead connection."""


def create_client(
    address: str, grpc_options: GrpcOptions, *, tls: SSLContext | None, timeout: float | None, user: str, password: str
) -> sync.Client:
    """A client with the options that have an equivalent; a warning names the others."""
    options = dict(grpc_options or ())
    settings: dict[str, Any] = {"server_name": options.pop("grpc.ssl_target_name_override", "")}
    settings["keepalive_timeout_s"] = _KEEPALIVE_TIMEOUT_S
    for name in ("keepalive_time", "keepalive_timeout"):
        if f"grpc.{name}_ms" in options:
            settings[f"{name}_s"] = int(options.pop(f"grpc.{name}_ms")) / 1000
    # gRPC's -1 and the client's 0 both mean no limit.
    request_bytes_max = max(0, int(options.pop("grpc.max_send_message_length", 0)))
    response_bytes_max = max(0, int(options.pop("grpc.max_receive_message_length", 0)))
    if options:
        warnings.warn(
            f"balsad.etcd3 does not use gRPC and ignores these grpc_options: {', '.join(options)}", stacklevel=3
        )
    client = sync.Client([address], tls=tls, timeout=timeout, user=user, password=password, **settings)
    channel = client._inner.channel
    channel.request_bytes_max, channel.response_bytes_max = request_bytes_max, response_bytes_max
    channel.fail_fast()
    return client
