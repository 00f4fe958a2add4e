"""Applies alarm requests: raise, disarm, list.

Source: etcd server/etcdserver/apply.go (Alarm).
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from balsad.base.wire import bytes_field
from balsad.errors import UnknownError
from balsad.server.core.maintenance.alarms import CORRUPT, NONE, NOSPACE
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.server.core.maintenance.alarms import Alarms

log = logging.getLogger(__name__)


def check(request: rpc_pb2.AlarmRequest) -> None:
    """Refuse an unknown action or alarm: etcd members crash when they apply it, at every start.

    Raises: UnknownError.
    """
    if not rpc_pb2.AlarmRequest.GET <= request.action <= rpc_pb2.AlarmRequest.DEACTIVATE:
        raise UnknownError(f"etcdserver: unknown alarm action {request.action}")
    if request.action == rpc_pb2.AlarmRequest.ACTIVATE and request.alarm not in (NONE, NOSPACE, CORRUPT):
        raise UnknownError(f"etcdserver: unknown alarm type {request.alarm}")


def apply(alarms: Alarms, header: bytes, request: rpc_pb2.AlarmRequest) -> bytes:
    """The AlarmResponse with `header`. Raises: UnknownError."""
    check(request)
    changed: list[rpc_pb2.AlarmMember] = []
    if request.action == rpc_pb2.AlarmRequest.GET:
        changed = alarms.get(request.alarm)
    elif request.action == rpc_pb2.AlarmRequest.ACTIVATE:
        if request.alarm != NONE:
            before = len(alarms.get(request.alarm))
            changed = [alarms.activate(request.memberID, request.alarm)]
            if before == 0:
                _log("alarm raised", changed[0])
    else:
        member = alarms.deactivate(request.memberID, request.alarm)
        if member is not None:
            changed = [member]
            if not alarms.get(request.alarm):
                _log("alarm disarmed", member)
    return b"".join([header, *(bytes_field(2, member.SerializeToString()) for member in changed)])


def _log(message: str, member: rpc_pb2.AlarmMember) -> None:
    log.warning(message, extra={"alarm": rpc_pb2.AlarmType.Name(member.alarm), "from": f"{member.memberID:x}"})
