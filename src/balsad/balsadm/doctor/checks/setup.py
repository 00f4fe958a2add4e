"""Checks of the setup: certificates, open client ports, mistakes in crontabs, old data dirs."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, date, datetime
from typing import Final

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import CertificateChange, balsadm
from balsad.balsadm.base.shell import quote
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts, is_loopback

_DAY_S: Final = 86400
_SOON_DAYS: Final = 30
_SIGN: Final = "openssl x509 -req -copy_extensions copyall -CA ca.pem -CAkey ca-key.pem -days 365 -out new.pem"


def cert_expiry(facts: Facts) -> Iterator[Finding]:
    """Report certificates that expire soon, have expired, or are not valid yet. One finding for each owner."""
    not_yet_valid = {certificate.about: certificate.starts_at for certificate in facts.early_certificates}
    for about, starts_at in not_yet_valid.items():
        assert starts_at is not None
        fields = {"date": f"{datetime.fromtimestamp(starts_at, UTC):%Y-%m-%d %H:%M} UTC", "state": "early"}
        yield Finding(id="cert-expiry", about=about, severity="error", remedy="date -u", facts=fields)

    # A member has a client and a peer certificate. Only the one that expires first is reported.
    earliest_by_owner: dict[str, CertificateFacts] = {}
    for certificate in sorted(facts.certificates, key=lambda certificate: certificate.expires_at):
        earliest_by_owner.setdefault(certificate.about, certificate)
    for certificate in earliest_by_owner.values():
        days_left = int((certificate.expires_at - facts.now) // _DAY_S)
        if days_left >= _SOON_DAYS or certificate.about in not_yet_valid:
            continue
        yield Finding(
            id="cert-expiry",
            about=certificate.about,
            severity="warning" if days_left >= 0 else "error",
            remedy=CertificateChange.of("certs renew"),
            facts={
                "date": date.fromtimestamp(certificate.expires_at).isoformat(),
                "state": "valid" if days_left >= 0 else "expired",
            },
        )


def cert_names(facts: Facts) -> Iterator[Finding]:
    """Report each certificate that does not name the host which presents it."""
    for certificate in facts.certificates:
        if certificate.is_for_host:
            continue
        names = ",".join(_alt_name(name) for name in (*certificate.names, certificate.host))
        request = f"openssl req -new -key etcd-key.pem -subj /CN=etcd -addext {quote(f'subjectAltName={names}')}"
        fields = {"host": certificate.host, "names": ", ".join(certificate.names) or "-"}
        remedy, by_hand = CertificateChange.of("certs renew"), f"{request} | {_SIGN}"
        yield Finding(id="cert-names", about=certificate.about, remedy=remedy, otherwise=by_hand, facts=fields)


def _alt_name(host: str) -> str:
    """Write a host in the syntax of OpenSSL's subjectAltName."""
    from ipaddress import ip_address  # imported late: `status` does not need it

    try:
        ip_address(host)
    except ValueError:
        return f"DNS:{host}"
    return f"IP:{host}"


# ---- the machine

_CRON_TIME_FIELDS: Final = 5
_STALE_DAYS: Final = 30


def open_to_all(facts: Facts) -> Iterator[Finding]:
    """Report a client URL at which other machines can read and write everything, without TLS or a password."""
    plain_urls = [url for member in facts.members for url in member.client_urls if url.startswith("http://")]
    exposed_urls = [url for url in plain_urls if not is_loopback(url)]
    all_urls = {url for member in facts.members for url in member.client_urls}
    if halfway := [url for url in exposed_urls if url.replace("http://", "https://", 1) in all_urls]:
        has_peer_tls = all(url.startswith("https://") for member in facts.members for url in member.peer_urls)
        command = balsadm("secure", *(["--close"] if has_peer_tls and halfway == exposed_urls else []))
        yield Finding(id="open-to-all", about=halfway[0], remedy=command, facts={"state": "halfway"})
    elif exposed_urls and facts.has_users is False:
        # Only the harmless first step: enabling authentication locks out every client without credentials.
        steps = (("user", "add", "root"), ("user", "grant-role", "root", "root"))
        remedy = " && ".join(facts.etcdctl(*step) for step in steps)
        yield Finding(id="open-to-all", about=exposed_urls[0], remedy=remedy)


def cron_every_minute(facts: Facts) -> Iterator[Finding]:
    """Report an etcd job with a schedule like `* 0 * * *`, which is meant as "at midnight" and runs 60 times."""
    if facts.machine is None:
        return
    for line in facts.machine.cron:
        fields = line.text.split()
        if len(fields) <= _CRON_TIME_FIELDS or "etcd" not in line.text.lower():
            continue
        minute, hour = fields[:2]
        if minute == "*" and hour != "*":
            remedy = line.text.strip().replace("*", "0", 1)  # the same line, with minute 0
            yield Finding(id="cron-every-minute", about=line.path, remedy=remedy, facts={"line": line.text.strip()})


def stale_dirs(facts: Facts) -> Iterator[Finding]:
    """Report data that was moved aside long ago."""
    if facts.machine is None:
        return
    for old_dir in facts.machine.old_data_dirs:
        days = int((facts.now - old_dir.moved_at) // _DAY_S)
        if days >= _STALE_DAYS:
            yield Finding(
                id="stale-dirs", about=old_dir.path, remedy=f"rm -r {quote(old_dir.path)}", facts={"days": days}
            )
