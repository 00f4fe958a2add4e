"""Facts about this machine: crontabs, data that was moved aside, the disk of the backups. Only files are read."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Final

from balsad.balsadm.survey.readings.cluster import CronLine, MachineFacts, OldDataDir
from balsad.base.small_files import read_small_file

_CRONTABS: Final = ("etc/crontab", "etc/cron.d/*", "var/spool/cron/*", "var/spool/cron/crontabs/*")
_STAMP: Final = re.compile(r"(\d{8})[-T]?\d{0,6}Z?$")
"""A date and an optional time at the end of a directory's name, as in `data.20261218-1512`."""


def inspect_machine(root: str, flags: Mapping[str, str], data_dir: str, backup_dir: str) -> MachineFacts:
    """Read this machine's files below `root`. `flags` and `data_dir` are those of its member, or empty."""
    return MachineFacts(
        flags=flags,
        cron=tuple(_cron_lines(root)),
        old_data_dirs=tuple(_old_data_dirs(data_dir)) if data_dir else (),
        shares_disk=_is_one_disk(data_dir, backup_dir),
    )


def _cron_lines(root: str) -> Iterator[CronLine]:
    """Yield the crontabs' lines, except comments. Other users' crontabs may be unreadable, and are skipped."""
    for pattern in _CRONTABS:
        for path in sorted(Path(root).glob(pattern)):
            try:
                lines = read_small_file(path).decode(errors="replace").splitlines() if path.is_file() else []
            except OSError:
                continue
            for line in lines:
                if line.strip() and not line.lstrip().startswith("#"):
                    yield CronLine(path=str(path), text=line)


def _old_data_dirs(data_dir: str) -> Iterator[OldDataDir]:
    """Find old data beside the data dir (`data.20261218-1512`, `data.old`) and in it (`member.20261218-1512`)."""
    directory = Path(data_dir)
    try:
        siblings = [path for path in sorted(directory.parent.glob(f"{directory.name}.*")) if (path / "member").is_dir()]
        for path in [*siblings, *sorted(directory.glob("member.*"))]:
            if path.is_dir():
                yield OldDataDir(path=str(path), moved_at=_moved_at(path))
    except OSError:
        return


def _moved_at(path: Path) -> float:
    """Return when a directory was moved aside: the date in its name, or else its change time."""
    stamp = _STAMP.search(path.name)
    if stamp:
        try:
            return datetime.strptime(stamp[1], "%Y%m%d").timestamp()
        except ValueError:
            pass
    return path.stat().st_ctime


def _is_one_disk(data_dir: str, backup_dir: str) -> bool:
    """Whether both directories are seen to be on one file system."""
    try:
        return bool(data_dir and backup_dir) and os.stat(data_dir).st_dev == os.stat(backup_dir).st_dev
    except OSError:
        return False
