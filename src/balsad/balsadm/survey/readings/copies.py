"""The result of the search for lost writes, as plain values. `doctor` and `recover` base their advice on it.

A `DataCopy` is one place that holds the cluster's data, such as a snapshot. Its `Relation` says how it differs from the
`CurrentData`, with which the cluster would continue: that of the serving members, or else the newest intact log.

For example, after a restore by hand, the replaced data directory has more keys than the cluster. It is AHEAD, and the
operator must choose between the two. If the operator keeps the cluster's data, `Choices` records that, and the
directory is *settled*: later surveys do not ask again.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from typing import TYPE_CHECKING, Final

from balsad.balsadm.survey.judgement import Judgement, own_keys
from balsad.balsadm.survey.readings.host import EMPTY_REVISION

if TYPE_CHECKING:
    from balsad.balsadm.base.unknown import Unknown
    from balsad.balsadm.history.comparing.comparison import Comparison
    from balsad.balsadm.hosts.data_origin import DataOrigin
    from balsad.balsadm.survey.member_files.data_position import DataPosition

UNKNOWN_REVISION: Final = 0
"""Real revisions start at 1, so a copy with this one ranks below them all. JSON output has it too."""


class CopyKind(StrEnum):
    """Where a copy is stored; of equal copies, the first kind is preferred. The values are JSON output and text IDs."""

    MEMBER = "member"
    BACKUP = "backup"
    UNLISTED = "unlisted"
    """A server that is set up for this cluster, and is not in its member list."""
    DIRECTORY = "directory"
    SNAPSHOT = "snapshot"


class Relation(Enum):
    """How a copy relates to the current data."""

    CURRENT = auto()
    """It is the current data."""
    UNSUSPECTED = auto()
    """Its keys were not compared, and nothing has suggested a lost write. Each copy starts so, and most remain so."""
    CONTAINED = auto()
    """Its keys were compared, and prove no lost write. See `DataCopy.is_possible_loss`."""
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
class _Location:
    """Where a copy is. This is known as soon as it is found."""

    kind: CopyKind
    name: str
    """What selects it in `recover --from`: a member's name, `HOST:PATH`, `latest` or `timeline:N`."""
    ssh: str = ""
    """The ssh destination of its host; empty for this machine."""
    path: str = ""
    """A snapshot, the directory that contains `snap` and `wal`, or a backup target."""
    timeline: str = ""
    """Set only for a backup: the label of its history in the backup target."""
    peer_url: str = ""
    """Set only for a server that the member list does not have by this name."""
    is_running: bool = False
    is_trusted: bool = True
    """False for a file that another user, its `owner`, could have written."""
    owner: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Content(_Location):
    """Adds what a copy's own files show. A *salvage* extracts the readable data from damaged files."""

    revision: int = UNKNOWN_REVISION
    """For files with a log, an upper bound."""
    written_at: float | None = None
    mark: str = ""
    """A fingerprint of its content, by which `Choices` recognizes it even after a rename."""
    cluster_id: str = ""
    peers: frozenset[str] = frozenset()
    """The peer URLs in its own member list."""
    is_damaged: bool = False
    has_db_only: bool = False
    """Whether a directory has no usable log."""
    missing_revisions: int = 0
    """How many revisions below `revision` a salvage could not save."""
    is_unusable: bool = False
    """Whether a salvage has saved nothing."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataCopy(_Content):
    """A copy's location and content, with the outcome of its comparison with the current data:

    outcome                                 `relation`     also set
    no reason to compare it                 UNSUSPECTED
    skipped, because it is settled          UNKNOWN        `is_settled`
    the comparison has failed               UNKNOWN        `unknown`
    compared                                by its keys    `comparison`, `is_settled`, `is_leftover`
    a later copy of its history stands in   that copy's    `continued_by`, and those three fields of that copy
    """

    has_v2_keys: bool = False
    """Set for a file or an old directory. They change no revision."""
    relation: Relation = Relation.UNSUSPECTED
    judgement: Judgement | None = None
    """None unless a comparison was tried."""
    comparison: Comparison | None = None
    """In it, `ours` is the current data and `theirs` is the copy."""
    unknown: Unknown | None = None
    """Why the comparison has failed."""
    continued_by: str = ""
    """The name of the later copy."""
    is_settled: bool = False
    """Whether other data was chosen, or it is too old to matter. It then blocks nothing."""
    is_beyond_rebuild: bool = False
    """Whether it is a former member, settled by a rebuild whose source had an earlier revision."""
    is_marked: bool = False
    """Whether the operator has merged or declined this very copy."""
    is_leftover: bool = False
    """Whether it is a file whose last write is over a week old."""

    @property
    def has_keys(self) -> bool:
        """Whether clients have written to it, through either API."""
        return self.revision > EMPTY_REVISION or self.has_v2_keys

    @property
    def needs_decision(self) -> bool:
        """Whether it has, or may have, writes that the cluster lacks, and the operator has yet to decide on them."""
        harmless = (Relation.CURRENT, Relation.UNSUSPECTED, Relation.CONTAINED, Relation.FOREIGN)
        return self.relation not in harmless and not self.is_settled

    @property
    def is_possible_loss(self) -> bool:
        """Whether it has keys that were either lost or deleted. They are named in a note, and block nothing."""
        return self.judgement is Judgement.POSSIBLE and not self.is_settled

    @property
    def own_keys(self) -> list[bytes]:
        """The keys without a lease that only it has; none if it was not compared."""
        return [] if self.comparison is None else own_keys(self.comparison.theirs)

    def is_named(self, source: str) -> bool:
        """Whether `--from SOURCE` selects it."""
        names = {name.removesuffix("/member") for name in (self.name, self.path or self.name)}
        return source.rstrip("/").removesuffix("/member") in names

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


def with_distinct_keys(copies: Sequence[DataCopy]) -> list[DataCopy]:
    """Leave out each copy whose own keys another one has too. A restore by hand leaves such a copy on every host."""
    distinct: list[DataCopy] = []
    for copy in sorted(copies, key=lambda copy: (not copy.is_trusted, -len(copy.own_keys), -copy.revision)):
        if not any(set(copy.own_keys) <= set(named.own_keys) for named in distinct):
            distinct.append(copy)
    return distinct


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """The copies that were given up for the current data."""

    marks: frozenset[str] = frozenset()
    """The `DataCopy.mark` of each copy that was declined or merged."""
    earlier_marks: frozenset[str] = frozenset()
    """Those of the data that a rebuild has replaced."""
    rebuilt_at: int | None = None
    """The revision at which balsadm has rebuilt the cluster. That gave up the copies below it."""
    source_revision: int | None = None
    """See `SettledRecord`."""
    until: Mapping[CopyKind, float] = field(default_factory=dict)
    """For a kind of copy: all that were written up to this time are given up."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CurrentData:
    """The data with which the copies are compared."""

    position: DataPosition
    """Its term, index and revision. They were read after the copies, so no copy of its history is ahead of it."""
    now: float
    origin: DataOrigin | None = None
    """When and how the member with the oldest data got it. None if no host was read."""
    last_started_at: float = math.inf
    """No member whose host was read has been started, or has got other data, after this time."""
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
