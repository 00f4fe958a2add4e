"""The backups in the output of `balsadm status`: a row for each target. Pure functions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime

from balsad.balsadm.backup.protection.health import BackupHealth
from balsad.balsadm.backup.protection.periods import period_fields, range_fields, reaches_present, whole_seconds
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.output.report import Brief, Detail, Indented, Item, Report, Table
from balsad.balsadm.texts import Note, Texts


def backups_report(targets: Sequence[BackupHealth], now: datetime, texts: Texts) -> Report:
    rows = [(redact(health.target), _since(health), _age(health, now, texts)) for health in targets]
    items: list[Item] = [Table(rows, ("backups", "restorable-since", "last-verified"))]
    items += _guards(targets, now, texts)
    items += _limits(targets)
    for health in targets:
        items += map(Detail, _details(health))
    return Report(situation=["", *items])


def _since(health: BackupHealth) -> str | Note:
    if not health.periods:
        return Note("status.full-only", {}) if health.last_verified else "-"
    first, gaps = whole_seconds(health.periods[0])["first"], len(health.periods) - 1
    return Note("status.since-gaps", {"first": first, "count": gaps}) if gaps else first


def _age(health: BackupHealth, now: datetime, texts: Texts) -> str:
    backup = health.last_verified
    return texts.ago(now - backup.manifest.taken) if backup else texts("status.untested")


def _guards(targets: Sequence[BackupHealth], now: datetime, texts: Texts) -> list[Note]:
    """Each target elects its own active guard. Targets that agree share a line."""
    by_url = {}
    for health in targets:
        roles = [(guard.host, guard.summary(now.timestamp())["role"]) for guard in health.guards]
        by_url[redact(health.target)] = ", ".join(f"{host} ({texts(f'status.guard-{role}')})" for host, role in roles)
    if len(distinct := set(by_url.values())) == 1:
        return [Note("status.guards", {"guards": guards}) for guards in distinct if guards]
    return [Note("status.guards-of", {"url": url, "guards": guards}) for url, guards in by_url.items() if guards]


def _limits(targets: Sequence[BackupHealth]) -> Iterator[Item]:
    """What the table would otherwise seem to promise."""
    for health in targets:
        if health.periods and not reaches_present(health):
            yield Note("status.ends", {"url": redact(health.target), **whole_seconds(health.periods[-1])})
    if any(health.lacks_key for health in targets):
        yield Note("status.needs-key", {})
    if any(map(_left_out, targets)):
        yield Note("status.v2", {})
    elif any(health.backups and health.backups[0].manifest.v2_lacks for health in targets):
        yield Note("status.v2-listed", {})
    if any(len(health.periods) > 1 for health in targets):
        yield Brief(Note("status.see-gaps", {}))


def _left_out(health: BackupHealth) -> list[str]:
    return list(health.backups[0].manifest.left_out) if health.backups else []


def _details(health: BackupHealth) -> Iterator[Item]:
    if health.backups:
        how = Note("status.encrypted" if health.backups[0].manifest.recipients else "status.unencrypted", {})
        yield Note("status.target", {"url": redact(health.target), "how": how})
    for period in health.periods:
        yield Indented("{first} - {last}".format(**whole_seconds(period)))


def target_fields(health: BackupHealth, now: datetime, *, is_copy: bool) -> dict[str, object]:
    """An element of `targets` in the JSON output."""
    fields: dict[str, object] = {"target": redact(health.target), "copy": is_copy}
    if (backup := health.last_verified) is not None:
        fields |= {"encrypted": bool(backup.manifest.recipients), "last_proven_backup": backup.manifest.facts["taken"]}
    optional = {
        "changes": range_fields(health),
        "times": [period_fields(period) for period in health.periods],
        "left_out": _left_out(health),
        "guards": [guard.summary(now.timestamp()) for guard in health.guards],
    }
    return fields | {name: value for name, value in optional.items() if value}
