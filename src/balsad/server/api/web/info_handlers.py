"""Handlers for /version, /metrics and /debug/vars.

Source: etcd server/etcdserver/api/etcdhttp/base.go, prometheus/client_golang promhttp, raft Status.MarshalJSON.
"""

from __future__ import annotations

import gc
import gzip
import json
from collections.abc import Sequence

from balsad.server.api.web.backend import RaftStatus, WebBackend
from balsad.server.api.web.responses import JSON, OK, Handler, allows
from balsad.server.config.versions import versions_page
from balsad.server.observe.exposition import CONTENT_TYPE
from balsad.server.observe.metrics import Metrics
from balsad.server.observe.process import fd_limit, resident_bytes
from balsad.server.transport.http import HttpRequest, HttpResponder


def version_page(backend: WebBackend) -> Handler:
    def page(request: HttpRequest, responder: HttpResponder) -> None:
        if allows(request, responder, "GET"):
            body = versions_page(backend.server_version, backend.cluster_version, backend.storage_version)
            responder.respond(OK, JSON, body)

    return page


def metrics_page(metrics: Metrics) -> Handler:
    """Handler for /metrics. Like promhttp it accepts any method."""

    def page(request: HttpRequest, responder: HttpResponder) -> None:
        headers = {"Content-Type": CONTENT_TYPE}
        body = metrics.render().encode()
        if _takes_gzip(request.headers.get("accept-encoding", "")):
            headers["Content-Encoding"] = "gzip"
            body = gzip.compress(body, compresslevel=1, mtime=0)
        responder.respond(OK, headers, body)

    return page


def _takes_gzip(accepted: str) -> bool:
    return any(part.strip() == "gzip" or part.strip().startswith("gzip;") for part in accepted.split(","))


def vars_page(backend: WebBackend, command_line: Sequence[str]) -> Handler:
    def page(request: HttpRequest, responder: HttpResponder) -> None:
        if allows(request, responder, "GET"):
            variables = {
                "cmdline": json.dumps(list(command_line), separators=(",", ":"), ensure_ascii=False),
                "file_descriptor_limit": str(fd_limit()),
                "memstats": _memory(),
                "raft.status": format_raft_status(backend.raft_status()),
            }
            body = ",\n".join(f'"{name}": {value}' for name, value in variables.items())
            headers = {"Content-Type": "application/json; charset=utf-8"}
            responder.respond(OK, headers, f"{{\n{body}\n}}\n".encode("utf-8", "replace"))

    return page


def _memory() -> str:
    """The fields of Go's runtime.MemStats that have a meaning here: memory from the system, number of collections."""
    collections = sum(generation["collections"] for generation in gc.get_stats())
    return json.dumps({"Sys": resident_bytes(), "NumGC": collections}, separators=(",", ":"))


def format_raft_status(status: RaftStatus) -> str:
    progress = ",".join(
        f'"{member_id:x}":{{"match":{of.match},"next":{of.next},"state":"{of.state}"}}'
        for member_id, of in sorted(status.progress.items())
    )
    return (
        f'{{"id":"{status.id:x}","term":{status.term},"vote":"{status.vote:x}","commit":{status.commit},'
        f'"lead":"{status.lead:x}","raftState":"{status.state}","applied":{status.applied},'
        f'"progress":{{{progress}}},"leadtransferee":"{status.lead_transferee:x}"}}'
    )
