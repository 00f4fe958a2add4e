"""What `--to` names: a version, a release on this machine, or an image. All functions raise Problem."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.hosts.model.release import Release, release_of_image, series_name, series_of
from balsad.balsadm.hosts.programs import release_of_program, unpack_archive
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.engine.work_files import require_whole_archive
from balsad.balsadm.operations.membership import program
from balsad.server.config.versions import LEVELS

_VERSION: Final = re.compile(r"v?(\d+\.\d+(?:\.\d+)?)")


def named_release(text: str) -> Release | None:
    """The release for a version number or the word `balsad`, which only a check accepts."""
    if os.path.exists(text):
        return None
    if text == "balsad":
        return Release(version="", balsad="-")
    match = _VERSION.fullmatch(text)
    return None if match is None else Release(version=match[1])


def load_release(text: str, journal: Journal) -> Release:
    """The release of a path or an image. A program is packed into the journal's directory."""
    if not os.path.exists(text):
        release = release_of_image(text)
        if release is None:
            raise Problem("upgrade-target", code=USAGE, target=text)
        return release
    program.pack_release(os.path.abspath(text), journal)
    with unpacked_program(journal) as path:
        release = release_of_program(Machine("", "-"), path)
    if release is None:
        raise Problem("upgrade-does-not-run", code=REFUSED, path=text)
    return release


def with_level(release: Release, level: str, current_series: tuple[int, ...]) -> Release:
    """Give balsad its level: the requested one, or else the cluster's."""
    if level and (level not in LEVELS or not release.balsad):
        raise Problem("upgrade-level", code=USAGE, known=", ".join(LEVELS))
    if not release.balsad:
        return release
    lowest = series_of(next(iter(LEVELS)))
    return replace(release, version=level or series_name(max(current_series, lowest)))


@contextmanager
def unpacked_program(journal: Journal) -> Iterator[str]:
    """The path of the packed program on this machine, for the duration of the block."""
    with tempfile.TemporaryDirectory(prefix="program-", dir=journal.directory) as directory:
        unpack_archive(Machine("", "-"), require_whole_archive(journal.path(program.ARCHIVE)), directory)
        yield os.path.join(os.path.abspath(directory), "etcd")
