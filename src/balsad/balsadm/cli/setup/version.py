"""`balsadm version`, also `balsadm --version`: the release, its commit and build type, and the Python that runs it."""

from __future__ import annotations

import platform

from balsad import __version__
from balsad.balsadm.invocation.context import Context


def run(context: Context) -> None:
    """Print all of it. Scripts read the second word."""
    from balsad.server.config.build_info import commit, is_compiled

    python = platform.python_version()
    context.output.result.update(version=__version__, python=python, commit=commit(), compiled=is_compiled())
    form = [f"commit {commit()}"] if commit() else []
    form += ["compiled" if is_compiled() else "not compiled", f"Python {python}"]
    context.output.line(f"balsadm {__version__} ({', '.join(form)})")
