"""The archive: the commands, with a bundled Python. The archive of balsadm has only that command.

balsad-0.7.0-linux-amd64/
    etcd etcdctl etcdutl balsadm       packaging/archive/launcher.c
    README.md LICENSE systemd/ monitoring/ licenses/
    share/                             balsadm's man page and shell completion
    lib/balsad/                        Python's prefix: bin, lib, and start.pyc, which the commands run
"""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from . import components, conda, licenses, packing, shell_files, wheels
from .conda import Machine
from .source import ROOT, CannotBuildError, Source, digest

PYTHON: Final = "3.13"
EXTRAS: Final = "ops,jwt"

TOOL: Final = ("balsad.ctl.etcdctl", "balsad.server.offline.errors", "balsad.base.typed_text")
CLIENT: Final = ("balsad.ctl.context", "balsad.client", "balsad.client.loops", "balsad.errors")
PRELOADED: Final = {
    "etcdctl": (
        *("balsad.ctl.etcdctl_tree", "balsad.ctl.usage", *TOOL, *CLIENT, "balsad.ctl.printers.simple"),
        *("balsad.ctl.commands.get", "balsad.ctl.commands.put"),
    ),
    "etcdutl": ("balsad.ctl.etcdutl", *TOOL),
}
"""The commands that use fast_start.py, and the modules that each of them nearly always loads."""
COMMANDS: Final = ("etcd", "etcdctl", "etcdutl", "balsadm")
START_SCRIPTS: Final = ("start.py", "fast_start.py")
HOME: Final = "/usr/lib/balsad"
"""The default prefix of Python and OpenSSL until they locate the real one. No file contains the build directory."""

# Unused standard modules, and readline, whose licence would apply to the whole archive.
EXCLUDED: Final = (
    *("test", "idlelib", "tkinter", "turtledemo", "turtle.py", "ensurepip", "pydoc_data", "lib2to3"),
    *("curses", "dbm", "_pyrepl", "site-packages", "config-*", "EXTERNALLY-MANAGED", "LICENSE.txt"),
    *("lib-dynload/_test*", "lib-dynload/_ctypes_test*", "lib-dynload/_xxtest*", "lib-dynload/xx*"),
    *("lib-dynload/_tkinter*", "lib-dynload/_curses*", "lib-dynload/readline*"),
    *("lib-dynload/_dbm*", "lib-dynload/_gdbm*"),
)


def build(source: Source, machine: Machine) -> Path:
    """The unpacked archive, in the cache. Raises: CannotBuildError."""
    emulator = conda.emulator(machine)
    wheel = wheels.compiled(source, PYTHON, machine)
    name = f"balsad-{source.version}-linux-{machine.go}"
    inputs_digest = digest("packaging/", "tools/release/", "tools/balsadm_package/", "LICENSE", "requirements-dev.txt")
    target = conda.cache() / "archive" / f"{wheel.parent.name}-{inputs_digest}" / name
    if target.is_dir():
        return target
    print(f"archive: {name}", flush=True)
    staging = target.parent.with_name(f"{target.parent.name}.new")
    shutil.rmtree(staging, ignore_errors=True)
    top = staging / name
    home = top / "lib" / "balsad"
    python = conda.pinned_python(machine)
    _copy_python(python, home)
    _install(wheel, home / "lib" / f"python{PYTHON}" / "site-packages", machine)
    _copy_libraries(python, home, machine)
    _strip(home, machine)
    _replace_build_prefix(home, str(python))
    _copy_documents(top, source)
    licenses.collect(contained_packages(top, machine), top / "licenses")
    _make_commands(top, "balsad", COMMANDS, machine)
    _compile_modules(home, source, emulator)
    _extract_balsadm(top, machine)
    staging.rename(target.parent)
    return target


def balsadm_alone(archive: Path) -> Path:
    """The unpacked archive of balsadm, which `build` writes beside the full one."""
    return archive.with_name(archive.name.replace("balsad", "balsadm", 1))


