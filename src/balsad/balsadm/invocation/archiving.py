"""Builds an archiver from a command's flags and the cluster file, for `backup follow` and the guard.

The *archiver* stores every change of the cluster in the backup target, in files called *segments*. A `Packer`
compresses and encrypts them for the *recipients*, which are public keys. The *spool* is this machine's state for a
target.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass, fields, replace
from typing import Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.changes import events
from balsad.balsadm.backup.changes.archiver import Archiver
from balsad.balsadm.backup.changes.options import Options, Timings
from balsad.balsadm.backup.changes.scheduler import BackupActions
from balsad.balsadm.backup.changes.v2_copier import V2Source
from balsad.balsadm.backup.configuration.policy import ENCRYPTION_CHECK_S, identity_of, own_table, require_encryption
from balsad.balsadm.backup.configuration.settings import KEEP_FLAGS
from balsad.balsadm.backup.configuration.target_setup import changes_directory, check_new_target
from balsad.balsadm.backup.formats.generations import Generation, GenerationReader
from balsad.balsadm.backup.formats.metrics import write_metrics
from balsad.balsadm.backup.formats.packing import AGE, Packer, make_packer
from balsad.balsadm.backup.formats.timeline import describe_reason
from balsad.balsadm.backup.members.member_http import MemberHttp
from balsad.balsadm.backup.members.v2_reading import v2_reader
from balsad.balsadm.base.problem import FAILED, PolicyOutdated, Problem, TargetFull, WrongPassword
from balsad.balsadm.cluster.connection import Connection, connection_of, make_client, page_tls
from balsad.balsadm.cluster.session import FAILURES
from balsad.balsadm.config import cluster_file as config
from balsad.balsadm.invocation.context import Context, SilentContext
from balsad.balsadm.invocation.subcommand import CONNECTION, run_backup
from balsad.client.client import Client
from balsad.client.loops import SmallLoop

_SEGMENT_SHARE: Final = 0.7
"""A segment is cut after this share of the permitted lag; the rest is for the upload."""
BACKUP_FLAGS: Final = (*CONNECTION, "recipient", "metrics-file", *KEEP_FLAGS)
_METRICS_S: Final = 15.0
TIMINGS: Final = Timings()


@dataclass(frozen=True, slots=True)
class _Settings:
    """One reading of the settings that can change while the archiver runs."""

    connection: Connection
    packer: Packer
    cluster_id: str


class _LiveSettings:
    """The settings that a running archiver takes over without a restart: connection, recipients and cluster ID.

    The archiver calls these methods whenever it needs one. The cluster file is read again when it has changed.
    Each read uses a `SilentContext`, so that it prints nothing and leaves the command's own session alone.
    """

    def __init__(self, context: Context, archive: Archive) -> None:
        self.endpoints: tuple[str, ...] = ()
        """Those of the last connection."""
        self._context, self._archive = context, archive
        self._table = own_table(context.backups)
        """The archiver keeps these settings, except for the recipients."""
        self._generations = GenerationReader(context.session.connection.name)
        self._unencrypted_permit: tuple[_Settings | None, float] = (None, 0.0)
        """The settings for which the target was last found to be unencrypted, and when that check expires."""
        self._connection = context.session.connection
        self._cached: tuple[object, _Settings] | None = None
        """The version of the cluster file, and the settings that were read from it."""

    def get(self) -> _Settings:
        """Return the current settings, and read them again if the cluster file has changed.

        Raises Problem while the file is invalid: segments then wait, instead of being stored unencrypted.
        """
        version, cached = self._file_version(), self._cached
        if cached is None or cached[0] != version:
            cached = self._cached = version, self._read()
        return cached[1]

    def packer(self) -> Packer:
        """The packer for the next segment. Raises Problem if it would write unencrypted data to an encrypted target.

        Another host may turn encryption on at any time, so the target is checked again at intervals.
        """
        settings = self.get()
        checked_settings, expires_s = self._unencrypted_permit
        is_check_due = checked_settings is not settings or time.monotonic() >= expires_s
        if AGE not in settings.packer.steps and is_check_due:
            with closing(SilentContext(self._context)) as silent:
                silent.session.connection = settings.connection
                require_encryption(silent.backups, self._archive, identity_of(silent.backups))
            self._unencrypted_permit = settings, time.monotonic() + ENCRYPTION_CHECK_S
        return settings.packer

    def check_policy(self) -> Generation:
        """Compare the backup settings with those that the target records. Raises Problem if the target's are newer."""
        generation = self._generations.read(self._archive.target)
        table = {**self._table, "recipients": self.get().packer.public_keys}
        generation.require_current(table, self._archive.target.url, code=FAILED)
        return generation

    def read_connection(self) -> Connection:
        """Read the connection anew, because the password file and the members may have changed. Raises Problem."""
        connection = self._read().connection
        with closing(SilentContext(self._context)) as silent:
            silent.session.connection = connection
            try:
                if silent.session.other_urls:  # A session turns to these if the configured endpoints are gone.
                    connection = replace(connection, endpoints=tuple(silent.session.client.endpoints))
            except FAILURES as error:  # The archiver meets any other failure itself.
                if isinstance(error, WrongPassword):
                    raise
        self.endpoints = connection.endpoints
        return connection

    def _file_version(self) -> object:
        """A value that changes whenever the cluster file does; None without that file."""
        cluster = self._connection.cluster
        try:
            stat = os.stat(cluster.path) if cluster is not None else None
        except OSError:
            return None
        return stat and (stat.st_ino, stat.st_mtime_ns, stat.st_size)

    def _read(self) -> _Settings:
        """Read the cluster file and the recipients, without the cache. Raises Problem."""
        connection = self._connection
        if connection.cluster is not None:
            current = connection_of(self._context.flags, os.environ, config.load(os.environ))
            # A changed default cluster must not redirect a running archiver.
            connection = current if current.name == connection.name else connection
        with closing(SilentContext(self._context)) as silent:
            silent.session.connection = connection
            packer = make_packer(silent.backups.recipients())
            return _Settings(connection, packer, silent.session.recorded_id)


