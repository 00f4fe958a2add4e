"""`make dist`: the command that builds the files of a release."""

from __future__ import annotations

import argparse
import hashlib
import sys
from collections.abc import Iterator
from pathlib import Path

from . import archive, balsadm_wheel, client, conda, image, packages, sbom, source, wheels
from .source import ROOT, CannotBuildError

SUMS = "SHA256SUMS"


def _packed(unpacked: Path, release: source.Source, dist: Path, machine: conda.Machine) -> list[Path]:
    bill = sbom.write(unpacked.name, archive.contained_packages(unpacked, machine), dist, release)
    return [*archive.pack(unpacked, dist, release), bill]


def build_archive(release: source.Source, dist: Path, machine: conda.Machine) -> list[Path]:
    return _packed(archive.build(release, machine), release, dist, machine)


def build_packages(release: source.Source, dist: Path, machine: conda.Machine) -> list[Path]:
    return packages.build(archive.build(release, machine), dist, release, machine=machine)


def build_balsadm(release: source.Source, dist: Path, machine: conda.Machine) -> list[Path]:
    unpacked = archive.balsadm_alone(archive.build(release, machine))
    written = packages.build(unpacked, dist, release, package=packages.BALSADM, machine=machine)
    return [*_packed(unpacked, release, dist, machine), *written]


def build_image(release: source.Source, dist: Path) -> list[Path]:
    unpacked = archive.build(release, conda.machine())
    path = image.build(unpacked, dist, release)
    contained = [*archive.contained_packages(unpacked, conda.machine()), image.GLIBC]
    return [path, sbom.write(path.stem, contained, dist, release)]


FOR_EACH_MACHINE = {"archive": build_archive, "packages": build_packages, "balsadm": build_balsadm}
ONCE = {"balsadm": balsadm_wheel.build, "image": build_image, "wheels": wheels.build, "client": client.build}
PARTS = [*{**FOR_EACH_MACHINE, **ONCE}]
MACHINES = {machine.go: machine for machine in conda.MACHINES.values()}


def build(part: str, release: source.Source, dist: Path, machines: list[conda.Machine]) -> Iterator[Path]:
    if part in FOR_EACH_MACHINE:
        for machine in machines:
            yield from FOR_EACH_MACHINE[part](release, dist, machine)
    if part in ONCE:
        yield from ONCE[part](release, dist)


def select_machines(options: argparse.Namespace) -> list[conda.Machine]:
    """A whole release has all architectures; a single part has only this machine's."""
    if options.arch:
        return [MACHINES[name] for name in options.arch]
    if not options.parts:
        return list(MACHINES.values())
    return [conda.machine()] if FOR_EACH_MACHINE.keys() & options.parts else []


def main() -> int:
    parser = argparse.ArgumentParser(prog="make dist", description=__doc__)
    parser.add_argument("parts", nargs="*", choices=[*PARTS, []], help="artifacts to build (default: all)")
    parser.add_argument("--dist", type=Path, default=ROOT / "dist", help="output directory (default: dist)")
    parser.add_argument("--arch", action="append", choices=MACHINES, help="architecture of archives and packages")
    options = parser.parse_args()
    options.dist.mkdir(parents=True, exist_ok=True)
    release = source.read()
    try:
        for part in options.parts or PARTS:
            for path in build(part, release, options.dist, select_machines(options)):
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
