"""Claims: the timers of all hosts fire, and the first runner to claim the interval takes the backup.

    claims/CLUSTER-ID/20261218T1500      {"backup": "20261218T150002Z", "runner": "etcd01:/var/lib/...", "at": "..."}
    claims/CLUSTER-ID/20261218T1500-2    a takeover, or a second backup that was requested in the same hour
    claims/names/20261218T150002Z        reserves a backup name, because several clusters may share a target
    claims/alive/BACKUP/20261218T150017Z empty: the runner was still working at this time

A *runner* is the host and local directory of a backup job. A claim also has `cluster` and `addresses`, which
distinguish clusters with the same ID.

The other runners wait until the backup is complete. They take over after SILENCE_S without a sign of life, or after
TAKE_OVER_S if the claim lacks `renews`. The runner that made a claim need not wait: it runs only once at a time, so its
earlier process is dead.

Claims rely on conditional writes. `put_exclusive` also works with object stores that ignore the condition.
"""

from __future__ import annotations

import json
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from typing import Final

from balsad.balsadm.backup.catalog.archive import CLAIMS
from balsad.balsadm.backup.formats import manifest as manifests
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.targets import Target, is_versioned, put_exclusive, read_record
from balsad.balsadm.base.problem import Problem
from balsad.base.small_files import parse_json

TAKE_OVER_S: Final = 600
RENEW_S: Final = 15.0
SILENCE_S: Final = 60.0
_POLL_S: Final = 2.0
_ALIVE: Final = f"{CLAIMS}alive/"
HOUR_S: Final = 3600
_UNKNOWN: Final = ClusterIdentity()


@dataclass(frozen=True, slots=True)
class OtherRunner:
    """Another runner is taking this backup, or has taken it."""

    backup: str
    runner: str
    at: datetime
    is_done: bool
    revision: int = 0
    """The revision of its backup, once that is done."""
    cluster: ClusterIdentity = _UNKNOWN
    claim: str = field(default="", compare=False)
    """The name of its claim file, while the backup is not done."""
    renews: bool = False
    """Whether it writes signs of life."""
    alive: str = ""
    """The time of its last sign of life, by its own clock."""


@dataclass(frozen=True, slots=True)
class Claim:
    """This runner makes the backup of that name."""

    name: str
    backup: str


def claim(
    target: Target,
    cluster_id: str,
    runner: str,
    clock: Callable[[], datetime],
    once_per_s: int = 0,
    cluster: ClusterIdentity = _UNKNOWN,
    abandoned: str = "",
) -> Claim | OtherRunner:
    """Claim the present time for a cluster.

    `once_per_s`: yield to an existing backup of the same interval; 0: always take another.
    `cluster`: distinguishes clusters with the same ID, which share their claims until one of them has a backup.
    `abandoned`: a backup whose claim does not count, because its runner has died or it is not usable.

    Returns this runner's claim, or the other runner that is taking the backup or has taken it.
    """
    prefix = f"{CLAIMS}{cluster_id}/"
    # It repeats if another runner writes a claim first. `slot` is the name of the interval's first claim.
    while True:
        now = clock()
        slot = prefix + _slot_name(now, once_per_s or HOUR_S)
        names = _names(target, prefix)
        in_slot = [name for name in names if name.partition("-")[0] == slot]
        # Only the newest claim can be in the way: that of this interval, or else the last one of any.
        for name in in_slot[-1:] or names[-1:]:
            holder = _holder(target, name, now)
            if holder is None or holder.backup == abandoned or holder.cluster.differs_from(cluster):
                continue
            if not holder.is_done and holder.runner != runner:
                return holder
            if holder.is_done and in_slot and once_per_s and not _is_due_again(now - holder.at, once_per_s):
                earlier_claims = [other for other in names if _order(other) < _order(in_slot[0])]
                if not _is_overtaken(target, holder, earlier_claims, now):
                    return holder
        name = slot
        if in_slot:
            _, last_number = _order(in_slot[-1])
            name = f"{slot}-{last_number + 1}"
        backup = _new_name(target, now, runner)
        if not target.is_exclusive and _names(target, prefix) != names:
            continue  # another runner was faster, and this claim would replace theirs
        facts = {"backup": backup, "runner": runner, "at": manifests.format_time(now)}
        facts |= {"cluster": cluster.name, "addresses": " ".join(cluster.addresses), "renews": "yes"}
        if put_own(target, name, facts):
            return Claim(name, backup)


