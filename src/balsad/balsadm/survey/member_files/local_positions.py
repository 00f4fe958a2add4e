"""Builds a `DataPosition` from an open db file and a log on this machine.

The db file lags behind the log. For example, it has applied entry 60 and is at revision 50, and the log also has two
puts at 61 and 62. Then `db_revision` is 50, and `revision` is 52. Damage is no error: it becomes a reason.

The position's `db_reason` describes damage to the db file, and its `reason` damage to the log. Its other indexes are:

    db_index   the last entry that the db file has applied
    begins     the log's last Raft snapshot, after which it has entries; 0 if it has all entries
    index      the log's last entry
    changed    the log's last change of members; 0 if it has none

The member list and Raft's configuration are stored separately, and can disagree. `has_known_roles` is False if the list
has a learner that Raft does not confirm, or lacks one of Raft's voters.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.survey.member_files.auth_and_leases import StateMark, StoredState, read_state
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.log_summary import LogSummary, summarize_log
from balsad.balsadm.survey.member_files.member_list import StoredMembers, hex_ids, stored_members, with_raft_voters
from balsad.balsadm.survey.member_files.published_names import with_published
from balsad.balsadm.survey.member_files.remote_db import plausible_revision
from balsad.server.env.protocols import Disk
from balsad.server.env.real import real_env
from balsad.server.offline.db_file import compacted_revision, open_view
from balsad.server.offline.errors import OpsError
from balsad.server.raft.messages import ConfChangeType, ConfState, EntryType
from balsad.server.storage.bolt.tree import View
from balsad.server.storage.datadir import DataDir
from balsad.server.storage.errors import StorageError


def read_copy(name: str, data_dir: str) -> DataPosition:
    """The position of a data dir on this machine."""
    place = DataDir(data_dir)
    try:
        with open_view(place.db) as view:
            db = read_db_state(view)
    except (OpsError, ValueError, LookupError, TypeError) as error:
        db = DbState(reason=str(error))
    return read_local_log(real_env().disk, name, place.wal, db)


def read_rebuilt(name: str, db_path: str, wal_dir: str, db_reason: str) -> DataPosition:
    """Return the position of a log whose own db file is unreadable, for the reason `db_reason`.

    `db_path` is a salvaged db file that has applied all entries of the log. Those after the commit index still count as
    unapplied, as in the original file: a later leader may have rejected them.
    """
    disk = real_env().disk
    with open_view(db_path) as view:
        db = read_db_state(view)
    log = read_log_end(disk, name, wal_dir)
    # Describe the db as it was at the commit index. Each later write has added at most one revision.
    uncommitted_count = sum(index > log.commit for index in log.writes)
    committed_revision = max(1, db.revision - uncommitted_count)  # a lower bound
    committed = replace(db, revision=committed_revision, stored=replace(db.stored, index=log.commit), reason=db_reason)
    # `read_local_log` only estimates the final revision. The salvaged file has the exact one.
    return replace(read_local_log(disk, name, wal_dir, committed), revision=db.revision)


def read_log_end(disk: Disk, name: str, wal_dir: str) -> DataPosition:
    """What a log shows without its db file."""
    return read_local_log(disk, name, wal_dir, DbState())


@dataclass(frozen=True, slots=True, kw_only=True)
class DbState:
    """What a db file shows without its log. The default is for a missing file."""

    revision: int = 0
    compacted: int = 0
    stored: StoredMembers = field(default_factory=StoredMembers)
    """The member list, and the index of the last applied entry."""
    state: StoredState = field(default_factory=StoredState)
    """The state besides the keys: users, roles and leases. Its `mark` reduces it to digests for comparisons."""
    reason: str = ""
    """Why the file cannot be read, or only in part; empty if it is intact or missing."""

    @property
    def is_blank(self) -> bool:
        """Whether it is as etcd creates it: without a key, a member or an applied entry."""
        return not self.reason and self.revision <= 1 and not self.stored.index and not self.stored.members

    def position(self, name: str) -> DataPosition:
        """Return the position that the db file has alone."""
        return DataPosition(
            name=name,
            db_revision=self.revision,
            db_reason=self.reason,
            db_index=self.stored.index,
            revision=self.revision,
            state=self.state.mark(),
            compacted=self.compacted,
            members=self.stored.members,
            has_known_roles=_learner_ids(self.stored.members) <= self.stored.raft_learners,
            removed=self.stored.removed,
        )


def read_db_state(view: View) -> DbState:
    """Read a few pages of a db file. A truncated one is read as far as possible, and gets a reason."""
    revision = max(1, plausible_revision(view))
    size, needed = len(view.mapping), view.high_water * view.page_size
    reason = f"{view.path} is truncated: it has {size} of {needed} bytes" if size < needed else ""
    return DbState(
        revision=revision,
        compacted=compacted_revision(view),
        stored=stored_members(view),
        state=read_state(view),
        reason=reason,
    )


def read_local_log(disk: Disk, name: str, wal_dir: str, db: DbState, since: int = 0) -> DataPosition:
    """Read a log on this machine, and combine it with the state of its db file.

    With `since`, the directory has only the WAL segments from that committed entry on.
    """
    # A zombie is a listed member that was removed, or that Raft's configuration lacks. It counts as a former peer.
    was_always_alone = len(db.stored.members + db.stored.zombies) == 1 and not db.stored.removed
    try:
        log = summarize_log(disk, wal_dir, was_always_alone=was_always_alone, since=since)
    except StorageError as error:
        return replace(db.position(name), reason=str(error))
    last = log.entries[-1] if log.entries else log.start
    position = replace(
        db.position(name),
        cluster_id=log.cluster_id,
        member_id=log.member_id,
        term=last.term,
        index=last.index,
        begins=log.start.index,
        commit=log.commit,
        terms=log.term_starts(),
        changed=max((entry.index for entry in log.entries if entry.type != EntryType.NORMAL), default=0),
        writes=tuple(log.writes),
        has_v2_writes=log.has_v2_writes,
        checksums=log.checksums,
        discarded=log.discarded,
        has_own_removal=log.has_own_removal(),
        members=db.stored.with_voters(log.start.conf_state or ConfState()),
    )
    return _with_raft_roles(_with_unapplied_entries(position, db, log), db, log)


def _with_raft_roles(position: DataPosition, db: DbState, log: LogSummary) -> DataPosition:
    """Take the roles from Raft's configuration: as the db file and the last snapshot have it, and its later changes."""
    snapshot = log.start.conf_state or ConfState()
    # Add the names that only the log has, and turn the learners that the log promotes into voters.
    members = with_published(position.members, log.published)
    members = with_raft_voters(members, log.changed_ids(ConfChangeType.ADD_NODE))
    learners = db.stored.raft_learners | hex_ids(snapshot.learners) | log.changed_ids(ConfChangeType.ADD_LEARNER_NODE)
    unlisted_voters = hex_ids(snapshot.voters) - {member.id for member in members} - position.removed
    return replace(position, members=members, has_known_roles=_learner_ids(members) <= learners and not unlisted_voters)


