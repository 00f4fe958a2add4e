"""Keeps requests from the log that etcd members cannot apply safely.

    request                                          etcd                          a balsad member with etcd peers
    txn: a write and a forbidden range               diverges, up to 3.6           denies it
    txn: a write and a range at a revision           diverges, up to 3.6           makes all members check it
    txn: delete from a key on, put with ignore_*     crashes                       refuses it
    txn: nested range with an unknown sort target    crashes, 3.5                  refuses it
    compaction to a revision that recreated a key    loses the key, and crashes    refuses it
    compaction to revision 0                         raises a false alarm CORRUPT  responds without proposing it
    a write during a suspended alarm, 3.5            diverges after a restart      refuses it, also without etcd peers

A refusal that depends on the state is made after a linearizable read, so it is as current as the result of an entry.

`hazards` are the bit flags of `kv/hazards.py` for the txns in this table. An alarm is *suspended* if it is raised but
not enforced when entries are applied (`maintenance/alarms.py`).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from balsad.base.wire import skip_field
from balsad.errors import (
    Code,
    CorruptError,
    DuplicateKeyError,
    FutureRevError,
    InvalidSortOptionError,
    NoSpaceError,
    RequestError,
)
from balsad.server.core.access import unless_refused
from balsad.server.core.kv import execute
from balsad.server.core.kv.hazards import (
    KEEPS_DELETED,
    UNKNOWN_SORT_TARGET,
    recreates_key,
    revision_checks,
)
from balsad.server.core.kv.requests import Txn, txn_of
from balsad.server.core.maintenance.alarms import CORRUPT, NOSPACE

if TYPE_CHECKING:
    from balsad.server.auth.identity import Identity
    from balsad.server.core.access import Access
    from balsad.server.core.apply.auth import AuthApplier
    from balsad.server.core.log.proposals import Proposals
    from balsad.server.core.log.propose import Pending, Result
    from balsad.server.core.maintenance.member_versions import MemberVersions
    from balsad.server.core.parts import Parts
    from balsad.server.transport.call import Call


class UnsafeCompactionError(RequestError):
    code = Code.FAILED_PRECONDITION
    message = (
        "etcdserver: this revision deleted a key and put it again, and etcd members would lose that key; "
        "compact to another revision"
    )


class MixedClusterChecks:
    """Each check calls `propose` or ends the call, at once or later. A refusal found at once is raised."""

    def __init__(
        self, parts: Parts, proposals: Proposals, access: Access, permission: AuthApplier, versions: MemberVersions
    ) -> None:
        self._parts = parts
        self._proposals = proposals
        self._access = access
        self._permission = permission
        self._versions = versions

    def check_txn(self, pending: Pending, raw: bytes, hazards: int, propose: Callable[[bytes, Identity], None]) -> None:
        """Check a txn with these `hazards`, or whose user may lack a permission. `propose` gets the entry's request."""
        call, txn, parts = pending.call, pending.request, self._parts
        assert call is not None
        if hazards & KEEPS_DELETED:
            raise DuplicateKeyError
        if hazards & UNKNOWN_SORT_TARGET:
            raise InvalidSortOptionError

        def check(who: Identity) -> None:
            try:
                # First, because a revision error shows which branch the comparisons selected.
                if parts.auth.enabled:
                    self._permission.check_txn(who, txn)
                execute.check_revisions(parts.store, txn)
            except RequestError as refusal:
                self._check_raised_alarms(txn.cost > 0)
                raise execute.first_error(parts.store, parts.lessor, txn, refusal, parts.config.level.minor) from None
            # Permissions cannot change unnoticed before the entry is applied: it has the auth revision. But a
            # compaction may come first, or a write that selects the other branch.
            checks = revision_checks(txn)
            if checks is None:
                propose(raw, who)
                return
            # So add an operation that makes every member check the revisions. Concatenated protobuf messages merge,
            # which appends it to the branches in the entry, too.
            added = txn_of(checks)
            pending.request = Txn(txn.compares, txn.success + added.success, txn.failure + added.failure)
            pending.done = partial(_respond_without_checks, call)
            propose(raw + checks.SerializeToString(), who)

        def identified(who: Identity) -> None:
            if not hazards and self._permission.may_read_ranges(who, txn):
                propose(raw, who)
            else:
                self._when_current(call, partial(self._access.identify, call, check))

        self._access.identify(call, identified)

    def check_compaction(self, call: Call, revision: int, propose: Callable[[], None]) -> None:
        """Call `propose` unless the compaction could harm an etcd peer. Only an admin learns why it is refused."""
        store = self._parts.store

        def check() -> None:
            if revision > store.current_revision:
                # It may exist by the time that an entry is applied.
                self._access.for_admin(call, partial(self._refuse, FutureRevError()))
            elif revision == 0 and store.compact_revision < 0:
                self._access.for_admin(call, partial(self._compact_nothing, call))
            elif self.endangers_peers(revision):
                self._access.for_admin(call, partial(self._refuse, UnsafeCompactionError()))
            else:
                propose()

        is_applied = 0 < revision <= store.current_revision
        if not self._versions.may_have_etcd_peers or (is_applied and not self.endangers_peers(revision)):
            propose()
        else:
            self._when_current(call, check)

    def endangers_peers(self, revision: int) -> bool:
        """Whether a compaction to this revision, which is applied here, would damage the data of another member."""
        store = self._parts.store
        return (
            revision > max(0, store.compact_revision)
            and self._versions.may_have_etcd_peers
            and recreates_key(store, revision)
        )

    def check_alarms(self, pending: Pending, needs_space: bool, propose: Callable[[], None]) -> None:
        """Check a change of keys or leases while an alarm is suspended."""

        def check() -> None:
            self._check_raised_alarms(needs_space)
            propose()

        assert pending.call is not None
        self._when_current(pending.call, check)

    def _when_current(self, call: Call, check: Callable[[], None]) -> None:
        """Call `check` after a linearizable read. A RequestError from either of them ends the call."""
        self._proposals.linearize(unless_refused(call, check))

    def _check_raised_alarms(self, needs_space: bool) -> None:
        alarms = self._parts.alarms
        if alarms.get(CORRUPT):
            raise CorruptError
        if needs_space and alarms.get(NOSPACE):
            raise NoSpaceError

    def _refuse(self, refusal: RequestError) -> None:
        """Raise `refusal`, or CorruptError if that alarm is raised: applying the entry would report the alarm first."""
        self._check_raised_alarms(False)
        raise type(refusal)(refusal.text)  # a new one: its traceback will refer to `refusal`

    def _compact_nothing(self, call: Call) -> None:
        """No revision is older than 0, so the request is fulfilled already."""
        self._check_raised_alarms(False)
        call.respond(self._parts.header_now())


def _respond_without_checks(call: Call, result: Result) -> None:
    """Respond to a txn without the response to the operation that `check_txn` has added."""
    if isinstance(result, RequestError):
        call.fail(result.code, result.text)
        return
    # The response to the added operation is the last field.
    last = following = 0
    while following < len(result):
        last, following = following, skip_field(result, following + 1, result[following])
    call.respond(result[:last])
