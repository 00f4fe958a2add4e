"""Fetches, for a restore, the changes that the active guard has queued on another host. See catalog/queued.py.

Only the hosts of the selected cluster are contacted. The guard's is the one that has its name in a lock file.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final

from balsad.balsadm.backup.catalog.model import ClusterHistory
from balsad.balsadm.backup.catalog.queued import queued_files
from balsad.balsadm.backup.catalog.segment_store import ChangeStore
from balsad.balsadm.backup.coordination.live_history import runs_here
from balsad.balsadm.backup.restore_points.resolver import latest_timeline
from balsad.balsadm.backup.targets import Item, Target
from balsad.balsadm.base.problem import Problem, os_errors_as
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.model.host import hostname_of
from balsad.balsadm.hosts.queued_changes import fetch_queue, find_queue
from balsad.balsadm.hosts.transport.machine import Machine, machine_of, on_all, visiting
from balsad.balsadm.output.reporter import Reporter

_SEARCH_S: Final = 10.0


def fetch_queued_files(
    session: ClusterSession, output: Reporter, target: Target, history: ClusterHistory, scratch: str
) -> dict[Item, Path]:
    """Copy the queue into `scratch`, and return its files by the names that the target will give them.

    Raises Problem if a queue was found but cannot be copied.
    """
    if not history.timelines:
        return {}
    stored = latest_timeline(history)
    turn = ChangeStore(target, stored.timeline.directory, mark=stored.mark).turn()
    if not turn.runner:  # A guard can end its turn only while the target accepts writes.
        return {}

    def outbox_on(machine: Machine) -> str:
        with suppress(Problem):  # The host may be lost.
            return find_queue(machine, turn.candidate.queue, stored.timeline.id, turn.runner.rpartition(":")[2])
        return ""

    machines = [Machine("", "")] if runs_here(turn) else _machines(session)
    with visiting(_SEARCH_S):
        outboxes = on_all(machines, outbox_on)
    for machine, outbox in zip(machines, outboxes, strict=True):
        if outbox:
            with os_errors_as("spool", path=scratch):
                directory = tempfile.mkdtemp(dir=scratch)
                fetch_queue(machine, outbox, os.path.join(directory, stored.timeline.id))
            return queued_files(directory, [stored])
    output.add_note("restore.queue-unread", host=turn.host)
    return {}


def _machines(session: ClusterSession) -> list[Machine]:
    """This machine, and those of the members and the endpoints. Pods are left out."""
    connection, machines = session.connection, {"": Machine("", "")}
    if connection.statefulset is not None:
        return list(machines.values())
    members = [member for record in session.recorded[-1:] for member in record.members]
    endpoints = [url for url in connection.endpoints if not url.startswith("unix")]
    if connection.detected is not None:
        members += connection.detected.stored_members
        endpoints += connection.detected.initial_endpoints
    known = {hostname_of(url) for member in members for url in member.client_urls}
    hosts = [
        configured_host(member.name, member.peer_urls, connection.host_settings(member.name)) for member in members
    ]
    for url in (url for url in endpoints if hostname_of(url) not in known):
        hosts.append(configured_host(hostname_of(url), [url if "://" in url else f"http://{url}"], {}))
    return list(({host.ssh: machine_of(host) for host in hosts} | machines).values())
