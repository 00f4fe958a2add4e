"""What Kubernetes will do with the objects that `k8s undo` or a merge is about to restore.

    an object that was terminating                 is deleted again
    a claim whose volume is gone or has another    becomes Lost

etcd has only the objects. The files on a volume never come back with them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history import State
from balsad.balsadm.history.object_layout import CLAIMS, VOLUMES, ObjectLayout
from balsad.balsadm.history.objects import is_being_deleted
from balsad.balsadm.history.rollback import CALL_S
from balsad.balsadm.k8s import UnreadableValueError, decode
from balsad.balsadm.operations.k8s_objects import load_pages
from balsad.client import Client
from balsad.errors import PermissionDeniedError


def check_restored(session: ClusterSession, old: State, layout: ObjectLayout, keys: Sequence[bytes]) -> list[Finding]:
    """The findings about writing these keys of `old` to the cluster. Raises Problem."""
    objects = [key for key in keys if layout.directory(key) is not None]
    storage: dict[bytes, bytes] = {}
    terminating_count = 0
    for page in load_pages(session, old, objects):
        for kv in page:
            if is_being_deleted(kv.value):
                terminating_count += 1
            elif layout.directory(kv.key) in (CLAIMS, VOLUMES):
                storage[kv.key] = kv.value
    findings = session.call(_Bindings(session.client, layout, storage).check())
    if storage:
        findings.append(Finding(id="volume-contents", severity="info", remedy=""))
    if terminating_count:
        findings.append(Finding(id="goes-again", severity="info", remedy="", facts={"count": terminating_count}))
    return findings


class _Bindings:
    """Compares each restored claim with its volume, as that will be after the restore."""

    def __init__(self, client: Client, layout: ObjectLayout, restored: dict[bytes, bytes]) -> None:
        self._client = client
        self._layout = layout
        self._restored = restored

    async def check(self) -> list[Finding]:
        findings, unchecked_count = [], 0
        for key, value in self._restored.items():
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
            return decode(self._restored[key])
        response = await self._client.kv.get(key, timeout=CALL_S)
        return decode(response.kvs[0].value) if response.kvs else None
