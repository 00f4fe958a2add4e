"""Hosts that are this machine, with the servers that a test describes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from balsad.balsadm.hosts.model.servers import EtcdServer, HostSurvey
from balsad.balsadm.hosts.supervisors.interface import Supervisor
from balsad.balsadm.hosts.transport.ssh import SshTransport


@contextmanager
def described_hosts(*servers: EtcdServer, **facts: object) -> Iterator[None]:
    with (
        patch.object(Supervisor, "own_survey", return_value=HostSurvey(servers=servers, **facts)),
        patch.object(SshTransport, "log_in", return_value=None),
        patch.object(SshTransport, "command", return_value=["sh"]),
    ):
        yield
