"""Stubs in the wheel that let a running guard of ce9d24df or 98a4ed6d survive an in-place upgrade.

A guard imports some modules only when it needs them, for example when a member fails, and its process does not know
where they have moved. A stub at each such path restarts it as the new version. New processes never load the stubs,
because the import hook of `balsad._moved` takes precedence.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

LAZILY_IMPORTED: Final = (
    "backup/targets/folder",
    "backup/targets/objects",
    "backup/targets/sftp",
    "balsadm/certs",
    "balsadm/doctor/raft_traffic",
    "ctl/balsadm/repairs",
    "doctor/pages",
    "inventory/hosts",
    "inventory/members",
    "inventory/servers",
    "ops/call_problem",
    "repair/leftovers",
    "repair/same_keys",
    "transport/tls/client",
    "transport/tls/files",
    "transport/tls/handshake_errors",
)
STILL_PRESENT: Final = (
    "balsadm/base/problem",
    "client/auth",
    "client/cluster",
    "client/lease",
    "client/maintenance",
    "client/watch",
)
"""Lazily imported modules that exist, but do not work with the old modules that are already loaded."""
RESTART: Final = '''"""A guard that was started before the upgrade restarts when it imports this."""

import os
import sys

old_problem = getattr(sys.modules.get("balsad.balsadm.problem"), "__name__", "") == "balsad.balsadm.problem"
if "balsad.ctl.balsadm.guarding" in sys.modules or (old_problem and "balsad.balsadm.guard.daemon" in sys.modules):
    print("balsad was upgraded. The guard restarts with the new version.", file=sys.stderr, flush=True)
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])
'''
STUB: Final = (
    RESTART + 'raise ImportError(f"balsad was upgraded while this program was running, and {__name__} has moved. '
    'Restart the program.")\n'
)
_FIRST_IMPORT: Final = "from __future__ import annotations"


def write_stubs(package: Path) -> None:
    for name in LAZILY_IMPORTED:
        path = package / f"{name}.py"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(STUB)
    # Not `_upgrade`, which a guard of 98a4ed6d has already imported.
    (package / "_restart.py").write_text(RESTART)
    for name in STILL_PRESENT:
        path = package / f"{name}.py"
        if path.exists():  # an editable build copies no sources
            # On the same line, so that line numbers in tracebacks match the repository.
            source = path.read_text("utf-8").replace(f"{_FIRST_IMPORT}\n", f"{_FIRST_IMPORT}; import balsad._restart\n")
            path.write_text(source, "utf-8")