def make_archiver(context: Context, on_event: events.Listener, take_backup: Callable[[Context], object]) -> Archiver:
    """The archiver of the selected cluster. Raises Problem for invalid settings or an unavailable target."""
    archive = context.backups.recent_archive()
    spool = context.backups.spool(archive.target.url)
    live = _LiveSettings(context, archive)
    identities = context.backups.identities()
    options = Options(
        directory=changes_directory(context.backups, archive),
        packer=live.packer,
        check_policy=live.check_policy,
        cluster=context.session.connection.name,
        expected_id=lambda: live.get().cluster_id,
        user=context.session.connection.user_name,
        identities=identities,
        keep_s=context.backups.keep().changes.total_seconds(),
        every_s=context.backups.every_s(context.flag("every")),
        time_of_day_s=context.backups.time_of_day_s(),
        timings=replace(TIMINGS, segment_s=_SEGMENT_SHARE * context.backups.max_lag_s(archive.target.url)),
        member_http=lambda: MemberHttp(
            live.endpoints or live.get().connection.endpoints, page_tls(live.get().connection)
        ),
    )
    can_read = AGE not in live.get().packer.steps or bool(identities)
    context.session.cluster_id()  # Report wrong credentials now, instead of retrying them forever.
    check_new_target(context.output, archive, spool)
    archive.target.check()
    with suppress(PolicyOutdated):  # The archiver stands by until that has changed.
        live.check_policy()
        live.packer()

    def verify_chain(name: str) -> None:
        run_backup(context, "verify", CONNECTION, "--changes", name)

    def listen(event: events.Event) -> None:
        if isinstance(event, events.Standby | events.Archiving):
            spool.mark_used()  # The target has a timeline, even if this host never takes a backup.
        elif isinstance(event, events.Failure) and isinstance(event.problem, TargetFull):
            spool.set_target_full(is_full=True)
        elif isinstance(event, events.TargetRecovered | events.Resumed):
            spool.set_target_full(is_full=False)
        on_event(event)

    def connect(loop: SmallLoop) -> Client:
        return make_client(live.read_connection(), loop, console)

    console = context.output.console
    v2 = V2Source(connect, lambda: v2_reader(live.get().connection, console))
    actions = BackupActions(lambda: take_backup(context), verify_chain if can_read else None, v2)
    return Archiver(connect, archive, options, actions, listen)


def describe(context: Context, event: events.Event) -> str:
    """An event as a sentence in the command's language."""
    values = {field.name: getattr(event, field.name) for field in fields(event) if field.name != "problem"}
    text_id = f"follow.{event.ID}"
    if isinstance(event, events.Failure):
        values["reason"] = context.text(f"problem.{event.problem.id}", **event.problem.facts)
    elif isinstance(event, events.BackupStarted):
        values["cause"] = context.text(f"follow.cause-{event.cause}")
    elif isinstance(event, events.TimelineStarted):
        values["reason"] = describe_reason(context.text, event.reason)
        if event.is_alert:
            text_id = "follow.timeline-diverged"
    return context.text(text_id, **values)


def log_event(context: Context, event: events.Event) -> None:
    """Log an event with the time, and mark it if it concerns the second target."""
    text = describe(context, event)
    if context.selects_copy:
        text = context.text("follow.in-copy", text=text)
    context.output.log(f"{time.strftime('%H:%M:%S')} {text}")


def export_metrics(context: Context, archiver: Archiver) -> None:
    """Write the lag to the metrics file, if there is one, in a thread that ends with the archiver."""
    path, cluster = context.backups.text("metrics-file"), context.session.connection.title
    is_copy = context.backups.is_copy

    def write() -> None:
        reported = ""
        while not archiver.wait_for_stop(_METRICS_S if archiver.status().works else 1.0):
            status = archiver.status()
            try:
                # While no archiver is active, the last value ages, and the alert on it fires.
                if status.works:
                    values = {"changes_stored_timestamp_seconds": time.time() - status.behind_s}
                    write_metrics(path, cluster, values, is_copy=is_copy)
                reported = ""
            except Problem as problem:
                if str(problem) != reported:  # A disk may be full for hours.
                    context.output.note(f"problem.{problem.id}", **problem.facts)
                reported = str(problem)

    if path:
        threading.Thread(target=write, name="archiver-metrics", daemon=True).start()
