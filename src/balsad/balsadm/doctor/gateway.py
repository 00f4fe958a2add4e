"""Finds a JSON gateway that is off although no setting turns it off, as etcd 3.4 has it with a configuration file."""

from __future__ import annotations

from collections.abc import Mapping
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
from balsad.balsadm.survey.host_visits.examiner import Visit
from balsad.balsadm.survey.readings.cluster import Facts, MemberFacts

_SETTING: Final = "enable-grpc-gateway"


def with_gateway_findings(facts: Facts, visits: Mapping[str, Visit], connection: Connection) -> Facts:
    """Ask each member whose configuration file lacks the setting. As a flag, it is on by default."""
    paths = {}
    for member in facts.responding:
        server = visits[member.name].installation.server if member.name in visits else None
        if server is None or server.settings is None or "listen-client-http-urls" in server.flags:
            continue
        if server.settings.config_path and _SETTING not in server.flags:
            paths[member.name] = server.settings.config_path

    def is_off(member: MemberFacts) -> bool:
        with closing(routes.connect_http(member.endpoint, page_tls(connection), REQUEST_S)) as http:
            http.request("POST", "/v3/maintenance/status", body="{}")
            return http.getresponse().status == HTTPStatus.NOT_FOUND

    results = map_concurrently([member for member in facts.responding if member.name in paths], is_off)
    remedy = restart_with({_SETTING: "true"})
    findings = [
        Finding(id="gateway-off", about=member.name, remedy=remedy, facts={"path": paths[member.name]})
        for member, result in results
        if result is True
    ]
    return replace(facts, host_findings=(*facts.host_findings, *findings))
