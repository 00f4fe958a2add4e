"""TLS through memory buffers, between a plain transport and a protocol.

gevent and eventlet replace `ssl.SSLSocket` with classes that wait for the network themselves and hide the connection
from the certificate checks of `base.tls`. They leave `ssl.SSLObject` alone, so the small loop uses it under them.
"""

from __future__ import annotations

import ssl
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from balsad.client.loop_protocols import ProtocolLike
    from balsad.client.loops import Future, SmallTransport

_READ_BYTES: Final = 64 << 10


class TlsLayer:
    """The protocol of a plain transport, and the transport of the application's protocol."""

    _transport: SmallTransport

    def __init__(self, context: ssl.SSLContext, server_hostname: str | None, handshake: Future) -> None:
        """`handshake` completes when `attach` may be called, or fails with an OSError."""
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=server_hostname)
        self._handshake = handshake
        self._protocol: ProtocolLike | None = None
        self._error: Exception | None = None
        self._is_lost = False

    def attach(self, protocol: ProtocolLike) -> None:
        """Hand the connection to the application, with any data that arrived since the handshake."""
        self._protocol = protocol
        protocol.connection_made(self)
        self._read()
        if self._is_lost:
            protocol.connection_lost(self._error)

    # ---- as a protocol

    def connection_made(self, transport: Any, /) -> None:
        self._transport = transport
        self._continue_handshake()

    def data_received(self, data: bytes, /) -> None:
        self._incoming.write(data)
        if self._handshake.done():
            self._read()
        else:
            self._continue_handshake()

    def connection_lost(self, error: Exception | None, /) -> None:
        self._is_lost, self._error = True, self._error or error
        if not self._handshake.done():
            closed = ConnectionResetError("the server closed the connection during the TLS handshake")
            self._handshake.set_exception(self._error or closed)
        elif self._protocol is not None:
            self._protocol.connection_lost(self._error)

    def eof_received(self) -> bool | None:
        return None

    def pause_writing(self) -> None:
        """HTTP/2 flow control already limits what is written."""

    def resume_writing(self) -> None:
        """See pause_writing."""

    # ---- as a transport

    def write(self, data: bytes, /) -> None:
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            self._fail(error)
        self._flush()

    def get_extra_info(self, name: str) -> Any:
        return self._transport.get_extra_info(name)

    def close(self) -> None:
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def disown(self) -> None:
        self._transport.disown()

    def _continue_handshake(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            self._fail(error)
        else:
            self._handshake.set_result(None)
        self._flush()

    def _read(self) -> None:
        while self._protocol is not None:
            try:
                data = self._tls.read(_READ_BYTES)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLError as error:
                self._fail(error)
                break
            if not data:
                self.abort()
                break
            self._protocol.data_received(data)
        self._flush()

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._transport.write(self._outgoing.read())

    def _fail(self, error: ssl.SSLError) -> None:
        self._error = self._error or error
        self._flush()  # the TLS alert
        self.abort()
