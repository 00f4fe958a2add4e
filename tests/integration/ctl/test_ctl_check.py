"""`etcdctl check datascale` where the server's /metrics cannot be read."""

from __future__ import annotations

import subprocess
import sys
from typing import Any

from balsad.server.transport.http import HttpRequest
from tests.kit.processes.running_server import Running


def test_truncated_metrics_end_the_check_with_an_error() -> None:
    def break_off(_request: HttpRequest, response: Any) -> None:
        response.start(200, {})
        response.write(b"half")
        response.connection.flush()
        response.connection.abort()

    with Running() as running:
        running.server.unary("/etcdserverpb.KV/Range", lambda call, _body: call.respond(b""))
        running.server.http = break_off
        tool = [sys.executable, "-c", "from balsad.ctl.etcdctl import main; main()"]
        flags = [f"--endpoints=127.0.0.1:{running.port}", "check", "datascale"]
        done = subprocess.run([*tool, *flags], capture_output=True, text=True)

    assert (done.returncode, done.stderr) == (1, "")
    assert done.stdout.startswith("fetch error: IncompleteRead")
    assert done.stdout.endswith("FAIL: Could not read process_resident_memory_bytes before the put operations.\n")
