"""Clients of the JSON gateway, as APISIX and Patroni are, each from a loopback address of its own."""

import base64
import http.client
import json
import socket
import threading
from collections import deque
from contextlib import closing, contextmanager, suppress

from tests.kit.waiting import TIMEOUT_S


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def connection_from(address, member):
    return closing(http.client.HTTPConnection("127.0.0.1", member.client_port.number, TIMEOUT_S, (address, 0)))


def post(connection, path, **fields):
    connection.request("POST", f"/v3/{path}", json.dumps(fields))
    response = connection.getresponse()
    return response.status, response.read()


@contextmanager
def repeating(action, pause_s=0.0):
    """Call `action` in a thread until the block ends."""
    stop = threading.Event()

    def run():
        while not stop.wait(pause_s):
            action()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@contextmanager
def posting(address, member, path, pause_s=0.0, *, reconnects=False, **fields):
    with connection_from(address, member) as connection:

        def request():
            with suppress(OSError, http.client.HTTPException):
                post(connection, path, **fields)
                if not reconnects:
                    return
            connection.close()

        with repeating(request, pause_s):
            yield


@contextmanager
def reopening_watches(address, member, count, per_s):
    """Hold `count` watches, each on a connection of its own, and keep replacing the oldest."""
    body = json.dumps({"create_request": {"key": encoded("/apisix/routes")}})
    request = f"POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
    held = deque()

    def open_watches(number):
        for _ in range(number):
            held.append(socket.create_connection(("127.0.0.1", member.client_port.number), TIMEOUT_S, (address, 0)))
            held[-1].sendall(request)
        assert held[-1].recv(12) == b"HTTP/1.1 200"
        while len(held) > count:
            held.popleft().close()

    try:
        while len(held) < count:
            open_watches(50)
        with repeating(lambda: open_watches(per_s // 10), 0.1):
            yield
    finally:
        for connection in held:
            connection.close()