def _slot_name(now: datetime, interval_s: int) -> str:
    """The beginning of the present interval, such as `20261218T1500`; with seconds unless it is whole minutes long."""
    begin = datetime.fromtimestamp(now.timestamp() // interval_s * interval_s, UTC)
    return f"{begin:%Y%m%dT%H%M%S}" if interval_s % 60 else f"{begin:%Y%m%dT%H%M}"


@contextmanager
def renewing(target: Target, held: Claim, clock: Callable[[], datetime]) -> Iterator[None]:
    """Show the waiting runners that this one is alive."""
    is_done = threading.Event()

    def renew() -> None:
        while not is_done.wait(RENEW_S):
            with suppress(Problem):  # The backup itself reports a failing target.
                target.put_new(f"{_ALIVE}{held.backup}/{clock().astimezone(UTC):{manifests.NAME_FORMAT}}", b"")

    threading.Thread(target=renew, name="claim", daemon=True).start()
    try:
        yield
    finally:
        is_done.set()


def wait_for_runner(target: Target, other: OtherRunner) -> OtherRunner | None:
    """Wait until another runner's backup is done. None if it gave up or died. Raises Problem."""
    alive, alive_s = other.alive, time.monotonic()
    while (holder := _holder(target, other.claim, datetime.now(UTC))) is not None and not holder.is_done:
        if holder.alive != alive:
            alive, alive_s = holder.alive, time.monotonic()
        elif time.monotonic() - alive_s >= (SILENCE_S if holder.renews else TAKE_OVER_S):
            return None
        time.sleep(_POLL_S)
    return holder


def _is_due_again(since: timedelta, interval_s: int) -> bool:
    """Whether a timer runs twice within one interval, as in the night when the clocks change.

    Intervals are aligned to UTC, timers to local time: midnight in London is 0:00 in winter, 23:00 the day before in
    summer.
    """
    return interval_s > HOUR_S and since.total_seconds() >= interval_s / 2


def _is_overtaken(target: Target, holder: OtherRunner, before: list[str], now: datetime) -> bool:
    """Whether the previous interval has a newer backup than `holder`.

    The holder's backup was then made in advance, by a clock that is ahead. `before` are the claims of earlier
    intervals.
    """
    earlier = _holder(target, before[-1], now) if before else None
    return earlier is not None and earlier.is_done and earlier.revision > holder.revision


def put_own(target: Target, name: str, fields: dict[str, str]) -> bool:
    """Create a file whose contents no other runner would write. Returns False if another runner created it first."""
    return put_exclusive(target, name, json.dumps({**fields, "nonce": os.urandom(8).hex()}).encode())


def is_newest(target: Target, held: Claim) -> bool:
    """Whether no other runner has taken over."""
    return _names(target, held.name.rpartition("/")[0] + "/")[-1:] == [held.name]


def _names(target: Target, prefix: str) -> list[str]:
    """The claims of a cluster, the oldest first."""
    return sorted((item.name for item in target.list(prefix)), key=_order)


def _order(name: str) -> tuple[str, int]:
    """Split a claim's name into its interval and its number within that."""
    slot, _, number = name.partition("-")
    return slot, int(number) if number.isdigit() else 1


def _holder(target: Target, name: str, now: datetime) -> OtherRunner | None:
    """The runner that holds a claim; None where it may be taken over."""
    try:
        facts = parse_json(read_record(target, name) or b"")
        backup, runner, at = facts["backup"], facts["runner"], manifests.parse_time(facts["at"])
        cluster = ClusterIdentity(facts.get("cluster", ""), addresses=tuple(facts.get("addresses", "").split()))
    except (ValueError, KeyError, TypeError, AttributeError):
        return None
    data = read_record(target, f"{backup}/{manifests.FILE_NAME}")
    if data is not None:
        try:
            revision = manifests.parse(backup, data).revision
        except (manifests.ForeignManifestError, manifests.AlteredManifestError):
            revision = 0
        return OtherRunner(backup, runner, at, is_done=True, revision=revision, cluster=cluster)
    holder = OtherRunner(backup, runner, at, is_done=False, cluster=cluster, claim=name, renews="renews" in facts)
    if signs := target.list(f"{_ALIVE}{backup}/"):
        holder = replace(holder, alive=signs[-1].name.rpartition("/")[2])
        with suppress(ValueError):
            at = datetime.strptime(holder.alive, manifests.NAME_FORMAT).replace(tzinfo=UTC)
    # A claim of the future was made by a clock that is ahead: it must not hold for as long as that.
    return None if abs(now - at) >= timedelta(seconds=TAKE_OVER_S) else holder


def _new_name(target: Target, now: datetime, runner: str) -> str:
    """The time as a unique name; two backups of one second get -2."""
    stamp = now.strftime(manifests.NAME_FORMAT)
    taken = {item.name.partition("/")[0] for item in target.list(stamp)}
    number = 2
    name = stamp
    while name in taken or not put_own(target, f"{CLAIMS}names/{name}", {"runner": runner}):
        name, number = f"{stamp}-{number}", number + 1
    return name


# ---- what a target can do


@dataclass(frozen=True, slots=True)
class Capabilities:
    """The optional features of a target. Backups need only writing, reading and listing."""

    is_exclusive: bool
    """Whether it supports conditional writes."""
    delete_error: Problem | None
    """Why a delete failed."""
    is_versioned: bool = False
    """Whether it keeps deleted files as old versions."""


def probe_target(target: Target, now: datetime) -> Capabilities:
    """Write, read, list and delete a test file. Raises Problem if no backup could be made there."""
    # Between the claims, where the next runs remove it if this one may not.
    name = f"{CLAIMS}check/{now:{manifests.NAME_FORMAT}}-{os.urandom(4).hex()}"
    first, second = b"first\n", b"second\n"
    is_new = target.put_new(name, first)
    if not is_new or read_record(target, name) != first or [item.name for item in target.list(name)] != [name]:
        raise Problem("target-altered", file=name, url=target.url)
    is_refused = not target.put_new(name, second)
    is_exclusive = target.is_exclusive and is_refused and read_record(target, name) == first
    try:
        target.delete([name])
    except Problem as problem:
        return Capabilities(is_exclusive, problem)
    return Capabilities(
        is_exclusive,
        None if read_record(target, name) is None else Problem("delete-ignored", file=name),
        is_versioned(target),
    )
