"""The keys of the v2 API in a rebuild: those that the new cluster gets, and those that only the old data has.

They are stored in a member's log and .snap files, not in its db file. So a snapshot has none, and a comparison of db
files does not see them.

The calls, in their order:

    when                         call                    purpose
    the new data is made         `carried_over`          read the source's v2 keys
                                 `record_kept`           store them beside the journal, for `read_kept`
    before old data is replaced  `V2Comparison.losses`   find the members that have others, to announce that loss

A `V2State` has the serialized keys in `saved`, which is empty without any. Damaged files make it not `is_complete`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import create_private
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.opening.v2_keys import V2State, read_v2, read_v2_on_host
from balsad.balsadm.hosts.inspection import reinspect
from balsad.balsadm.hosts.installed_program import next_release
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.usage import may_have_v2_keys
from balsad.balsadm.operations.member_data.db_metadata import known_series
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import may_share_history
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss

KEPT_V2: Final = "v2.json"
"""Beside the journal: the v2 tree that the members' archives contain, if any."""
_PREFIXES_MAX: Final = 5
_last_read: Final[dict[tuple[str, str, str], tuple[str, V2State]]] = {}
"""The planner and the data gate ask for the same files, whose search takes as long as the log is."""


def supports_v2(version: str) -> bool:
    """Whether a release can have v2 keys. etcd 3.6 does not start with any; an unknown version may have some."""
    return series_of(version) < (3, 6)


def can_start_with_v2(hosts: Sequence[MemberHost], versions: Sequence[str] = ()) -> bool:
    """False if the members' data, their programs or one of `versions` is of a release without the v2 API."""
    return all(map(supports_v2, [*versions, *known_series(hosts), *on_all(hosts, _program_version)]))


def _program_version(host: MemberHost) -> str:
    """Empty if it is unknown, and for balsad, which takes its level from the data."""
    try:
        release = next_release(reinspect(host))
    except Problem:
        return ""
    return "" if release is None or release.balsad else release.version


def carried_over(data_dir: str, hosts: Sequence[MemberHost]) -> tuple[V2State, bool]:
    """Read the v2 keys of a local data dir for the members on `hosts`. Raises Problem, OSError.

    Returns the keys that the members get, and whether any others are left behind.
    """
    state = read_v2(data_dir)
    if state.saved and not can_start_with_v2(hosts):
        return V2State(), True  # a member runs a release that would not start with them
    if state.is_complete:
        return state, False
    # The files are damaged, so they are searched for traces of v2 keys, as if this machine were their host.
    local_files = replace(hosts[0], ssh="", data_dir=data_dir, wal_dir="")
    return state, may_have_v2_keys(local_files)


def record_kept(directory: str, kept: V2State) -> None:
    """Store the v2 tree of the new cluster beside the journal, for the data gate."""
    path = Path(directory, KEPT_V2)
    path.unlink(missing_ok=True)
    if kept.saved:
        with create_private(str(path)) as file:
            file.write(kept.saved)


def read_kept(directory: str) -> V2State:
    path = Path(directory, KEPT_V2)
    return V2State(path.read_bytes() if path.exists() else b"")


def read_member_v2(host: MemberHost, fingerprint: str) -> V2State:
    """Read a member's v2 store, once for each `fingerprint` of its files. Raises Problem, OSError."""
    if not fingerprint:
        return V2State()
    place = (host.name, host.ssh, host.data_dir)
    if _last_read.get(place, ("",))[0] != fingerprint:
        _last_read[place] = (fingerprint, read_v2_on_host(host))
    return _last_read[place][1]


class V2Comparison:
    """Compares members' v2 keys with those that are kept. All methods raise Problem, OSError."""

    def read(self, host: MemberHost, position: DataPosition) -> V2State:
        """Files that are missing or in use yield no keys. The data gate asks again once their member has stopped."""
        return read_member_v2(host, position.fingerprint) if position.has_files else V2State()

    def losses(
        self,
        hosts: Sequence[MemberHost],
        positions: Sequence[DataPosition],
        kept: V2State,
        source_log: DataPosition | None,
    ) -> list[V2Loss]:
        """Return a loss for each member with v2 keys that `kept` lacks.

        Pass `source_log` only if all v2 keys of the source are kept. Members that are behind it are then skipped.
        """
        members = []
        for host, position in zip(hosts, positions, strict=True):
            if source_log is None or not _is_covered(position, source_log):
                members.append((host, position))
        results = on_all(members, lambda member: self._loss_of(*member, kept))
        return [loss for loss in results if loss is not None]

    def _loss_of(self, host: MemberHost, position: DataPosition, kept: V2State) -> V2Loss | None:
        own = self.read(host, position)
        keys = kept.lacks(own)
        if not keys and own.is_complete:
            return None
        top_directories = sorted({"/" + key.split("/")[1] for key in keys})
        count = len(keys) if own.is_complete else None  # damaged files may have more
        return V2Loss(member=host.name, count=count, prefixes=tuple(top_directories[:_PREFIXES_MAX]))


def _is_covered(position: DataPosition, log: DataPosition) -> bool:
    """Whether a member's v2 keys need no comparison with those of the kept `log`."""
    if not position.has_log:
        return True  # the plan already says that its writes are unknown
    return position.end <= log.end and may_share_history(log, position)
