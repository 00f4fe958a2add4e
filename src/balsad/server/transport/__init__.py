"""Transport: gRPC over HTTP/2 and plain HTTP on one port, with or without TLS.

Clients only need `transport.tls.client` and no server code, so the names are imported on demand.

The transport owns each call. However it ends, the transport releases its buffers and budget, and then drops the
application's callbacks (`detach`), so that no reference cycle is left. An exception that is passed on as a value first
loses its traceback (base/error_values.py). test_api_ended_calls.py checks this for every call and way of ending.

A member that stops cancels its clients' calls, and waits up to 5 s for their tasks, so that waiters leave their locks.
"""

from typing import TYPE_CHECKING

from balsad.base.lazy import importer

if TYPE_CHECKING:
    from balsad.server.transport.accepter import Accepter
    from balsad.server.transport.call import Call
    from balsad.server.transport.http import BodyReader, HttpRequest, HttpResponder
    from balsad.server.transport.http1_client import (
        ClientConnection,
        Dialer,
        DialError,
        dial_error,
        go_error,
        request_head,
    )
    from balsad.server.transport.http1_reader import AnswerReader, BrokenAnswerError
    from balsad.server.transport.http1_response import Http1Answer
    from balsad.server.transport.limits import DESCRIPTORS_RESERVED, Limits, Shares, share_descriptors
    from balsad.server.transport.listener import FirstBytes, Listener
    from balsad.server.transport.methods import Headers, Method
    from balsad.server.transport.path_table import PathTable
    from balsad.server.transport.protocols import StreamHandler
    from balsad.server.transport.rpc_server import RpcServer
    from balsad.server.transport.tls.revocation import RevocationList
    from balsad.server.transport.tls.server import ServerTls, why_unusable

__getattr__ = importer(
    __name__,
    {
        "balsad.server.transport.accepter": ("Accepter",),
        "balsad.server.transport.call": ("Call",),
        "balsad.server.transport.http": ("BodyReader", "HttpRequest", "HttpResponder"),
        "balsad.server.transport.http1_response": ("Http1Answer",),
        "balsad.server.transport.http1_client": (
            "ClientConnection",
            "DialError",
            "Dialer",
            "dial_error",
            "go_error",
            "request_head",
        ),
        "balsad.server.transport.http1_reader": ("AnswerReader", "BrokenAnswerError"),
        "balsad.server.transport.limits": ("DESCRIPTORS_RESERVED", "Limits", "Shares", "share_descriptors"),
        "balsad.server.transport.listener": ("FirstBytes", "Listener"),
        "balsad.server.transport.methods": ("Headers", "Method"),
        "balsad.server.transport.path_table": ("PathTable",),
        "balsad.server.transport.protocols": ("StreamHandler",),
        "balsad.server.transport.rpc_server": ("RpcServer",),
        "balsad.server.transport.tls.revocation": ("RevocationList",),
        "balsad.server.transport.tls.server": ("ServerTls", "why_unusable"),
    },
)
