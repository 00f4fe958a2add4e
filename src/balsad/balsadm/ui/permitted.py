"""Page for a user without permission: links to the keys that they may read."""

from __future__ import annotations

from balsad.balsadm.cluster.paging import common_start
from balsad.balsadm.ui.layout import notice
from balsad.balsadm.ui.markup import Markup, join, key_text, link, tag
from balsad.balsadm.ui.readable_keys import ALL_KEYS, KeyRange
from balsad.balsadm.ui.visit import Visit
from balsad.errors import PermissionDeniedError


async def permitted(visit: Visit, error: PermissionDeniedError, path: str) -> Markup:
    """The refusal, with links to the keys that the user may read."""
    texts, ranges = visit.texts, await visit.visitor.readable.ranges()
    links = [tag("li", _link(visit, keys, path)) for keys in ranges if ranges is not ALL_KEYS]
    return join(
        notice(texts("ui.not-permitted", user=visit.visitor.etcd_user or "-", reason=error.text), "warn"),
        join(tag("h2", texts("ui.permitted")), tag("ul", links, class_="plain")) if links else None,
    )


def _link(visit: Visit, keys: KeyRange, path: str) -> Markup:
    if keys.end == keys.start + b"\0":
        return tag("a", key_text(keys.start), href=link("/key", key=keys.start))
    name = keys.start if keys == KeyRange.below(keys.start) else common_start([keys.start, keys.end])
    return tag("a", key_text(name) if name else visit.texts("ui.keys.all"), href=link(path, prefix=name))
