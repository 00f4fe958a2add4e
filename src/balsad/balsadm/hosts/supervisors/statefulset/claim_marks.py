"""What operations record about a member's data, as annotations of its claim. All methods raise Problem.

    balsad/lock   "1797606720 alice@ops1 2026-12-18 15:12:00 UTC #1a2b3c4d": the time of renewal, and the holder
    balsad/data   the stamp of the last operation that has replaced the data; "STAMP begun" until it has finished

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
    """A `LockStore`. A released lock stays as an empty annotation."""

    def __init__(self, member: MemberPod, data_dir: str) -> None:
        self._member = member
        self._api = member.statefulset.api
        self._name = member.claim_of(data_dir)
        self._path = f"persistentvolumeclaims/{self._name}"

    def read(self) -> LockState:
        return self._lock_of(self._api.find(self._path))

    def take(self, text: str, expired: str, *, creates: bool) -> str:
        helpers_for(self._member.statefulset).written.add(self._member.name)
        if creates:
            create_missing_claims(self._member)
        return self._change_lock(lambda holder: self._renewed(text) if holder in ("", expired) else None)

    def renew(self, mark: str) -> str:
        holder = self._change_lock(lambda holder: self._renewed(holder) if holder.endswith(mark) else None)
        return "" if holder == MISSING else holder

    def expire(self, mark: str) -> None:
        self._change_lock(lambda holder: f"0 {holder}" if holder.endswith(mark) else None)

    def release(self, mark: str, origin: str) -> None:
        self._change_lock(lambda holder: "" if holder.endswith(mark) else None)

    def repairs(self) -> list[str]:
        return _annotations(self._api.find(self._path)).get(_DATA, "").split()[:1]

    def removal_command(self) -> str:
        return self._member.statefulset.kubectl.typed("annotate", f"pvc/{self._name}", f"{_LOCK}-")

    def record_placement(self, stamp: str, *, is_done: bool) -> None:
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
        marks = _annotations(claim)
        time, _, text = marks.get(_LOCK, "").partition(" ")
        if not time.isdecimal():
            return LockState(has_history=_LOCK in marks)
        return LockState(text, int(time), int(self._api.now) - int(time))

    def _change_lock(self, new_value: Callable[[str], str | None]) -> str:
        """Update the lock's annotation, and retry after a conflict.

        Returns an empty string, or MISSING without a claim.

        `new_value` receives the holder's text. If it returns None, nothing is changed, and that text is returned.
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
