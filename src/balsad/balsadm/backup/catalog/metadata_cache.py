"""A cache of a target's small JSON files, so that reading the catalog does not take a request for each backup.

    cache/00000012.json.gz     {"format": 1, "files": {NAME: [ETAG, TEXT]}}

An entry is used only while the listing shows the same ETag, so the cache cannot hide a missing or altered file. It may
be deleted at any time. Only object stores have ETags; other targets are always read directly.
"""

from __future__ import annotations

import gzip
import json
import re
import zlib
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from balsad.balsadm.backup.targets import Item, Target, read_record
from balsad.balsadm.base.problem import Problem
from balsad.base.small_files import parse_json

_FORMAT: Final = 1
_NAME: Final = re.compile(r"cache/(\d{8})\.json\.gz", re.ASCII)
_FILES_MIN: Final = 5
"""Fewer files are not worth a cache."""
_UNCACHED_MAX: Final = 2
_ENCODING: Final = "latin-1"
"""It preserves the bytes of a damaged file."""


class MetadataCache:
    """Threads may share it: each dictionary is replaced or extended in one step."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._listed: dict[str, str] = {}
        """The ETag of each file in the last listing."""
        self._files: dict[tuple[str, str], bytes] = {}
        """By name and ETag."""
        self._saved: set[tuple[str, str]] = set()
        """The keys of `_files` that the stored cache has."""
        self._names: list[str] = []
        """The cache files in the target, oldest first."""

    def refresh(self, items: Sequence[Item], *, is_partial: bool = False) -> None:
        """Take in a listing of the target, or its first part. Raises Problem."""
        names = [item.name for item in items if _NAME.fullmatch(item.name)]
        files = self._files.copy()
        if names[-1:] != self._names[-1:]:  # the target has another newest cache file
            saved = _decode(self._target.get(names[-1]) or b"") if names else {}
            files, self._saved = saved | files, set(saved)
        self._names = names
        self._listed = {item.name: item.etag for item in items if item.etag}
        if not is_partial:  # forget the files that are gone or have changed
            files = {(name, etag): data for (name, etag), data in files.items() if self._listed.get(name) == etag}
        self._files = files

    def get(self, name: str) -> bytes | None:
        """A file as of the last listing; empty, like a damaged one, if it exceeds the limit. Raises Problem."""
        etag = self._listed.get(name, "")
        data = self._files.get((name, etag))
        if data is None:
            data = read_record(self._target, name)
            if etag and data is not None:
                self._files[name, etag] = data
        return data

    def save(self) -> None:
        """Replace the stored cache if it lacks more than a few files."""
        files, old = self._files.copy(), self._names
        if len(files) < _FILES_MIN or len(files.keys() - self._saved) <= _UNCACHED_MAX:
            return
        number = max((int(match[1]) for match in map(_NAME.fullmatch, old) if match), default=0) + 1
        rows = {name: (etag, data.decode(_ENCODING)) for (name, etag), data in files.items()}
        data = gzip.compress(json.dumps({"format": _FORMAT, "files": rows}).encode(), compresslevel=3)
        with suppress(Problem):  # A read-only or full target works without a cache.
            if self._target.put_new(f"cache/{number:08}.json.gz", data):
                self._target.delete(old)


def _decode(data: bytes) -> dict[tuple[str, str], bytes]:
    """Nothing if the cache is damaged or has another format."""
    with suppress(OSError, EOFError, zlib.error, ValueError, KeyError, TypeError, AttributeError):
        fields = parse_json(gzip.decompress(data))
        if fields["format"] == _FORMAT:
            return {(name, etag): text.encode(_ENCODING) for name, (etag, text) in fields["files"].items()}
    return {}
