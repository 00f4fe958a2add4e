"""Whether a cluster's guards and its stored policy agree, and whether the guards are at work."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from balsad.balsadm.backup.catalog.listing import list_needed
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.formats.generations import OUTDATED, RECIPIENTS, Generation
from balsad.balsadm.backup.formats.guard_records import GuardRecord, Role, read_guards
from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import NextCommand, balsadm
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import format_local_time

PROTECT: Final = balsadm("protect")
CHECK_TARGET: Final = balsadm("backup check")
_DISPLACED_MAX: Final = 2
_REMEDIES: Final = {
    **dict.fromkeys((OUTDATED, "encryption-dropped", "target-emptied"), PROTECT),
    **dict.fromkeys(("user-wanted", "not-permitted"), PROTECT.with_arguments("--user", "root")),
    **dict.fromkeys(("unreachable", "no-answer", "no-voting-member", "watch-silent"), balsadm("doctor")),
    "target-empty": balsadm("backup run"),  # `backup check` would accept the mount point as a new target.
    "history-in-use": balsadm("backup list"),
    "clone-refused": balsadm("guard install", "--remove"),
}


def remedy_for(problem_id: str, user: str) -> NextCommand:
    """The command for an error that keeps an archiver from storing changes."""
    if problem_id == "wrong-password":
        return PROTECT.with_arguments("--user", user or "root")
    return _REMEDIES.get(problem_id, CHECK_TARGET)


def load_guards(settings: BackupSettings) -> list[GuardRecord]:
    """Raises Problem."""
    archive = settings.recent_archive(patient=False)
    return read_guards(archive.target, settings.session.connection.name, list_needed(archive))


def policy_findings(
    generation: Generation, table: Mapping[str, Any], guards: Sequence[GuardRecord], url: str, now: float
) -> Iterator[Finding]:
    """Findings for hosts with replaced settings, a damaged stored policy, and guards with different keys.

    `generation` is the policy in the target, and `table` has this host's settings.
    """
    this_host = socket.gethostname()
    hosts = {guard.host: guard.settings for guard in guards if not guard.is_lost(now) and guard.host != this_host}
    for host, settings in {this_host: table, **hosts}.items():
        if generation.updates_for(settings):
            has_guard = any(guard.host == host for guard in guards)
            facts = {"host": host, **generation.outdated_facts(settings, url)}
            yield Finding(
                id=OUTDATED, about=host, severity="error" if has_guard else "warning", remedy=PROTECT, facts=facts
            )
    if generation.is_damaged:
        yield Finding(id="policy-damaged", remedy=PROTECT, facts={"url": redact(url)})
    current = [guard for guard in guards if guard.is_running(now) and not generation.updates_for(guard.settings)]
    if any(guard.settings.get(RECIPIENTS) != current[0].settings.get(RECIPIENTS) for guard in current):
        keys = "; ".join(
            f"{member_guard.host}: {', '.join(member_guard.settings.get(RECIPIENTS) or ['-'])}"
            for member_guard in current
        )
        yield Finding(id="guard-keys-differ", severity="error", remedy=PROTECT, facts={"keys": keys})


def guard_findings(guards: Sequence[GuardRecord], user: str, now: float) -> Iterator[Finding]:
    """Findings for guards that fail, have stopped reporting, keep displacing each other, or cannot test restores."""
    running = [guard for guard in guards if guard.is_running(now)]
    for guard in running:
        if guard.role == Role.FAILING and guard.error_id != OUTDATED:
            remedy, facts = remedy_for(guard.error_id, user), {"reason": guard.error, "cause": guard.error_id}
            yield Finding(id="guard-failing", about=guard.host, severity="error", remedy=remedy, facts=facts)
    for guard in (guard for guard in guards if guard.is_lost(now)):
        facts = {"since": format_local_time(guard.time), "state": "partner" if running else "last"}
        yield Finding(
            id="guard-lost", about=guard.host, severity="warning" if running else "error", remedy=PROTECT, facts=facts
        )
    if (count := sum(guard.displaced for guard in running)) > _DISPLACED_MAX:
        hosts = ", ".join(guard.host for guard in running)
        yield Finding(id="guards-take-turns", remedy=CHECK_TARGET, facts={"count": count, "hosts": hosts})
    if running and not any(guard.can_test_restores for guard in running):
        yield Finding(id="no-restore-tests", severity="info", remedy=PROTECT.with_arguments("--identity", "FILE"))
