"""Page for a user without permission: links to the keys that they may read."""

from __future__ import annotations

from balsad.balsadm.ui.layout import notice
from balsad.balsadm.ui.markup import Markup, join, key_text, link, tag
from balsad.balsadm.ui.visit import Visit
from balsad.client import prefix_end
from balsad.client.messages import Permission
from balsad.errors import PermissionDeniedError, RequestError

CALL_S = 5.0


async def permitted(visit: Visit, error: PermissionDeniedError, path: str) -> Markup:
    """The refusal, with links to the keys that the user may read."""
    texts, user = visit.texts, visit.visitor.etcd_user
    try:
        ranges = await _ranges(visit, user) if user else []
    except RequestError:
        ranges = []
    links = [tag("li", _link(key, end, path)) for key, end in sorted(set(ranges))]
    return join(
        notice(texts("ui.not-permitted", user=user or "-", reason=error.text), "warn"),
        join(tag("h2", texts("ui.permitted")), tag("ul", links, class_="plain")) if links else None,
    )


async def _ranges(visit: Visit, user: str) -> list[tuple[bytes, bytes]]:
    """The start and end of each readable range. etcd lets users query their own account and roles."""
    auth = visit.client.auth
    ranges = []
    for role in (await auth.user_get(user, timeout=CALL_S)).roles:
        for permission in (await auth.role_get(role, timeout=CALL_S)).perm:
            if permission.permType != Permission.WRITE:
                ranges.append((permission.key, permission.range_end))
    return ranges


def _link(key: bytes, end: bytes, path: str) -> Markup:
    if not end:
        return tag("a", key_text(key), href=link("/key", key=key))
    name = key if end in (b"\0", prefix_end(key)) else key[: _common(key, end)]
    return tag("a", key_text(name), href=link(path, prefix=name))


def _common(key: bytes, end: bytes) -> int:
    return next((at for at, (byte, other) in enumerate(zip(key, end, strict=False)) if byte != other), 0)
