"""Files on a member's host: read, replaced atomically, and restored.

A replaced file keeps its owner and mode, and its previous version stays beside it as `PATH.before-STAMP`.
A `stamp` is the ID of the operation. A `FileChange` is a planned edit with the digests of the text before and after it;
the digest of a missing file is empty. All functions raise Problem.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.model.file_change import FileChange, text_digest
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = load_script(__name__, "persist.sh") + load_script(__name__, "files.sh")
_SYNC_S: Final = 600
"""A sync can wait for other files on the same disk."""
START_MARK: Final = "# balsadm"
"""Ends the lines that each start of a static pod rewrites. They are not part of the text that is read and changed."""
_MARKED_LINE: Final = re.compile(rf"(?m)^ +(?:annotations:|balsad/started: \S+) {START_MARK}\n")
_LIFTED_PROBE: Final = re.compile(rf"(?m)^( +failureThreshold: )\d+ {START_MARK}, was (\d+)$")
"""A probe's threshold that was raised for a slow start, with its original value."""


def read_file(machine: Machine, path: str) -> str | None:
    """The text of a file; None if it does not exist. Never use this to copy a private key to a disk."""
    marked = machine.read(_SCRIPT.call("read_file", path), is_live=True)
    return without_start_mark(marked[1:-1]) if marked else None  # the script encloses the text in < and >


def without_start_mark(text: str) -> str:
    """Return a manifest as it was before balsadm marked it for a start. Any other text is unchanged."""
    return _LIFTED_PROBE.sub(r"\1\2", _MARKED_LINE.sub("", text))


def is_packaged(machine: Machine, path: str) -> bool:
    """Whether a package update or a generator would overwrite the file. Packages preserve changes in /etc."""
    if path.startswith(("/etc/", "/run/systemd/")):
        return path.startswith("/run/")
    # Where /lib is a link to /usr/lib, the package database may list the file under either path.
    unmerged = path.removeprefix("/usr") if path.startswith("/usr/lib/") else path
    return bool(machine.read(_SCRIPT.call("is_packaged", path, unmerged)))


def kept_path(path: str, stamp: str) -> str:
    """Where the previous version of a file is kept."""
    return f"{path}.before-{stamp}"


def exists(machine: Machine, path: str) -> bool:
    return bool(machine.read(_SCRIPT.call("check", "-e", path)))


@dataclass(frozen=True, slots=True)
class HostClock:
    """A reading of a host's clock. `now` is its Unix time."""

    now: float
    zone: str
    """Its offset from UTC, such as +0800."""
    changed_at: float | None = None
    """When a file was last changed, by that clock; None if there is no such file."""

    @classmethod
    def of_this_machine(cls) -> HostClock:
        return cls(time.time(), "Z")


def read_clock(machine: Machine, path: str) -> HostClock:
    """Read a host's time, and that of the last change of one of its files."""
    now, zone, *changed = machine.read(_SCRIPT.call("read_clock", path), is_live=True).split()
    return HostClock(float(now), zone, float(changed[0]) if changed else None)


def existing_files(machine: Machine, paths: Sequence[str]) -> list[str]:
    return machine.read(_SCRIPT.call("existing_files", *paths)).splitlines()


def are_missing(machine: Machine, paths: Sequence[str]) -> bool:
    """Whether none of these paths exists. False also if one cannot be examined."""
    return machine.read(_SCRIPT.call("count_missing", *paths)) == str(len(paths))


def file_size(machine: Machine, path: str) -> int:
    """Return the size in bytes; 0 for a file that is missing or cannot be looked up.

    `read_error` distinguishes them.
    """
    return int(machine.read(_SCRIPT.call("file_size", path), is_live=True))


class FileHead(NamedTuple):
    size_bytes: int
    """0 for a file that is missing or cannot be looked up."""
    status: bytes
    """Its size, inode and time of the last change."""
    data: bytes
    error: str | None = None
    """Why a file without a size cannot be read, as by `read_error`."""


def read_head(machine: Machine, path: str, block_bytes: int, count: int) -> FileHead:
    """Look a file up, and read its first blocks."""
    status, _, data = machine.read_bytes(_SCRIPT.call("read_head", path, block_bytes, count)).partition(b"\n")
    if size_bytes := int(status.split()[0]):
        return FileHead(size_bytes, status, data)
    return FileHead(0, status, b"", _parse_read_error(data.decode(errors="replace")))


def read_blocks(machine: Machine, path: str, block_bytes: int, first: int, count: int) -> bytes:
    """Read `count` blocks from block `first` on. Returns fewer at the end of the file, and after an error."""
    return machine.read_bytes(_SCRIPT.call("read_blocks", path, block_bytes, first, count))


def read_error(machine: Machine, path: str, block_bytes: int, first: int, count: int) -> str | None:
    """Return why these blocks cannot be read; None if they can, or the file does not exist."""
    return _parse_read_error(machine.read(_SCRIPT.call("read_error", path, block_bytes, first, count), is_live=True))


def _parse_read_error(output: str) -> str | None:
    lines = output.strip().splitlines()
    return lines[0].removeprefix("dd: ") if lines else None


