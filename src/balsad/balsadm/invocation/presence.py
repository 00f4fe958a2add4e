"""`Presence`: publishes the record of one guard in one target, and keeps the local list of members current."""

from __future__ import annotations

import hashlib
import os
import socket
import time
from contextlib import closing, suppress
from dataclasses import replace

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.configuration.policy import own_table
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.configuration.target_setup import changes_directory
from balsad.balsadm.backup.coordination.runner import read_runner
from balsad.balsadm.backup.formats.generations import GenerationReader, agreed_settings
from balsad.balsadm.backup.formats.guard_records import GuardRecord, RecordWriter, Role, remove_guard
from balsad.balsadm.backup.targets import Target
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.invocation.context import Context
from balsad.balsadm.texts.message import statement_of


class Presence:
    """For one thread. No method raises: a failing target or cluster is reported by the archiver."""

    def __init__(self, context: Context, interval_s: float) -> None:
        self._context, self._interval_s = context, interval_s
        self._published: GuardRecord | None = None
        self._state: object = None
        self._due_s = self._members_due_s = 0.0
        self._ids: dict[str, str] = {}
        self._writers: dict[str, tuple[RecordWriter, GenerationReader]] = {}

    def update(self, role: Role, error: Problem | None, displaced: int) -> None:
        """Publish the record if it is due or has changed.

        `displaced` is how often another archiver has recently replaced this one.
        """
        now_s = time.monotonic()
        state = (role, error and error.id, displaced, self._context.session.connection.cluster)
        if state != self._state or now_s >= self._due_s:
            self._state, self._due_s = state, now_s + self._interval_s
            if role is not Role.STARTING or self._published is not None:
                last = self._published
                self._publish(role, error, displaced)
                if self._published is last:
                    # Nothing was written. Retry soon, so that after an outage the others do not take it for lost.
                    self._due_s = now_s + self._interval_s / 6
        if now_s >= self._members_due_s and role in (Role.ACTIVE, Role.STANDBY) and not self._context.selects_copy:
            self._members_due_s = now_s + self._interval_s / 2
            with closing(self._context.separate().session) as session, suppress(*FAILURES):
                if session.connection.cluster is not None:
                    session.probe()  # It records the members, which outlive the configured endpoints.

    def leave(self) -> None:
        """Publish that this process ends. Only a guard on a host is expected back: a pod returns under another name."""
        if self._published is not None:
            is_service = self._context.name == "guard" and "KUBERNETES_SERVICE_HOST" not in os.environ
            self._publish(Role.STOPPED if is_service else Role.REMOVED, None, 0)

    def _publish(self, role: Role, error: Problem | None, displaced: int) -> None:
        context = self._context.separate()
        with closing(context.session), suppress(*FAILURES):
            cluster = context.session.connection.name
            if not cluster or not context.has_target:
                return
            target = context.backups.target(patient=False)
            record = replace(self._record(context, target), role=role, displaced=displaced)
            # The ID depends on the host's name, which can change while the guard runs.
            record = replace(record, id=self._ids.setdefault(target.url, record.id))
            if role is Role.REMOVED:
                remove_guard(target, cluster, record, record.time)
                return
            if error is not None:
                reason = statement_of(context.text(f"problem.{error.id}", **error.facts))  # the finding has the advice
                record = replace(record, error_id=error.id, error=redact(reason))
            writer, generations = self._writers.setdefault(
                target.url, (RecordWriter(cluster, record.id), GenerationReader(cluster))
            )
            writer.write(target, replace(record, generation=generations.read(target).number))
            self._published = record

    def _record(self, context: Context, target: Target) -> GuardRecord:
        settings, host, now = context.backups, socket.gethostname(), time.time()
        runner, installed = read_runner(changes_directory(settings, Archive(target)))
        return GuardRecord(
            id=hashlib.sha256(f"{host}\0{runner}\0{context.name}".encode()).hexdigest()[:16],
            host=host,
            role=Role.STARTING,
            time=now,
            interval_s=self._interval_s,
            installed=installed,
            cluster_id=context.session.recorded_id,
            settings=agreed_settings(own_table(settings)),
            can_test_restores=can_test_restores(settings),
        )


def can_test_restores(settings: BackupSettings) -> bool:
    """Whether this host can read the backups that it writes."""
    with suppress(Problem):
        return not settings.named_recipients() or bool(settings.identities())
    return False
