"""Reads the whole v2 store from the files of a running member. The API lists neither hidden keys nor passwords."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from balsad.balsadm.backup.formats.v2_listing import encode_whole
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.inspection import inspect_installation
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.recent_log import fetch_recent_log
from balsad.balsadm.hosts.transport.machine import visiting
from balsad.balsadm.hosts.transport.ssh import without_prompts
from balsad.base.go.errors import reason
from balsad.server.offline.errors import OpsError
from balsad.server.offline.v2_tree import replay_tree

_INSPECTION_S: Final = 8.0
_ATTEMPTS: Final = 2
"""A member may write a raft snapshot, or purge its log, while the files are copied."""


class V2Files:
    """`host_settings` returns the cluster file's settings for a member's host."""

    def __init__(self, host_settings: Callable[[str], Mapping[str, str]]) -> None:
        self._host_settings = host_settings
        self._hosts: dict[int, MemberHost] = {}
        """By member ID: the hosts whose files could be read."""

    def read(self, members: Sequence[MemberStatus]) -> tuple[bytes, int]:
        """Return the stored form and the index of the store, from this machine's member if possible.

        Raises the Problem of the first member if none can be read.
        """
        problems = []
        for member in sorted(
            members, key=lambda member: (member.member.ID not in self._hosts, self._is_remote(member))
        ):
            try:
                host = self._hosts.pop(member.member.ID, None) or self._find_host(member)
                result = _read_member(host, member)
            except Problem as problem:
                problems.append(problem)
            else:
                self._hosts[member.member.ID] = host
                return result
        raise problems[0]

    def _is_remote(self, member: MemberStatus) -> bool:
        return bool(configured_host(member.name, member.member.peerURLs, self._host_settings(member.name)).ssh)

    def _find_host(self, member: MemberStatus) -> MemberHost:
        with visiting(_INSPECTION_S):
            return inspect_installation(member.known, self._host_settings(member.name)).host_with_data()


def _read_member(host: MemberHost, member: MemberStatus) -> tuple[bytes, int]:
    """Replay a member's log up to the commit index that it has reported. Later entries may never be committed."""
    assert member.status is not None
    why = ""
    for _ in range(_ATTEMPTS):
        try:
            with scratch_dir(os.environ, "restores") as directory, without_prompts():
                fetch_recent_log(host, directory)
                replayed = replay_tree(directory, member.status.raftIndex)
        except (OSError, OpsError) as error:
            why = reason(error) if isinstance(error, OSError) else str(error)
            continue
        if replayed.is_complete and replayed.member_id == member.member.ID:
            return encode_whole(replayed.tree), replayed.tree.current_index
    problem_id = "v2-files-unread" if why else "v2-files-incomplete"
    raise Problem(problem_id, member=member.name, path=host.data_dir, reason=why)
