"""Membership changes: add, remove, update and promote a member. They are checked here, then proposed.

Source: etcd server/etcdserver/server.go (AddMember ... configure).
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from balsad.errors import NotLeaderError, RequestError, UnhealthyError
from balsad.server.core.log.propose import Pending
from balsad.server.membership.ids import format_id
from balsad.server.membership.member import Member, encode_member, encode_promotion
from balsad.server.membership.reconfig import Connections, check_add, check_learner_ready, check_promote, check_remove
from balsad.server.raft.messages import ConfChange, ConfChangeType

if TYPE_CHECKING:
    from balsad.server.core.log.driver import Driver
    from balsad.server.core.log.propose import Result
    from balsad.server.core.log.request_ids import RequestIds
    from balsad.server.core.parts import Parts

log = logging.getLogger(__name__)

Done = Callable[[RequestError | None], None]


class MemberChanges:
    def __init__(self, parts: Parts, driver: Driver, request_ids: RequestIds) -> None:
        self._is_strict = parts.config.strict_reconfig_check
        self._cluster = parts.booted.cluster
        self._metrics = parts.metrics
        self._clock = parts.env.clock
        self._driver = driver
        self._ids = request_ids

    def add(self, member: Member, done: Done) -> None:
        """Raises: MemberNotEnoughStartedError, UnhealthyError."""
        if self._is_strict:
            voters = self._cluster.voters()
            with self._logging_refusal("add", member.id):
                check_add(voters, is_learner=member.is_learner, connections=self._connections())
        kind = ConfChangeType.ADD_LEARNER_NODE if member.is_learner else ConfChangeType.ADD_NODE
        self._propose(ConfChange(kind, member.id, encode_member(member)), done)

    def remove(self, member_id: int, done: Done) -> None:
        """Raises: MemberNotEnoughStartedError, UnhealthyError."""
        if self._is_strict:
            with self._logging_refusal("remove", member_id):
                check_remove(
                    self._cluster.voters(),
                    self._cluster.member(member_id),
                    member_id,
                    connections=self._connections(),
                )
        self._propose(ConfChange(ConfChangeType.REMOVE_NODE, member_id), done)

    def update(self, member_id: int, peer_urls: tuple[str, ...], done: Done) -> None:
        member = Member(id=member_id, peer_urls=peer_urls)
        self._propose(ConfChange(ConfChangeType.UPDATE_NODE, member_id, encode_member(member)), done)

    def promote(self, member_id: int, done: Done) -> None:
        """Promote a learner to a voter; only the leader knows whether the learner is ready.

        Raises: NotLeaderError, LearnerNotReadyError, MemberNotEnoughStartedError.
        """
        if not self._driver.is_leader:
            raise NotLeaderError
        try:
            self._promote(member_id, self._counting(done))
        except RequestError as refusal:
            self._metrics.learner_promote_failures.of(refusal.text).inc()
            raise

    def _counting(self, done: Done) -> Done:
        metrics = self._metrics

        def finish(error: RequestError | None) -> None:
            if error is None:
                metrics.learner_promote_successes.inc()
            else:
                metrics.learner_promote_failures.of(error.text).inc()
            done(error)

        return finish

    def _promote(self, member_id: int, done: Done) -> None:
        progress = self._driver.node.status().progress
        learner = progress.get(member_id)
        check_learner_ready(None if learner is None else learner.match, progress[self._cluster.local_id].match)
        if self._is_strict:
            with self._logging_refusal("promote", member_id):
                check_promote(self._cluster.voters())
        self._propose(ConfChange(ConfChangeType.ADD_NODE, member_id, encode_promotion(member_id)), done)

    @contextlib.contextmanager
    def _logging_refusal(self, action: str, member_id: int) -> Iterator[None]:
        """Log a change that strict reconfiguration refuses."""
        try:
            yield
        except RequestError as refusal:
            reason = "not enough healthy members"
            if isinstance(refusal, UnhealthyError):
                reason = "local member has not been connected to all peers, reconfigure breaks active quorum"
            log.warning(
                f"rejecting member {action} request; {reason}",
                extra={
                    "local-member-id": format_id(self._cluster.local_id),
                    f"requested-member-{action}": format_id(member_id),
                    "error": refusal.text,
                },
            )
            raise

    def _connections(self) -> Connections:
        links = self._driver.links
        since = {
            member.id: active
            for member in self._cluster.members()
            if member.id != self._cluster.local_id and (active := links.active_since(member.id))
        }
        return Connections(self._cluster.local_id, since, self._clock.monotonic())

    def _propose(self, change: ConfChange, done: Done) -> None:
        change.id = self._ids.next()

        def finish(result: Result) -> None:
            if isinstance(result, RequestError):
                done(result)
                return
            log.info(
                "applied a configuration change through raft",
                extra={
                    "local-member-id": format_id(self._cluster.local_id),
                    "raft-conf-change": ConfChangeType(change.type).name,
                    "raft-conf-change-node-id": format_id(change.node_id),
                },
            )
            done(None)

        self._driver.propose_conf_change(change, Pending(change.id, None, finish))
