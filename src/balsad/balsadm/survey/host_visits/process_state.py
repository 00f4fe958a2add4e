"""Decides whether a member has a process, for `examiner.py`, when its API does not show that it serves.

There are two sources. `installation.running` is the etcd process that was found on the host, if any. The *supervisor*
is what starts and stops the member, such as systemd, the kubelet or Docker, and has its own view of whether it runs.
"""

from __future__ import annotations

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis
from balsad.balsadm.survey.readings.cluster import Server


def is_known_to_be_stopped(installation: Installation) -> bool:
    """Whether the host proves that a member has no process. For one that only seems to be behind a firewall."""
    if installation.running is not None:
        return False
    if _is_run_by_distribution(installation):
        return True
    supervisor = supervisor_of(installation.host)
    if not supervisor.starts_stored_settings:  # the operator's own start command may run a process that is not found
        return False
    return not supervisor.state().running


def has_live_process(member: Server, installation: Installation, diagnosis: MemberDiagnosis) -> bool:
    """Whether a member that does not serve has a process that will last. `diagnosis` is from its supervisor and log."""
    if _is_run_by_distribution(installation):
        return installation.running is not None
    # In a crash loop, the supervisor shows a process for a moment. After a fatal error, the API must confirm it.
    if diagnosis.is_fatal and not member.health.is_running:
        return False
    return diagnosis.running


def _is_run_by_distribution(installation: Installation) -> bool:
    """Whether the unit is that of a distribution such as k3s. It can be active without etcd, so it proves nothing."""
    return installation.distribution_service is not None
