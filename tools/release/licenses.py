"""The unmodified licence texts of everything that the archive contains."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from .components import Package
from .source import ROOT, CannotBuildError

FALLBACK_TEXTS: Final = ROOT / "packaging" / "archive" / "licenses"
"""Licence texts for packages that ship none, by package name."""


def collect(packages: Iterable[Package], target: Path) -> None:
    """Copy the texts to `target`, a directory for each package, and list the packages. Raises: CannotBuildError."""
    rows = [_copy(item.name, item.version, item.licence, list(item.licence_files), target) for item in packages]
    table = [("Package", "Version", "Licence"), ("---",) * 3, *sorted(rows)]
    lines = "".join(f"| {' | '.join(row)} |\n" for row in table)
    (target / "README.md").write_text(f"# What the archive contains\n\n{lines}")


def _copy(name: str, version: str, licence: str, texts: list[Path], target: Path) -> tuple[str, str, str]:
    own_text = FALLBACK_TEXTS / f"{name}.txt"
    texts = sorted({path for path in texts if path.is_file()}) or ([own_text] if own_text.exists() else [])
    if not texts:
        raise CannotBuildError(
            f"{name} {version} ({licence}) includes no licence text: add {own_text.relative_to(ROOT)}"
        )
    directory = target / name
    directory.mkdir(parents=True, exist_ok=True)
    for path in texts:
        copied = directory / (path.name if not (directory / path.name).exists() else f"{path.parent.name}-{path.name}")
        shutil.copyfile(path, copied)
    return name, version, licence
