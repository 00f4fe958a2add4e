"""The journal of a repair: a synced line before each step, and one after it with what the step learned.

    repairs/STAMP-prod/journal.jsonl    {"step": "plan", "state": "done", "facts": {"kind": "space", ...}}
                                        {"step": "compact", "state": "begun", "facts": {}}
                       before.db, ...   snapshots and copies, which stay

A step is done only when the files beside the journal are on disk, so `write` syncs those that have changed.

Facts are what cannot be looked up later; `steps.py` reads them as a plan. A repair is finished when its journal has
`end`. No secrets are in it.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import stat
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final, Self

from balsad.balsadm.base.files import persist, remove_file
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.state_dir import new_dir, remove_stale, state_dir
from balsad.base.small_files import parse_json, read_small_file

FILE: Final = "journal.jsonl"
BYTES_MAX: Final = 256 << 20
"""Far above any real journal, because an operation whose journal is refused cannot be resumed."""
CHANGED_MEMBERS: Final = "changed_members"
"""The fact with the names of the members whose hosts the operation changes. It is null or absent for all."""
WITHIN: Final = "within"
"""The fact with the ID of an interrupted operation, under whose locks this one runs."""
BASELINE: Final = "baseline"
"""The fact with the members and their hosts when the operation began."""
PLAN: Final = "plan"
END: Final = "end"
STAMP: Final = r"\d{8}-\d{6}(?:_[0-9a-f]{8})?"
"""Matches 20261218-151200_042a1b2c, and the format without a random suffix: 20261218-151200."""
_TIME: Final = "%Y%m%d-%H%M%S"


def new_stamp() -> str:
    """The unique name of an operation and of what it moves aside: its time, its millisecond, and random digits."""
    import secrets

    now = datetime.now(UTC)
    return f"{now:{_TIME}}_{now.microsecond // 1000:03}{secrets.token_hex(3)[:5]}"


def time_of(stamp: str) -> datetime:
    """Raises ValueError."""
    return datetime.strptime(stamp.partition("_")[0], _TIME).replace(tzinfo=UTC)


class OutdatedError(Problem):
    """The cluster has changed during an interruption, so that the operation can only be abandoned."""


class Journal:
    """One repair. `facts` are those of all lines together; a later line overrides an earlier one."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.facts: dict[str, Any] = {}
        """Replaced on each change, so that readers can cache what they derive from it."""
        self.done: set[str] = set()
        self.begun: set[str] = set()
        self.supersedes: Journal | None = None
        """An interrupted operation that is abandoned when this one begins."""
        self.is_damaged = False
        """Whether a line before the last intact one is unreadable, so that facts may be missing."""
        self._file = -1
        self._synced: dict[str, tuple[int, int, int]] = {}
        """By path: the inode, size and time of the last change with which a work file was synced."""

    @property
    def id(self) -> str:
        return os.path.basename(self.directory)

    @property
    def stamp(self) -> str:
        """Its ID without the cluster's name."""
        match = re.match(STAMP, self.id)
        return match[0] if match else self.id

    @property
    def cluster(self) -> str:
        """The name of the cluster, or its first endpoint."""
        return str(self.facts.get("cluster", ""))

    @property
    def admits_renewal(self) -> bool:
        """Whether certificates may be renewed before it is resumed. It may be unable to finish without that."""
        return self.facts.get("kind") != "certificates" and not self.is_held

    @property
    def outer(self) -> Journal | None:
        """The interrupted operation under whose locks this one runs, with its lines not read yet; None without one."""
        name = self.facts.get(WITHIN)
        return Journal(os.path.join(os.path.dirname(self.directory), name)) if name else None

    def belongs_to(self, cluster: str, local_peer_urls: Sequence[str] = ()) -> bool:
        """Whether it is stored under this title, or under an endpoint of the cluster of a member on this machine.

        A peer URL alone would not identify that member: clusters on other hosts may use the same loopback address.
        """
        if self.cluster == cluster:
            return True
        if ":" not in self.cluster:  # a name, whose operations need the cluster file
            return False
        hosts = self.facts.get(BASELINE, {}).get("hosts", ())
        local_hosts = [host for host in hosts if not host.get("ssh")]
        return any(url in local_peer_urls for host in local_hosts for url in host.get("peer_urls", ()))

    def path(self, name: str) -> str:
        """A file beside the journal."""
        return os.path.join(self.directory, name)

    @classmethod
    def prepare(cls, environ: Mapping[str, str], cluster: str) -> Self:
        """A directory for a repair that is not confirmed yet. Raises Problem."""
        above = state_dir(environ, "repairs")
        # Without a journal, it belongs to a repair that was killed before it was confirmed.
        remove_stale(above, lambda directory: not os.path.exists(os.path.join(directory, FILE)))
        name = re.sub("[^A-Za-z0-9.-]+", "-", cluster)[:60].strip("-")
        return cls(new_dir(above, f"{new_stamp()}-{name}"))

    def begin(self, **facts: object) -> None:
        """Write the plan: from now on the repair is in progress. Raises Problem if another one of its cluster is."""
        # This lock makes the check for another repair and the writing of the plan one step.
        gate = os.open(os.path.join(os.path.dirname(self.directory), "lock"), os.O_RDWR | os.O_CREAT, 0o600)
        try:
            fcntl.flock(gate, fcntl.LOCK_EX)
            cluster, cluster_id = str(facts["cluster"]), str(facts.get("cluster_id", ""))
            refuse_second(os.path.dirname(self.directory), cluster, cluster_id, within=str(facts.get(WITHIN, "")))
            self._open()
            self.write(PLAN, "done", **facts)
        finally:
            os.close(gate)

    def discard(self, *names: str) -> None:
        """Remove intermediate files that are now on the hosts."""
        for name in names:
            remove_file(self.path(name))

    def drop(self) -> None:
        """Remove the directory of a repair that was not confirmed, with its copies."""
        import shutil

        shutil.rmtree(self.directory, ignore_errors=True)

    def resume(self, *, accepts_damage: bool = False) -> None:
        """Open it for resuming. Raises Problem if another process has it."""
        self._open()
        if self.read().is_damaged and not accepts_damage:
            self.close()
            raise Problem("journal-damaged", code=REFUSED, repair=self.id, path=self.directory)

    @property
    def is_held(self) -> bool:
        """Whether some process works on it."""
        try:
            self._open()
        except Problem:
            return True
        self.close()
        return False

    def _open(self) -> None:
        """Open the journal's file and lock it until `close`. Raises Problem if another process has the lock."""
        self._file = os.open(self.path(FILE), os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600)
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            self.close()
            raise Problem("repair-runs", code=REFUSED, repair=self.id) from error

    def read(self) -> Self:
        """Load the intact lines. Damaged lines at the end were never synced, and are cut off on resuming."""
        data = read_small_file(self.path(FILE), BYTES_MAX)
        offset = intact_bytes = 0
        for line in data[: data.rfind(b"\n") + 1].splitlines(keepends=True):
            if (entry := _parse_line(line)) is not None:
                self.is_damaged |= offset > intact_bytes
                self._take(entry)
                intact_bytes = offset + len(line)
            offset += len(line)
        if self._file >= 0 and intact_bytes < len(data):
            os.ftruncate(self._file, intact_bytes)
        return self

    def write(self, step: str, state: str, **facts: object) -> None:
        """Append a line, and return once it is on the disk. `state` is "begun" or "done"."""
        if state == "done" and not facts.get("abandoned"):
            self._persist_work_files()
        entry = {"at": round(datetime.now(UTC).timestamp(), 3), "step": step, "state": state, "facts": facts}
        os.write(self._file, json.dumps(entry, ensure_ascii=False).encode() + b"\n")
        os.fsync(self._file)
        self._take(json.loads(json.dumps(entry)))

    def _persist_work_files(self) -> None:
        """Sync the files and directories beside the journal that have changed since the last call."""
        present = {}
        for directory, _, names in os.walk(self.directory):
            for path in (directory, *(os.path.join(directory, name) for name in names)):
                with suppress(FileNotFoundError):  # a thread's temporary file
                    status = os.lstat(path)
                    if path != self.path(FILE) and (stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)):
                        present[path] = (status.st_ino, status.st_size, status.st_ctime_ns)
        persist(*(path for path, version in present.items() if self._synced.get(path) != version))
        self._synced = present

    def _take(self, entry: Mapping[str, Any]) -> None:
        """Apply one line to `facts`, `done` and `begun`."""
        if entry["facts"]:
            self.facts = self.facts | entry["facts"]
        if entry["state"] == "done":
            self.done.add(entry["step"])
        else:
            self.begun.add(entry["step"])
            self.done.discard(entry["step"])  # it is to be repeated

    def state_of(self, step: str) -> str:
        """done, begun or pending."""
        if step in self.done:
            return "done"
        return "begun" if step in self.begun else "pending"

    def abandon(self) -> None:
        self.write(END, "done", abandoned=True)

    @property
    def is_abandoned(self) -> bool:
        return bool(self.facts.get("abandoned"))

    def close(self) -> None:
        """Release it; another process may resume it."""
        if self._file >= 0:
            os.close(self._file)
            self._file = -1


