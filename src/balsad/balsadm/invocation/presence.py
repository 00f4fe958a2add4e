"""`Presence`: publishes the record of one guard in one target, and keeps the local list of members current.

A *target* is a directory or bucket for backups. Each guard writes a small record there with its host, role and last
error, so that other machines can see which guards run. The *archiver* is the part of the guard that stores the
cluster's changes; one guard's is ACTIVE, and the others are on STANDBY.
"""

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
    """Call `update` regularly and `leave` at the end, from one thread.

    No method raises: a failing target or cluster is reported by the archiver.
    """

    def __init__(self, context: Context, interval_s: float) -> None:
        self._context, self._interval_s = context, interval_s
        self._published: GuardRecord | None = None
        """The last record that was written successfully."""
        self._state: object = None
        """The inputs of the last attempt to publish. A change of them is published at once."""
        self._due_s = self._members_due_s = 0.0
        """The monotonic times at which the record and the list of members are next refreshed."""
        self._ids: dict[str, str] = {}
        """By target URL: the ID of this guard's record."""
        self._writers: dict[str, tuple[RecordWriter, GenerationReader]] = {}
        """By target URL: the writer of the record, and the reader of the policy's version number (*generation*)."""

    def update(self, role: Role, error: Problem | None, displaced: int) -> None:
        """Publish the record if it is due or has changed.

        `displaced` is how often another archiver has recently replaced this one.
        """
        now_s = time.monotonic()
        state = (role, error and error.id, displaced, self._context.session.connection.cluster)
        if state != self._state or now_s >= self._due_s:
            self._state, self._due_s = state, now_s + self._interval_s
            # A guard that is still starting publishes no first record. It only updates an existing one.
            if role is not Role.STARTING or self._published is not None:
                published_before = self._published
                self._publish(role, error, displaced)
                if self._published is published_before:
                    # Nothing was written. Retry soon, so that after an outage the others do not take it for lost.
                    self._due_s = now_s + self._interval_s / 6
        # A guard with a second target has a `Presence` for that too (`selects_copy`). Only the first one probes.
        if now_s >= self._members_due_s and role in (Role.ACTIVE, Role.STANDBY) and not self._context.selects_copy:
            self._members_due_s = now_s + self._interval_s / 2
            with closing(self._context.separate().session) as session, suppress(*FAILURES):
                if session.connection.cluster is not None:
                    session.probe()  # It records the members, which outlive the configured endpoints.

    def withdraw(self) -> None:
        """Delete what this process has published, because its cluster is a clone. The original may have the same ID."""
        if self._published is not None:
            self._published, self._state = None, None
            with closing((context := self._context.separate()).session), suppress(*FAILURES):
                target = context.backups.target(patient=False)
                if target.url in self._writers:
                    self._writers[target.url][0].withdraw(target)

    def leave(self) -> None:
        """Publish that this process ends. Only a guard on a host is expected back: a pod returns under another name."""
        if self._published is not None:
            # STOPPED keeps the record, for a guard that will return. REMOVED withdraws it.
            is_service = self._context.name == "guard" and "KUBERNETES_SERVICE_HOST" not in os.environ
            self._publish(Role.STOPPED if is_service else Role.REMOVED, None, 0)

    def _publish(self, role: Role, error: Problem | None, displaced: int) -> None:
        """Write the record with this role and error, or withdraw it for REMOVED. A failure is ignored."""
        context = self._context.separate()  # with a session of its own, because other threads use the shared one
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
        """Build the record from the present settings. The caller sets its role and error."""
        settings, host, now = context.backups, socket.gethostname(), time.time()
        # `runner` is the name of this machine's archiver, and `installed` the time since which it has existed.
        runner, installed = read_runner(changes_directory(settings, Archive(target)))
        return GuardRecord(
            id=hashlib.sha256(f"{host}\0{runner}\0{context.name}".encode()).hexdigest()[:16],
            host=host,
            role=Role.STARTING,
            time=now,
            interval_s=self._interval_s,
            installed=installed,
            cluster_id=context.session.recorded_id,
            # These are the settings of the backup policy that all hosts must share.
            settings=agreed_settings(own_table(settings)),
            can_test_restores=can_test_restores(settings),
        )


def can_test_restores(settings: BackupSettings) -> bool:
    """Whether this host can read the backups that it writes."""
    with suppress(Problem):
        return not settings.named_recipients() or bool(settings.identities())
    return False
