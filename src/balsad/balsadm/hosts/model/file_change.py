"""`FileChange`: a planned change of a text file on a host."""

from __future__ import annotations

import difflib
import hashlib
import re
from dataclasses import dataclass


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
        """Describe the change from `old` to `new`.

        For a new file, `old` is None, or else the text of its `template`.
        """
        before, after = (old or "").splitlines(keepends=True), new.splitlines(keepends=True)
        opcodes = difflib.SequenceMatcher(None, before, after, autojunk=False).get_opcodes()
        hunks = tuple(
            Hunk(start, end, "".join(after[new_start:new_end]))
            for tag, start, end, new_start, new_end in opcodes
            if tag != "equal"
        )
        source = template or ("/dev/null" if old is None else path)
        diff = difflib.unified_diff((old or "").splitlines(), new.splitlines(), source, path, n=0, lineterm="")
        return cls(
            path=path,
            old_sha256="" if template else text_digest(old),
            new_sha256=text_digest(new),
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
            hunks += [f"-{row[1:]}" for row in rows if row.startswith("+")]
            hunks += [f"+{row[1:]}" for row in rows if row.startswith("-")]
        return "\n".join([f"--- {target.removeprefix('+++ ')}", f"+++ {source.removeprefix('--- ')}", *hunks])

    def patched(self, old: str) -> str:
        lines = old.splitlines(keepends=True)
        for hunk in reversed(self.hunks):
            lines[hunk.start : hunk.end] = [hunk.text]
        return "".join(lines)


def text_digest(text: str | None) -> str:
    return "" if text is None else hashlib.sha256(text.encode()).hexdigest()
