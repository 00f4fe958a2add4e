"""Finds and fetches the old data directories and snapshot files on a host, for the survey's search for lost writes.

They are untrusted input, and none is changed or executed. `list_copies` takes three steps:

    list      names, sizes and times, in all places at once; one that hangs is named
    select    a few files of each series, such as etcd-DATE.tar.gz
    examine   the content of those, also inside an archive, and who could have written them

All functions raise Problem.
"""

from __future__ import annotations

import os
import posixpath
import re
import stat
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import StrEnum
from itertools import zip_longest
from typing import Final, NamedTuple

from balsad.balsadm.base.disk_space import require_space
from balsad.balsadm.base.state_dir import scratch_dir
from balsad.balsadm.hosts.last_segment import fetching_last_segment
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import Machine, machine_of
from balsad.balsadm.hosts.transport.script import load_script
from balsad.balsadm.output.progress import stage

_SCRIPT: Final = (
    load_script(__name__, "places.sh")
    + load_script(__name__, "stored_copies.sh")
    + load_script(__name__, "found_files.sh")
)
TEMPORARY_DIRECTORIES: Final = ("/tmp", "/var/tmp")
_PLACE_S: Final = 12
"""The time for the names in a place. The contents get twice as long."""
_CALL_MARGIN_S: Final = 10
_RECORD: Final = re.compile(r"^([a-z]+)(?::(\S+))? (\d+) (\d+) (/.*)$", re.MULTILINE)
_LIKELY_NAME: Final = re.compile(r"(?i)etcd|snap|on-demand|member|\.db\b|/db[^/]*$")
_SNAPSHOT_NAME: Final = re.compile(r"(etcd|snap)[^/]*(/[^/]*)?\.(db|snapshot)(\.(gz|zst|xz|bz2|zip|age|gpg|enc))*$")
_CONTENT_KINDS: Final = ("directory", "db", "packed", "opaque", "other")
_PAGE_BYTES: Final = 4096
_HASH_BYTES: Final = 32
"""`etcdctl snapshot save` appends a SHA-256 digest to the pages."""
_PER_SERIES: Final = 3
"""Files form a series if their paths differ only in numbers."""
_EXAMINED_MAX: Final = 120
_DIRECTORIES_MAX: Final = 40
_SKIPPED_MAX: Final = 5
"""For each reason."""
_LIKELY_SCAN_BYTES: Final = 64 << 20
_OTHER_SCAN_BYTES: Final = 2 << 20
"""How far an archive is unpacked to find a database in it."""


@dataclass(frozen=True, slots=True)
class StoredFile:
    """A file or a data directory on a host. `is_packed` says that it is compressed or an archive."""

    path: str
    written_at: float
    size_bytes: int
    is_packed: bool = False
    is_trusted: bool = True
    """False if another user than root, the data's owner or the operator could have written or replaced it."""
    owner: str = ""
    """That user, or the owner and mode of what others can write; empty for a trusted file."""


class SkipReason(StrEnum):
    """Why a path was not examined or cannot be used. The values are parts of text IDs."""

    HUNG = "hung"
    """Reading it did not end in time."""
    IRREGULAR = "irregular"
    """It is a link or a special file where a regular one is expected."""
    DAMAGED = "damaged"
    """It is named like a snapshot, but its content is none."""
    NAME = "name"
    """Its name cannot be handled, as when it is not UTF-8."""
    TOO_MANY = "too-many"
    """It has more candidates than are examined."""


class Skipped(NamedTuple):
    path: str
    reason: SkipReason


@dataclass(frozen=True, slots=True)
class HostListing:
    directories: tuple[StoredFile, ...] = ()
    """Those with a db file or a WAL, but not the member's own. As in `snapshots`, the newest trusted one is first."""
    snapshots: tuple[StoredFile, ...] = ()
    """By their content. The db file of a directory whose other files cannot be used is one too."""
    has_backup_job: bool = False
    """Whether a unit of balsadm's guard or scheduled backup is enabled."""
    moved: tuple[StoredFile, ...] = ()
    """What may be data that a repair has moved aside, with the time of that move. It may be empty."""
    skipped: tuple[Skipped, ...] = ()
    former_peers: tuple[tuple[str, str], ...] = ()
    """The name and a peer URL of each member that the raft snapshots or the first log entries name."""


