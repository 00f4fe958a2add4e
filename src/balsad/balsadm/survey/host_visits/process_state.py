"""Interprets what a member's supervisor and log say: whether it runs, and what its last error was about."""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis
from balsad.balsadm.survey.readings.cluster import MemberFacts
from balsad.balsadm.survey.readings.host import HostEvidence

# The IDs of etcd's log messages, from `survey/logs/messages.py`.
_SETTINGS_MESSAGES: Final = frozenset(
    {"flag-invalid", "file-not-accessible", "address-in-use", "unit-not-started", "read-only-disk"}
)
_CERTIFICATE_MESSAGES: Final = frozenset({"certificate-expired", "certificate-names"})
_REQUIRED_NAME: Final = re.compile(r"(?:, not|validate certificate for) ([^\s\"]+)")
"""Finds the host name in Go's error about a certificate that lacks it."""


def is_known_to_be_stopped(installation: Installation) -> bool:
    """Whether the host proves that a member which cannot be asked from here has no process."""
    if installation.running is not None:
        return False
    if installation.service is not None:  # as under k3s, whose etcd process the visit has looked for
        return True
    supervisor = supervisor_of(installation.host)
    return supervisor.starts_stored_settings and not supervisor.state().running


def has_live_process(member: MemberFacts, installation: Installation, diagnosis: MemberDiagnosis) -> bool:
    """Whether a member that does not serve has a process that will last."""
    if installation.service is not None:  # a distribution's unit runs more than etcd
        return installation.running is not None
    if diagnosis.is_fatal and not member.health.is_running:  # a restarted process is about to fail again
        return False
    return diagnosis.running


def with_diagnosis(evidence: HostEvidence, diagnosis: MemberDiagnosis) -> HostEvidence:
    """Add what the member's last logged error means."""
    evidence = replace(
        evidence,
        log_command=diagnosis.log_command,
        logs_rejection=diagnosis.message_id == "authority-unknown" and "client endpoint" not in diagnosis.log_line,
        has_bad_certificate=diagnosis.message_id in _CERTIFICATE_MESSAGES,
    )
    if not diagnosis.is_fatal:
        return evidence
    return replace(
        evidence,
        has_failed=True,
        has_failed_on_settings=diagnosis.message_id in _SETTINGS_MESSAGES,
        reason=diagnosis.log_line or diagnosis.state,
    )


def is_about_other_certificate(diagnosis: MemberDiagnosis, peer_hosts: frozenset[str]) -> bool:
    """Whether the logged certificate error concerns a client, such as balsadm itself, and not a member."""
    if diagnosis.message_id not in _CERTIFICATE_MESSAGES or diagnosis.is_fatal:
        return False
    if name := _REQUIRED_NAME.search(diagnosis.log_line):
        return name[1] not in peer_hosts
    return "on client endpoint" in diagnosis.log_line
