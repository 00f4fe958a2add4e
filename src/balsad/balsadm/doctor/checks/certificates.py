"""Checks of the CA and of key usages. The rules are those of `balsadm certs`, which also reads the hosts' files."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime

from balsad.balsadm.survey.readings.cluster import Facts, Finding


def ca_expiry(facts: Facts) -> Iterator[Finding]:
    """The CA file that balsadm connects with. Members do not present theirs."""
    if not facts.ca_file:
        return
    from balsad.balsadm.operations.certs import defects, pem  # slow to import, and only needed with TLS

    path, text = facts.ca_file
    yield from defects.bundle_defects(path, pem.parse(text), datetime.fromtimestamp(facts.now, UTC))


def cert_usage(facts: Facts) -> Iterator[Finding]:
    incomplete = [certificate for certificate in facts.certificates if len(certificate.usages) < 2]
    if not incomplete:
        return
    from balsad.balsadm.operations.certs.defects import usage_defects
    from balsad.balsadm.operations.certs.inventory import Role

    findings: dict[str, Finding] = {}
    for certificate in incomplete:
        about, usages = certificate.about, certificate.usages
        role = Role.PEER if certificate.is_peer else Role.SERVER if certificate.host else Role.CLIENT
        defects = list(usage_defects(about, usages, [role]))
        if certificate.is_peer and not defects:
            # Only a warning: the member may dial with a separate --peer-client-cert-file.
            defects = [
                replace(defect, severity="warning") for defect in usage_defects(about, usages, [Role.PEER_CLIENT])
            ]
        for defect in defects:
            if defect.severity == "error" or about not in findings:
                findings[about] = replace(defect, remedy="balsadm certs")
    yield from findings.values()
