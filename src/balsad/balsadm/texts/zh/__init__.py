"""Chinese, a file for each group of commands."""

from __future__ import annotations

from typing import Final

from balsad.balsadm.texts.zh import (
    audit,
    backup,
    certs,
    changes,
    common,
    demo,
    doctor,
    guard,
    hosts,
    k8s,
    membership,
    messages,
    operations,
    past,
    performance,
    pods,
    protect,
    repair,
    rolling,
    schedule,
    situations,
    space,
    ui,
    upgrade,
)

TEXTS: Final[dict[str, str]] = {
    **common.TEXTS,
    **demo.TEXTS,
    **backup.TEXTS,
    **changes.TEXTS,
    **repair.TEXTS,
    **space.TEXTS,
    **operations.TEXTS,
    **past.TEXTS,
    **performance.TEXTS,
    **k8s.TEXTS,
    **hosts.TEXTS,
    **pods.TEXTS,
    **doctor.TEXTS,
    **situations.TEXTS,
    **messages.TEXTS,
    **audit.TEXTS,
    **guard.TEXTS,
    **schedule.TEXTS,
    **protect.TEXTS,
    **rolling.TEXTS,
    **certs.TEXTS,
    **membership.TEXTS,
    **upgrade.TEXTS,
    **ui.TEXTS,
}
