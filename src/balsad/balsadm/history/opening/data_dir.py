"""A stopped member's files as a source: its db, and the writes that only its WAL has.

The path is a data dir, or the `member` directory in it under any name, such as the `member.TIMESTAMP` of a repair.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from balsad.balsadm.base.problem import REFUSED, USAGE, DoesNotRestore, Problem
from balsad.balsadm.base.state_dir import is_scratch_file, scratch_dir
from balsad.server.offline.db_file import open_view
from balsad.server.offline.errors import OpsError
from balsad.server.offline.wal_scan import scan_log
from balsad.server.raft.messages import EntryType
from balsad.server.storage import schema

_ORIGIN: Final = "origin"
"""A directory beside a db file that was built here, with a link to the member's files."""


def member_dir(path: str) -> str | None:
    """The directory that contains `snap` and `wal`; None if the path is no data dir."""
    if os.path.isdir(below := os.path.join(path, "member")):
        return below
    has_both_directories = all(os.path.isdir(os.path.join(path, name)) for name in ("snap", "wal"))
    return path if has_both_directories or os.path.isfile(os.path.join(path, "snap", "db")) else None


def refuse_special_files(path: str) -> None:
    """Raises Problem if a data dir has a named pipe or a device in place of a file: reading it would never end."""
    member = Path(member_dir(path) or path)
    for file in (*member.glob("snap/*"), *member.glob("wal/*.wal")):
        if file.exists() and not (file.is_file() or file.is_dir()):
            raise Problem("no-db-file", code=USAGE, path=path, reason=f"{file} is not a regular file")


def refuse_running(path: str) -> None:
    """Raises Problem if an etcd has the data dir open: its files would change while they are read."""
    refuse_special_files(path)
    if is_running(path):
        raise Problem("runs-on-it", code=REFUSED, path=path)


def is_running(path: str) -> bool:
    """Whether a process holds the lock on the data dir's db file, as a running etcd does."""
    db = os.path.join(member_dir(path) or path, "snap", "db")
    if not os.path.isfile(db):
        return False
    with open(db, "rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False


def log_ahead(path: str) -> int | None:
    """The number of changes that only the WAL of a data dir has; None if damage makes it unknown."""
    member = member_dir(path) or path
    try:
        refuse_special_files(member)
        with open_view(os.path.join(member, "snap", "db")) as view:
            applied = int.from_bytes(view.get(schema.META, schema.CONSISTENT_INDEX) or b"", "big")
        with scan_log(os.path.join(member, "wal")) as log:
            if log.damage or log.unbroken_until(applied) < max(log.last_index, log.snapshot_index):
                return None
            later = log.entries(range(applied + 1, log.last_index + 1))
            return sum(1 for entry in later if entry.type == EntryType.NORMAL and entry.data)
    except (Problem, OpsError, OSError):
        return None


def member_around(db_file: str) -> str | None:
    """The member directory of a file named `snap/db`, if that has a WAL, which may have later writes."""
    path = Path(os.path.abspath(db_file))
    has_log = path.parts[-2:] == ("snap", "db") and path.is_file() and any(path.parent.parent.glob("wal/*.wal"))
    return str(path.parent.parent) if has_log else None


@contextmanager
def db_of_data_dir(path: str, name: str = "", *, may_lack_end: bool = False) -> Iterator[str]:
    """A db file with everything that a stopped member has; `name` is what the user called it. Raises Problem.

    The file is temporary. It is refused if any write is lost; `may_lack_end` accepts the loss of the last writes.
    """
    from balsad.balsadm.history.wal_replay.salvage import salvage_all

    refuse_running(path)
    member = member_dir(path) or path
    with scratch_dir(os.environ, "restores") as scratch:
        data_dir, db = os.path.join(scratch, _ORIGIN), os.path.join(scratch, "source.db")
        os.mkdir(data_dir)
        os.symlink(os.path.abspath(member), os.path.join(data_dir, "member"))
        try:
            salvage_all(data_dir, os.path.join(scratch, "work"), db, may_lack_end=may_lack_end)
        except DoesNotRestore as problem:
            problem.facts.update(member=name or path, reason=str(problem.facts["reason"]).replace(f"{data_dir}/", ""))
            raise
        yield db


@contextmanager
def readable_part(path: str) -> Iterator[str]:
    """A db file with a data dir's writes up to the damage in its log, or else its own db file. Raises Problem.

    `recover` finds lost keys in that part, so `diff` and a merge must see it too. A salvage with holes is not used:
    they expose overwritten and deleted keys.
    """
    with ExitStack() as files:
        try:
            db = files.enter_context(db_of_data_dir(path, may_lack_end=True))
        except DoesNotRestore:
            if (own := db_file_in(path)) is None:
                raise
            db = own
        yield db


def db_file_in(path: str) -> str | None:
    """The db file of a data dir; None if it is missing or empty."""
    db = os.path.join(member_dir(path) or path, "snap", "db")
    return db if os.path.isfile(db) and os.path.getsize(db) else None


def data_dir_of(db: str) -> str | None:
    """The data dir from which `db_of_data_dir` has made a file; None for any other file."""
    data_dir = os.path.join(os.path.dirname(db), _ORIGIN)
    return data_dir if is_scratch_file(db) and os.path.isdir(data_dir) else None
