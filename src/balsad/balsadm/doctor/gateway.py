"""Finds members whose JSON gateway (the HTTP API below /v3/) is off although no setting turns it off.

etcd 3.4 has the gateway on by default if it is started with flags, but off if it is started with a configuration file.
`health.examine` calls this after the survey has read each member's settings on its host.
"""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import restart_with
from balsad.balsadm.cluster import routes
from balsad.balsadm.cluster.connection import Connection, page_tls
from balsad.balsadm.doctor.http_probes import map_concurrently
from balsad.balsadm.doctor.key_hashes import REQUEST_S
from balsad.balsadm.survey.readings.cluster import Facts, Server

_SETTING: Final = "enable-grpc-gateway"


def with_gateway_findings(facts: Facts, connection: Connection) -> Facts:
    """Send a request to the gateway of each member whose configuration file lacks the setting, and report a 404."""
    config_paths = {}
    for member in facts.responding:
        server = member.server
        if server is None or server.settings is None or "listen-client-http-urls" in server.flags:
            continue
        if server.settings.config_path and _SETTING not in server.flags:
            config_paths[member.name] = server.settings.config_path

    def is_off(member: Server) -> bool:
        with closing(routes.connect_http(member.endpoint, page_tls(connection), REQUEST_S)) as http:
            http.request("POST", "/v3/maintenance/status", body="{}")
            return http.getresponse().status == HTTPStatus.NOT_FOUND

    results = map_concurrently([member for member in facts.responding if member.name in config_paths], is_off)
    remedy = restart_with({_SETTING: "true"})
    findings = [
        Finding(id="gateway-off", about=member.name, remedy=remedy, facts={"path": config_paths[member.name]})
        for member, result in results
        if result is True  # not `Unknown`, which a failed request gives
    ]
    return replace(facts, host_findings=(*facts.host_findings, *findings))
