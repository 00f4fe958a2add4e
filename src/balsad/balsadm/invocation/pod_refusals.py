"""The commands that do not apply to pods. All functions raise Problem."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.hosts.supervisors.statefulset.obstacles import (
    owner_refusal,
    require_out_of_reach,
)
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.kubectl.statefulset import StatefulSet

_OWNED_COMMANDS: Final = ("upgrade", "secure", "certs renew", "certs install", "member add", "member move")
_OWNED_FLAGS: Final = ("set", "unset", "only")


def refuse_unsupported(context: Context, statefulset: StatefulSet) -> None:
    """Refuse a command or a flag that does not apply to pods.

    A member without a pod, as after a scale-down, may be removed.
    """
    if context.name in _OWNED_COMMANDS or context.given(*_OWNED_FLAGS):
        raise owner_refusal(statefulset)
    if context.name == "member remove":
        names = {f"{member.member.ID:x}": member.name for member in context.session.probe()}
        if names.get(context.args[0], context.args[0]) in statefulset.pod_names:
            raise owner_refusal(statefulset)
    elif flags := context.given("members", "print"):
        raise Problem("flag-not-for-pods", code=REFUSED, flag=flags[0].partition("=")[0])
    else:
        for name in context.requested.get("gone", ()):
            require_out_of_reach(statefulset, name)
