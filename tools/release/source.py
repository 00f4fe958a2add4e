"""The source that a release is built from: a clean copy, its version, its commit and its time."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[2]
SOURCE_PATHS: Final = ("src", "tools", "packaging", "docs", "setup.py", "pyproject.toml", "MANIFEST.in")
DOCUMENTS: Final = ("README.md", "README.zh.md", "LICENSE", "CHANGELOG.md", "requirements-dev.txt")


class CannotBuildError(Exception):
    """The release cannot be built; the message gives the reason in one sentence."""


@dataclass(frozen=True, slots=True)
class Source:
    version: str
    commit: str
    """Short hash, with `+` if there are uncommitted changes; empty outside a git checkout."""
    epoch: int
    """The Unix timestamp of all files in the release: SOURCE_DATE_EPOCH, or else the commit's time."""


def read() -> Source:
    """Describe the checkout. All artifacts take their version from `balsad.__version__`."""
    text = (ROOT / "src" / "balsad" / "__init__.py").read_text(encoding="utf-8")
    match = re.search(r'^__version__ = "(.+)"$', text, re.MULTILINE)
    assert match, "src/balsad/__init__.py has no __version__"
    commit = _git("rev-parse", "--short=10", "HEAD")
    if commit and _git("status", "--porcelain", "--untracked-files=no"):
        commit += "+"
    epoch = os.environ.get("SOURCE_DATE_EPOCH") or _git("log", "-1", "--format=%ct") or "1577836800"
    return Source(match[1], commit, int(epoch))


def _git(*arguments: str) -> str:
    try:
        result = subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return ""
    return result.stdout.strip() if result.returncode == 0 else ""


def files() -> list[Path]:
    """The source files, relative to the root: those tracked by git or, without git, all except build output."""
    tracked = _git("ls-files", "-z", "--", *SOURCE_PATHS, *DOCUMENTS)
    if tracked:
        return sorted(path for path in map(Path, tracked.split("\0")) if (ROOT / path).is_file())
    candidates = [ROOT / name for name in DOCUMENTS]
    candidates += [path for name in SOURCE_PATHS for path in [ROOT / name, *(ROOT / name).rglob("*")]]
    build_output = ("__pycache__", ".egg-info", ".so")
    return sorted(
        path.relative_to(ROOT)
        for path in candidates
        if path.is_file() and not any(part.endswith(build_output) for part in path.parts)
    )


def copy_to(target: Path) -> None:
    """Make `target` a copy of the source. Unchanged files keep their timestamps, so builds there are incremental."""
    source_files = files()
    for path in sorted(target.rglob("*"), reverse=True):
        relative = path.relative_to(target)
        if relative.parts[0] in (*SOURCE_PATHS, *DOCUMENTS) and path.is_file() and relative not in source_files:
            path.unlink()
    for path in source_files:
        copy, original = target / path, ROOT / path
        if not copy.is_file() or copy.read_bytes() != original.read_bytes():
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(original, copy)
        copy.chmod(0o755 if os.access(original, os.X_OK) else 0o644)


def digest(*patterns: str) -> str:
    """A hash of the source files below these paths."""
    sha256 = hashlib.sha256()
    for path in files():
        if str(path).startswith(patterns):
            sha256.update(f"{path}\0".encode() + (ROOT / path).read_bytes())
    return sha256.hexdigest()[:16]
