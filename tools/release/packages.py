"""The packages for Debian's and Red Hat's families: an archive below /usr.

balsad replaces etcd: it has a unit, a user and /etc/default/etcd. balsadm is installed beside etcd, and runs no script.
"""

from __future__ import annotations

import hashlib
import lzma
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from . import conda, packing, wheels
from .archive import COMMANDS
from .balsadm_wheel import SUMMARY as BALSADM_SUMMARY
from .source import ROOT, CannotBuildError, Source

PACKAGING: Final = ROOT / "packaging" / "packages"


@dataclass(frozen=True, slots=True)
class Package:
    name: str
    summary: str
    description: str
    commands: tuple[str, ...]
    relations: str
    """Fields of the .deb. The two do not conflict, or apt would remove a running server to install balsadm."""


BALSAD: Final = Package(
    "balsad",
    "etcd in Python, with etcdctl, etcdutl and balsadm",
    "A server that takes the place of etcd, its tools, and balsadm, which backs up and repairs etcd clusters.",
    COMMANDS,
    """\
Depends: libc6 (>= {glibc}), passwd
Provides: etcd, etcd-server, etcd-client, balsadm
Conflicts: etcd, etcd-server, etcd-client
Replaces: etcd, etcd-server, etcd-client, balsadm""",
)
BALSADM: Final = Package(
    "balsadm",
    BALSADM_SUMMARY,
    "The operations tool for etcd and balsad. It is installed beside etcd, and changes none of its files.",
    ("balsadm",),
    "Depends: libc6 (>= {glibc})",
)

# The packaged unit takes over the settings and data of Debian's or Fedora's etcd unit.
UNIT_CHANGES: Final = {
    "/usr/local/bin/": "/usr/bin/",
    "Environment=ETCD_DATA_DIR=/var/lib/etcd/data\n": (
        "Environment=DAEMON_ARGS= ETCD_NAME=%H ETCD_DATA_DIR=/var/lib/etcd/default\n"
        "EnvironmentFile=-/etc/etcd/etcd.conf\n"
    ),
    "ExecStart=/usr/bin/etcd\n": "ExecStart=/usr/bin/etcd $DAEMON_ARGS\n",
}


RELOAD: Final = "[ ! -d /run/systemd/system ] || systemctl daemon-reload || true"
"""Runs after the package's files have been removed."""


def build(
    archive: Path,
    dist: Path,
    source: Source,
    kinds: Collection[str] = ("deb", "rpm"),
    package: Package = BALSAD,
    machine: conda.Machine | None = None,
) -> list[Path]:
    """Write the .deb and the .rpm of an unpacked archive, or one of them. Raises: CannotBuildError."""
    machine, written = machine or conda.machine(), []
    with tempfile.TemporaryDirectory(prefix="balsad-packages-") as scratch:
        tree = Path(scratch, "tree")
        _lay_out(archive, tree, package)
        if "rpm" in kinds:
            written.append(_write_rpm(tree, dist, source, package, machine))
        if "deb" in kinds:
            written.append(_write_deb(tree, dist, source, package, machine))
    return written


def _lay_out(archive: Path, tree: Path, package: Package) -> None:
    (tree / "usr" / "bin").mkdir(parents=True)
    for name in package.commands:
        shutil.copy(archive / name, tree / "usr" / "bin" / name)
    shutil.copytree(archive / "lib", tree / "usr" / "lib", symlinks=True)
    share = tree / "usr" / "share"
    shutil.copytree(archive / "share", share)
    shutil.copytree(share / "zsh" / "site-functions", share / "zsh" / "vendor-completions")  # Debian's directory
    doc_dir = share / "doc" / package.name
    shutil.copytree(archive / "licenses", doc_dir / "licenses")
    shutil.copytree(archive / "monitoring", doc_dir / "monitoring")
    shutil.copyfile(archive / "LICENSE", doc_dir / "copyright")
    units = tree / "usr" / "lib" / "systemd" / "system"
    units.mkdir(parents=True)
    for path in (*archive.glob("systemd/*.service"), *archive.glob("systemd/*.timer")):
        text = path.read_text()
        for old, new in UNIT_CHANGES.items():
            text = text.replace(old, new)
        (units / path.name).write_text(text)
    if package is BALSAD:
        (tree / "etc" / "default").mkdir(parents=True)
        shutil.copyfile(archive / "systemd" / "etcd.default", tree / "etc" / "default" / "etcd")
    for path in (tree, *tree.rglob("*")):  # rpmbuild keeps the permissions
        if not path.is_symlink():
            path.chmod(packing.mode(path.stat().st_mode))


