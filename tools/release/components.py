"""The packages that an archive contains, for its licence texts and its bill of materials."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from email.message import Message
from email.parser import HeaderParser
from pathlib import Path
from typing import Any, Final

_GCC: Final = "GPL-3.0-only WITH GCC-exception-3.1"


@dataclass(frozen=True, slots=True)
class Package:
    registry: str
    """The type of its package URL."""
    name: str
    version: str
    licence: str
    licence_files: tuple[Path, ...] = ()
    sboms: tuple[Path, ...] = ()


def find(python: Path, home: Path) -> list[Package]:
    """The packages in `home`, which was made from the conda environment `python`."""
    return [*_conda_packages(python, home), *map(_wheel, sorted(home.glob("lib/*/site-packages/*.dist-info")))]


def _conda_packages(python: Path, home: Path) -> Iterator[Package]:
    installed = [json.loads(path.read_text()) for path in sorted((python / "conda-meta").glob("*.json"))]
    for metadata in installed:
        if not any((home / name).is_file() for name in metadata["files"] if "site-packages" not in name):
            continue
        texts = _conda_licence_files(metadata)
        if metadata["license"] == _GCC:  # its packages leave the licence out
            texts = _conda_licence_files(next(other for other in installed if other["license"] == "GPL-3.0-only"))
            texts += python.glob("share/licenses/gcc-libs/RUNTIME*EXCEPTION")
        yield Package("conda", metadata["name"], metadata["version"], metadata["license"], tuple(texts))


def _conda_licence_files(metadata: dict[str, Any]) -> list[Path]:
    return list(Path(metadata["extracted_package_dir"], "info", "licenses").rglob("*"))


def _wheel(dist_info: Path) -> Package:
    metadata = HeaderParser().parsestr((dist_info / "METADATA").read_text(encoding="utf-8"))
    texts = [path for path in dist_info.rglob("*") if re.match("(?i)licen[cs]e|copying|notice", path.name)]
    texts += [path for directory in texts if directory.is_dir() for path in directory.rglob("*")]
    registry = "generic" if metadata["Name"] == "balsad" else "pypi"  # balsad is not published
    sboms = tuple(dist_info.glob("sboms/*.json"))
    return Package(registry, metadata["Name"], metadata["Version"], _licence(metadata), tuple(texts), sboms)


def _licence(metadata: Message) -> str:
    """The short name of a licence, which packages write into one of three fields."""
    classifiers = [value for value in metadata.get_all("Classifier", []) if value.startswith("License ::")]
    name = metadata["License-Expression"] or "".join(classifiers[:1]).rpartition(":: ")[2] or metadata["License"]
    return str(name).splitlines()[0] if name else "see its text"
