"""Package `balsadm`, which requires exactly the same version of balsad."""

from __future__ import annotations

import re
from pathlib import Path

from setuptools import setup

HERE = Path(__file__).resolve().parent


def version() -> str:
    """The version, from an sdist's metadata or from balsad's source."""
    metadata = HERE / "PKG-INFO"
    if metadata.exists():
        match = re.search(r"^Version: (.+)$", metadata.read_text(), re.MULTILINE)
    else:
        source = HERE.parents[1] / "src" / "balsad" / "__init__.py"
        match = re.search(r'^__version__(?:: \w+)? = "(.+)"$', source.read_text(), re.MULTILINE)
    assert match, "cannot find balsad's version"
    return match[1]


setup(version=version(), install_requires=[f"balsad[ops]=={version()}"])