class _Record(NamedTuple):
    """One line `KIND[:DETAIL] FIRST SECOND PATH` of the scripts' output.

    For a file, the two numbers are its time and its size. For the kind `trusted`, they are a user ID and a group
    ID.
    """

    path: str
    first: int
    second: int
    detail: str


_Records = dict[str, list[_Record]]
"""The scripts' lines by their kind. A kind without lines gives an empty list.

    begin, end        the work on a path has begun, and has ended
    file, directory   a candidate; a directory is listed by a path below it that begins with `/snap`
    own, began        the times of the member's present files, and the birth of its WAL directory
    name, many        a path whose name cannot be handled; a place with too many candidates
    job               a backup job is enabled
    moved             data that a repair may have moved aside
    member            a member's JSON, in place of the path
    writer, trusted   the owner and mode of something that controls a path; the IDs that are trusted

`_examine` describes the kinds of content.
"""


def list_copies(host: MemberHost, *, with_temporary_files: bool = False) -> HostListing:
    """Search the usual places. Any user can put a file into `TEMPORARY_DIRECTORIES`, so those need a reason."""
    listed = _run(host, _PLACE_S, "list_copies", *(TEMPORARY_DIRECTORIES if with_temporary_files else ()))
    # When the member's present data began: the birth of its WAL directory, or else its oldest file.
    began_at = float(max((record.first for record in listed["began"]), default=0))
    oldest_at = min((float(record.first) for record in listed["own"]), default=None)
    directories = [replace(db, path=db.path.rpartition("/snap")[0]) for db in _files(listed["directory"])]
    directories = _interleaved(directories)
    files = select_files(_files(listed["file"]), began_at or oldest_at)
    selected = [*directories[:_DIRECTORIES_MAX], *files[:_EXAMINED_MAX]]
    surplus = [*directories[_DIRECTORIES_MAX:], *filter(_is_likely, files[_EXAMINED_MAX:])]

    skipped = [Skipped(path, SkipReason.HUNG) for path in _unfinished(listed)]
    skipped += [Skipped(record.path, SkipReason.NAME) for record in listed["name"]]
    skipped += [Skipped(posixpath.dirname(file.path), SkipReason.TOO_MANY) for file in surplus]
    skipped += [Skipped(record.path, SkipReason.TOO_MANY) for record in listed["many"]]
    # `skipped` so far has the paths that were not selected or could not be listed. Now read the selected ones.
    examined = _examine(host, 2 * _PLACE_S, selected) if selected else HostListing()
    return replace(
        examined,
        has_backup_job=bool(listed["job"]),
        moved=tuple(_files(listed["moved"])),
        skipped=_abridged([*skipped, *examined.skipped]),
        former_peers=_peers(record.path for record in listed["member"]),
    )


def _run(host: MemberHost, deadline_s: int, *command: object) -> _Records:
    """Run a function of the scripts on the host, under a deadline, and return its records by kind."""
    data_dir = host.data_dir.rstrip("/")
    variables = {"data_dir": data_dir, "wal_dir": host.wal_dir or f"{data_dir}/member/wal", "data_user": host.user}
    script = _SCRIPT.call("with_deadline", deadline_s, *command, **variables)
    output = machine_of(host).read(script, timeout_s=deadline_s + _CALL_MARGIN_S)
    records: _Records = defaultdict(list)
    for kind, detail, first, second, path in _RECORD.findall(output):
        is_unusable = kind in ("file", "directory") and "\ufffd" in path  # it is not UTF-8
        records["name" if is_unusable else kind].append(_Record(path, int(first), int(second), detail))
    return records


def _unfinished(records: _Records) -> list[str]:
    """List the places whose search has begun, and has not ended in time."""
    return sorted(
        Counter(record.path for record in records["begin"]) - Counter(record.path for record in records["end"])
    )


def _files(records: Iterable[_Record]) -> list[StoredFile]:
    """Turn records into files, each once and the newest first."""
    files = {record.path: StoredFile(record.path, float(record.first), record.second) for record in records}
    return sorted(files.values(), key=lambda file: (file.written_at, file.path), reverse=True)


