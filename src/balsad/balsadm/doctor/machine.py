"""Facts about this machine: crontabs, data that was moved aside, the disk of the backups. Only files are read."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Final

from balsad.balsadm.survey.readings.cluster import CronLine, MachineFacts, OldDataDir

_TABLES: Final = ("etc/crontab", "etc/cron.d/*", "var/spool/cron/*", "var/spool/cron/crontabs/*")
_STAMP: Final = re.compile(r"(\d{8})[-T]?\d{0,6}Z?$")


def inspect_machine(root: str, flags: Mapping[str, str], data_dir: str, backup_dir: str) -> MachineFacts:
    """`root` is where the file system begins; `flags` and `data_dir` are those of this machine's member, or empty."""
    return MachineFacts(
        flags=flags,
        cron=tuple(_cron(root)),
        old_data_dirs=tuple(_old_data_dirs(data_dir)) if data_dir else (),
        shares_disk=_is_one_disk(data_dir, backup_dir),
    )


def _cron(root: str) -> Iterator[CronLine]:
    """The lines that run a command. Unreadable files are skipped."""
    for pattern in _TABLES:
        for path in sorted(Path(root).glob(pattern)):
            try:
                lines = path.read_text(errors="replace").splitlines() if path.is_file() else []
            except OSError:
                continue
            for line in lines:
                if line.strip() and not line.lstrip().startswith("#"):
                    yield CronLine(path=str(path), text=line)


def _old_data_dirs(data_dir: str) -> Iterator[OldDataDir]:
    """Old data beside the data dir (`data.20261218-1512`, `data.old`) and in it (`member.20261218-1512`)."""
    directory = Path(data_dir)
    try:
        siblings = [path for path in sorted(directory.parent.glob(f"{directory.name}.*")) if (path / "member").is_dir()]
        for path in [*siblings, *sorted(directory.glob("member.*"))]:
            if path.is_dir():
                yield OldDataDir(path=str(path), changed=_moved(path))
    except OSError:
        return


def _moved(path: Path) -> float:
    """The time in its name, else when it was renamed."""
    stamp = _STAMP.search(path.name)
    if stamp:
        try:
            return datetime.strptime(stamp[1], "%Y%m%d").timestamp()
        except ValueError:
            pass
    return path.stat().st_ctime


def _is_one_disk(data_dir: str, backup_dir: str) -> bool:
    try:
        return bool(data_dir and backup_dir) and os.stat(data_dir).st_dev == os.stat(backup_dir).st_dev
    except OSError:
        return False
