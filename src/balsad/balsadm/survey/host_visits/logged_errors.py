"""Interprets the last error in the log of a member that does not serve. `examiner.py` calls it; it contacts no host.

A `MemberDiagnosis` has that line, and the ID of the known message in it. It `is_fatal` if the error has ended the
process. It `is_from_peer` if the line rejects a connection's address too often to be about balsadm's own connections.
`peer_hosts` are the hosts in the members' peer URLs.

etcd logs the same TLS errors for clients as for peers, and only the rest of the line tells them apart. A rejected
client is no fault of the member:

    log line                                                                            who was rejected
    rejected connection on client endpoint: ... certificate has expired                 a client
    rejected connection on peer endpoint: ... certificate is valid for A, not B         a member, if B is one's host
    the same, many times a minute                                                       a member that connects from B
    prober detected unhealthy status: ... certificate has expired                       a member
"""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace
from typing import Final

from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.host_visits.data_check import DATA_MESSAGES
from balsad.balsadm.survey.logs.member_log import MemberDiagnosis
from balsad.balsadm.survey.logs.named_settings import describe_places, find_named_settings
from balsad.balsadm.survey.readings.host import HostEvidence
from balsad.balsadm.texts import Texts

# The IDs of etcd's log messages, from `survey/logs/etcd_messages.py`.
_SETTINGS_MESSAGES: Final = frozenset(
    {"flag-invalid", "flag-unknown", "flag-shadowed", "advertise-needed", "election-too-short"}
    | {"file-not-accessible", "address-in-use", "unit-not-started", "read-only-disk"}
    | {"listen-needs-ip", "tls-without-key-pair", "certificate-key-mismatch"}
)
"""Exits that replacing the member's data would not prevent."""
_JOIN_MESSAGES: Final = DATA_MESSAGES | {
    *("member-count-unequal", "peer-urls-differ", "cluster-id-mismatch", "no-cluster-information"),
}
"""Exits that new data from `recover member` prevents."""
_DATA_SETTINGS: Final = frozenset({"data-dir", "wal-dir"})
"""An error that names only these may be about the files there."""
_BEFORE_DATA: Final = re.compile(r"failed to verify flags|error verifying flags|\b(tls|x509): ")
"""etcd checks its flags and loads its certificates whatever its data is."""
_CERTIFICATE_MESSAGES: Final = frozenset({"certificate-expired", "certificate-names"})
_REQUIRED_NAME: Final = re.compile(r"(?:, not|validate certificate for) ([^\s\"]+)")
"""Finds HOST in Go's errors `certificate is valid for A, not HOST` and `cannot validate certificate for HOST`."""
_UNMATCHED_ADDRESS: Final = re.compile(r'"([\w.:]+)\\?" does not match any of DNSNames')
"""Finds the address from which a peer has connected, if its certificate lacks that."""


def with_named_settings(diagnosis: MemberDiagnosis, server: EtcdServer | None, texts: Texts) -> MemberDiagnosis:
    """Add the settings that a fatal line names or quotes, and where they are stored."""
    if not diagnosis.is_fatal or diagnosis.message_id in DATA_MESSAGES or server is None or server.settings is None:
        return diagnosis
    if diagnosis.setting_places:  # its supervisor has named the place
        return diagnosis
    names = find_named_settings(diagnosis.log_line, server.settings)
    places = describe_places(texts, server.settings, names, server.source)
    return replace(diagnosis, settings=tuple(names), setting_places=printable(places, keep=""))


def with_logged_error(
    evidence: HostEvidence, diagnosis: MemberDiagnosis, peer_hosts: Collection[str] = ()
) -> HostEvidence:
    """Add whether the error points to certificates and, if it was fatal, whether to settings rather than data."""
    # A certificate from an unknown CA counts only if it is a peer's, and not a client's.
    has_peer_of_unknown_ca = diagnosis.message_id == "authority-unknown" and "client endpoint" not in diagnosis.log_line
    # A peer may connect from an address that is in no peer URL. Its certificate then does not count as bad, because a
    # renewal would not add that address. An *early* certificate is one that is not valid yet.
    source = _foreign_source(diagnosis, peer_hosts)
    evidence = replace(
        evidence,
        rejected_source=source,
        log_command=diagnosis.log_command,
        logs_rejection=has_peer_of_unknown_ca,
        has_bad_certificate=diagnosis.message_id in _CERTIFICATE_MESSAGES and not source,
        has_early_certificate=diagnosis.message_id == "certificate-expired" and " is before " in diagnosis.log_line,
    )
    if not diagnosis.is_fatal:
        return evidence
    error = diagnosis.log_line or diagnosis.state  # a killed process logs nothing
    return replace(
        evidence,
        has_failed=True,
        has_failed_on_settings=_is_about_settings(diagnosis),
        has_run_out_of_memory=diagnosis.message_id == "out-of-memory",
        has_failed_to_join=diagnosis.message_id in _JOIN_MESSAGES,
        setting_places=diagnosis.setting_places,
        fatal_error=error,
        reason=error,
    )


def _foreign_source(diagnosis: MemberDiagnosis, peer_hosts: Collection[str]) -> str:
    """Return the address from which a rejected peer connects, if that is in no member's peer URL; else empty."""
    name = _REQUIRED_NAME.search(diagnosis.log_line) or _UNMATCHED_ADDRESS.search(diagnosis.log_line)
    return name[1] if diagnosis.is_from_peer and name and name[1] not in peer_hosts else ""


def _is_about_settings(diagnosis: MemberDiagnosis) -> bool:
    """Whether a fatal error is due to the settings, so that replacing the member's data would not help.

    That holds for a known message of that kind, and for a line that names a setting other than the two directories.
    """
    is_known = diagnosis.message_id in _SETTINGS_MESSAGES or bool(_BEFORE_DATA.search(diagnosis.log_line))
    return is_known or not _DATA_SETTINGS.issuperset(diagnosis.settings)


def is_about_client_certificate(diagnosis: MemberDiagnosis, peer_hosts: frozenset[str]) -> bool:
    """Whether the logged certificate error concerns a client, such as balsadm itself, and not a member."""
    if diagnosis.message_id not in _CERTIFICATE_MESSAGES or diagnosis.is_fatal or diagnosis.is_from_peer:
        return False
    if name := _REQUIRED_NAME.search(diagnosis.log_line):
        return name[1] not in peer_hosts
    return "on client endpoint" in diagnosis.log_line