def contained_packages(archive: Path, machine: Machine) -> list[components.Package]:
    (home,) = (archive / "lib").iterdir()
    return components.find(conda.pinned_python(machine), home)


def _extract_balsadm(archive: Path, machine: Machine) -> None:
    """Its Python is in lib/balsadm, so that the two packages never mix their modules."""
    top = balsadm_alone(archive)
    ignored = shutil.ignore_patterns(*PRELOADED, "fast_start.pyc", "etcd.service", "etcd.default")
    shutil.copytree(archive / "lib" / "balsad", top / "lib" / "balsadm", symlinks=True, ignore=ignored)
    for directory in ("licenses", "monitoring", "share", "systemd"):
        shutil.copytree(archive / directory, top / directory, ignore=ignored)
    shutil.copyfile(ROOT / "LICENSE", top / "LICENSE")
    shutil.copyfile(ROOT / "tools" / "balsadm_package" / "README.md", top / "README.md")
    _make_commands(top, "balsadm", ["balsadm"], machine)


def pack(directory: Path, dist: Path, source: Source) -> list[Path]:
    """Write the directory as .tar.zst and .tar.gz."""
    data = packing.tar_bytes(directory, epoch=source.epoch, prefix=f"{directory.name}/")
    written = []
    for suffix, compress in ((".tar.zst", packing.compress_zstd), (".tar.gz", packing.compress_gzip)):
        path = dist / f"{directory.name}{suffix}"
        path.write_bytes(compress(data))
        written.append(path)
    return written


def _copy_python(python: Path, home: Path) -> None:
    library = f"lib/python{PYTHON}"
    (home / "bin").mkdir(parents=True)
    shutil.copy(python / "bin" / f"python{PYTHON}", home / "bin" / "python3")
    (home / "bin" / f"python{PYTHON}").symlink_to("python3")
    shutil.copytree(python / library, home / library, ignore=shutil.ignore_patterns("__pycache__"))
    for pattern in EXCLUDED:
        for path in (home / library).glob(pattern):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    (home / "ssl").mkdir()
    shutil.copy(python / "ssl" / "cert.pem", home / "ssl" / "cert.pem")


def _install(wheel: Path, packages: Path, machine: Machine) -> None:
    """Install balsad and the tested versions of its dependencies."""
    tags = ("manylinux2014", f"manylinux_{wheels.GLIBC}", f"manylinux_{machine.glibc.replace('.', '_')}")
    options = f"-q --only-binary=:all: --implementation cp --python-version {PYTHON} --no-compile".split()
    wheels.run(
        [*wheels.pip(), "install", *options, *(f"--platform={tag}_{machine.kernel}" for tag in tags)]
        + ["--target", str(packages), "-c", str(ROOT / "requirements-dev.txt"), f"balsad[{EXTRAS}] @ {wheel.as_uri()}"]
    )
    shutil.rmtree(packages / "bin", ignore_errors=True)  # programs for another Python
    for record in packages.glob("*.dist-info"):
        for name in ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json"):
            (record / name).unlink(missing_ok=True)
    for tests in [*packages.glob("*/tests"), *packages.glob("*/test")]:
        shutil.rmtree(tests)


def _elf_files(home: Path) -> list[Path]:
    """All files that contain machine code."""
    files = [path for path in home.rglob("*") if path.is_file() and not path.is_symlink()]
    return [path for path in files if path.stat().st_size > 4 and path.open("rb").read(4) == b"\x7fELF"]


def _needed_libraries(paths: Iterable[Path], machine: Machine) -> set[str]:
    result = subprocess.run(
        [conda.tool("readelf", machine), "-d", *map(str, paths)], capture_output=True, text=True, check=True
    )
    return set(re.findall(r"\(NEEDED\).*\[(.+)\]", result.stdout))


