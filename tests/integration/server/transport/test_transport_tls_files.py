"""Certificate files are accepted in every readable format; otherwise the error names the problem."""

from __future__ import annotations

import logging
import os
import ssl
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from balsad.base.tls.client import client_context
from balsad.server.transport.tls.limits import limits_of
from balsad.server.transport.tls.server import ServerTls, make_context, why_unusable
from tests.integration.server.transport.test_transport_tls_certificates import shake_hands
from tests.kit.certs.certificate_kinds import HOST, KINDS, Issued, authority, issue, name_of, ordinary
from tests.kit.processes.running_server import Running

PEM = serialization.Encoding.PEM
PKCS1 = serialization.PrivateFormat.TraditionalOpenSSL
PKCS8 = serialization.PrivateFormat.PKCS8
PLAIN = serialization.NoEncryption()
LOCKED = serialization.BestAvailableEncryption(b"secret")


@pytest.fixture(scope="module")
def leaf() -> Issued:
    return ordinary().chain[0]


class Files:
    """A certificate, its key and a trust file that a test may spoil."""

    def __init__(self, directory: Path) -> None:
        self.cert, self.key, self.trust = (Path(path) for path in ordinary().write(directory))

    def serve(self) -> ssl.SSLContext:
        return make_context(self.tls())

    def tls(self) -> ServerTls:
        return ServerTls(cert_file=str(self.cert), key_file=str(self.key), trusted_ca_file=str(self.trust))

    def dial(self) -> ssl.SSLContext:
        return client_context(cacert=str(self.trust), cert=str(self.cert), key=str(self.key))

    def why(self) -> tuple[str, str]:
        """What a server and what a tool say of them."""
        with pytest.raises(OSError) as refused:
            self.dial()
        return why_unusable(self.tls()), str(refused.value)


@pytest.fixture
def files(tmp_path: Path) -> Files:
    return Files(tmp_path)


def indented(data: bytes) -> bytes:
    return b"".join([b"    " + line for line in data.splitlines(keepends=True)])


FORMS: dict[str, Callable[[bytes], bytes]] = {
    "crlf": lambda data: data.replace(b"\n", b"\r\n"),
    "byte order mark": lambda data: b"\xef\xbb\xbf" + data,
    "text before": lambda data: b"subject=/CN=x\nissuer=Z\xfcrich\n\n" + data,
    "indented": indented,
    "no newline at the end": lambda data: data.rstrip(b"\n"),
}


@pytest.mark.parametrize("form", FORMS)
def test_files_that_an_editor_has_saved_again(form: str, files: Files) -> None:
    for path in (files.cert, files.key, files.trust):
        path.write_bytes(FORMS[form](path.read_bytes()))

    ours, _theirs = shake_hands(files.serve(), files.dial())

    assert ours.getpeercert() is not None


@pytest.mark.parametrize("name", ["cert", "key", "trust"])
def test_a_file_in_utf_16_or_of_a_huge_size_is_refused(name: str, files: Files) -> None:
    path = getattr(files, name)
    path.write_bytes(path.read_text().encode("utf-16"))
    with pytest.raises(OSError, match=f"{path} is not UTF-8: save the file as UTF-8"):
        files.serve()

    os.truncate(path, 1 << 30)
    with pytest.raises(OSError, match=f"larger than the limit.*{path}"):
        files.serve()


@pytest.mark.parametrize(
    ("make", "form"),
    [
        (lambda: rsa.generate_private_key(65537, 2048), PKCS1),
        (lambda: rsa.generate_private_key(65537, 2048), PKCS8),
        (lambda: ec.generate_private_key(ec.SECP384R1()), PKCS1),
        (lambda: ec.generate_private_key(ec.SECP256R1()), PKCS8),
        (ed25519.Ed25519PrivateKey.generate, PKCS8),
    ],
)
def test_keys_of_every_kind(make: Callable[[], object], form: serialization.PrivateFormat, files: Files) -> None:
    top = authority("of keys")
    leaf = issue("a key", top, key=make())
    files.cert.write_bytes(leaf.pem)
    files.trust.write_bytes(top.pem)
    files.key.write_bytes(leaf.key.private_bytes(PEM, form, PLAIN))

    ours, _theirs = shake_hands(files.serve(), files.dial())

    assert ours.getpeercert() is not None


def test_parameters_before_an_ec_key(files: Files) -> None:
    """`openssl ecparam -genkey` writes them."""
    parameters = b"-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n"
    files.key.write_bytes(parameters + files.key.read_bytes())

    shake_hands(files.serve(), files.dial())


def request(leaf: Issued) -> bytes:
    return x509.CertificateSigningRequestBuilder(name_of("x")).sign(leaf.key, hashes.SHA256()).public_bytes(PEM)


