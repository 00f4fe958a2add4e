"""Decides whether a member that serves now keeps dying, from its supervisor's record.

Only a run that has served, and that the supervisor has replaced by itself, is a death:

    runs, oldest first                   restarts counted   deaths
    served, served, (serves)             2                  2
    served, served, (serves)             0                  0: reboots, or restarts by hand
    served, failed, failed, (serves)     3                  1: the failed starts have been repaired

A *run* is one process of the member, from its start to its end. The supervisor is systemd, a container runtime or the
kubelet. The kubelet keeps only the log of the previous run (`has_only_last_run`).
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from balsad.balsadm.base.liveness import RESTARTS_MIN
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.supervisors.interface import RestartRecord
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis, with_log
from balsad.balsadm.survey.logs.messages import find_messages
from balsad.balsadm.survey.readings.host import Restarts

_RESTART_BY_SYSTEMD: Final = "Scheduled restart job"
_START_OF_ETCD: Final = "configuring peer listeners"
"""etcd logs this at each start. It separates the runs in a log without systemd's lines."""
_SERVING: Final = re.compile("ready to serve client requests|^Started ")
_LAST_LINES: Final = 300


def find_restarts(host: MemberHost) -> Restarts | None:
    """Return the member's repeated deaths; None if there are too few, or the supervisor is unknown. Raises Problem."""
    if not (host.is_certain or host.start or host.pod or host.manifest):
        return None
    supervisor = supervisor_of(host)
    record = supervisor.restart_record()
    if record is None or (restarts := judge_restarts(record)) is None:
        return None
    return replace(restarts, log_command=supervisor.log_command())


def judge_restarts(record: RestartRecord) -> Restarts | None:
    """Return the number of deaths and the cause of the last; None if there are too few. The causes are:

    start-pending          the supervisor still waits for the member to become ready; `count` is then its own
    out-of-memory, fatal   the run's log ends with such an error
    probe                  the kubelet's member was stopped by a signal, which is attributed to a failed probe
    signal                 another supervisor's member was stopped by a signal
    killed                 the log shows no reason
    """
    if record.is_start_pending:
        return Restarts(cause="start-pending", count=record.count)
    if record.has_only_last_run:
        runs: list[Sequence[str]] = [record.lines]
    else:
        newest_first = _ended_runs(record.lines)[::-1]
        runs = newest_first[: record.count]  # only that many were restarted automatically
    deaths = [run for run in runs if any(map(_SERVING.search, run))]
    # The kubelet's only logged run has itself begun with a restart, which counts as one more death.
    count = len(deaths) + record.has_only_last_run
    if count < RESTARTS_MIN:
        return None

    last_lines = deaths[0][-_LAST_LINES:]
    # Diagnose the end of the newest death. Only the log is interpreted, so no member or host is named.
    exit_line = with_log(MemberDiagnosis(member="", host=""), last_lines)
    if exit_line.is_fatal:
        cause = "out-of-memory" if exit_line.message_id == "out-of-memory" else "fatal"
        return Restarts(cause=cause, count=count, log_line=exit_line.log_line)
    is_signalled = any(message.id == "stopped-by-signal" for line in last_lines for message in find_messages(line))
    if is_signalled:
        return Restarts(cause="probe" if record.has_only_last_run else "signal", count=count)
    return Restarts(cause="killed", count=count)


def _ended_runs(lines: Sequence[str]) -> list[Sequence[str]]:
    """Split a log into runs, without the present one."""
    boundary = _RESTART_BY_SYSTEMD if any(_RESTART_BY_SYSTEMD in line for line in lines) else _START_OF_ETCD
    starts = [number for number, line in enumerate(lines) if boundary in line]
    return [lines[start:end] for start, end in zip([0, *starts], starts, strict=False)]
