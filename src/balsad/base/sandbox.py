"""Explains the errors that the sandbox of a systemd unit causes."""

from __future__ import annotations

import os


def with_sandbox_hint(reason: str) -> str:
    """systemd sets INVOCATION_ID. With ProtectSystem=, a disk that is writable looks read-only to the service."""
    if "INVOCATION_ID" not in os.environ or "read-only file system" not in reason.lower():
        return reason
    return f"{reason}; if the unit has ProtectSystem=, add the directory to ReadWritePaths= with 'systemctl edit'"