def is_log_readable(machine: Machine, wal_dir: str) -> bool:
    """Whether a WAL has segments, and the host can read all their bytes. Their content is not checked."""
    return bool(machine.run(_SCRIPT.call("is_log_readable", wal_dir)))


def denied_data_path(machine: Machine, data_dir: str, wal_dir: str) -> str | None:
    """Find a file or directory whose permissions keep balsadm from reading a member's db file or WAL."""
    return machine.read(_SCRIPT.call("denied_data_path", data_dir, wal_dir)) or None


def file_access(machine: Machine, path: str) -> tuple[int, int, int]:
    """The mode, user ID and group ID."""
    mode, user, group = machine.read(_SCRIPT.call("stat", "-L", "-c", "%a %u %g", path)).split()
    return int(mode, 8), int(user), int(group)


def set_owner(machine: Machine, path: str, user: str, *, group_of: str) -> None:
    """Give a file to `user`, with the primary group of the user `group_of`."""
    machine.run(_SCRIPT.call("set_owner", path, user, group_of))


def is_directory(machine: Machine, path: str) -> bool:
    return bool(machine.read(_SCRIPT.call("check", "-d", path)))


def has_content(machine: Machine, path: str) -> bool:
    return bool(machine.read(_SCRIPT.call("check", "-s", path)))


def is_same_file(machine: Machine, path: str, other: str) -> bool:
    return path == other or bool(machine.read(_SCRIPT.call("check", path, "-ef", other)))


def put_file(machine: Machine, path: str, text: str, stamp: str, *, mode: int = 0o644) -> None:
    """Write a file unless it has this text already."""
    if read_file(machine, path) != text:
        write_file(machine, path, text, stamp, mode=mode)


def write_file(
    machine: Machine, path: str, text: str, stamp: str, *, mode: int = 0o644, kept: str = "", retain: str = ""
) -> None:
    """Create or replace a file. `mode` applies to a new file.

    `retain` is a sed script. What it prints of the old file is appended on the host, without being transferred.

    `kept` is the path for the previous version, if that is not the usual `kept_path`.
    """
    data = text.encode()
    script = _SCRIPT.call("write_file", path, kept or kept_path(path, stamp), f"{mode:o}", len(data), retain)
    machine.run(script, send=data, timeout_s=_SYNC_S)


def remove_file(machine: Machine, path: str) -> None:
    machine.run(_SCRIPT.call("remove_durably", "-f", path))


def apply_change(machine: Machine, change: FileChange, stamp: str, *, at: str = "", kept: str = "") -> None:
    """Apply a change unless it is applied already. `at`: where the file is at the moment, if it was moved."""
    path = at or change.path
    current = read_file(machine, path)
    if text_digest(current) == change.new_sha256:
        return
    source = read_file(machine, change.template) if change.template and current is None else current
    new = change.patched(source or "")
    is_as_planned = text_digest(current) == change.old_sha256 and text_digest(new) == change.new_sha256
    has_invalid_utf8 = "\ufffd" in new  # writing it back would change those bytes
    if not is_as_planned or has_invalid_utf8:
        raise Problem("file-changed", code=REFUSED, host=machine.place, path=change.path)
    if change.template:  # the file is a patched copy of another one, and gets its name only once it is complete
        staged = f"{path}.new-{stamp}"
        machine.run(_SCRIPT.call("copy_file", change.template, staged))
        write_file(machine, staged, new, stamp, kept=staged)
        machine.run(_SCRIPT.call("rename_durably", staged, path))
    else:
        write_file(machine, path, new, stamp, kept=kept)


def is_reversible(machine: Machine, change: FileChange, kept: str, current: Mapping[str, str]) -> bool:
    """Whether `undo_change` would succeed. `current` has the text of the member's files by path."""
    digest = text_digest(current.get(change.path))
    if digest != change.new_sha256:
        return digest == change.old_sha256
    return not change.old_sha256 or text_digest(read_file(machine, kept)) == change.old_sha256


def undo_change(machine: Machine, change: FileChange, stamp: str, *, at: str = "", kept: str = "") -> None:
    """Put the previous version back, or remove a file that the change created."""
    path = at or change.path
    current = text_digest(read_file(machine, path))
    if current == change.old_sha256:
        return
    if current != change.new_sha256:
        raise Problem("file-changed", code=REFUSED, host=machine.place, path=change.path)
    if not change.old_sha256:
        remove_file(machine, path)
        return
    kept = kept or kept_path(path, stamp)
    old = read_file(machine, kept)
    if old is None or text_digest(old) != change.old_sha256:
        raise Problem("file-changed", code=REFUSED, host=machine.place, path=kept)
    write_file(machine, path, old, stamp, kept=kept)


def require_content(machine: Machine, change: FileChange, *, is_applied: bool) -> None:
    """Require that the file is as after the change, or as before it."""
    if text_digest(read_file(machine, change.path)) != (change.new_sha256 if is_applied else change.old_sha256):
        raise Problem("file-changed", host=machine.place, path=change.path)
