"""Files on a member's host: read, replaced atomically, and restored.

A replaced file keeps its owner and mode, and its previous version stays beside it as `PATH.before-STAMP`.
All functions raise Problem.
"""

from __future__ import annotations

import difflib
import hashlib
import os
import re
import shlex
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.machine import Machine

# The marks protect leading and trailing whitespace, which `Machine.run` strips.
_READ: Final = "if [ -e {path} ]; then printf '<' && cat {path} && printf '>'; fi"
# The temporary name starts with a dot, so kubelet and systemd ignore it. `wc` detects a broken connection.
_WRITE: Final = """set -e
path={path}; kept={kept}
if [ -e "$path" ]; then path=$(readlink -f "$path"); else mkdir -p "${{path%/*}}"; fi
new="${{path%/*}}/.${{path##*/}}.balsadm.$$"
trap 'rm -f "$new"' EXIT
rm -f "$new"
if [ -e "$path" ]; then
    if [ ! -e "$kept" ]; then cp -a "$path" "$new"; mv "$new" "$kept"; fi
    cp -a "$path" "$new"
    test -w "$new" || {{ mode=$(stat -c %a "$new"); chmod u+w "$new"; }}
else
    (umask 077; : > "$new"); mode={mode}
fi
cat > "$new"
test "$(wc -c < "$new")" -eq {size}
{append}
if [ -n "${{mode:-}}" ]; then chmod "$mode" "$new"; fi
sync "$new" 2> /dev/null || sync
mv "$new" "$path"
"""
START_MARK: Final = "# balsadm"
"""Ends the lines that each start of a static pod rewrites. They are not part of the text that is read and changed."""
_MARKED_LINE: Final = re.compile(rf"(?m)^ +(?:annotations:|balsad/started: \S+) {START_MARK}\n")
# On Debian, rpm would create a database in the home directory.
_IS_PACKAGED: Final = """for path in {path} "$(readlink -f {path})" {unmerged}; do
    if dpkg -S "$path" || {{ test ! -s /var/lib/dpkg/status && rpm -qf "$path"; }} || apk info -qW "$path"
    then found=yes; fi
done > /dev/null 2>&1
echo "${{found:-}}"
"""


@dataclass(frozen=True, slots=True)
class Hunk:
    """Replaces the lines from `start` up to `end`, counted from 0."""

    start: int
    end: int
    text: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FileChange:
    """A planned change of one text file. It holds only the changed lines, so other secrets stay out of the journal."""

    path: str
    old_sha256: str
    """Empty for a file that does not exist yet."""
    new_sha256: str
    hunks: tuple[Hunk, ...]
    diff: str
    template: str = ""
    """For a new file: the file that it starts as a copy of, with the same owner and mode."""

    @classmethod
    def between(cls, path: str, old: str | None, new: str, *, template: str = "") -> FileChange:
        """`old` is None for a new file, or the text of `template`."""
        before, after = (old or "").splitlines(keepends=True), new.splitlines(keepends=True)
        opcodes = difflib.SequenceMatcher(None, before, after, autojunk=False).get_opcodes()
        hunks = tuple(Hunk(i, j, "".join(after[k:m])) for tag, i, j, k, m in opcodes if tag != "equal")
        source = template or ("/dev/null" if old is None else path)
        diff = difflib.unified_diff((old or "").splitlines(), new.splitlines(), source, path, n=0, lineterm="")
        return cls(
            path=path,
            old_sha256="" if template else _digest(old),
            new_sha256=_digest(new),
            hunks=hunks,
            diff="\n".join(diff),
            template=template,
        )

    @property
    def reverse_diff(self) -> str:
        """The diff of undoing this change."""
        source, target, *lines = self.diff.splitlines()
        hunks = []
        for hunk in re.split(r"(?m)^(?=@@ )", "\n".join(lines))[1:]:
            header, *rows = hunk.splitlines()
            hunks.append(re.sub(r"-(\S+) \+(\S+)", r"-\2 +\1", header, count=1))
            hunks += [new + row[1:] for old, new in ("+-", "-+") for row in rows if row.startswith(old)]
        return "\n".join([f"--- {target[4:]}", f"+++ {source[4:]}", *hunks])

    def patched(self, old: str) -> str:
        lines = old.splitlines(keepends=True)
        for hunk in reversed(self.hunks):
            lines[hunk.start : hunk.end] = [hunk.text]
        return "".join(lines)


