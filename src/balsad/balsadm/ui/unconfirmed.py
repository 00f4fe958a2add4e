"""The keys as one member has them, for the pages that still have something to show without a quorum."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from balsad.balsadm.cluster.paging import read_mod_revisions
from balsad.balsadm.history.state import Version
from balsad.balsadm.ui.layout import notice
from balsad.balsadm.ui.listing import RESPONSE_S
from balsad.balsadm.ui.markup import join
from balsad.balsadm.ui.visit import OpenedState, Page, Visit
from balsad.client import Client
from balsad.client.errors import CallTimeoutError
from balsad.client.messages import KeyValue
from balsad.errors import NoLeaderError, RequestError, RequestTimedOutError


class UnconfirmedState:
    """A `State` from serializable reads, which need no quorum. Its history has only each key's current version."""

    source = "member"

    def __init__(self, client: Client, revision: int) -> None:
        self.revision = revision
        self._client = client

    async def keys(self, prefix: bytes) -> dict[bytes, int]:
        return await read_mod_revisions(self._client, prefix, RESPONSE_S, serializable=True)

    async def load(self, keys: Sequence[bytes]) -> dict[bytes, KeyValue]:
        kvs: dict[bytes, KeyValue] = {}
        for key in keys:
            response = await self._client.kv.get(key, serializable=True, timeout=RESPONSE_S)
            kvs.update((kv.key, kv) for kv in response.kvs)
        return kvs

    async def history(self, key: bytes, limit: int) -> list[Version]:
        return [Version(kv.mod_revision, kv) for kv in (await self.load([key])).values()]


def may_lack_quorum(error: Exception) -> bool:
    """Whether a member has accepted a request, and could not complete it."""
    if isinstance(error, CallTimeoutError):
        return error.__cause__ is None  # the cause is why no connection was made
    return isinstance(error, NoLeaderError | RequestTimedOutError)


async def unconfirmed_page(
    visit: Visit, error: RequestError, about: bytes, render: Callable[[OpenedState], Awaitable[Page]]
) -> Page:
    """Render a page of the present keys from one member, below a warning. Raises `error` if that would not help."""
    if not may_lack_quorum(error) or visit.query.text("at") not in ("", "now"):
        raise error
    response = await visit.client.kv.get(about or b"\0", count_only=True, serializable=True, timeout=RESPONSE_S)
    page = await render(OpenedState(UnconfirmedState(visit.client, response.header.revision)))
    page.body = join(notice(visit.texts("ui.unconfirmed"), "bad"), page.body)
    return page
