"""`DataCopy`: one copy of a cluster's data. `ranked` puts the one with the most writes first."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import Final

REVISIONS_AHEAD: Final = 1_000_000_000
"""By how much a rebuild or a restore raises the revision."""


class CopyKind(StrEnum):
    """In the order of preference among equal copies. The values are JSON output, and part of the text `copy.VALUE`."""

    MEMBER = "member"
    BACKUP = "backup"
    UNLISTED = "unlisted"
    """A server that is set up for this cluster, and is not in its member list."""
    DIRECTORY = "directory"
    SNAPSHOT = "snapshot"


class Relation(Enum):
    """Of a copy to the current data: that of the serving members, or else the newest intact log."""

    CURRENT = auto()
    CONTAINED = auto()
    """Nothing shows a write that the current data lacks. Also if there is no current data."""
    AHEAD = auto()
    DIVERGED = auto()
    PREDECESSOR = auto()
    """The cluster has started again from nothing since this copy was written."""
    SUCCESSOR = auto()
    """A server that has started again from nothing, beside the cluster."""
    FOREIGN = auto()
    """It was written by another cluster, while this one existed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataCopy:
    kind: CopyKind
    name: str
    """What selects it in `recover --from`."""
    revision: int = 0
    """0 if it is unknown. For files with a log, an upper bound."""
    missing_revisions: int = 0
    """How many earlier ones a salvage would lose."""
    written_at: float = 0.0
    relation: Relation = Relation.CONTAINED
    is_declined: bool = False
    """Whether the operator has already chosen other data."""
    is_running: bool = False
    is_damaged: bool = False
    is_unusable: bool = False
    """Whether a salvage has saved nothing."""
    ssh: str = ""
    path: str = ""
    """A snapshot, the directory that contains `snap` and `wal`, or a backup target."""
    has_db_only: bool = False
    """Whether a directory has no usable log."""
    timeline: str = ""
    peer_url: str = ""
    """Of a server that the member list does not have by this name."""
    peers: frozenset[str] = frozenset()
    """The peer URLs in its own member list."""
    cluster_id: str = ""

    @property
    def is_missed(self) -> bool:
        """Whether it has writes that the cluster lacks for no known reason."""
        return self.relation not in (Relation.CURRENT, Relation.CONTAINED, Relation.FOREIGN) and not self.is_declined

    @property
    def usable_path(self) -> str:
        return f"{self.path}/snap/db" if self.has_db_only else self.path

    @property
    def fields(self) -> dict[str, object]:
        """For JSON output."""
        return {"name": self.name, "kind": self.kind.value, "revision": self.revision, "is_damaged": self.is_damaged}


def ranked(copies: Iterable[DataCopy]) -> list[DataCopy]:
    """Of two histories with a common beginning, the one with the higher revision has more writes of its own.

    What clients have written to an emptied cluster does not outweigh the data that it has lost.
    """

    def order(copy: DataCopy) -> tuple[float, ...]:
        kept = copy.revision - copy.missing_revisions
        generation = {Relation.PREDECESSOR: -1, Relation.SUCCESSOR: 1}.get(copy.relation, 0)
        return generation, -kept, list(CopyKind).index(copy.kind), copy.is_damaged

    return sorted(copies, key=order)
