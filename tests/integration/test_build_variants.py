"""What a build produces when it cannot compile, and how the result identifies itself.

For successful compilation see .ci/smoke; for complete installations,
tests/e2e/packaging/test_interop_installed.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from balsad.server.config.versions import LEVEL_3_5

ROOT = Path(__file__).resolve().parents[2]

# A package of the same name whose only extension is one file of C: what stands in the way comes late, as it would.
SETUP = """
import sys
sys.path.insert(0, {tools!r})
import compiled_build
from setuptools import Extension, setup
compiled_build.extensions = lambda: [Extension("balsad__mypyc", ["some.c"])]
setup(name="balsad", version="1", packages=["balsad"], package_dir={{"": "src"}},
      ext_modules=compiled_build.placeholder(),
      cmdclass={{"build_ext": compiled_build.BuildExt, "build_py": compiled_build.BuildPy}})
"""
SOME_C = "#include <Python.h>\nPyMODINIT_FUNC PyInit_balsad__mypyc(void) { return NULL; }\n"


def build(directory: Path, **environ: str) -> tuple[Path | None, str]:
    """The built wheel, if any, and the build's stderr."""
    (directory / "src" / "balsad").mkdir(parents=True)
    (directory / "src" / "balsad" / "__init__.py").touch()
    (directory / "some.c").write_text(SOME_C)
    (directory / "setup.py").write_text(SETUP.format(tools=str(ROOT / "tools")))
    done = subprocess.run(
        [sys.executable, "setup.py", "-q", "bdist_wheel"],
        cwd=directory,
        env={"PATH": os.environ["PATH"], **environ},
        capture_output=True,
        text=True,
        check=False,
    )
    wheels = list((directory / "dist").glob("*.whl")) if (directory / "dist").exists() else []
    assert (done.returncode == 0) == (len(wheels) == 1), done.stderr
    return (wheels[0] if wheels else None), done.stderr


def note(wheel: Path) -> str:
    with zipfile.ZipFile(wheel) as packed:
        assert not [name for name in packed.namelist() if name.endswith(".so")]
        return packed.read("balsad/built.txt").decode().splitlines()[0]


@pytest.fixture
def failing_compiler(tmp_path: Path) -> str:
    """Says that it is a compiler, and cannot compile."""
    program = tmp_path / "cc-that-fails"
    program.write_text("#!/bin/sh\necho out of memory >&2\nexit 1\n")
    program.chmod(0o755)
    return str(program)


def test_a_build_with_compilation_disabled_is_portable(tmp_path: Path) -> None:
    wheel, stderr = build(tmp_path / "package", BALSAD_COMPILE="0")

    assert wheel is not None and wheel.name == "balsad-1-py3-none-any.whl"
    assert note(wheel) == "BALSAD_COMPILE is 0"
    assert stderr.count("balsad: installed without compiled modules: BALSAD_COMPILE is 0\n") == 1


def test_a_missing_compiler_is_reported_in_one_line(tmp_path: Path) -> None:
    wheel, stderr = build(tmp_path / "package", CC="no-such-compiler -pthread")

    assert wheel is not None and wheel.name == "balsad-1-py3-none-any.whl"
    assert note(wheel) == "there is no C compiler (no-such-compiler)"
    assert stderr.count("balsad: installed without compiled modules: there is no C compiler (no-such-compiler)\n") == 1


def test_a_compiler_failure_falls_back_to_a_portable_build(tmp_path: Path, failing_compiler: str) -> None:
    wheel, stderr = build(tmp_path / "package", CC=failing_compiler)

    assert wheel is not None and wheel.name == "balsad-1-py3-none-any.whl"
    # Without Python's headers it is not even asked.
    assert "cc-that-fails" in note(wheel) or "Python.h" in note(wheel)
    # The note is cut where the compiler's command is long.
    assert f"balsad: installed without compiled modules: {note(wheel)}" in stderr


def test_required_compilation_reports_its_failure(tmp_path: Path, failing_compiler: str) -> None:
    wheel, stderr = build(tmp_path / "package", CC=failing_compiler, BALSAD_COMPILE="1")

    assert wheel is None
    assert "balsad: cannot be compiled: " in stderr


@pytest.mark.long
def test_a_checkout_that_cannot_be_written_is_packed(tmp_path: Path) -> None:
    """Built as pip does, with one module in place of the package; leftovers of an earlier build do no harm."""
    checkout, output = tmp_path / "checkout", tmp_path / "made"
    output.mkdir()
    shutil.copytree(ROOT / "tools", checkout / "tools", ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("setup.py", "pyproject.toml", "README.md", "LICENSE", "MANIFEST.in", "src/balsad/__init__.py"):
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / name, checkout / name)
    (checkout / "src" / "balsad.egg-info").mkdir()
    for directory in [checkout, *(path for path in checkout.rglob("*") if path.is_dir())]:
        directory.chmod(0o555)
    # Without its capabilities root may write only where others may.
    unprivileged = ["setpriv", "--bounding-set=-all"] if os.geteuid() == 0 else []
    hooks = f"""import sys; sys.path.insert(0, "tools"); import compiled_build as backend
assert backend.get_requires_for_build_wheel() == []
info = backend.prepare_metadata_for_build_wheel({str(output)!r})
backend.build_wheel({str(output)!r}, None, {str(output)!r} + "/" + info)"""

    done = subprocess.run(
        [*unprivileged, sys.executable, "-c", hooks],
        cwd=checkout,
        env={"PATH": os.environ["PATH"], "BALSAD_COMPILE": "0"},
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    (wheel,) = output.glob("*.whl")
    with zipfile.ZipFile(wheel) as packed:
        assert "balsad/__init__.py" in packed.namelist()


@pytest.mark.slow
@pytest.mark.long
def test_a_wheel_says_why_it_is_not_compiled(tmp_path: Path) -> None:
    """The whole package, packed and unpacked: its version, and its tools."""
    environ = {"PATH": os.environ["PATH"], "BALSAD_COMPILE": "0"}
    wanted = ["bdist_wheel", "-q", f"--dist-dir={tmp_path}", f"--bdist-dir={tmp_path}/bdist"]
    command = [
        sys.executable,
        "setup.py",
        "-q",
        "egg_info",
        f"--egg-base={tmp_path}",
        "build",
        f"--build-base={tmp_path}/b",
    ]
    subprocess.run([*command, *wanted], cwd=ROOT, env=environ, capture_output=True, check=True)
    (wheel,) = tmp_path.glob("*.whl")
    with zipfile.ZipFile(wheel) as packed:
        packed.extractall(tmp_path / "unpacked")
    environ["PYTHONPATH"] = str(tmp_path / "unpacked")

    def run_main(module: str, *arguments: str) -> str:
        program = f"import sys; from {module} import main; sys.exit(main())"
        command = [sys.executable, "-c", program, *arguments]
        done = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, text=True, check=True)
        return done.stdout + done.stderr

    assert wheel.name.endswith("-py3-none-any.whl")
    build_info = json.loads(run_main("balsad.__main__", "--version").splitlines()[4])
    assert (build_info["compiled"], build_info["not-compiled-because"]) == (False, "BALSAD_COMPILE is 0")
    release = LEVEL_3_5.release
    assert run_main("balsad.ctl.etcdctl", "version") == f"etcdctl version: {release}\nAPI version: 3.5\n"
    assert run_main("balsad.ctl.etcdutl", "version") == f"etcdutl version: {release}\nAPI version: 3.5\n"
