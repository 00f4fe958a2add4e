"""Finds out whether a member that serves balsadm is rejecting other clients now. Raises Problem.

    descriptors    it has as many connections as its limit of open files allows
    certificates   it keeps logging that a client's certificate has expired, or is not valid yet

Only etcd's verdict on a certificate counts, so a port scanner does not. A client must also have been rejected in
several different seconds, and must still be trying. Its own rate says how long it may be silent:

    rejected, in seconds before now   reported
    2, 1, 0                           yes
    62, 61, 60                        no: it has stopped, or has a new certificate
    300, 180, 60                      yes: gRPC waits up to two minutes between attempts
    5                                 no: one command
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from itertools import pairwise
from typing import Final

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.files import HostClock, read_clock
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.survey.host_visits import listeners
from balsad.balsadm.survey.readings.host import RejectedClients

_LOG_LINES: Final = 1000
_REJECTION: Final = re.compile(r'rejected connection(?! on peer).*error(?:": ?| )"[^"]*x509: certificate has expired')
"""Only in the error: the server name in the same line is the client's own text."""
_CLIENT: Final = re.compile(r'(?:"remote-addr": ?|from )"\[?([0-9a-fA-F.:]+?)\]?:\d+"')
_TIME: Final = re.compile(r"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d)[.,]?\d*(Z|[+-]\d\d:?\d\d)?")
_ATTEMPTS_MIN: Final = 3
"""In how many different seconds a client must have been rejected."""
_PAUSE_S_MAX: Final = 150
"""After a longer pause, a client no longer counts as trying."""
_SLACK_S: Final = 5


@dataclass(frozen=True, slots=True, order=True)
class Rejection:
    at: float
    client: str
    is_early: bool
    """Whether the certificate is not valid yet."""


def find_rejected_clients(installation: Installation) -> RejectedClients | None:
    return _for_descriptors(installation) or _for_certificates(installation)


def _for_descriptors(installation: Installation) -> RejectedClients | None:
    limit = None if installation.host.pod else listeners.connection_limit(installation, is_responding=True)
    return None if limit is None else RejectedClients(cause="descriptors", command=limit.command, facts=limit.facts)


def _for_certificates(installation: Installation) -> RejectedClients | None:
    """Find in the member's log the clients that it keeps rejecting for the dates of their certificates."""
    host, server = installation.host, installation.server
    urls = (*host.client_urls, *(server.endpoints if server else ()))
    has_supervisor = host.is_certain or host.start or host.pod or host.manifest
    if not has_supervisor or not any(url.startswith("https") for url in urls):
        return None
    supervisor = supervisor_of(host)
    lines = [line for line in supervisor.log(_LOG_LINES) if _REJECTION.search(line)]
    if not lines:
        return None

    # etcd's gateway and balsadm connect with the member's own certificate, and were rejected until that was renewed.
    own_certificate = server.path("cert-file") if server else ""
    clock = HostClock.of_this_machine() if host.pod else read_clock(machine_of(host), own_certificate)
    rejections = still_rejected(parse_rejections(lines, clock), clock)
    if not rejections:
        return None
    cause = "early" if all(rejection.is_early for rejection in rejections) else "expired"
    clients = tuple(sorted(rejection.client for rejection in rejections))
    return RejectedClients(cause=cause, clients=clients, command=supervisor.log_command())


def parse_rejections(lines: Iterable[str], clock: HostClock) -> list[Rejection]:
    """Read the lines in which a member rejects a certificate for its dates. A time without a zone is the host's."""
    rejections = []
    for line in filter(_REJECTION.search, lines):
        time, client = _TIME.search(line), _CLIENT.search(line)
        if time is None or client is None:
            continue
        try:
            at = datetime.fromisoformat(time[1] + (time[2] or clock.zone)).timestamp()
        except ValueError:
            continue
        rejections.append(Rejection(at, client[1], is_early=" is before " in line))
    return rejections


def still_rejected(rejections: Sequence[Rejection], clock: HostClock) -> list[Rejection]:
    """Return the last rejection of each client that is still trying, by the table above."""
    by_client: dict[str, dict[float, Rejection]] = defaultdict(dict)
    for rejection in sorted(rejections):
        by_client[rejection.client][rejection.at] = rejection

    current = []
    for by_second in by_client.values():
        attempts = list(by_second.values())[-_ATTEMPTS_MIN:]
        if len(attempts) < _ATTEMPTS_MIN:
            continue
        last = attempts[-1]
        pause_s = max(later.at - earlier.at for earlier, later in pairwise(attempts))
        is_recent = -_SLACK_S <= clock.now - last.at <= min(2 * pause_s + _SLACK_S, _PAUSE_S_MAX)
        is_after_renewal = clock.changed_at is None or last.at > clock.changed_at
        if pause_s <= _PAUSE_S_MAX and is_recent and is_after_renewal:
            current.append(last)
    return current