def _write_deb(tree: Path, dist: Path, source: Source, package: Package, machine: conda.Machine) -> Path:
    files = [path for path in packing.names(tree) if (tree / path).is_file() and not (tree / path).is_symlink()]
    size = sum((tree / path).stat().st_size for path in files) // 1024
    control = {
        "control": f"""\
Package: {package.name}
Version: {source.version}
Architecture: {machine.go}
Maintainer: balsad <root@localhost>
Installed-Size: {size}
{package.relations.format(glibc=machine.glibc)}
Section: database
Priority: optional
Description: {package.summary}
 {package.description}
""",
        "md5sums": "".join(f"{hashlib.md5((tree / path).read_bytes()).hexdigest()}  {path}\n" for path in files),
    }
    if package is BALSAD:
        control |= {
            "conffiles": "/etc/default/etcd\n",
            "preinst": f"#!/bin/sh\nset -e\n{(PACKAGING / 'protect.sh').read_text()}",
            "postinst": f'#!/bin/sh\nset -e\n[ "$1" = configure ] || exit 0\n{(PACKAGING / "install.sh").read_text()}',
            "prerm": f'#!/bin/sh\nset -e\n[ "$1" = remove ] || exit 0\n{(PACKAGING / "remove.sh").read_text()}',
            "postrm": f"#!/bin/sh\n{RELOAD}\n",
        }
    with tempfile.TemporaryDirectory() as directory:
        for name, text in control.items():
            Path(directory, name).write_text(text)
            Path(directory, name).chmod(0o755 if text.startswith("#!") else 0o644)
        control_tar = packing.tar_bytes(Path(directory), epoch=source.epoch, prefix="./")
    parts = {
        "debian-binary": b"2.0\n",
        "control.tar.xz": lzma.compress(control_tar),
        # A fast compression preset; the archive is the option for a small download.
        "data.tar.xz": lzma.compress(preset=3, data=packing.tar_bytes(tree, epoch=source.epoch, prefix="./")),
    }
    path = dist / f"{package.name}_{source.version}_{machine.go}.deb"
    path.write_bytes(b"!<arch>\n" + b"".join(_ar_entry(name, data, source.epoch) for name, data in parts.items()))
    return path


def _ar_entry(name: str, data: bytes, epoch: int) -> bytes:
    header = f"{name:<16}{epoch:<12}{0:<6}{0:<6}{100644:<8}{len(data):<10}`\n"
    return header.encode() + data + b"\n" * (len(data) % 2)


def _write_rpm(tree: Path, dist: Path, source: Source, package: Package, machine: conda.Machine) -> Path:
    work = tree.with_name("rpm")
    for entry in (tree, *tree.rglob("*")):  # rpmbuild only clamps times later than the release's
        os.utime(entry, (source.epoch, source.epoch), follow_symlinks=False)
    values = {
        "VERSION": source.version,
        "ETCD": _etcd_version(),
        "GLIBC": machine.glibc,
        "SUMMARY": package.summary,
        "DESCRIPTION": package.description,
        "TREE": str(tree),
        "INSTALL": (PACKAGING / "install.sh").read_text().rstrip(),
        "ADOPT": (PACKAGING / "adopt.sh").read_text().rstrip().replace("%", "%%").replace("${ROOT:-}", ""),
        "REMOVE": (PACKAGING / "remove.sh").read_text().rstrip(),
        "RELOAD": RELOAD,
    }
    spec = (PACKAGING / "macros.spec").read_text() + (PACKAGING / f"{package.name}.spec").read_text()
    for name, value in values.items():
        spec = spec.replace(f"@{name}@", value)
    work.mkdir()
    (work / "balsad.spec").write_text(spec)
    program = shutil.which("rpmbuild") or str(conda.environment("rpm", ["rpm-tools"]) / "bin" / "rpmbuild")
    command = [
        program,
        "-bb",
        "--quiet",
        "--target",
        machine.kernel,
        "--define",
        f"_topdir {work}",
        str(work / "balsad.spec"),
    ]
    wheels.run(command, env=wheels.environment(source))
    (rpm,) = work.glob("RPMS/*/*.rpm")
    path = dist / rpm.name
    shutil.copyfile(rpm, path)
    return path


def _etcd_version() -> str:
    """The etcd release that a member emulates by default."""
    result = subprocess.run(
        [sys.executable, "-c", "from balsad.server.config.versions import ETCD_VERSION; print(ETCD_VERSION)"],
        capture_output=True, text=True, check=False, env={**os.environ, "PYTHONPATH": str(ROOT / "src")},
    )  # fmt: skip
    if result.returncode != 0:
        raise CannotBuildError(f"cannot import balsad to read its etcd version:\n{result.stderr}")
    return result.stdout.strip()
