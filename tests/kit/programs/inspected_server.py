"""A member or proxy that reports its garbage: `python -m tests.kit.programs.inspected_server SOCKET ARGS...`.

Each connection to the Unix socket gets one JSON object with numbers of objects by class:

    garbage    the reference cycles that the collector has found since the last report
    alive      the calls, connections and tasks that exist
"""

import asyncio
import collections
import gc
import json
import socket
import sys
import threading

from balsad.__main__ import main
from balsad.client.stream import Call as ClientCall
from balsad.server.env import cycle_sweep
from balsad.server.transport.http1_connection import Http1Connection
from balsad.server.transport.http1_response import Http1Response
from balsad.server.transport.http2_base import Http2Base
from balsad.server.transport.stream import Stream
from tests.kit.processes.servers import Program

SHORT_LIVED = (Stream, Http1Response, Http1Connection, Http2Base, ClientCall, asyncio.Task)


def inspected(path):
    return Program("balsad", (sys.executable, "-m", "tests.kit.programs.inspected_server", str(path)))


def read_report(path):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(path))
        with connection.makefile() as file:
            return json.load(file)


def _name(item):
    code = getattr(item, "f_code", None) or getattr(item, "__code__", None)
    return f"{type(item).__name__} {code.co_qualname}" if code else type(item).__qualname__


def _in_cycles(objects):
    """Without the objects that merely hang on a cycle."""
    left = {id(item): item for item in objects}
    while ends := [key for key, item in left.items() if not any(id(other) in left for other in gc.get_referents(item))]:
        for key in ends:
            del left[key]
    return left.values()


def _report():
    gc.collect()
    garbage = collections.Counter(map(_name, _in_cycles(gc.garbage)))
    gc.set_debug(0)
    gc.garbage.clear()
    gc.collect()
    gc.set_debug(gc.DEBUG_SAVEALL)
    alive = collections.Counter(_name(item) for item in gc.get_objects() if issubclass(type(item), SHORT_LIVED))
    return json.dumps({"garbage": garbage, "alive": alive}).encode()


def _serve(listener):
    while True:
        connection, _ = listener.accept()
        with connection:
            connection.sendall(_report())


if __name__ == "__main__":
    cycle_sweep.INTERVAL_S = 1e6  # it would freeze objects, which hides them
    listening = socket.create_server(sys.argv[1], family=socket.AF_UNIX)
    threading.Thread(target=_serve, args=(listening,), daemon=True).start()
    sys.exit(main(["etcd", *sys.argv[2:]]))