def _parse_line(line: bytes) -> dict[str, Any] | None:
    """None for a damaged line."""
    try:
        entry = parse_json(line)
    except ValueError:
        return None
    match entry:
        case {"step": str(), "state": str(), "facts": dict()}:
            return dict(entry)
    return None


def unfinished(repairs: str, cluster: str = "", *, on_error: Callable[[OSError], None] | None = None) -> list[Journal]:
    """Repairs, of one cluster or all, that were begun and did not end, the oldest first.

    An unreadable journal raises OSError, or is passed to `on_error` and skipped.
    """
    journals = []
    for name in sorted(os.listdir(repairs)):
        journal = Journal(os.path.join(repairs, name))
        if not os.path.exists(journal.path(FILE)):
            continue
        try:
            journal.read()
        except OSError as error:
            if on_error is None:
                raise
            on_error(error)
            continue
        if PLAN in journal.done and END not in journal.done and cluster in ("", journal.cluster):
            journals.append(journal)
    return journals


def refuse_second(repairs: str, cluster: str, cluster_id: str = "", *, within: str = "") -> None:
    """Raises Problem while a repair of this cluster is unfinished, other than an interrupted one `within`."""
    for other in unfinished(repairs):
        if other.cluster == cluster or (cluster_id and other.facts.get("cluster_id") == cluster_id):
            if other.is_held:
                raise Problem("repair-runs", code=REFUSED, repair=other.id)
            if other.id != within:
                raise Problem("repair-unfinished", code=REFUSED, repair=other.id, path=other.directory)
