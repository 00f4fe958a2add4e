"""Certificate revocation lists are checked for every certificate that a client presents, as in real etcd."""

from __future__ import annotations

import datetime
import ssl
import urllib.request
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from tests.kit.certs.authority import Authority
from tests.kit.processes.servers import HeldPort, program, start, subjects
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.real


def write_list(path: Path, *revoked: str) -> None:
    """`revoked`: files of certificates."""
    now = datetime.datetime.now(datetime.UTC)
    builder = (
        x509.CertificateRevocationListBuilder()
        .issuer_name(x509.Name([]))
        .last_update(now - datetime.timedelta(hours=1))
        .next_update(now + datetime.timedelta(days=1))
    )
    for file in revoked:
        serial = x509.load_pem_x509_certificate(Path(file).read_bytes()).serial_number
        entry = x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now)
        builder = builder.add_revoked_certificate(entry.build())
    signed = builder.sign(ec.generate_private_key(ec.SECP256R1()), hashes.SHA256())
    path.write_bytes(signed.public_bytes(serialization.Encoding.PEM))


def is_served(url: str, cert: str, key: str) -> bool:
    # Load no CAs: OpenSSL would add the issuer's certificate to the chain that it presents.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.load_cert_chain(cert, key)
    try:
        with urllib.request.urlopen(f"{url}/version", timeout=TIMEOUT_S, context=context) as response:
            return bool(response.status == 200)
    except OSError:
        return False


@pytest.mark.parametrize("who", subjects())
def test_every_presented_certificate_is_checked_for_revocation(who: str, tmp_path: Path) -> None:
    ca = Authority(tmp_path)
    cert, key = ca.issue("server")
    bare, bare_key = ca.issue("bare")
    chained, chained_key = ca.issue("chained")
    with open(chained, "a", encoding="ascii") as file:
        file.write(Path(ca.file).read_text("ascii"))
    revoked = tmp_path / "revoked.pem"
    write_list(revoked)
    port = HeldPort()
    url = f"https://127.0.0.1:{port.number}"
    flags = (
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--cert-file={cert}",
        f"--key-file={key}",
        f"--trusted-ca-file={ca.file}",
        f"--client-crl-file={revoked}",
    )

    with start(program(who), tmp_path / "data", *flags, healthy=False) as member:
        wait_until(lambda: is_served(url, bare, bare_key), member.logs, interval_s=0.1)
        assert is_served(url, chained, chained_key)

        write_list(revoked, ca.file)
        assert is_served(url, bare, bare_key)
        assert not is_served(url, chained, chained_key)
        assert "rejected connection" in member.logs()
    port.release()
