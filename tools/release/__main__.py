"""`make dist`: the command that builds the files of a release."""

from __future__ import annotations

import argparse
import hashlib
import sys
from pathlib import Path

from . import archive, client, image, packages, source, wheels
from .source import ROOT, CannotBuildError

SUMS = "SHA256SUMS"


def build_archive(release: source.Source, dist: Path) -> list[Path]:
    return archive.pack(archive.build(release), dist, release)


def build_image(release: source.Source, dist: Path) -> list[Path]:
    return [image.build(archive.build(release), dist, release)]


def build_packages(release: source.Source, dist: Path) -> list[Path]:
    return packages.build(archive.build(release), dist, release)


PARTS = {
    "archive": build_archive,
    "image": build_image,
    "packages": build_packages,
    "wheels": wheels.build,
    "client": client.build,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="make dist", description=__doc__)
    parser.add_argument("parts", nargs="*", choices=[*PARTS, []], help="artifacts to build (default: all)")
    parser.add_argument("--dist", type=Path, default=ROOT / "dist", help="output directory (default: dist)")
    options = parser.parse_args()
    options.dist.mkdir(parents=True, exist_ok=True)
    release = source.read()
    try:
        for part in options.parts or PARTS:
            for path in PARTS[part](release, options.dist):
                print(f"{path.stat().st_size / 1e6:6.1f} MB  {path}", flush=True)
    except CannotBuildError as error:
        print(f"make dist: {error}", file=sys.stderr)
        return 1
    write_sums(options.dist)
    return 0


def write_sums(dist: Path) -> None:
    """List the SHA-256 of each file, for `sha256sum -c`."""
    files = sorted(path for path in dist.iterdir() if path.is_file() and path.name != SUMS)
    lines = [f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n" for path in files]
    (dist / SUMS).write_text("".join(lines))


if __name__ == "__main__":
    sys.exit(main())