@pytest.mark.parametrize("form", [PKCS1, PKCS8])
def test_an_encrypted_key(form: serialization.PrivateFormat, files: Files, leaf: Issued) -> None:
    files.key.write_bytes(leaf.key.private_bytes(PEM, form, LOCKED))

    for text in files.why():
        assert f"{files.key} is encrypted" in text


def test_certificate_and_key_swapped(files: Files) -> None:
    files.cert, files.key = files.key, files.cert

    for text in files.why():
        assert "did find a private key; PEM inputs may have been switched" in text
        assert str(files.cert) in text


def test_a_certificate_twice(files: Files) -> None:
    files.key = files.cert

    for text in files.why():
        assert text == f"tls: found a certificate rather than a key in the PEM for the private key: {files.key}"


def test_a_request_in_place_of_a_certificate(files: Files, leaf: Issued) -> None:
    files.cert.write_bytes(request(leaf))

    for text in files.why():
        assert "PEM blocks of the following types: [CERTIFICATE REQUEST]" in text
        assert text.endswith(f"{files.cert}: have a CA sign the request")


def test_a_key_of_another_certificate(files: Files) -> None:
    files.key.write_bytes(issue("other").key_pem)

    for text in files.why():
        assert text == f"tls: private key does not match public key: {files.key}, {files.cert}"


def test_a_damaged_certificate(files: Files) -> None:
    data = files.cert.read_bytes()
    files.cert.write_bytes(data + data[:200] + b"\n-----END CERTIFICATE-----\n")

    for text in files.why():
        assert text.startswith(f"{files.cert}, line {data.count(b'-') and data.count(10) + 1}: the certificate that")


@pytest.mark.parametrize("where", ["cert", "key", "trust"])
@pytest.mark.parametrize(("data", "hint"), [(b"", "is empty"), (b"0\x82\x01\x00abc", "is in binary form")])
def test_no_pem_at_all(where: str, data: bytes, hint: str, files: Files) -> None:
    path = getattr(files, where)
    path.write_bytes(data)

    for text in files.why():
        assert f"{path} {hint}" in text


def test_a_file_that_is_not_there(files: Files) -> None:
    files.trust.unlink()

    assert files.why()[0] == f"open {files.trust}: no such file or directory"


@pytest.mark.parametrize(("block", "what"), [("key", "a private key"), ("request", "a certificate request")])
def test_a_block_in_the_trust_file_that_is_no_certificate(block: str, what: str, files: Files, leaf: Issued) -> None:
    files.trust.write_bytes(request(leaf) if block == "request" else leaf.key_pem)

    for text in files.why():
        assert text == f"{files.trust}, line 1: {what} in a CA file: remove it"


def test_an_own_certificate_with_a_short_key_is_presented_for_the_peer_to_validate(files: Files) -> None:
    """As in Go. The certificates of other parties are validated as usual."""
    usual = files.serve()
    files.cert.write_bytes((weak := issue("weak", key=rsa.generate_private_key(65537, 1024))).pem)
    files.key.write_bytes(weak.key_pem)
    server = files.serve()
    lenient_client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    lenient_client.check_hostname, lenient_client.verify_mode = False, ssl.CERT_NONE
    lenient_client.set_ciphers("DEFAULT@SECLEVEL=0")

    (warning,) = limits_of(files.tls())
    assert warning.startswith(f"clients may refuse the certificate {files.cert}: its key is too short to be safe")
    assert {suite["name"] for suite in server.get_ciphers()} == {suite["name"] for suite in usual.get_ciphers()}
    shake_hands(make_context(ServerTls(cert_file=str(files.cert), key_file=str(files.key))), lenient_client)
    lenient_client.load_cert_chain(files.cert, files.key)
    with pytest.raises(ssl.SSLError):
        shake_hands(server, lenient_client)
    with pytest.raises(ssl.SSLError):
        shake_hands(server, files.dial())


def weak_authority() -> Issued:
    return authority("weak ca", key=rsa.generate_private_key(65537, 1024))


def test_a_ca_with_a_short_key(files: Files) -> None:
    """No client could be verified with it, so the error is reported at startup."""
    short_key = SimpleNamespace(public_key=rsa.RSAPublicNumbers(65537, (1 << 512) - 1).public_key)
    files.trust.write_bytes(authority("short", authority("root"), key=short_key).pem)

    assert why_unusable(files.tls()).startswith(f"{files.trust}: a CA whose key has 512 bits is not safe")


def suites(files: Files, *names: str, **fields: object) -> ServerTls:
    return ServerTls(cert_file=str(files.cert), key_file=str(files.key), cipher_suites=names, **fields)  # type: ignore[arg-type]


def test_only_suites_of_tls_13_mean_tls_13_alone(files: Files) -> None:
    server = make_context(suites(files, "TLS_AES_128_GCM_SHA256"))
    client = files.dial()

    _, theirs = shake_hands(server, client)
    assert theirs.version() == "TLSv1.3"

    client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError):
        shake_hands(server, client)