def _abridged(skipped: Sequence[Skipped]) -> tuple[Skipped, ...]:
    """Keep only the first few skipped paths for each reason."""
    kept: list[Skipped] = []
    for reason in SkipReason:
        kept += [item for item in dict.fromkeys(skipped) if item.reason is reason][:_SKIPPED_MAX]
    return tuple(kept)


def _peers(texts: Iterable[str]) -> tuple[tuple[str, str], ...]:
    """Extract the name and the first peer URL of each member.

    A text is a member's JSON, or the path and the value of one of its two nodes in the v2 tree.
    """
    names, urls = {}, {}
    for text in texts:
        fields = text.replace("\\", "")
        member = fields.split("/")[3] if fields.startswith('/"/0/members/') else fields
        if name := re.search(r'"name":"([^"]+)"', fields):
            names[member] = name[1]
        if url := re.search(r'"peerURLs":\["(https?://[\w\[][\w.:\]-]*)"', fields):
            urls[member] = url[1]
    return tuple(dict.fromkeys((names[member], url) for member, url in urls.items() if member in names))


# ---- selection


def select_files(files: Sequence[StoredFile], began_at: float | None) -> list[StoredFile]:
    """The files whose content is worth reading, the likeliest first. `files` begins with the newest.

    A job goes on saving an emptied cluster, so the last files before `began_at` and the largest one count too.
    """
    series = defaultdict(list)
    for file in files:
        series[re.sub(r"\d+", "0", file.path)].append(file)
    selected = []
    for in_series in series.values():
        earlier = [file for file in in_series if began_at is not None and file.written_at <= began_at]
        largest = max(in_series, key=lambda file: file.size_bytes)
        selected += list(dict.fromkeys([*in_series[:_PER_SERIES], *earlier[:_PER_SERIES], largest]))
    return sorted(_interleaved(selected), key=lambda file: not _is_likely(file))


def _interleaved(files: Sequence[StoredFile]) -> list[StoredFile]:
    """Alternate between the top-level directories, so that many files in one cannot displace the others."""
    groups = defaultdict(list)
    for file in files:
        groups[file.path.split("/")[1]].append(file)
    return [file for one_of_each in zip_longest(*groups.values()) for file in one_of_each if file is not None]


def _is_likely(file: StoredFile) -> bool:
    """Whether its size or its name suggests a database."""
    has_whole_pages = file.size_bytes > _PAGE_BYTES and file.size_bytes % _PAGE_BYTES in (0, _HASH_BYTES)
    return has_whole_pages or bool(_LIKELY_NAME.search(file.path))


# ---- content and owners


def _examine(host: MemberHost, deadline_s: int, selected: Sequence[StoredFile]) -> HostListing:
    """Read the content and owners of the selected files, and classify them as directories, snapshots or skipped.

    The content of a file is `db`, `packed` (an archive with a database), `opaque` (an archive that the host
    cannot open) or `other`. An *irregular* path is a link or a special file inside a directory.
    """
    arguments: list[object] = []
    for file in selected:
        arguments += [_LIKELY_SCAN_BYTES if _LIKELY_NAME.search(file.path) else _OTHER_SCAN_BYTES, file.path]
    records = _run(host, deadline_s, "examine_all", *arguments)
    contents = {record.path: kind for kind in _CONTENT_KINDS for record in records[kind]}
    finished = {record.path for record in records["end"]}
    irregular = [record.path for record in (*records["irregular"], *records["name"])]
    skipped = [Skipped(path, SkipReason.IRREGULAR) for path in irregular]

    directories, snapshots = [], []
    for found in selected:
        writers = [record.detail for record in records["writer"] if record.path == found.path]
        # `owner` describes an untrusted user who could have written the file, and is empty if there is none.
        owner = _other_writer(writers, records["trusted"])
        file, content = replace(found, is_trusted=not owner, owner=owner), contents.get(found.path)
        if file.path not in finished:
            skipped.append(Skipped(file.path, SkipReason.HUNG))
        elif owner and any(_is_foreign_link(writer, records["trusted"]) for writer in writers):
            skipped.append(Skipped(file.path, SkipReason.IRREGULAR))
        elif content == "directory":
            has_irregular_entry = any(path.startswith(f"{file.path}/") for path in irregular)
            if not has_irregular_entry:
                directories.append(file)
            elif {f"{file.path}/snap", f"{file.path}/snap/db"}.isdisjoint(irregular):  # its db file is still usable
                snapshots.append(replace(file, path=f"{file.path}/snap/db"))
        elif content in ("db", "packed") or (content == "opaque" and _LIKELY_NAME.search(file.path)):
            snapshots.append(replace(file, is_packed=content != "db"))
        elif content and _SNAPSHOT_NAME.search(file.path):
            skipped.append(Skipped(file.path, SkipReason.DAMAGED))
    return HostListing(directories=_ordered(directories), snapshots=_ordered(snapshots), skipped=tuple(skipped))


