"""Data dirs recorded from members of each release line, and from an earlier balsad, for machines without them.

    python -m tests.compatibility.data_dirs [COMMAND OF AN EARLIER BALSAD]     records them all again

Each archive holds the files without the zeros at their ends, which a log has by the megabyte; `facts.json` says what
the member that wrote them told of itself at last.
"""

from __future__ import annotations

import io
import json
import os
import tarfile
from dataclasses import dataclass
from pathlib import Path
from typing import Final

HERE: Final = Path(__file__).parent
FACTS: Final = HERE / "facts.json"
_SIZE: Final = "balsad.size"


@dataclass(frozen=True, slots=True)
class Recorded:
    """What a data dir holds: the hash of its keys at `revision`, and how its member ended."""

    name: str
    level: str
    hash: int
    revision: int
    compact_revision: int
    keys: int
    was_killed: bool
    has_v2_keys: bool


def recorded() -> list[Recorded]:
    return [Recorded(**facts) for facts in json.loads(FACTS.read_text())]


def pack(directory: Path, name: str) -> None:
    """Keep the data dir in `directory` under this name."""
    with tarfile.open(HERE / f"{name}.tar.xz", "w:xz", format=tarfile.PAX_FORMAT) as archive:
        for path in sorted(path for path in directory.rglob("*") if path.is_file()):
            data = path.read_bytes()
            held = data.rstrip(b"\0")
            entry = tarfile.TarInfo(str(path.relative_to(directory)))
            entry.size = len(held)
            entry.pax_headers = {_SIZE: str(len(data))}
            archive.addfile(entry, io.BytesIO(held))


def unpack(name: str, directory: Path) -> Path:
    """The data dir of this name as it was, in a directory that is not there yet."""
    with tarfile.open(HERE / f"{name}.tar.xz") as archive:
        for entry in archive:
            path = directory / entry.name
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            file = archive.extractfile(entry)
            assert file is not None
            path.write_bytes(file.read())
            path.chmod(0o600)
            os.truncate(path, int(entry.pax_headers[_SIZE]))
    return directory
