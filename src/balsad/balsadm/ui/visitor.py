"""The state that the web UI keeps for one visitor: an etcd client with their permissions, and their pending changes.

A change takes two requests. The first makes a `Preview`, which `Plans` keeps under a random ID. The second confirms
that ID, which writes exactly what was shown.
"""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.problem import USAGE, Compacted, Problem
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.history.live import LiveState
from balsad.balsadm.history.writing.key_writer import KeyWrite
from balsad.balsadm.texts import Note
from balsad.balsadm.ui.feed import Feeds
from balsad.balsadm.ui.listing import Listings, ReadRate, present
from balsad.balsadm.ui.markup import link
from balsad.balsadm.ui.readable_keys import ReadableKeys
from balsad.balsadm.ui.visit import DataSource, OpenedState, Page
from balsad.client import Client

if TYPE_CHECKING:
    from balsad.balsadm.operations.old_keys import OldKeys

REMOTE_RATE: Final = ReadRate(100_000)
"""The default limit on how fast keys are listed: about 8 MB at a time, and half a second to read them."""
# A number with separators between its groups of three digits.
_GROUPED: Final = re.compile(r"\d{1,3}(?:[\s,.'_]\d{3})+")
_REVISION_DIGITS_MAX: Final = 18
PLANS_MAX: Final = 8
RESULTS_MAX: Final = 64
DRAFTS_MAX: Final = 32


@dataclass(frozen=True, slots=True)
class Draft:
    """A text for a key, and the revision of the value from which it began."""

    key: bytes
    revision: int
    text: bytes
    other_value: bytes | None = None
    """What another client has written at `revision`, while the text was being typed."""


class Drafts:
    """The texts that a visitor has last sent, by the URL of their editor."""

    def __init__(self) -> None:
        self._drafts: dict[str, Draft] = {}

    def begin(self, draft: Draft) -> str:
        """Keep a new draft; returns the URL of its editor."""
        url = link("/edit", key=draft.key, revision=draft.revision, draft=secrets.token_hex(6))
        self.save(url, draft)
        return url

    def save(self, url: str, draft: Draft) -> None:
        self._drafts.pop(url, None)
        self._drafts[url] = draft
        if len(self._drafts) > DRAFTS_MAX:
            del self._drafts[next(iter(self._drafts))]

    def get(self, url: str) -> Draft | None:
        return self._drafts.get(url)


@dataclass(frozen=True, slots=True)
class Preview:
    """A planned change of the key `name` or, with `is_prefix`, of all keys below it."""

    plan: OldKeys | KeyWrite | None
    """`OldKeys` restores old values, and `KeyWrite` writes a typed value. None if the typed value is unchanged."""
    name: bytes
    is_prefix: bool
    to: int = 0
    """The revision whose values are restored; 0 if a value was typed."""
    notes: Sequence[Note] = ()
    findings: Sequence[Finding] = ()
    present: Mapping[bytes, bytes] = field(default_factory=dict)
    """The values that would be replaced, up to a size limit. The page shows how the new ones differ."""
    sources: Sequence[OpenedState] = ()
    """The states that the plan was made from."""
    url: str = ""
    """The URL of the page that makes this plan again."""
    editor_url: str = ""
    """The URL of the editor in which the value was typed."""
    undoes_deletion: bool = False
    """Whether the plan only brings deleted keys back."""


class Plans:
    """Planned changes that wait for confirmation, and their results. Each is written at most once, as it was shown."""

    def __init__(self) -> None:
        self._previews: dict[str, Preview] = {}
        self._results: dict[str, asyncio.Future[Page]] = {}

    def add(self, preview: Preview) -> str:
        """Keep a plan; returns the ID that confirms it."""
        while len(self._previews) >= PLANS_MAX:
            del self._previews[next(iter(self._previews))]
        plan_id = secrets.token_urlsafe(12)
        self._previews[plan_id] = preview
        return plan_id

    def get(self, plan_id: str) -> Preview | None:
        """A plan that has not been confirmed yet."""
        return self._previews.get(plan_id)

    def confirm(self, plan_id: str, result: asyncio.Future[Page]) -> None:
        """Replace a plan with the task that writes it."""
        del self._previews[plan_id]
        while len(self._results) >= RESULTS_MAX:
            del self._results[next(iter(self._results))]
        self._results[plan_id] = result

    def result(self, plan_id: str) -> asyncio.Future[Page] | None:
        """Return the task that writes a confirmed plan, so that a repeated confirmation gets the same page."""
        return self._results.get(plan_id)


