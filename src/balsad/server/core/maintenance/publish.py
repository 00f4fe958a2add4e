"""Publishing of a member's name and client URLs through the log.

The entry is a v3 request, which crashes members below 3.5. While there is such a member it is a v2 request, which
crashes members of 3.7 and later.

Source: etcd server/etcdserver/server.go (publishV3; publish of 3.5).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from balsad.errors import RequestError, StoppedError
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import Attributes, encode_attributes
from balsad.server.membership.member_stores import attributes_path
from balsad.server.proto import membership_pb2
from balsad.server.v2store.requests import Request, encode_request

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Result
    from balsad.server.core.maintenance.member_versions import MemberVersions
    from balsad.server.membership.cluster import Cluster

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 0.02
VERSIONS_S_MAX: Final = 1.0
"""How long a member waits, once there is a leader, for the versions of the others before it publishes."""
UNAPPLIED_MAX: Final = 5000
"""With more committed entries still to apply, the request would time out."""


def v2_put(request_id: int, path: str, value: str) -> bytes:
    """The log entry of a v2 PUT."""
    return encode_request(Request(id=request_id, method="PUT", path=path, val=value))


class Publisher:
    def __init__(
        self,
        proposals: Proposals,
        driver: Driver,
        cluster: Cluster,
        versions: MemberVersions,
        attributes: Attributes,
    ) -> None:
        self._proposals = proposals
        self._driver = driver
        self._cluster = cluster
        self._versions = versions
        self._attributes = attributes
        self._ready: Callable[[], None] | None = None
        """The callback of `start`; None unless publishing is in progress."""
        self._loop = asyncio.get_running_loop()
        self._led_since = 0.0  # when `_knows_form` first saw a leader; 0 while there is none
        self._timer: asyncio.TimerHandle | None = None

    def start(self, ready: Callable[[], None]) -> None:
        """Publish name and client URLs, repeatedly until it succeeds; then call `ready`, once."""
        self._ready = ready
        self._publish()

    def stop(self) -> None:
        self._ready = None
        if self._timer is not None:
            self._timer.cancel()

    def _again(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, self._publish)

    def _knows_form(self) -> bool:
        """Whether to publish now: the versions of the others are known, or the wait for them is over."""
        if self._versions.is_settled:
            return True
        if not self._driver.leader or self._cluster.member(self._cluster.local_id) is None:
            # Without a leader the entry would be sent later, perhaps to members that are not known yet.
            self._led_since = 0.0
            return False
        now = self._loop.time()
        self._led_since = self._led_since or now
        return now - self._led_since >= VERSIONS_S_MAX

    def _publish(self) -> None:
        if self._ready is None:
            return
        if not self._knows_form():
            self._again(CHECK_INTERVAL_S)
            return
        proposals, cluster, versions = self._proposals, self._cluster, self._versions
        if self._driver.committed_index > self._driver.applier.applied_index + UNAPPLIED_MAX:
            self._again(CHECK_INTERVAL_S)
            return
        path = attributes_path(cluster.local_id)

        def done(result: Result) -> None:
            if isinstance(result, StoppedError) or self._ready is None:
                return
            if isinstance(result, RequestError):
                log.warning("failed to publish local member to cluster through raft", extra={"error": result.text})
                self._again(0.1)
                return
            log.info(
                "published local member to cluster through raft",
                extra={
                    "local-member-id": format_id(cluster.local_id),
                    "local-member-attributes": encode_attributes(self._attributes),
                    "request-path": path,
                    "cluster-id": format_id(cluster.cluster_id),
                },
            )
            ready, self._ready = self._ready, None
            ready()

        if versions.needs_v2_form(versions.others()):
            request_id = proposals.next_id()
            proposals.propose_raw(v2_put(request_id, path, encode_attributes(self._attributes)), request_id, done)
        else:
            proposals.propose("cluster_member_attr_set", self._request(), done)

    def _request(self) -> membership_pb2.ClusterMemberAttrSetRequest:
        attributes = membership_pb2.Attributes(name=self._attributes.name, client_urls=self._attributes.client_urls)
        return membership_pb2.ClusterMemberAttrSetRequest(
            member_ID=self._cluster.local_id, member_attributes=attributes
        )

    def after_snapshot(self) -> None:
        """Publish again after a snapshot from the leader: if it contains the entry, there will be no response to it.

        etcd waits for the request's timeout here, seven seconds by default.
        """
        self._publish()
