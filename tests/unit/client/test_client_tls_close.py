"""Closing a client whose TLS connection, on asyncio, the server has already ended."""

import asyncio
import ssl

from balsad.client.http2 import ClientConnection
from balsad.client.socket_protocol import Wire
from tests.kit.certs.authority import Authority


def test_a_lost_tls_connection_can_be_closed(tmp_path):
    pem = tmp_path / "server.pem"
    pem.write_bytes(b"".join(Authority().issue_pem("localhost")))
    server_context, client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    server_context.load_cert_chain(pem)
    client_context.check_hostname, client_context.verify_mode = False, ssl.CERT_NONE

    async def close_after_the_server():
        loop, lost = asyncio.get_running_loop(), asyncio.Event()
        connection = ClientConnection(scheme="https", authority="localhost", user_agent="test/1")
        wire = Wire(loop, connection, lambda _: lost.set())
        async with await asyncio.start_server(
            lambda _, writer: writer.transport.abort(), "127.0.0.1", 0, ssl=server_context
        ) as server:
            await loop.create_connection(lambda: wire, *server.sockets[0].getsockname(), ssl=client_context)
            await asyncio.wait_for(lost.wait(), 120)
        wire.close()
        return connection.closed

    assert asyncio.run(close_after_the_server())
