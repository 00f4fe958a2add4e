"""Checks of the CA and of key usages. The rules are those of `balsadm certs`, which also reads the hosts' files."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts


def ca_expiry(facts: Facts) -> Iterator[Finding]:
    """Check the CA file that balsadm connects with. The members' CA files cannot be seen over a connection."""
    if not facts.ca_file:
        return
    from balsad.balsadm.base import pem
    from balsad.balsadm.operations.certs import defects  # slow to import, and only needed with TLS

    path, text = facts.ca_file
    yield from defects.bundle_defects(path, pem.parse(text), datetime.fromtimestamp(facts.now, UTC))


def cert_usage(facts: Facts) -> Iterator[Finding]:
    """Report certificates that lack a key usage which they need: one finding for each member, preferably an error."""
    findings: dict[str, Finding] = {}
    for certificate in facts.certificates:
        is_for_server_and_client = len(certificate.usages) >= 2
        if is_for_server_and_client:
            continue
        for defect in _usage_defects(certificate):
            if defect.severity == "error" or certificate.about not in findings:
                findings[certificate.about] = replace(defect, remedy=balsadm("certs"))
    yield from findings.values()


def _usage_defects(certificate: CertificateFacts) -> list[Finding]:
    """Check a certificate for the role in which it was seen."""
    from balsad.balsadm.operations.certs.defects import usage_defects
    from balsad.balsadm.operations.certs.inventory import Role

    def defects_as(role: Role) -> list[Finding]:
        return list(usage_defects(certificate.about, certificate.usages, [role]))

    if not certificate.is_peer:
        # A certificate without a `host` was read from a file: it is balsadm's own client certificate.
        return defects_as(Role.SERVER if certificate.host else Role.CLIENT)
    if defects := defects_as(Role.PEER):
        return defects
    # Only a warning: the member may dial with a separate --peer-client-cert-file.
    return [replace(defect, severity="warning") for defect in defects_as(Role.PEER_CLIENT)]
