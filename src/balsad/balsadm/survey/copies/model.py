"""`DataCopy`: one copy of a cluster's data. `CurrentData`: what it is compared with.

The search fills in what and where a copy is. The fields under "the result of the comparison" are valid only in the
finished survey. For example, after a restore by hand, the replaced directory is AHEAD, and so `is_missed`. Once the
operator declines it, it `is_settled` instead.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from balsad.balsadm.base.unknown import Unknown
    from balsad.balsadm.history.comparison import Comparison
    from balsad.balsadm.hosts.data_origin import DataOrigin
    from balsad.balsadm.survey.member_files.positions import DataPosition

REVISIONS_AHEAD: Final = 1_000_000_000
"""By how much a rebuild or a restore raises the revision."""


class CopyKind(StrEnum):
    """Where a copy is stored; of equal copies, the first kind is preferred. The values are JSON output and text IDs."""

    MEMBER = "member"
    BACKUP = "backup"
    UNLISTED = "unlisted"
    """A server that is set up for this cluster, and is not in its member list."""
    DIRECTORY = "directory"
    SNAPSHOT = "snapshot"


class Relation(Enum):
    """How a copy relates to the current data: that of the serving members, or else the newest intact log."""

    CURRENT = auto()
    CONTAINED = auto()
    """Nothing shows a write that the current data lacks. Also if there is no current data."""
    AHEAD = auto()
    """It has everything that the current data has, and more."""
    DIVERGED = auto()
    """Each has something that the other lacks."""
    UNKNOWN = auto()
    """It may have writes that the current data lacks, but was not compared: see `is_settled` and `unknown`."""
    PREDECESSOR = auto()
    """The cluster has started again from nothing since this copy was written."""
    SUCCESSOR = auto()
    """A server that has started again from nothing, beside the cluster."""
    FOREIGN = auto()
    """It was written by another cluster, while this one existed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataCopy:
    """A member, a former member, an old directory, a snapshot or a backup that holds the cluster's data.

    Only `kind` and `name` are always set. Any other field keeps its default until a stage sets it:

        reading its files    `revision`, `written_at`, `mark`, `is_damaged`, and where the files are;
                             for a snapshot or an old directory, also `is_trusted` and `owner`
        listing the backups  `revision`, `written_at`, `mark`, `path`, `timeline`, and a provisional `relation`
        a salvage            `missing_revisions` and a corrected `revision`, or else `is_unusable`
        the comparison       `relation`; on success `comparison`, `is_settled` and `is_leftover`, or else `unknown`
        skipping that        `relation` and `is_settled`; or `continued_by`, with that copy's results

    So `is_leftover` and `is_settled` are false for a copy without a sign of a lost write, whatever its age.
    """

    kind: CopyKind
    name: str
    """What selects it in `recover --from`."""
    revision: int = 0
    """0 if it is unknown. For files with a log, an upper bound."""
    missing_revisions: int = 0
    """How many earlier revisions a salvage would lose."""
    written_at: float | None = None

    # ---- the result of the comparison
    relation: Relation = Relation.CONTAINED
    """Only a sign of a lost write changes the default: see screen.py. Most copies have none, and are not compared."""
    comparison: Comparison | None = None
    """The current data is `ours` in it. None if no comparison was needed, or if it has failed."""
    unknown: Unknown | None = None
    """Why the comparison has failed."""
    continued_by: str = ""
    """The later copy of its history, whose relation and comparison these are."""
    is_settled: bool = False
    """Whether other data was chosen, or it is too old to matter. It then blocks nothing."""
    is_leftover: bool = False
    """Whether it is a file whose last write is over a week old."""
    mark: str = ""
    """What identifies it in the record of a choice."""

    # ---- its condition
    is_trusted: bool = True
    owner: str = ""
    """Who else could have written a file that is not trusted."""
    is_running: bool = False
    is_damaged: bool = False
    is_unusable: bool = False
    """Whether a salvage has saved nothing."""

    # ---- where it is
    ssh: str = ""
    """Empty for this machine."""
    path: str = ""
    """A snapshot, the directory that contains `snap` and `wal`, or a backup target."""
    has_db_only: bool = False
    """Whether a directory has no usable log."""
    timeline: str = ""
    """Set only for a backup."""
    peer_url: str = ""
    """Set for a server that the member list does not have by this name."""
    peers: frozenset[str] = frozenset()
    """The peer URLs in its own member list."""
    cluster_id: str = ""

    @property
    def is_missed(self) -> bool:
        """Whether it has, or may have, writes that the cluster lacks for no known reason."""
        return self.relation not in (Relation.CURRENT, Relation.CONTAINED, Relation.FOREIGN) and not self.is_settled

    @property
    def is_server(self) -> bool:
        return self.kind in (CopyKind.MEMBER, CopyKind.UNLISTED)

    @property
    def usable_path(self) -> str:
        """The path to restore from."""
        return f"{self.path}/snap/db" if self.has_db_only else self.path

    @property
    def fields(self) -> dict[str, object]:
        """For JSON output."""
        return {"name": self.name, "kind": self.kind.value, "revision": self.revision, "is_damaged": self.is_damaged}


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """The copies that were given up for the current data."""

    marks: frozenset[str] = frozenset()
    """The `DataCopy.mark` of each copy that was declined or merged."""
    rebuilt_at: int | None = None
    """The revision at which balsadm has rebuilt the cluster. That gave up all copies below it."""
    until: Mapping[CopyKind, float] = field(default_factory=dict)
    """For a kind of copy: all that were written up to this time are given up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CurrentData:
    """The data with which the copies are compared."""

    position: DataPosition
    """It was read after the copies, so no copy of its history is ahead of it."""
    now: float
    origin: DataOrigin | None = None
    """The origin of the member that has had its data longest. None if no host was read."""
    choices: Choices = field(default_factory=Choices)
    needs_new_cluster: bool = False
    """Whether the members cannot regain a quorum, so that the cluster must be rebuilt from one copy."""
    is_member: bool = True
    """False for a file that takes the place of the members' lost data."""

    @property
    def is_restored_by_hand(self) -> bool:
        """Whether the data was made from a snapshot, and no record says that balsadm did that."""
        is_explained = self.choices.rebuilt_at is not None or bool(self.choices.until)
        return self.origin is not None and self.origin.is_restored and not is_explained
