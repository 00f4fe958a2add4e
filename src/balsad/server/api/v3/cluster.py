"""gRPC service etcdserverpb.Cluster: members of the cluster.

Source: etcd server/etcdserver/api/v3rpc/member.go.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from balsad.errors import MemberBadURLsError
from balsad.server.core.access import token_of, unless_refused
from balsad.server.membership.member import new_member
from balsad.server.membership.urls import parse_urls
from balsad.server.proto import rpc_pb2

if TYPE_CHECKING:
    from balsad.errors import RequestError
    from balsad.server.api.v3.interceptor import Interceptor
    from balsad.server.core.service import Service
    from balsad.server.membership.member import Member
    from balsad.server.transport.call import Call
    from balsad.server.transport.rpc_server import RpcServer

PEER_URLS_MAX: Final = 100


class ClusterApi:
    def __init__(self, service: Service, interceptor: Interceptor) -> None:
        self._service = service
        self._interceptor = interceptor

    def register(self, server: RpcServer) -> None:
        serve, prefix = self._interceptor.serve, "/etcdserverpb.Cluster/"
        serve(server, prefix + "MemberList", rpc_pb2.MemberListRequest, self.member_list)
        serve(server, prefix + "MemberAdd", rpc_pb2.MemberAddRequest, self.member_add)
        serve(server, prefix + "MemberRemove", rpc_pb2.MemberRemoveRequest, self.member_remove)
        serve(server, prefix + "MemberUpdate", rpc_pb2.MemberUpdateRequest, self.member_update)
        serve(server, prefix + "MemberPromote", rpc_pb2.MemberPromoteRequest, self.member_promote)

    def _respond(self, call: Call) -> None:
        # The same response for remove, update, promote and list. As in etcd it has no revision.
        response = rpc_pb2.MemberListResponse(members=self._members())
        call.respond(self._service.parts.header.at(0) + response.SerializeToString())

    def _members(self) -> list[rpc_pb2.Member]:
        return [to_message(member) for member in self._service.members()]

    def member_list(self, call: Call, request: rpc_pb2.MemberListRequest) -> None:
        service = self._service

        def proceed() -> None:
            service.access.for_user(call, lambda: self._respond(call))

        if request.linearizable:
            service.proposals.linearize(unless_refused(call, proceed))
        else:
            proceed()

    def member_add(self, call: Call, request: rpc_pb2.MemberAddRequest) -> None:
        try:
            urls = parse_urls(_limited(request.peerURLs))
        except ValueError:
            raise MemberBadURLsError from None
        service = self._service
        now_s = int(service.parts.env.clock.time())
        member = new_member("", urls, "", now_s=now_s, is_learner=request.isLearner)

        def respond() -> None:
            response = rpc_pb2.MemberAddResponse(member=to_message(member), members=self._members())
            call.respond(service.parts.header.at(0) + response.SerializeToString())

        service.access.for_admin(call, lambda: service.member_changes.add(member, unless_refused(call, respond)))

    def member_remove(self, call: Call, request: rpc_pb2.MemberRemoveRequest) -> None:
        service = self._service
        service.access.for_admin(call, lambda: service.member_changes.remove(request.ID, self._response_callback(call)))

    def member_update(self, call: Call, request: rpc_pb2.MemberUpdateRequest) -> None:
        service, urls = self._service, _limited(request.peerURLs)
        service.access.for_admin(
            call, lambda: service.member_changes.update(request.ID, urls, self._response_callback(call))
        )

    def member_promote(self, call: Call, request: rpc_pb2.MemberPromoteRequest) -> None:
        service = self._service
        token = token_of(call.headers) or ""
        service.access.for_admin(call, lambda: service.promote_member(request.ID, self._response_callback(call), token))

    def _response_callback(self, call: Call) -> Callable[[RequestError | None], None]:
        return unless_refused(call, lambda: self._respond(call))


def _limited(urls: Sequence[str]) -> tuple[str, ...]:
    """Raises: MemberBadURLsError if parsing them would delay other clients."""
    if len(urls) > PEER_URLS_MAX:
        raise MemberBadURLsError
    return tuple(urls)


def to_message(member: Member) -> rpc_pb2.Member:
    return rpc_pb2.Member(
        ID=member.id,
        name=member.name,
        peerURLs=member.peer_urls,
        clientURLs=member.client_urls,
        isLearner=member.is_learner,
    )