def _copy_libraries(python: Path, home: Path, machine: Machine) -> None:
    """Copy the required shared libraries from the environment. Those that it lacks belong to glibc."""
    seen: set[str] = set()
    while missing := _needed_libraries(_elf_files(home), machine) - seen:
        seen |= missing
        for name in sorted(missing):
            if (python / "lib" / name).exists():
                shutil.copyfile(python / "lib" / name, home / "lib" / name)


def _strip(home: Path, machine: Machine) -> None:
    for path in _elf_files(home):
        path.chmod(0o755)
        wheels.run([conda.tool("strip", machine), "--strip-unneeded", str(path)])


def _replace_build_prefix(home: Path, old: str) -> None:
    """Replace the build directory, which is the installation prefix of Python and OpenSSL, with HOME."""
    for path in home.rglob("*"):
        if path.is_symlink() or not path.is_file():
            continue
        data = path.read_bytes()
        if old.encode() not in data:
            continue
        if data.startswith(b"\x7fELF"):

            def replace_padded(match: re.Match[bytes]) -> bytes:
                return match[0].replace(old.encode(), HOME.encode()).ljust(len(match[0]), b"\0")

            data = re.sub(re.escape(old.encode()) + rb"[^\0]*\0", replace_padded, data)
        else:
            data = data.replace(old.encode(), HOME.encode())
        path.write_bytes(data)


def _copy_documents(top: Path, source: Source) -> None:
    for name, data in shell_files.contents(source).items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_bytes(data)
    shutil.copyfile(ROOT / "LICENSE", top / "LICENSE")
    shutil.copyfile(ROOT / "packaging" / "archive" / "README.md", top / "README.md")
    for directory in ("systemd", "monitoring"):
        shutil.copytree(ROOT / "packaging" / directory, top / directory, ignore=shutil.ignore_patterns("*.test.yaml"))


def _make_commands(top: Path, package: str, commands: Iterable[str], machine: Machine) -> None:
    code = ROOT / "packaging" / "archive" / "launcher.c"
    options = ["-O2", "-s", "-Wall", "-Werror", f'-DPACKAGE="{package}"']
    for name in commands:
        wheels.run([*conda.compiler(machine), *options, str(code), "-o", str(top / name)])


def _compile_modules(home: Path, source: Source, emulator: list[str]) -> None:
    """Write bytecode that is loaded without checking the source's modification time."""
    options = ["-q", "-s", str(home), "--invalidation-mode", "unchecked-hash"]
    variables = {**wheels.environment(source), "PYTHONNODEBUGRANGES": "1"}  # a traceback names lines, not columns
    python = str(wheels.interpreter(PYTHON))  # bytecode is the same on all machines
    wheels.run([python, "-B", "-m", "compileall", *options, str(home / "lib")], env=variables)
    for script_name in START_SCRIPTS:
        shutil.copyfile(ROOT / "packaging" / "archive" / script_name, home / script_name)
        wheels.run([python, "-B", "-m", "compileall", "-b", *options, str(home / script_name)], env=variables)
        if not (home / script_name).with_suffix(".pyc").is_file():
            raise CannotBuildError(f"{script_name} was not compiled")
        (home / script_name).unlink()
    (home / "modules").mkdir()
    # Not -I, which would ignore the hash seed: these files depend on the iteration order of sets.
    variables.pop("PYTHONPATH", None)
    for name, modules in PRELOADED.items():
        packages = home / "lib" / f"python{PYTHON}" / "site-packages"
        script = Path(__file__).with_name("modules.py")
        command = [*emulator, str(home / "bin" / "python3"), "-sPSB", str(script)]
        wheels.run([*command, str(home / "modules" / name), str(packages), *modules], env=variables)
    for path in packing.names(home):
        if path.suffix == ".py" and "lib" in path.parts and not _bytecode_path(home / path).is_file():
            raise CannotBuildError(f"{path} was not compiled")


def _bytecode_path(module: Path) -> Path:
    return module.parent / "__pycache__" / f"{module.stem}.cpython-{PYTHON.replace('.', '')}.pyc"
