"""Adapter that provides a member's state to the HTTP endpoints in `web`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from balsad.base.error_values import without_frames
from balsad.errors import RequestError
from balsad.server.api.web.backend import ProgressStatus, RaftStatus
from balsad.server.proto import rpc_pb2
from balsad.server.raft.kinds import ROLE_NAMES

if TYPE_CHECKING:
    from balsad.server.core.service import Service


class MemberWebBackend:
    """Implements web.WebBackend with a member's Service."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._parts = service.parts
        self._driver = service.driver

    def alarms(self) -> Sequence[tuple[int, str]]:
        return [(alarm.memberID, rpc_pb2.AlarmType.Name(alarm.alarm)) for alarm in self._parts.alarms.get()]

    @property
    def leader(self) -> int:
        return self._driver.leader

    @property
    def is_learner(self) -> bool:
        return self._service.is_learner

    @property
    def server_version(self) -> str:
        return self._parts.config.level.release

    @property
    def cluster_version(self) -> str:
        return self._service.cluster_version

    @property
    def storage_version(self) -> str | None:
        return self._parts.storage_version.reported

    @property
    def is_auth_enabled(self) -> bool:
        return self._parts.auth.enabled

    def read(self, *, serializable: bool, done: Callable[[str], None]) -> None:
        """Read a key, which need not exist, to see whether the store responds."""

        def proceed(error: RequestError | None) -> None:
            if error is None:
                try:
                    self._parts.store.range(b"\0", b"\0", limit=1, keys_only=True)
                except RequestError as refusal:
                    error = without_frames(refusal)
            done("" if error is None else error.text)

        if serializable:
            proceed(None)
        else:
            self._service.proposals.linearize(proceed)

    def raft_status(self) -> RaftStatus:
        status = self._driver.node.status()
        return RaftStatus(
            id=self._service.member_id,
            term=status.term,
            vote=status.vote,
            commit=status.commit,
            lead=status.lead,
            state=ROLE_NAMES[status.role],
            applied=self._driver.applier.applied_index,
            progress={
                member: ProgressStatus(match=progress.match, next=progress.next, state=str(progress.state))
                for member, progress in status.progress.items()
            },
            lead_transferee=status.lead_transferee,
        )
