"""`DataPosition`: how far a member's log and db file have got, as a plain value. positions.py reads it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.survey.member_files.auth_and_leases import StateMark

UNKNOWN_WRITE: Final = (0, 0)
"""In place of the term and index of the last write, if the log was not read. Journals store it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DataPosition:
    """What a member's files show. Test `has_log` and `has_db` first: the numbers of an unread file are 0.

    Four fields are Raft indexes. In an intact member, they usually have this order:

        begins            db_index             commit                 index
        |-- in the db file --|-- only in the log --|-- perhaps committed --|
    """

    name: str

    # ---- from the log
    cluster_id: int = 0
    member_id: int = 0
    term: int = 0
    index: int = 0
    """The term and index of its last entry."""
    begins: int = 0
    """The index of its last Raft snapshot, after which the log has entries; 0 if the log is whole."""
    commit: int = 0
    """Up to here all members of the cluster have the same entries."""
    terms: tuple[tuple[int, int], ...] = ()
    """(index, term) of each entry that begins a term."""
    changed: int = 0
    """The index of the last change of members in it; 0 if it has none."""
    has_own_removal: bool = False
    """Whether an entry, committed or not, removes this member."""
    writes: tuple[int, ...] = ()
    """The indexes of the entries that may change keys, leases, users or roles."""
    has_v2_writes: bool = False
    checksums: Mapping[int, int] = field(default_factory=dict, compare=False, repr=False)
    """The checksum of each request, by index. Requests have unique IDs, so no other installation repeats one."""
    discarded: Mapping[int, int] = field(default_factory=dict, compare=False, repr=False)
    """The checksums of the writes that --force-new-cluster has cut from the log. They may have been acknowledged."""
    written: float | None = None
    """When its log was last modified."""
    reason: str = ""
    """Why its log cannot be read; empty if it can. See `has_log`."""

    # ---- from the db file, and the log entries after it
    db_revision: int = 0
    """The revision of its db file. See `has_db`."""
    db_reason: str = ""
    """Why its db file cannot be read, or only in part."""
    revision: int = 0
    """The highest revision that applying the whole log can reach. Entries between an older db file and the beginning of
    the log count as one revision each."""
    db_index: int = 0
    """The index of the last entry that its db file has applied."""
    state: StateMark = field(default_factory=StateMark)
    """Digests of its users, roles and leases."""
    compacted: int = 0
    """The revision of its last compaction."""
    members: tuple[KnownMember, ...] = ()
    """A member that had not yet published its name has none, or else its ID if it is known to have started."""
    has_known_roles: bool = True
    """False if `members` has a learner that Raft's configuration does not confirm, or lacks one of its voters."""
    removed: frozenset[str] = frozenset()
    """The IDs of former members."""

    # ---- about the files
    fingerprint: str = ""
    """Changes with every write to the files; empty if there are none."""
    is_leftover: bool = False
    """Whether its only file is a db that has applied nothing, as each failed start leaves one. That is no data."""
    in_use_on: str = ""
    """The address of the running pod that uses its files; empty if they were read. Only a pod's can be in use."""

    @property
    def has_files(self) -> bool:
        """Whether it has any that may hold data, readable or not."""
        return bool(self.fingerprint) and not self.is_leftover

    @property
    def has_never_served(self) -> bool:
        """Whether its files show that it has been started, but has never had a leader or a key."""
        if not self.has_log or self.has_applied_writes:
            return self.is_leftover
        # The first members are entries of term 1. A restored member's log begins with a snapshot instead.
        return self.term <= 1 and not self.begins and self.db_index <= self.index

    @property
    def has_log(self) -> bool:
        return not self.reason

    @property
    def has_db(self) -> bool:
        """Whether its db file could be read. Otherwise, both revisions are unknown."""
        return self.db_revision > 0

    @property
    def has_intact_db(self) -> bool:
        return self.has_db and not self.db_reason

    @property
    def has_known_revision(self) -> bool:
        return self.revision > 0

    @property
    def has_applied_writes(self) -> bool:
        """Whether its db file is past revision 1, at which every cluster starts."""
        return self.db_revision > 1

    @property
    def unapplied_indexes(self) -> list[int]:
        """The indexes of the writes that only its log has."""
        return [index for index in self.writes if index > self.db_index]

    @property
    def is_log_truncated(self) -> bool:
        """Whether its db file has applied entries that its log has lost. Raft would not count those."""
        return self.has_log and self.db_index > self.index

    @property
    def has_data(self) -> bool:
        """Whether its log or its db file could be read."""
        return bool(self.cluster_id or self.db_revision)

    @property
    def is_reported(self) -> bool:
        """Whether its files are in use, so that this is only what the running member reports.

        `index` is then its commit index and `term` its current term: its log may be longer, and end in an earlier term.
        """
        return bool(self.in_use_on)

    @property
    def has_exact_revision(self) -> bool:
        """Whether its db file has every write to a key. A write that only the log has may fail, or change nothing."""
        return self.revision == self.db_revision

    @property
    def end(self) -> tuple[int, int]:
        """The term and index of its last entry, by which Raft orders logs."""
        return self.term, self.index

    @property
    def has_writes(self) -> bool:
        """Whether it has any, or may have: those that the log has dropped are hidden in a damaged db file."""
        may_hide_writes = bool(self.db_reason) and self.begins > 0
        return bool(self.writes) or self.has_applied_writes or may_hide_writes

    @property
    def last_write(self) -> tuple[int, int]:
        """The term and index of its last write. If the log has none, those of the last entry that it has dropped."""
        if self.is_reported:
            return UNKNOWN_WRITE
        index = self.writes[-1] if self.writes else self.begins
        return self.term_at(index), index

    @property
    def voters(self) -> set[str]:
        """Their IDs; empty if they are unknown."""
        return {member.id for member in self.members if not member.is_learner} if self.has_known_roles else set()

    def term_at(self, index: int) -> int:
        """Return the term of an entry. As in Raft, that of an entry which the log does not have is 0."""
        if index > self.index:
            return 0
        for first_index, term in reversed(self.terms):
            if first_index <= index:
                return term
        return 0