class Visitor:
    """`user` is a user of etcd who has logged in; empty for the operator who runs `balsadm ui`."""

    def __init__(
        self, client: Client, user: str = "", *, read_rate: ReadRate = REMOTE_RATE, etcd_user: str = ""
    ) -> None:
        """`read_rate` limits how fast keys are listed. `etcd_user` is the client's user if there was no login."""
        self.client = client
        self.user = user
        self.etcd_user = user or etcd_user
        self.auth_revision = 0
        """The revision of etcd's users and roles at which the login was last checked."""
        self.readable = ReadableKeys(client, self.etcd_user)
        self.listings = Listings(client, read_rate)
        self.feeds = Feeds(client)
        self.plans = Plans()
        self.drafts = Drafts()
        self.check_write_target: Callable[[], None] | None = None
        """A blocking check before a write: it raises Problem unless all endpoints lead to one cluster. It is None in
        the UI that a member serves itself.
        """
        self.read_quota: Callable[[MemberStatus], int | None] = _reported_quota
        """A blocking function that returns a member's quota: 0 without a limit, None if it is unknown."""
        self.seen: tuple[MemberStatus, ...] = ()
        """The members as last seen, which the overview shows during an outage. `seen_at` is the time of that."""
        self.seen_at = ""
        self._times_s: dict[int, float | None] = {}
        """By revision: the time by which the visitor chose it. A page's links have only the revision, so the next page
        looks its time up here.
        """

    async def open(self, when: str, about: bytes, source: DataSource | None) -> OpenedState:
        """Open the keys at `when`: a revision, a time as for `--at`, or empty for now. Raises Problem, RequestError.

        `about` is a key that will be read. `source` gives access to the backups, which translate times and have
        compacted revisions. Without it, only the cluster's own revisions can be opened.
        """
        when = typed_time(when)
        if not when or when == "now" or when.isdecimal():
            if len(when) > _REVISION_DIGITS_MAX:
                raise Problem("ui-when", code=USAGE, text=when)
            revision = int(when) if when.isdecimal() else 0
            try:
                state = await present(self.client, about, revision)
                state.time_s = self._times_s.get(revision)
                return OpenedState(state, when=str(revision or ""))
            except Compacted:
                if source is None:
                    raise
                # The stored changes may still contain it.
                return await source.open(when, about)
        if source is None:
            raise Problem("ui-when", code=USAGE, text=when)
        opened = await source.open(when, about)
        if isinstance(opened.state, LiveState):
            self._times_s[opened.state.revision] = opened.state.time_s
        return opened

    def note_auth_revision(self, revision: int) -> None:
        """Drop what was read under other permissions: etcd does not check cached keys and open watches again."""
        if revision != self.auth_revision:
            self.auth_revision = revision
            self.close()

    def close(self) -> None:
        """End the watches, and drop all cached keys."""
        self.readable.clear()
        self.listings.clear()
        self.feeds.clear()


def _reported_quota(member: MemberStatus) -> int | None:
    """The quota in a member's status, which has it since etcd 3.6."""
    return max(0, member.status.dbSizeQuota) if member.status and member.status.dbSizeQuota else None


def typed_time(text: str) -> str:
    """Clean up a typed time or revision: a revision copied from a page may have separators between its digits."""
    text = text.strip()
    return re.sub(r"\D", "", text) if _GROUPED.fullmatch(text) else text
