"""A proxy that shifts the time in a member's HTTP responses, as if its host's clock were wrong."""

from __future__ import annotations

import contextlib
import re
import socket
import socketserver
import threading
from collections.abc import Iterator
from email.utils import formatdate, parsedate_to_datetime

_DATE = re.compile(rb"^Date: (.+)\r$", re.MULTILINE)


@contextlib.contextmanager
def wrong_clock(port: int, ahead_s: int) -> Iterator[str]:
    """Yield a URL at which the member on `port` appears to have a clock offset."""

    def shift_date(match: re.Match[bytes]) -> bytes:
        timestamp = parsedate_to_datetime(match[1].decode()).timestamp()
        return f"Date: {formatdate(timestamp + ahead_s, usegmt=True)}\r".encode()

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", port)) as member:
                back = threading.Thread(target=self.relay_responses, args=(member,), daemon=True)
                back.start()
                self.copy(self.request, member)
                back.join()

        def relay_responses(self, member: socket.socket) -> None:
            self.copy(member, self.request, is_response=True)

        def copy(self, source: socket.socket, target: socket.socket, *, is_response: bool = False) -> None:
            with contextlib.suppress(OSError):
                while data := source.recv(1 << 16):
                    target.sendall(_DATE.sub(shift_date, data) if is_response else data)
                target.shutdown(socket.SHUT_WR)

    class Server(socketserver.ThreadingTCPServer):
        daemon_threads = True

    with Server(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_address[1]}"
        server.shutdown()
