"""Rows that the simple format and tables share."""

from __future__ import annotations

from typing import TYPE_CHECKING

from balsad.base.go.sizes import humanize_bytes
from balsad.client.messages import HashKVResponse, MemberListResponse, StatusResponse
from balsad.ctl.layouts import Layout
from balsad.ctl.printers.base import Health, Printer

if TYPE_CHECKING:
    from balsad.server.offline.hashkv import HashKv
    from balsad.server.offline.snapshot_status import SnapshotStatus


Rows = tuple[list[str], list[list[str]]]
"""A table: its header, and its rows."""


def go_bool(value: bool) -> str:
    return "true" if value else "false"


def member_rows(response: MemberListResponse) -> Rows:
    header = ["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"]
    return header, [
        [
            f"{member.ID:x}",
            "started" if member.name else "unstarted",
            member.name,
            ",".join(member.peerURLs),
            ",".join(member.clientURLs),
            go_bool(member.isLearner),
        ]
        for member in response.members
    ]


def health_rows(healths: list[Health]) -> Rows:
    header = ["endpoint", "health", "took", "error"]
    return header, [[health.endpoint, go_bool(health.is_healthy), health.took, health.error] for health in healths]


def status_rows(statuses: list[tuple[str, StatusResponse]], layout: Layout) -> Rows:
    layout.learn(status.version for _, status in statuses)
    is_newer = layout.minor >= 6
    header = list(_status_cells("", StatusResponse(), is_newer=is_newer))
    return header, [list(_status_cells(*entry, is_newer=is_newer).values()) for entry in statuses]


def _status_cells(endpoint: str, status: StatusResponse, *, is_newer: bool) -> dict[str, str]:
    """The cells of an endpoint's status, by title."""
    cells = {"endpoint": endpoint, "ID": f"{status.header.member_id:x}", "version": status.version}
    if is_newer:
        cells["storage version"] = status.storageVersion
    cells["db size"] = humanize_bytes(status.dbSize)
    if is_newer:
        cells["in use"] = humanize_bytes(status.dbSizeInUse)
        cells["percentage not in use"] = f"{100 - status.dbSizeInUse * 100 // max(status.dbSize, 1)}%"
        cells["quota"] = humanize_bytes(status.dbSizeQuota)
    cells["is leader"] = go_bool(status.leader == status.header.member_id)
    cells["is learner"] = go_bool(status.isLearner)
    cells["raft term"] = str(status.raftTerm)
    cells["raft index"] = str(status.raftIndex)
    cells["raft applied index"] = str(status.raftAppliedIndex)
    cells["errors"] = ", ".join(status.errors)
    if is_newer:
        cells["downgrade target version"], cells["downgrade enabled"] = downgrade_cells(status)
    return cells


def downgrade_cells(status: StatusResponse) -> tuple[str, str]:
    """The target version of a downgrade, and whether one is in progress."""
    info = status.downgradeInfo
    return ("", "false") if info is None else (info.targetVersion, go_bool(info.enabled))


def hash_kv_rows(hashes: list[tuple[str, HashKVResponse]], layout: Layout) -> Rows:
    if layout.minor >= 6:
        return ["endpoint", "hash", "hash_revision"], [
            [endpoint, str(response.hash), str(response.hash_revision)] for endpoint, response in hashes
        ]
    return ["endpoint", "hash"], [[endpoint, str(response.hash)] for endpoint, response in hashes]


def snapshot_rows(status: SnapshotStatus) -> Rows:
    header = ["hash", "revision", "total keys", "total size"]
    row = [f"{status.hash:x}", str(status.revision), str(status.total_key), humanize_bytes(status.total_size)]
    if status.version:
        # Only databases of 3.6 and later report a version, and scripts for them expect the newer layout.
        header.append("version")
        row.append(status.version)
    return header, [row]


def db_hash_kv_rows(result: HashKv) -> Rows:
    row = [str(result.hash), str(result.hash_revision), str(result.compact_revision)]
    return ["hash", "hash revision", "compact revision"], [row]


class RowsPrinter(Printer):
    """A format that has rows for members, endpoints and files."""

    def rows(self, rows: Rows) -> None:
        raise NotImplementedError

    def member_list(self, response: MemberListResponse) -> None:
        self.rows(member_rows(response))

    def endpoint_status(self, statuses: list[tuple[str, StatusResponse]]) -> None:
        self.rows(status_rows(statuses, self.layout))

    def endpoint_hash_kv(self, hashes: list[tuple[str, HashKVResponse]]) -> None:
        self.rows(hash_kv_rows(hashes, self.layout))

    def snapshot_status(self, status: SnapshotStatus) -> None:
        self.layout.learn([status.version])
        self.rows(snapshot_rows(status))

    def db_hash_kv(self, result: HashKv) -> None:
        self.rows(db_hash_kv_rows(result))
