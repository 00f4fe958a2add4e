"""Handlers for /v2/stats: statistics of the store, of this member, and of a leader's followers.

Source: etcd server/etcdserver/api/v2stats, v2http/client.go (statsHandler).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from balsad.base.go import json as go_json
from balsad.base.go.durations import format_duration
from balsad.base.go.timestamps import format_ns
from balsad.server.api.v2.members import message
from balsad.server.api.web.responses import JSON, Handler, allows
from balsad.server.core.v2.requests import V2Requests
from balsad.server.membership.ids import format_id
from balsad.server.transport.http import HttpRequest, HttpResponder

if TYPE_CHECKING:
    from balsad.server.core.service import Service


def store_page(requests: V2Requests) -> Handler:
    def page(request: HttpRequest, responder: HttpResponder) -> None:
        if allows(request, responder, "GET"):
            responder.respond(200, JSON, requests.tree.encode_stats())

    return page


def self_page(service: Service, append_counts: Callable[[], tuple[int, int]]) -> Handler:
    """`append_counts` returns the number of MsgApps that this member has sent and received."""
    clock, driver = service.parts.env.clock, service.driver
    started_ns = int(clock.time() * 1e9)

    def page(request: HttpRequest, responder: HttpResponder) -> None:
        if not allows(request, responder, "GET"):
            return
        passed_s = clock.monotonic() - driver.led_since
        since_ns = int((clock.time() - passed_s) * 1e9)
        leader = format_id(driver.leader) if driver.leader else ""
        sent, received = append_counts()
        body = (
            f'{{"name":{go_json.quote(service.parts.config.name)},"id":"{format_id(service.member_id)}",'
            f'"state":"{"StateLeader" if driver.is_leader else "StateFollower"}",'
            f'"startTime":"{format_ns(started_ns)}",'
            f'"leaderInfo":{{"leader":"{leader}","uptime":"{format_duration(int(passed_s * 1e9))}",'
            f'"startTime":"{format_ns(since_ns)}"}},'
            f'"recvAppendRequestCnt":{received},"sendAppendRequestCnt":{sent}}}'
        )
        responder.respond(200, JSON, body.encode())

    return page


def leader_page(service: Service) -> Handler:
    def page(request: HttpRequest, responder: HttpResponder) -> None:
        if not allows(request, responder, "GET"):
            return
        if not service.driver.is_leader:
            message(responder, 403, "not current leader")
            return
        # Messages use streams, whose latency is not measured. etcd shows the same numbers for them.
        latency = '{"current":0,"average":0,"standardDeviation":0,"minimum":9223372036854776000,"maximum":0}'
        followers = ",".join(
            f'"{format_id(member.id)}":{{"latency":{latency},"counts":{{"fail":0,"success":0}}}}'
            for member in service.members()
            if member.id != service.member_id
        )
        body = f'{{"leader":"{format_id(service.member_id)}","followers":{{{followers}}}}}'
        responder.respond(200, JSON, body.encode())

    return page
