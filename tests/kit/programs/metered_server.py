"""A member that counts its work per event-loop iteration: `python -m tests.kit.programs.metered_server ARGS...`.

Work is counted in executed lines of Python, so C loops and compiled modules are not seen. All slices are SCALE times
smaller, so that a few thousand keys are very many. Unix socket `$METER_SOCKET` controls the meter: it runs while a
connection is open, and responds to the end of the input with the lines and the main functions of the longest iteration.
"""

import asyncio
import collections
import contextlib
import gc
import importlib
import json
import os
import socket
import sys
import threading

from tests.kit.processes.servers import Program

SCALE = 50
SLICE_SIZES = {
    "base.merge_sort": "_RUN _CHUNK_KEYS _SAMPLED",
    "server.mvcc.catch_up": "ROWS_PER_PASS EVENTS_PER_PASS INDEXED_KEYS_MAX",
    "server.mvcc.hash": "STEP_BYTES_MIN STEP_BYTES_MAX STEP_ROWS",
    "server.mvcc.range_job": "_COUNTED_AT_ONCE_MIN",
    "server.mvcc.watch": "EVENTS_AT_ONCE",
    "server.api.loopback": "_STREAM_WINDOW",
    "server.api.v3.lease_lists": "MANY AT_ONCE",
    "server.api.v3.maintenance": "CHUNKS_PER_ITERATION",
    "server.storage.bolt.digest": "STEP_PAGES",
    "server.storage.commit_job": "_STEP_APPENDS _STEP_CHANGES _STEP_BRANCHES _SORTED_AT_ONCE",
    "server.storage.defrag": "STEP_LEAVES",
    "server.core.apply.long_writes": "KEYS_MIN AT_ONCE",
    "server.core.kv.sliced": "KEYS_AT_ONCE",
    "server.core.reads.long_ranges": "KEYS_MIN AT_ONCE",
    "server.core.reads.range_streams": "KEYS_MAX _COUNTED_AT_ONCE",
}
TIMED_SLICES = ("base.slices", "server.api.gateway.renderer")
"""These end at their first opportunity."""


def metered(path):
    return Program("balsad", ("env", f"METER_SOCKET={path}", sys.executable, "-m", "tests.kit.programs.metered_server"))


@contextlib.contextmanager
def metering(path, reports):
    """Meter a member during the block, and append (lines, functions) of its longest iteration to `reports`."""
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile() as file:
        connection.connect(path)
        file.readline()
        yield
        connection.shutdown(socket.SHUT_WR)
        reports.append(tuple(json.load(file)))


def _meter(loop, connection):
    lines, calls, longest, is_ending = 0, [], (0, []), False

    def end_iteration():
        nonlocal lines, calls, longest, is_ending
        if lines > longest[0]:
            longest = lines, calls
        lines, calls, is_ending = 0, [], False

    def on_line(_frame, _event, _argument):
        nonlocal lines
        lines += 1
        return on_line

    def on_call(frame, _event, _argument):
        nonlocal is_ending
        if not frame.f_globals.get("__name__", "").startswith("balsad."):
            return None
        if not is_ending:
            is_ending = True
            loop.call_soon_threadsafe(end_iteration)
        calls.append(frame.f_code.co_qualname)
        return on_line

    def on_new_thread(*_):
        # The event loop waits for these threads, unlike for those of its executor.
        sys.settrace(on_call if threading.current_thread().name == "slices" else None)

    async def switch(is_on):
        sys.settrace(on_call if is_on else None)
        threading.settrace(on_new_thread if is_on else None)
        end_iteration()

    asyncio.run_coroutine_threadsafe(switch(True), loop).result()
    connection.sendall(b"\n")
    connection.recv(1)
    asyncio.run_coroutine_threadsafe(switch(False), loop).result()
    connection.sendall(json.dumps([longest[0], collections.Counter(longest[1]).most_common(4)]).encode())


def _serve(listener):
    loop = None
    while True:
        connection, _ = listener.accept()
        if loop is None:
            gc.unfreeze()
            (loop,) = (
                item
                for item in gc.get_objects()
                if issubclass(type(item), asyncio.AbstractEventLoop) and item.is_running()
            )
        with connection, contextlib.suppress(ConnectionError):
            _meter(loop, connection)


if __name__ == "__main__":
    from balsad.__main__ import main
    from balsad.server.config.server_config import ServerConfig
    from balsad.server.env import cycle_sweep

    cycle_sweep.INTERVAL_S = 1e6
    ServerConfig.request_timeout_s = 300.0  # The meter makes requests many times slower.
    for name, sizes in SLICE_SIZES.items():
        module = importlib.import_module(f"balsad.{name}")
        for size in sizes.split():
            setattr(module, size, max(4, getattr(module, size) // SCALE))
    for name in TIMED_SLICES:
        importlib.import_module(f"balsad.{name}").SLICE_S = 0
    listening = socket.create_server(os.environ["METER_SOCKET"], family=socket.AF_UNIX)
    threading.Thread(target=_serve, args=(listening,), daemon=True).start()
    sys.exit(main(["etcd", *sys.argv[1:]]))
