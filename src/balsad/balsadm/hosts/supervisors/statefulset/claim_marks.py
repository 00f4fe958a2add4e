"""What operations record about a member's data, as annotations of its claim. All methods raise Problem.

    balsad/lock   "1797606720 alice@ops1 2026-12-18 15:12:00 UTC #1a2b3c4d": the time of renewal, and the holder
    balsad/data   the stamp of the last operation that has replaced the data; "STAMP begun" until it has finished

The *claim* is the PersistentVolumeClaim of the member's data, and a *stamp* is the ID of an operation. A holder's
*text* is the lock without its time. It ends with a *mark*, by which an operation recognizes its own lock.

Like files, they disappear with the volume. Unlike files, they can be read without a mount and without the node.
"""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from balsad.balsadm.hosts.repair_lock import MISSING, LockState
from balsad.balsadm.hosts.transport.pods.helper import create_missing_claims, helpers_for
from balsad.balsadm.hosts.transport.pods.member_pod import MemberPod
from balsad.balsadm.kubectl.api import ApiError, Resource

_LOCK: Final = "balsad/lock"
_DATA: Final = "balsad/data"


class ClaimMarks:
    """The `LockStore` (hosts/repair_lock.py) of a pod. A released lock stays as an empty annotation."""

    def __init__(self, member: MemberPod, data_dir: str) -> None:
        self._member = member
        self._api = member.statefulset.api
        self._name = member.claim_of(data_dir)
        self._path = f"persistentvolumeclaims/{self._name}"

    def read(self) -> LockState:
        return self._lock_of(self._api.find(self._path))

    def take(self, text: str, expired: str, *, creates: bool) -> str:
        """Write `text` as the holder if the lock is free, or still has the text `expired`.

        Returns "" on success, or else the holder's text, or MISSING without a claim. `creates` first creates missing
        claims.
        """
        helpers_for(self._member.statefulset).written.add(self._member.name)
        if creates:
            create_missing_claims(self._member)
        return self._change_lock(lambda holder: self._renewed(text) if holder in ("", expired) else None)

    def renew(self, mark: str) -> str:
        """Refresh the time of our own lock. Returns "" if that succeeds or the claim is gone, and else the holder's
        text.
        """
        holder = self._change_lock(lambda holder: self._renewed(holder) if holder.endswith(mark) else None)
        return "" if holder == MISSING else holder

    def expire(self, mark: str) -> None:
        """Set the time of our own lock to 0, so that the next operation may take it over at once."""
        self._change_lock(lambda holder: f"0 {holder}" if holder.endswith(mark) else None)

    def release(self, mark: str, origin: str) -> None:
        """Empty our own lock. `origin` belongs to the interface, and is not needed here."""
        self._change_lock(lambda holder: "" if holder.endswith(mark) else None)

    def repairs(self) -> list[str]:
        """Return the stamp of the last operation that has replaced the data, as a list of at most one."""
        return _annotations(self._api.find(self._path)).get(_DATA, "").split()[:1]

    def removal_command(self) -> str:
        """Return the kubectl command with which the operator removes the lock."""
        return self._member.statefulset.kubectl.typed("annotate", f"pvc/{self._name}", f"{_LOCK}-")

    def record_placement(self, stamp: str, *, is_done: bool) -> None:
        """Record that the operation `stamp` has begun, or has finished, to replace the data."""
        value = stamp if is_done else f"{stamp} begun"
        self._api.request("PATCH", self._path, {"metadata": {"annotations": {_DATA: value}}})

    def is_placed(self, stamp: str) -> bool | None:
        """Whether the operation `stamp` has replaced the data.

        None if only the files can tell: the claim has no lock annotation, or the placement has only begun.
        """
        marks = _annotations(self._api.find(self._path))
        if marks.get(_DATA) == stamp:
            return True
        return None if _LOCK not in marks or marks.get(_DATA) == f"{stamp} begun" else False

    def _renewed(self, text: str) -> str:
        """Return the annotation for a holder's text, with the present time."""
        return f"{self._api.now:.0f} {text}"

    def _lock_of(self, claim: Resource | None) -> LockState:
        """Parse the lock into its text, its time and its age. Without a holder, say only if it ever had one."""
        marks = _annotations(claim)
        time, _, text = marks.get(_LOCK, "").partition(" ")
        if not time.isdecimal():
            return LockState(has_history=_LOCK in marks)
        return LockState(text, int(time), int(self._api.now) - int(time))

    def _change_lock(self, new_value: Callable[[str], str | None]) -> str:
        """Set the lock's annotation to `new_value(holder's text)`, and read it again after a conflicting write.

        Returns "" once it is written, the holder's text if `new_value` returns None, or MISSING without a claim.
        """
        while (claim := self._api.find(self._path)) is not None:
            holder = self._lock_of(claim).text
            if (value := new_value(holder)) is None:
                return holder
            metadata = {"resourceVersion": claim["metadata"]["resourceVersion"], "annotations": {_LOCK: value}}
            try:
                self._api.request("PATCH", self._path, {"metadata": metadata})
                return ""
            except ApiError as error:
                if error.status not in (HTTPStatus.CONFLICT, HTTPStatus.NOT_FOUND):
                    raise
        return MISSING


def _annotations(claim: Resource | None) -> dict[str, str]:
    return {} if claim is None else dict(claim["metadata"].get("annotations", {}))
