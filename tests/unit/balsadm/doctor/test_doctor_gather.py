"""The data that `doctor` collects from members' HTTP endpoints."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from balsad.balsadm.cluster.connection import Connection
from balsad.balsadm.doctor.gather import with_metrics
from balsad.balsadm.survey.readings.cluster import Facts, Server
from balsad.balsadm.texts import Texts


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path == "/metrics" else 404)
        self.end_headers()
        self.wfile.write(b"process_start_time_seconds 7\n")

    def log_message(self, *_: object) -> None:
        """Tests print nothing."""


def test_http_endpoints_are_queried_for_a_member_address_without_a_scheme() -> None:
    """As at `--endpoints 127.0.0.1:2379`, a forwarded port."""
    server = HTTPServer(("127.0.0.1", 0), Page)
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    endpoint = f"127.0.0.1:{server.server_port}"
    member = Server(name="m1", id="1", role="leader", endpoint=endpoint)
    facts = Facts(now=0.0, members=(member,))
    try:
        facts = with_metrics(facts, Connection(endpoints=(endpoint,)), Texts("en"), uses_ssh=False)
    finally:
        server.shutdown()
        server.server_close()

    (gathered,) = facts.members
    assert gathered.metrics is not None and gathered.metrics.value("process_start_time_seconds") == 7
    assert facts.unread == ()