def _digest(text: str | None) -> str:
    return "" if text is None else hashlib.sha256(text.encode()).hexdigest()


def read_file(machine: Machine, path: str) -> str | None:
    """The text of a file; None if it does not exist. Never use this for a private key."""
    marked = machine.run(_READ.format(path=shlex.quote(path)))
    return without_start_mark(marked[1:-1]) if marked else None


def without_start_mark(text: str) -> str:
    return _MARKED_LINE.sub("", text)


def is_packaged(machine: Machine, path: str) -> bool:
    """Whether a package update or a generator would overwrite the file. Packages preserve changes in /etc."""
    if path.startswith(("/etc/", "/run/systemd/")):
        return path.startswith("/run/")
    unmerged = path.removeprefix("/usr") if path.startswith("/usr/lib/") else path
    return bool(machine.run(_IS_PACKAGED.format(path=shlex.quote(path), unmerged=shlex.quote(unmerged))))


def kept_path(path: str, stamp: str) -> str:
    """Where the previous version of a file is kept."""
    return f"{path}.before-{stamp}"


def run_with_input(machine: Machine, command: str, data: bytes) -> str:
    with tempfile.NamedTemporaryFile() as file:
        file.write(data)
        file.flush()
        return machine.run(command, send=file.name)


def write_file(
    machine: Machine, path: str, text: str, stamp: str, *, mode: int = 0o644, kept: str = "", retain: str = ""
) -> None:
    """Create or replace a file. `mode` applies to a new file.

    `retain` is a sed script. What it prints of the old file is appended on the host, without being transferred.
    """
    data = text.encode()
    script = _WRITE.format(
        path=shlex.quote(path),
        kept=shlex.quote(kept or kept_path(path, stamp)),
        mode=f"{mode:o}",
        size=len(data),
        append=f'sed {shlex.quote(retain)} "$path" >> "$new"' if retain else "",
    )
    run_with_input(machine, "mode=\n" + script, data)


def apply_change(machine: Machine, change: FileChange, stamp: str, *, at: str = "", kept: str = "") -> None:
    """Apply a change unless it is applied already. `at`: where the file is at the moment, if it was moved."""
    path = at or change.path
    current = read_file(machine, path)
    if _digest(current) == change.new_sha256:
        return
    source = read_file(machine, change.template) if change.template and current is None else current
    new = change.patched(source or "")
    if _digest(current) != change.old_sha256 or _digest(new) != change.new_sha256 or "\ufffd" in new:
        raise Problem("file-changed", code=REFUSED, host=machine.place, path=change.path)
    if change.template:
        staged = f"{path}.new-{stamp}"
        machine.run(f"mkdir -p {shlex.quote(os.path.dirname(path))} && cp -pL {shlex.join([change.template, staged])}")
        write_file(machine, staged, new, stamp, kept=staged)
        machine.run(f"mv {shlex.join([staged, path])}")
    else:
        write_file(machine, path, new, stamp, kept=kept)


def is_reversible(machine: Machine, change: FileChange, kept: str, current: Mapping[str, str]) -> bool:
    """Whether `undo_change` would succeed. `current` has the text of the member's files by path."""
    digest = _digest(current.get(change.path))
    if digest != change.new_sha256:
        return digest == change.old_sha256
    return not change.old_sha256 or _digest(read_file(machine, kept)) == change.old_sha256


def undo_change(machine: Machine, change: FileChange, stamp: str, *, at: str = "", kept: str = "") -> None:
    """Put the previous version back, or remove a file that the change created."""
    path = at or change.path
    current = _digest(read_file(machine, path))
    if current == change.old_sha256:
        return
    if current != change.new_sha256:
        raise Problem("file-changed", code=REFUSED, host=machine.place, path=change.path)
    if not change.old_sha256:
        machine.run(f"rm {shlex.quote(path)}")
        return
    kept = kept or kept_path(path, stamp)
    old = read_file(machine, kept)
    if old is None or _digest(old) != change.old_sha256:
        raise Problem("file-changed", code=REFUSED, host=machine.place, path=kept)
    write_file(machine, path, old, stamp, kept=kept)


def require_content(machine: Machine, change: FileChange, *, is_applied: bool) -> None:
    """Require that the file is as after the change, or as before it."""
    if _digest(read_file(machine, change.path)) != (change.new_sha256 if is_applied else change.old_sha256):
        raise Problem("file-changed", host=machine.place, path=change.path)