def _learner_ids(members: Iterable[KnownMember]) -> set[str]:
    return {member.id for member in members if member.is_learner}


def _with_unapplied_entries(position: DataPosition, db: DbState, log: LogSummary) -> DataPosition:
    """Advance the revision, the leases and the member list by the entries that the db file lacks."""
    unapplied = [log.writes[index] for index in position.unapplied_indexes]
    # Count the entries between the db file's last and the log's first, which neither has. An older db file may have
    # been copied here, or the leader's snapshot may not be installed yet.
    skipped_count = max(0, position.begins - position.db_index)
    if position.has_db:
        # This is an upper bound: each skipped entry is assumed to have made a revision.
        new_revisions = skipped_count + sum(write.may_change_keys for write in unapplied)
        position = replace(position, revision=position.db_revision + new_revisions)

    state = StateMark()  # unknown, because the skipped entries may have changed it
    if not skipped_count:
        leases = [(write.lease_id, write.is_grant) for write in unapplied if write.lease_id is not None]
        state = db.state.mark(leases, has_pending_auth=any(write.changes_auth for write in unapplied))
    position = replace(position, state=state)

    # Without a db file, only a log that begins with the first entry has all members.
    if position.has_db or position.begins == 0:
        members, removed = log.members_after(position.db_index, position.members, position.removed)
        position = replace(position, members=members, removed=removed)
    return position
