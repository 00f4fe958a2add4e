"""The certificate authority (CA) of the tests."""

from __future__ import annotations

import datetime
import ipaddress
import ssl
from collections.abc import Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

LIFETIME_S = 2 * 24 * 3600.0
LOOPBACK = ("127.0.0.1",)
LOCALHOST = ("127.0.0.1", "localhost")


class Authority:
    """A CA that issues certificates valid for both servers and clients.

    With a `directory`, the CA certificate is written to `file` and `issue` writes its files beside it.
    """

    def __init__(self, directory: Path | None = None, name: str = "ca", *, lasts_s: float = LIFETIME_S) -> None:
        self.directory = directory
        self.key = ec.generate_private_key(ec.SECP256R1())
        self.certificate = (
            _builder(_subject(name), _subject(name), self.key, lasts_s)
            .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
            .sign(self.key, hashes.SHA256())
        )
        self.pem = self.certificate.public_bytes(Encoding.PEM)
        if directory is not None:
            self.file = str(directory / f"{name}.pem")
            Path(self.file).write_bytes(self.pem)

    def issue_pem(
        self, common_name: str, hosts: Sequence[str] = LOOPBACK, *, lasts_s: float = LIFETIME_S
    ) -> tuple[bytes, bytes]:
        """A new certificate for `hosts` and its key, in PEM format."""
        key = ec.generate_private_key(ec.SECP256R1())
        purposes = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        builder = (
            _builder(_subject(common_name), self.certificate.subject, key, lasts_s)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
        )
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(_host_name, hosts)), critical=False)
        certificate = builder.sign(self.key, hashes.SHA256())
        key_pem = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        return certificate.public_bytes(Encoding.PEM), key_pem

    def issue(
        self, name: str, hosts: Sequence[str] = LOOPBACK, *, common_name: str | None = None, lasts_s: float = LIFETIME_S
    ) -> tuple[str, str]:
        """Write NAME.pem and NAME-key.pem, and return their paths. The common name defaults to `name`."""
        assert self.directory is not None, "this CA has no directory: use issue_pem"
        certificate, key = self.issue_pem(name if common_name is None else common_name, hosts, lasts_s=lasts_s)
        cert_file, key_file = self.directory / f"{name}.pem", self.directory / f"{name}-key.pem"
        cert_file.write_bytes(certificate)
        key_file.write_bytes(key)
        return str(cert_file), str(key_file)

    def client_context(self, certificate: tuple[str, str] | None = None, alpn: Sequence[str] = ()) -> ssl.SSLContext:
        """A client context that trusts this CA and presents `certificate`, a result of `issue`."""
        # From Python 3.13 on, create_default_context requires extensions that this CA does not set.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=self.pem.decode())
        if certificate is not None:
            context.load_cert_chain(*certificate)
        if alpn:
            context.set_alpn_protocols(list(alpn))
        return context

    def credentials(self, common_name: str):
        """grpcio channel credentials with a new client certificate."""
        import grpc

        certificate, key = self.issue_pem(common_name)
        return grpc.ssl_channel_credentials(self.pem, key, certificate)


def _subject(common_name: str) -> x509.Name:
    if not common_name:
        return x509.Name([x509.NameAttribute(NameOID.ORGANIZATION_NAME, "tests")])
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, lasts_s: float
) -> x509.CertificateBuilder:
    now = datetime.datetime.now(datetime.UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + datetime.timedelta(seconds=lasts_s))
    )


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)
