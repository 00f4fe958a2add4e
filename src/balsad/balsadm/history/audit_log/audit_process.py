"""Searches an audit log in a child process, so that the caller continues to serve clients.

request      {"path": ..., "wanted": {...}, "limit": 201}     bytes as latin-1
reply     {"entries": [...]} or {"path": ..., "reason": ...}
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import suppress
from dataclasses import asdict

from balsad.balsadm.base.interpreter import python_command
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.history.audit_log.audit import AuditFilter, Entry, search
from balsad.base.go.errors import reason

_BYTES = ("key", "prefix")


async def search_in_subprocess(path: str, wanted: AuditFilter, limit: int) -> list[Entry]:
    """The newest matching entries of one member's log. The search ends if the caller is cancelled. Raises Problem."""
    fields = asdict(wanted)
    request = {
        "path": path,
        "limit": limit,
        "wanted": fields | {name: fields[name].decode("latin-1") for name in _BYTES},
    }
    process = await asyncio.create_subprocess_exec(
        *python_command("-m", __name__),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        out, _ = await process.communicate(json.dumps(request).encode())
    finally:
        with suppress(ProcessLookupError):
            process.kill()
    response = json.loads(out or "{}")
    if "entries" not in response:
        details = {"path": path, "reason": f"exit code {process.returncode}"} | response
        raise Problem("audit-unreadable", **details)
    entries: list[Entry] = response["entries"]
    return entries


def main() -> None:
    """In the other process."""
    os.nice(10)
    request = json.load(sys.stdin)
    fields = request["wanted"] | {name: request["wanted"][name].encode("latin-1") for name in _BYTES}
    try:
        response: object = {"entries": search([request["path"]], AuditFilter(**fields), limit=request["limit"])}
    except OSError as error:
        response = {"path": error.filename or request["path"], "reason": reason(error)}
    json.dump(response, sys.stdout)


if __name__ == "__main__":
    main()
