"""`balsadm recover data`: salvages one member's damaged data dir on this machine, and reports what cannot be saved."""

from __future__ import annotations

import os
from dataclasses import asdict
from pathlib import Path
from typing import Final

from balsad.balsadm.base.journal import Journal
from balsad.balsadm.base.problem import REFUSED, DoesNotRestore, Problem
from balsad.balsadm.history.wal_replay.log_entries import export_entries, operation_of, store_request, written_keys
from balsad.balsadm.history.wal_replay.salvage import Loss, Salvaged, salvage
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.operations.rebuild.planning.planner import SalvagedFile
from balsad.balsadm.operations.rebuild.steps.operation import SALVAGED
from balsad.balsadm.output.report import Detail, Indented, Item, Report, Table
from balsad.balsadm.texts import Note
from balsad.server.offline.wal_scan import scan_log
from balsad.server.storage import schema
from balsad.server.storage.datadir import DataDir

UNAPPLIED: Final = "unapplied.jsonl"
_SHOWN: Final = 20


def salvage_member(context: Context, host: HostWork, journal: Journal) -> SalvagedFile:
    """Copy and salvage a member's data, and print the report. Raises Problem.

    A loss needs a confirmation at the terminal or `--accept-loss`: `--yes` was given before it was known.
    """
    copy, path = journal.path("copy"), journal.path(SALVAGED)
    host.fetch_data_dir(copy)
    try:
        result = salvage(copy, journal.path("work"), path)
    except DoesNotRestore as problem:
        reason = str(problem.facts["reason"]).replace(f"{copy}/", "")
        raise Problem("nothing-to-salvage", code=REFUSED, member=host.name, reason=reason) from problem
    _report(context, host.name, result)
    may_lack_auth = schema.AUTH.decode() in result.loss.buckets
    if result.loss.unapplied:
        _report_unapplied(context, result.loss, DataDir(copy).wal, journal.path(UNAPPLIED))
        may_lack_auth |= _enables_auth(result.loss, DataDir(copy).wal)
    Path(DataDir(copy).db).unlink(missing_ok=True)  # the original stays on the host
    if result.loss:
        context.salvaged_with_loss = host.name
    return SalvagedFile(path, not result.loss, may_lack_auth)


def _enables_auth(loss: Loss, wal_dir: str) -> bool:
    """Whether an entry that could not be applied has enabled authentication."""
    with scan_log(wal_dir) as log:
        requests = filter(None, map(store_request, log.entries(loss.unapplied)))
        return any(operation_of(request) == "auth_enable" for request in requests)


def _report(context: Context, member: str, result: Salvaged) -> None:
    output, loss = context.output, result.loss
    output.result["source"] = member
    output.result["salvage"] = {
        "base": str(result.base),
        "replayed": result.replayed,
        "index": result.index,
        "revision": result.revision,
        "stray_rows": result.stray_rows,
        "damage": list(result.damage),
        "is_complete": result.is_checked and not loss,
        "lost": asdict(loss),
    }
    output.show(describe_salvage(member, result))
    if loss.entries:
        output.find("lost-entries", about=member, ranges=_ranges(loss.entries))
    if loss.is_end_unknown:
        output.find("lost-log-end", about=member, revision=result.revision)
    if loss.revisions:
        output.find("lost-revisions", about=member, ranges=_ranges(loss.revisions), count=result.stray_rows)
    if loss.buckets:
        output.find("lost-buckets", about=member, buckets=", ".join(loss.buckets))


def describe_salvage(member: str, result: Salvaged) -> Report:
    damage: list[Item] = []
    if result.damage:
        damage = [Note("salvage.damage", {"member": member}), *map(Indented, result.damage[:_SHOWN])]
    elif not result.loss:  # a WAL that is missing has no damaged record either
        damage = [Note("salvage.no-damage", {"member": member})]
    if len(result.damage) > _SHOWN:
        damage.append(Note("salvage.more", {"count": len(result.damage) - _SHOWN}))
    damage.append(Note(f"salvage.base-{result.base}", {"count": result.replayed, "revision": result.revision}))
    return Report(
        situation=list(map(Detail, damage)),
        plan=[Note("salvage.plan", {"member": member})],
        cost=[] if result.loss else [Note("salvage.complete" if result.is_checked else "salvage.unchecked", {})],
    )


def _report_unapplied(context: Context, loss: Loss, wal_dir: str, path: str) -> None:
    rows = []
    with scan_log(wal_dir) as log:
        export_entries(log.entries(loss.unapplied), path)
        for entry in log.entries(loss.unapplied[:_SHOWN]):
            request = store_request(entry)
            assert request is not None
            keys = ", ".join(key.decode(errors="backslashreplace") for key in written_keys(request))
            rows.append((str(entry.index), operation_of(request), keys))
    context.output.find("unapplied-entries", count=len(loss.unapplied), path=os.path.abspath(path))
    context.output.show(Report(cost=[Table(rows, ("entry", "operation", "key"))]))


def _ranges(ranges: tuple[tuple[int, int], ...]) -> str:
    """`3, 7-9, 12-`: the last range has no known end."""
    return ", ".join(str(first) if first == last else f"{first}-{last or ''}" for first, last in ranges)
