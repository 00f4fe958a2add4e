"""What Kubernetes will do with the objects that old_keys.py is about to restore.

    an object that was terminating                 is deleted again
    a claim whose volume is gone or has another    becomes Lost

etcd has only the objects. The files on a volume never come back with them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.history.kubernetes.object_layout import CLAIMS, VOLUMES, ObjectLayout
from balsad.balsadm.history.kubernetes.object_plan import ObjectPlan
from balsad.balsadm.history.kubernetes.objects import is_being_deleted
from balsad.balsadm.history.live import CALL_S
from balsad.balsadm.history.writing.key_writer import KeyWrite
from balsad.balsadm.k8s.compressed import UnreadableValueError
from balsad.balsadm.k8s.values import decode
from balsad.client import Client
from balsad.errors import PermissionDeniedError


class RestoreChecks:
    """Takes the writes of a plan page by page, and keeps only the values of claims and volumes."""

    def __init__(self, client: Client, layout: ObjectLayout) -> None:
        self._client = client
        self._layout = layout
        self._terminating: list[bytes] = []
        self._storage: dict[bytes, bytes | None] = {}
        """None for an object that is deleted."""

    def add(self, steps: Iterable[KeyWrite]) -> None:
        for step in steps:
            if (directory := self._layout.directory(step.key)) is None:
                continue
            if not step.is_deletion and is_being_deleted(step.value):
                self._terminating.append(step.key)
            elif directory in (CLAIMS, VOLUMES):
                self._storage[step.key] = None if step.is_deletion else step.value

    async def findings(self, plan: ObjectPlan, *, of_terminating: bool) -> list[Finding]:
        """The findings about the objects that `plan` does not leave out. Raises RequestError."""
        storage = {key: value for key, value in self._storage.items() if not plan.leaves_out(key)}
        findings = await _Bindings(self._client, self._layout, storage).check()
        if any(storage.values()):
            findings.append(Finding(id="volume-contents", severity="info", remedy=""))
        if of_terminating and (count := sum(not plan.leaves_out(key) for key in self._terminating)):
            findings.append(Finding(id="goes-again", severity="info", remedy="", facts={"count": count}))
        return findings


class _Bindings:
    """Compares each restored claim with its volume, as that will be after the restore."""

    def __init__(self, client: Client, layout: ObjectLayout, restored: dict[bytes, bytes | None]) -> None:
        self._client = client
        self._layout = layout
        self._restored = restored

    async def check(self) -> list[Finding]:
        findings, unchecked_count = [], 0
        for key, value in self._restored.items():
            if value is None:
                continue
            try:
                restored = decode(value)
                if self._layout.directory(key) == CLAIMS and (finding := await self._check_claim(key, restored)):
                    findings.append(finding)
            except (UnreadableValueError, PermissionDeniedError, KeyError):
                unchecked_count += 1
        if unchecked_count:
            facts = {"count": unchecked_count}
            findings.append(Finding(id="volumes-unchecked", remedy="kubectl get pvc,pv -A", facts=facts))
        return findings

    async def _check_claim(self, key: bytes, claim: dict[str, Any]) -> Finding | None:
        name, metadata = claim["spec"].get("volumeName"), claim["metadata"]
        if not name:  # it was still waiting for a volume
            return None
        volume = await self._read(self._layout.related_key(key, VOLUMES, name))
        if volume is not None and "deletionTimestamp" not in volume["metadata"]:
            bound_uid = volume["spec"].get("claimRef", {}).get("uid")
            if bound_uid in (None, metadata["uid"]):
                return None
        return Finding(
            id="claim-lost",
            severity="error",
            about=f"{metadata['namespace']}/{metadata['name']}",
            remedy=command_line("kubectl", "-n", metadata["namespace"], "describe", "pvc", metadata["name"]),
            facts={"volume": name},
        )

    async def _read(self, key: bytes) -> dict[str, Any] | None:
        """The object after the restore; None if there will be none."""
        if key in self._restored:
            value = self._restored[key]
            return None if value is None else decode(value)
        response = await self._client.kv.get(key, timeout=CALL_S)
        return decode(response.kvs[0].value) if response.kvs else None
