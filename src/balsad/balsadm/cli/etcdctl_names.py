"""The commands of etcdctl and etcdutl that users type into balsadm, and what does that job here."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.problem import USAGE, Problem

EQUIVALENTS: Final = {
    "alarm": "status",
    "alarm disarm": "recover space",
    "compact": "recover space",
    "compaction": "recover space",
    "defrag": "recover space --keep all",
    "downgrade": "upgrade --rollback",
    "endpoint": "status",
    "endpoint hashkv": "doctor hash-differs",
    "health": "status",
    "member list": "status",
    "member update": "member move NAME --to ADDRESS",
    "snapshot": "backup run",
    "snapshot restore": "restore FILE",
    "snapshot save": "backup run",
    "snapshot status": "backup verify FILE",
}
"""The longest match applies. These are suggested, never run: they do more than the command that was typed."""
ETCDCTL_ONLY: Final = frozenset(
    (
        "auth",
        "del",
        "elect",
        "lease",
        "lock",
        "make-mirror",
        "member promote",
        "move-leader",
        "put",
        "role",
        "txn",
        "user",
        "watch",
    )
)


def redirect(words: Sequence[str]) -> Problem | None:
    """The error for a command that balsadm lacks, if its first words are a command of etcdctl."""
    for typed in (" ".join(words[:2]), words[0]):
        if typed in EQUIVALENTS:
            return Problem("command-elsewhere", code=USAGE, typed=typed, command=f"balsadm {EQUIVALENTS[typed]}")
        if typed in ETCDCTL_ONLY:
            return Problem("command-of-etcdctl", code=USAGE, typed=typed)
    return None
