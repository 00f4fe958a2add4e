"""The unmodified licence texts of everything that the archive contains."""

from __future__ import annotations

import json
import re
import shutil
from email.message import Message
from email.parser import HeaderParser
from pathlib import Path
from typing import Any, Final

from .source import ROOT, CannotBuildError

FALLBACK_TEXTS: Final = ROOT / "packaging" / "archive" / "licenses"
"""Licence texts for packages that ship none, by package name."""

GCC: Final = "GPL-3.0-only WITH GCC-exception-3.1"

# Packages that are used only for the build or are excluded from the archive.
NOT_INCLUDED: Final = {
    *("_openmp_mutex", "ld_impl_linux-64", "ld_impl_linux-aarch64", "libgomp", "ncurses", "pip"),
    *("python_abi", "readline", "tk", "tzdata", "zstd", "icu", "packaging", "setuptools", "wheel"),
}


def collect(python: Path, packages: Path, target: Path) -> None:
    """Copy the texts to `target`, a directory for each package, and list the packages. Raises: CannotBuildError."""
    rows = []
    installed = [json.loads(path.read_text()) for path in sorted((python / "conda-meta").glob("*.json"))]
    for metadata in installed:
        if metadata["name"] not in NOT_INCLUDED:
            texts = _conda_license_files(metadata)
            if metadata["license"] == GCC:  # its packages leave the licence out
                texts = [
                    *_conda_license_files(
                        next(package for package in installed if package["license"] == "GPL-3.0-only")
                    )
                ]
                texts += python.glob("share/licenses/gcc-libs/RUNTIME*EXCEPTION")
            rows.append(_copy(metadata["name"], metadata["version"], metadata["license"], texts, target))
    for dist_info in sorted(packages.glob("*.dist-info")):
        metadata = HeaderParser().parsestr((dist_info / "METADATA").read_text(encoding="utf-8"))
        texts = [path for path in dist_info.rglob("*") if re.match("(?i)licen[cs]e|copying|notice", path.name)]
        texts += [path for directory in texts if directory.is_dir() for path in directory.rglob("*")]
        rows.append(_copy(metadata["Name"], metadata["Version"], _licence(metadata), texts, target))
    table = [("Package", "Version", "Licence"), ("---",) * 3, *sorted(rows)]
    lines = "".join(f"| {' | '.join(row)} |\n" for row in table)
    (target / "README.md").write_text(f"# What the archive contains\n\n{lines}")


def _conda_license_files(metadata: dict[str, Any]) -> list[Path]:
    return list(Path(metadata["extracted_package_dir"], "info", "licenses").rglob("*"))


def _licence(metadata: Message) -> str:
    """The short name of a licence, which packages write into one of three fields."""
    classifiers = [value for value in metadata.get_all("Classifier", []) if value.startswith("License ::")]
    name = metadata["License-Expression"] or "".join(classifiers[:1]).rpartition(":: ")[2] or metadata["License"]
    return str(name).splitlines()[0] if name else "see its text"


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
