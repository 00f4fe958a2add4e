"""Claims: how several guards of a cluster avoid sending the same alert.

A guard with open alerts lists them in the backup target after every check:

    guard/alerts/CLUSTER-ID/GUARD-MILLISECONDS    {"format": 1, "claims": [[CHANNEL, ID, ABOUT, SEVERITY], ...]}

Before it sends an alert, a guard reads the recent files of the others and skips what they have sent to the same
destination. So the first guard to confirm a problem reports it. If that guard dies, its channel fails, or it resolves
the alert too early, its claim disappears and another guard reports the problem. Every failure of this mechanism,
including a wrong clock, leads to a duplicate and never to a lost alert.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Collection
from typing import Final, NamedTuple

from balsad.balsadm.backup.targets import Target, read_record
from balsad.base.small_files import parse_json

FORMAT: Final = 1
_ABANDONED_S: Final = 86400.0
_NAME: Final = re.compile(r"([0-9a-f]{16})-(\d+)")


class Claim(NamedTuple):
    channel: str
    """`Channel.fingerprint`."""
    id: str
    about: str
    severity: str


class _File(NamedTuple):
    written: float
    guard: str
    name: str


class ClaimStore:
    """All methods raise Problem."""

    def __init__(self, target: Target, cluster_id: str, guard: str, lifetime_s: float) -> None:
        self._target = target
        self._prefix = f"guard/alerts/{cluster_id}/"
        self._guard = hashlib.sha256(guard.encode()).hexdigest()[:16]
        self._lifetime_s = lifetime_s

    def of_others(self, now: float) -> set[Claim]:
        """Read the claims that the other guards have published recently."""
        claims: set[Claim] = set()
        newest_by_guard = {file.guard: file for file in self._files()}
        for file in newest_by_guard.values():
            if file.guard != self._guard and abs(now - file.written) < self._lifetime_s:
                try:
                    claims |= {Claim(*row) for row in parse_json(read_record(self._target, file.name) or b"")["claims"]}
                except (ValueError, KeyError, TypeError):
                    continue  # removed meanwhile, or of an unknown format
        return claims

    def publish(self, claims: Collection[Claim], now: float) -> None:
        """Replace this guard's claims, and remove the files of guards that are long gone."""
        files = self._files()
        own = [file.name for file in files if file.guard == self._guard]
        abandoned = [file.name for file in files if file.guard != self._guard and now - file.written > _ABANDONED_S]
        # Deleting comes first, so that files do not pile up in a target that refuses it. The newest file is kept,
        # so that the claims are never absent.
        superseded = own[:-1] if claims else own
        if outdated := [*superseded, *abandoned]:
            self._target.delete(outdated)
        if claims:
            data = json.dumps({"format": FORMAT, "claims": sorted(claims)}).encode()
            self._target.put_new(f"{self._prefix}{self._guard}-{int(now * 1000)}", data)

    def _files(self) -> list[_File]:
        """Oldest first."""
        files = []
        for item in self._target.list(self._prefix):
            if match := _NAME.fullmatch(item.name.removeprefix(self._prefix)):
                files.append(_File(int(match[2]) / 1000, match[1], item.name))
        return sorted(files)
