"""The result of `balsadm protect`: what is protected, and what is left to do. Pure functions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.output.report import Detail, Headline, Item, NextStep, Report, Table
from balsad.balsadm.output.terminal import Color
from balsad.balsadm.texts import Note


@dataclass(frozen=True, slots=True, kw_only=True)
class ProtectedTarget:
    """One place in which the backups are stored."""

    url: str
    keep: Mapping[str, object]
    """The retention rules in the cluster file."""
    test: Note
    """Which backup was tested, and how."""
    keeps_all: bool = False
    """Whether it has no retention rule, so that its backups never expire."""
    is_directory: bool = False
    """Whether it is a directory, and not a remote store."""
    is_standby: bool = False
    """Whether another host writes to it, while this host's guard is on standby."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Protection:
    """What `protect` has set up for the cluster `name`."""

    name: str
    cluster_file: str
    sheet: str
    """The path of the recovery sheet, which the operator is told to keep."""
    every: str
    """The interval between full backups. `time` is their time of day."""
    time: str
    targets: Sequence[ProtectedTarget]
    is_encrypted: bool = False
    key_file: str = ""
    """The file with the key that decrypts the backups; empty if this host has none."""
    lacks_v2: bool = False
    """Whether a backup lacks the cluster's keys of the v2 API."""
    has_v2: bool = False
    is_v2_partial: bool = False
    """Whether the guard has only the API's listing of the v2 store."""
    has_channels: bool = False
    """Whether a notification channel for alerts is configured."""
    partners: Sequence[str] = ()
    """The other hosts with a working guard."""
    second_guard: str = ""
    """The command that installs a guard on another host; empty if the cluster has no other host."""
    findings: Sequence[Finding] = ()
    """About earlier keys, other guards and other jobs."""


def protection_report(protection: Protection) -> Report:
    """Build the report: a headline, a table of the targets, the files to keep, and what is still unprotected."""
    facts = {"name": protection.name, "every": protection.every, "time": protection.time}
    headline = Headline(Note("protect.done", facts), Color.GOOD)
    if protection.lacks_v2:
        headline = Headline(Note("protect.done-without-v2", facts), Color.WARNING)
    elif protection.is_v2_partial:
        headline = Headline(Note("protect.done-v2-listed", facts), Color.WARNING)
    elif protection.has_v2:
        headline = Headline(Note("protect.done-with-v2", facts), Color.GOOD)
    encrypted = Note("backup.is-encrypted" if protection.is_encrypted else "backup.is-plain", {})
    rows = [(target.url, encrypted, _retention(target.keep)) for target in protection.targets]
    result: list[Item] = [headline, Table(rows, ("target", "encrypted", "retention"))]
    result += [Detail(target.test) for target in protection.targets]
    if protection.partners and not any(target.is_standby for target in protection.targets):
        result.append(Note("protect.partners", {"hosts": ", ".join(protection.partners)}))

    keep = Note("protect.sheet", {"path": protection.sheet})
    if protection.is_encrypted and protection.key_file:
        keep = Note("protect.keep-key", {"path": protection.sheet, "key": protection.key_file})
    return Report(result=result, next_steps=[NextStep(keep), *unprotected(protection)])


def _retention(keep: Mapping[str, object]) -> str:
    """Format the retention rules as `RULE=VALUE,...`. The rule `changes` is shown with its default if it is unset."""
    return ",".join(f"{rule}={value}" for rule, value in {"changes": "7d", **keep}.items())


def unprotected(protection: Protection) -> Iterator[Finding]:
    """Yield a finding for each weakness that remains, usually with the command that fixes it."""
    targets, file = protection.targets, {"path": protection.cluster_file}
    if protection.lacks_v2:
        yield Finding(id="v2-keys", severity="error", remedy=balsadm("backup run"))
    elif protection.is_v2_partial:
        yield Finding(id="v2-partial", remedy=balsadm("backup run"))
    yield from protection.findings
    if all(target.is_directory for target in targets):
        yield Finding(id="protect-only-directories", remedy=balsadm("protect", "--copy", "s3://BUCKET/PREFIX"))
    elif len(targets) == 1:
        yield Finding(id="protect-one-target", severity="info", remedy=balsadm("protect", "--copy", "URL"))
    if not protection.is_encrypted:
        yield Finding(id="protect-unencrypted", remedy=balsadm("protect", "--encrypt"))
    elif not protection.key_file:
        yield Finding(id="protect-no-identity", severity="info", remedy=balsadm("protect", "--identity", "FILE"))
    if any(target.keeps_all for target in targets):
        yield Finding(id="protect-keeps-all", remedy=balsadm("protect", "--keep-daily", "14", "--keep-weekly", "8"))
    if not protection.has_channels:
        yield Finding(id="protect-no-alerts", remedy=balsadm("guard test"), facts={"name": protection.name, **file})
    if standby := [target.url for target in targets if target.is_standby]:
        yield Finding(id="protect-standby", severity="info", remedy="", facts={"url": ", ".join(standby)})
    elif protection.second_guard and not protection.partners:
        # The command is for another host. It is passed as a fact, because a remedy would get this host's flags.
        yield Finding(id="protect-one-guard", severity="info", remedy="", facts={"command": protection.second_guard})
