"""`pytest --compiled` refuses to run unless every module that the build compiles is loaded in its compiled form.

The build and the import system both fall back to pure Python, and the tests would pass on that too.
"""

import importlib
import importlib.machinery
import subprocess
import sys
from pathlib import Path

import pytest


def pytest_addoption(parser):
    parser.addoption("--compiled", action="store_true", help="fail unless balsad is a compiled build")


def pytest_configure(config):
    if not config.getoption("--compiled") or hasattr(config, "workerinput"):
        return
    suffixes = tuple(importlib.machinery.EXTENSION_SUFFIXES)
    names = _list_compiled_modules(config.rootpath)
    pure = [name for name in names if not importlib.import_module(name).__file__.endswith(suffixes)]
    if pure:
        raise pytest.UsageError(f"--compiled: {len(pure)} of {len(names)} modules are pure Python: {', '.join(pure)}")


def _list_compiled_modules(root):
    """Asks the build backend in another process, because importing it would load setuptools."""
    command = [sys.executable, "-c", "import compiled_build; print(*compiled_build.modules())"]
    paths = subprocess.check_output(command, cwd=root / "tools", text=True).split()
    assert paths, "the build lists no modules"
    return [".".join(Path(path).relative_to("src").with_suffix("").parts) for path in paths]
