"""The tools of hosts that have no GNU coreutils: BusyBox, as on Alpine, and uutils, as on Ubuntu 26.04."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

TOOLBOXES = ("busybox", "uutils")
_UUTILS = os.environ.get("BALSAD_UUTILS") or str(Path.home() / ".cache/balsad/uutils-0.8.0")


def use_toolbox(name, directory, monkeypatch):
    """Put its tools first on the PATH, or skip the test. BusyBox is then all that the host has."""
    program = shutil.which(f"{_UUTILS}/bin/coreutils" if name == "uutils" else name)
    if program is None:
        pytest.skip(f"{name} is not installed; see .ci/run")
    directory.mkdir()
    for tool in subprocess.run([program, "--list"], capture_output=True, text=True, check=True).stdout.split():
        (directory / tool).symlink_to(program)
    monkeypatch.setenv("PATH", str(directory), prepend=":" if name == "uutils" else None)
