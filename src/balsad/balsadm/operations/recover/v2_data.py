"""The v2 keys in a rebuild: those that the new cluster gets, and those that only the old data has."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from balsad.balsadm.base.files import create_private
from balsad.balsadm.history.v2_keys import V2State, read_v2, read_v2_on_host
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.release import series_of
from balsad.balsadm.hosts.transport.machine import on_all
from balsad.balsadm.hosts.usage import may_have_v2_keys
from balsad.balsadm.operations.recover.new_data import known_series
from balsad.balsadm.survey.member_files.histories import has_same_history
from balsad.balsadm.survey.member_files.positions import DataPosition
from balsad.balsadm.survey.write_loss.lost_writes import V2Loss

KEPT_V2: Final = "v2.json"
"""Beside the journal: the v2 tree that the members' archives contain, if any."""
_PREFIXES_MAX: Final = 5


def supports_v2(version: str) -> bool:
    """From 3.6 on, etcd does not start with v2 keys. True for an unknown version."""
    return series_of(version) < (3, 6)


def carried_over(data_dir: str, hosts: Sequence[MemberHost]) -> tuple[V2State, bool]:
    """What members on these hosts get of a local data dir, and whether that has more. Raises Problem, OSError."""
    state = read_v2(data_dir)
    if state.saved and not all(map(supports_v2, known_series(hosts))):
        return V2State(), True
    files = replace(hosts[0], ssh="", data_dir=data_dir, wal_dir="")
    return state, not state.is_complete and may_have_v2_keys(files)


def record_kept(directory: str, kept: V2State) -> None:
    path = Path(directory, KEPT_V2)
    path.unlink(missing_ok=True)
    if kept.saved:
        with create_private(str(path)) as file:
            file.write(kept.saved)


def read_kept(directory: str) -> V2State:
    path = Path(directory, KEPT_V2)
    return V2State(path.read_bytes() if path.exists() else b"")


class V2Comparison:
    """Compares members' v2 keys with those that are kept. All methods raise Problem, OSError."""

    def __init__(self) -> None:
        self._states: dict[tuple[str, str], V2State] = {}

    def read(self, host: MemberHost, position: DataPosition) -> V2State:
        """Files that are in use have no fingerprint. The data gate asks again once their member has stopped."""
        if not position.fingerprint:
            return V2State()
        key = (host.name, position.fingerprint)
        if key not in self._states:
            self._states[key] = read_v2_on_host(host)
        return self._states[key]

    def losses(
        self, hosts: Sequence[MemberHost], positions: Sequence[DataPosition], kept: V2State, log: DataPosition | None
    ) -> list[V2Loss]:
        """`log` is the one whose whole v2 tree is kept, if any."""

        def loss_of(member: tuple[MemberHost, DataPosition]) -> V2Loss | None:
            host, position = member
            if log is not None and _is_covered(position, log):
                return None
            own = self.read(host, position)
            keys = kept.lacks(own)
            if not keys and own.is_complete:
                return None
            prefixes = sorted({"/" + key.split("/")[1] for key in keys})[:_PREFIXES_MAX]
            return V2Loss(member=host.name, count=len(keys) if own.is_complete else None, prefixes=tuple(prefixes))

        return list(filter(None, on_all(list(zip(hosts, positions, strict=True)), loss_of)))


def _is_covered(position: DataPosition, log: DataPosition) -> bool:
    """Whether the statement about the logs holds for v2 keys too. It names a member whose log is unreadable."""
    return not position.has_log or (position.end <= log.end and has_same_history(log, position))
