"""Names that packages import on demand."""

from __future__ import annotations

import subprocess
import sys

import pytest

CHECK = """
import importlib, sys, types
package = importlib.import_module(sys.argv[1])
for name in package.__all__:
    space = {}
    exec(f"from {package.__name__} import {name}", space)
    assert not isinstance(space[name], types.ModuleType), name
"""


@pytest.mark.parametrize(
    "package",
    [
        "balsad.server.api",
        "balsad.server.proxy",
        "balsad.testing",
        "balsad.server.transport",
        "balsad.server.transport.tls",
    ],
)
def test_no_public_name_is_hidden_by_a_module_of_that_name(package: str) -> None:
    """In a process of its own, as a module that was imported before would hide the fault."""
    subprocess.run([sys.executable, "-c", CHECK, package], check=True)