def test_unavailable_cipher_suites(files: Files) -> None:
    assert "TLS_RSA_WITH_RC4_128_SHA" in why_unusable(suites(files, "TLS_RSA_WITH_RC4_128_SHA"))
    tls = suites(files, "TLS_AES_128_GCM_SHA256", max_version=ssl.TLSVersion.TLSv1_2)
    assert "above the maximum version" in why_unusable(tls)


def test_unavailable_settings_are_reported_at_startup(files: Files) -> None:
    assert list(limits_of(files.tls())) == []

    some = suites(files, "TLS_RSA_WITH_RC4_128_SHA", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256")
    assert "does not have the cipher suites TLS_RSA_WITH_RC4_128_SHA:" in next(limits_of(some))

    files.trust.write_bytes(files.trust.read_bytes() + weak_authority().pem)
    assert list(limits_of(files.tls())) == [
        "a trusted CA has an RSA key below 2048 bits, which is not safe: replace it"
    ]

    files.cert.write_bytes(KINDS["kubernetes_recipe"]().chain[0].pem)
    assert "clients need TLS 1.3" in next(limits_of(files.tls()))


@pytest.mark.parametrize("use_uvloop", [True, False])
def test_an_unusable_renewal_is_logged_once_and_blocks_no_client(
    files: Files, leaf: Issued, use_uvloop: bool, caplog: pytest.LogCaptureFixture
) -> None:
    files.trust.write_bytes(files.trust.read_bytes() + KINDS["kubernetes_recipe"]().trust[0].pem)
    tls = files.tls()
    client, odd = files.dial(), files.dial()
    good = files.key.read_bytes()

    def connect(running: Running) -> None:
        with client.wrap_socket(running.connect(), server_hostname=HOST) as sock:
            sock.getpeercert()

    def warnings() -> list[str]:
        return [str(record.__dict__["fields"]["error"]) for record in caplog.records if "renewed" in record.message]

    with caplog.at_level(logging.WARNING), Running(tls=tls, use_uvloop=use_uvloop) as running:
        files.key.write_bytes(leaf.key.private_bytes(PEM, PKCS8, LOCKED))
        for _ in range(3):
            connect(running)
        assert len(warnings()) == 1
        assert "is encrypted" in warnings()[0]

        # Who needs more than OpenSSL's judgement comes in all the same.
        odd.load_cert_chain(*KINDS["kubernetes_recipe"]().write(files.cert.parent / "odd")[:2])
        with odd.wrap_socket(running.connect(), server_hostname=HOST) as sock:
            sock.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            assert sock.recv(12) == b"HTTP/1.1 200"

        files.key.write_bytes(issue("other").key_pem)
        for _ in range(3):
            connect(running)
        assert len(warnings()) == 2
        assert "does not match" in warnings()[1]

        files.key.write_bytes(good)
        connect(running)
        assert len(warnings()) == 2


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=str)
@pytest.mark.parametrize("use_uvloop", [True, False])
def test_a_rejected_client_gets_an_alert(files: Files, use_uvloop: bool, version: ssl.TLSVersion) -> None:
    """Event loops drop what OpenSSL has to say when a handshake fails."""
    foreign_server = issue("stranger")
    files.cert.with_name("stranger.pem").write_bytes(foreign_server.pem + foreign_server.key_pem)

    with Running(tls=files.tls(), use_uvloop=use_uvloop) as running:
        for pair, alert in (("", "CERTIFICATE_REQUIRED|HANDSHAKE_FAILURE"), ("stranger.pem", "UNKNOWN_CA")):
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            context.maximum_version = version
            if pair:
                context.load_cert_chain(files.cert.with_name(pair))
            with pytest.raises(ssl.SSLError, match=alert), context.wrap_socket(running.connect()) as sock:
                sock.recv(1)


def test_a_tool_that_dials_loads_no_server_and_no_library_of_certificates(files: Files) -> None:
    """Commands must start quickly: an ordinary certificate is validated by OpenSSL alone."""
    arguments = f"cacert={str(files.trust)!r}, cert={str(files.cert)!r}, key={str(files.key)!r}"
    program = (
        "import ssl, sys\n"
        "from balsad.base.tls.client import client_context\n"
        f"client_context({arguments})\n"
        "print(*[name for name in ('asyncio', 'cryptography', 'ipaddress', 'dataclasses') if name in sys.modules])\n"
    )

    done = subprocess.run(
        [sys.executable, "-S", "-c", program], capture_output=True, text=True, check=False, env=_path()
    )

    assert (done.stdout.strip(), done.stderr) == ("", "")


def _path() -> dict[str, str]:
    return {"PYTHONPATH": ":".join(path for path in sys.path if path)}
