"""Checks of the setup: certificates, open client ports, mistakes in crontabs, old data dirs."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.shell import quote
from balsad.balsadm.survey.readings.cluster import CertificateFacts, Facts, Finding, is_loopback

if TYPE_CHECKING:
    from ipaddress import IPv4Address, IPv6Address

_DAY_S: Final = 86400
_SOON_DAYS: Final = 30
_SIGN: Final = "openssl x509 -req -copy_extensions copyall -CA ca.pem -CAkey ca-key.pem -days 365 -out new.pem"


def cert_expiry(facts: Facts) -> Iterator[Finding]:
    """A member may present two certificates; the finding is about the one that expires first."""
    first: dict[str, CertificateFacts] = {}
    for certificate in sorted(facts.certificates, key=lambda certificate: certificate.expires_at):
        first.setdefault(certificate.about, certificate)
    for certificate in first.values():
        days = int((certificate.expires_at - facts.now) // _DAY_S)
        if days >= _SOON_DAYS:
            continue
        yield Finding(
            id="cert-expiry",
            about=certificate.about,
            severity="warning" if days >= 0 else "error",
            remedy="balsadm certs renew",
            facts={
                "date": date.fromtimestamp(certificate.expires_at).isoformat(),
                "state": "valid" if days >= 0 else "expired",
            },
        )


def cert_names(facts: Facts) -> Iterator[Finding]:
    for certificate in facts.certificates:
        if certificate.is_for_host:
            continue
        names = ",".join(
            f"{'DNS' if _ip(name) is None else 'IP'}:{name}" for name in (*certificate.names, certificate.host)
        )
        request = f"openssl req -new -key etcd-key.pem -subj /CN=etcd -addext {quote(f'subjectAltName={names}')}"
        fields = {"host": certificate.host, "names": ", ".join(certificate.names) or "-"}
        remedy, by_hand = "balsadm certs renew", f"{request} | {_SIGN}"
        yield Finding(id="cert-names", about=certificate.about, remedy=remedy, otherwise=by_hand, facts=fields)


# ---- the machine

_STALE_DAYS: Final = 30


def open_to_all(facts: Facts) -> Iterator[Finding]:
    """One such address is enough to read and write everything."""
    urls = [url for member in facts.members for url in member.client_urls if url.startswith("http://")]
    reached = [url for url in urls if not is_loopback(url)]
    if reached and facts.has_users is False:
        # Only the harmless first step: enabling authentication locks out every client without credentials.
        steps = (("user", "add", "root"), ("user", "grant-role", "root", "root"))
        remedy = " && ".join(facts.etcdctl(*step) for step in steps)
        yield Finding(id="open-to-all", about=reached[0], remedy=remedy)


def _ip(host: str) -> IPv4Address | IPv6Address | None:
    from ipaddress import ip_address  # imported late: `status` does not need it

    try:
        return ip_address(host)
    except ValueError:
        return None


def cron_every_minute(facts: Facts) -> Iterator[Finding]:
    """`* 0 * * *` is meant as "at midnight" and runs 60 times from then on."""
    for line in facts.machine.cron if facts.machine is not None else ():
        fields = line.text.split()
        if len(fields) > 5 and fields[0] == "*" and fields[1] != "*" and "etcd" in line.text.lower():
            remedy = line.text.strip().replace("*", "0", 1)
            yield Finding(id="cron-every-minute", about=line.path, remedy=remedy, facts={"line": line.text.strip()})


def stale_dirs(facts: Facts) -> Iterator[Finding]:
    for aside in facts.machine.old_data_dirs if facts.machine is not None else ():
        days = int((facts.now - aside.changed) // _DAY_S)
        if days >= _STALE_DAYS:
            yield Finding(id="stale-dirs", about=aside.path, remedy=f"rm -r {quote(aside.path)}", facts={"days": days})