def _ordered(files: Iterable[StoredFile]) -> tuple[StoredFile, ...]:
    """Sort the trusted files first, and the newest first within each group."""
    return tuple(sorted(files, key=lambda file: (file.is_trusted, file.written_at, file.path), reverse=True))


def _other_writer(writers: Sequence[str], trusted: Sequence[_Record]) -> str:
    """Describe who else can write. Each writer is USER-ID:GROUP-ID:MODE:USER of a file or directory."""
    users, groups = {ids.first for ids in trusted}, {ids.second for ids in trusted}
    open_to_others = ""
    for writer in writers:
        user_id, group_id, hex_mode, name = writer.split(":", 3)
        mode, user = int(hex_mode, 16), user_id if name == "UNKNOWN" else name
        if int(user_id) not in users:
            return user
        is_sticky_directory = stat.S_ISDIR(mode) and mode & stat.S_ISVTX  # others cannot replace its entries
        if stat.S_ISLNK(mode) or is_sticky_directory:
            continue
        if mode & stat.S_IWOTH or (mode & stat.S_IWGRP and int(group_id) not in groups):
            open_to_others = f"{user} ({stat.filemode(mode)})"
    return open_to_others


def _is_foreign_link(writer: str, trusted: Sequence[_Record]) -> bool:
    """Whether this writer is a symbolic link that belongs to an untrusted user."""
    user_id, _, hex_mode, _ = writer.split(":", 3)
    return stat.S_ISLNK(int(hex_mode, 16)) and all(int(user_id) != ids.first for ids in trusted)


# ---- transfers


@contextmanager
def fetched(ssh: str, path: str) -> Iterator[str]:
    """A private copy on this machine of a host's file or directory, until the block ends. Raises OSError too."""
    with scratch_dir(os.environ, "restores") as directory:
        yield _fetch(Machine(ssh, "-"), path, directory, "member")


def fetch_log(ssh: str, wal_dir: str, directory: str) -> None:
    """Copy the segments of a found log into a directory on this machine. Raises OSError too."""
    _fetch(Machine(ssh, "-"), wal_dir, directory, "")


def _fetch(machine: Machine, path: str, directory: str, below: str) -> str:
    """Copy a host's file or directory into the local `directory`, and return the local path.

    The files of a directory go into the subdirectory `below`: `member` for a member's data, whose log is then in `wal`,
    or empty if the directory is the log itself.
    """
    real_path, *sizes = machine.run(_SCRIPT.call("measure_copy", path)).split("\n")
    size_bytes = sum(int(size) for size in sizes if size.isdecimal())
    require_space(directory, size_bytes)
    with stage("progress.fetch", size_bytes) as advance:
        # The script marks a directory with a slash at its end.
        if not real_path.endswith("/"):
            machine.fetch(_SCRIPT.call("pack_copy", real_path), directory, is_trusted=False, advance=advance)
            return os.path.join(directory, posixpath.basename(real_path))
        local, log_subdirectory = os.path.join(directory, below), "wal" if below else ""
        # The log's last segment is transferred separately, so the archive leaves out that file, `omitted`.
        with fetching_last_segment(
            machine, real_path + log_subdirectory, os.path.join(local, log_subdirectory)
        ) as omitted:
            machine.fetch(_SCRIPT.call("pack_copy", real_path, omitted), local, is_trusted=False, advance=advance)
    return local
