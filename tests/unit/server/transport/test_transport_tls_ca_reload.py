"""A listener reloads its CA file, and the expiry metric follows the files."""

from __future__ import annotations

import re
import ssl
import time
from contextlib import suppress
from pathlib import Path

import pytest

from balsad.server.observe.metrics import Metrics
from balsad.server.transport.tls.expiry import export_expiry
from balsad.server.transport.tls.revocation import presented_serials
from balsad.server.transport.tls.server import CertificateKeeper, ServerTls
from tests.kit.certs.certificate_kinds import Kind, authority, issue
from tests.kit.certs.pki import Pki, key_pem

OLD, NEW = Pki("old"), Pki("new")


def write_pair(path: Path, pki: Pki, days: int = 100) -> str:
    key = pki.new_key()
    path.write_text(pki.leaf(path.stem, key, days=days) + key_pem(key))
    return str(path)


@pytest.fixture
def tls(tmp_path: Path) -> ServerTls:
    (tmp_path / "ca.pem").write_text(OLD.ca())
    pair = write_pair(tmp_path / "server.pem", OLD)
    return ServerTls(cert_file=pair, key_file=pair, trusted_ca_file=str(tmp_path / "ca.pem"))


def client_of(pki: Pki, tmp_path: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(write_pair(tmp_path / "client.pem", pki))
    return context


def accept(keeper: CertificateKeeper) -> tuple[ssl.SSLObject, ssl.MemoryBIO, ssl.MemoryBIO]:
    """The server's end of a connection before its handshake, with its input and output."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    return keeper.context.wrap_bio(incoming, outgoing, server_side=True), incoming, outgoing


def connect(keeper: CertificateKeeper, context: ssl.SSLContext, session=None, accepted=None) -> ssl.SSLObject:
    """The client's end of a connection in memory. Raises ssl.SSLError if the server rejects it."""
    server, to_server, to_client = accepted or accept(keeper)
    client = context.wrap_bio(to_client, to_server, session=session)
    for end in (client, server) * 3:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    server.write(b"x")
    assert client.read() == b"x"
    client.server_end = server  # OpenSSL forgets the session of a connection that is freed without a shutdown.
    return client


def test_an_added_ca_is_trusted_without_a_restart(tls: ServerTls, tmp_path: Path) -> None:
    keeper, client = CertificateKeeper(tls), client_of(NEW, tmp_path)
    with pytest.raises(ssl.SSLError):
        connect(keeper, client)
    Path(tls.trusted_ca_file).write_text(OLD.ca() + NEW.ca())
    connect(keeper, client)


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=str)
@pytest.mark.parametrize("change", ["removed root", "replaced root", "expired root", "expired ca", "expired leaf"])
def test_a_resumed_session_is_verified_like_a_new_one(
    change: str, version: ssl.TLSVersion, tls: ServerTls, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    days = {name: (-1, 1 if change == f"expired {name}" else 9) for name in ("root", "ca", "leaf")}
    root = authority("root", days=days["root"])
    middle = authority("ca", root, days=days["ca"])
    kind = Kind((issue("leaf", middle, days=days["leaf"]), middle), (root,))
    Path(tls.trusted_ca_file).write_bytes(root.pem + root.pem)
    keeper, client = CertificateKeeper(tls), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname, client.verify_mode, client.maximum_version = False, ssl.CERT_NONE, version
    client.load_cert_chain(*kind.write(tmp_path)[:2])
    # Only connections that were accepted before a handshake share its session cache.
    early = [accept(keeper) for _ in range(3)]
    first = connect(keeper, client)
    assert not connect(keeper, client, first.session).session_reused
    second = connect(keeper, client, first.session, early.pop())
    assert second.session_reused == (version == ssl.TLSVersion.TLSv1_2)
    # These are compared with the revocation list.
    assert presented_serials(second.server_end) == [issued.certificate.serial_number for issued in kind.chain]

    if change.startswith("expired"):
        later = time.time() + 2 * 86400
        monkeypatch.setattr(time, "time", lambda: later)
    else:
        Path(tls.trusted_ca_file).write_bytes(authority("root" if change == "replaced root" else "other").pem)

    for session in (first.session, first.session, first.session, None):
        with pytest.raises(ssl.SSLError):
            connect(keeper, client, session, early.pop() if early else None)


def test_an_unusable_ca_file_leaves_the_previous_one_in_use(tls: ServerTls, tmp_path: Path) -> None:
    keeper = CertificateKeeper(tls)
    Path(tls.trusted_ca_file).write_text("")
    connect(keeper, client_of(OLD, tmp_path))
    with pytest.raises(ssl.SSLError):
        connect(keeper, client_of(NEW, tmp_path))


def test_the_metric_reports_the_certificates_in_use(tls: ServerTls) -> None:
    metrics = Metrics()
    export_expiry(metrics, tls, None)

    def days_by_role() -> dict[str, int]:
        samples = re.findall(
            r'^balsad_certificate_expiry\w+{.*role="([\w-]+)".*} (\S+)', metrics.render(), re.MULTILINE
        )
        return {role: round((float(value) - time.time()) / 86400) for role, value in samples}

    assert days_by_role() == {"server": 100, "client-ca": 3000}
    write_pair(Path(tls.cert_file), OLD, days=200)
    Path(tls.trusted_ca_file).write_text(OLD.ca(1) + OLD.ca(20000))
    assert days_by_role() == {"server": 200, "client-ca": 20000}
    Path(tls.cert_file).write_text(OLD.leaf("without its key", OLD.new_key(), days=300))
    assert days_by_role()["server"] == 200
