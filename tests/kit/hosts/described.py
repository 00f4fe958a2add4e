"""A platform whose hosts are this machine, with the servers that a test describes."""

from __future__ import annotations

from balsad.balsadm.hosts.host import MemberHost
from balsad.balsadm.hosts.linux import LinuxPlatform
from balsad.balsadm.hosts.servers import EtcdServer, HostSurvey


class DescribedPlatform(LinuxPlatform):
    def __init__(self, *servers: EtcdServer, **facts: object) -> None:
        self._survey = HostSurvey(servers=servers, **facts)

    def command_line(self, ssh: str, script: str, *, as_root: bool) -> list[str]:
        return ["sh", "-c", script]

    def survey(self, host: MemberHost, **options: object) -> HostSurvey:
        return self._survey
