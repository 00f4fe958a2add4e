"""Certificate validation is the same for listeners and dialers, and matches Go."""

from __future__ import annotations

import ssl
import tracemalloc
from pathlib import Path

import pytest

from balsad.base.tls.verifier import Verifier
from balsad.server.transport import ServerTls
from balsad.server.transport.tls import client_context, make_context
from tests.kit.certs.certificate_kinds import HOST, KINDS, ordinary

VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


def shake_hands(server: ssl.SSLContext, client: ssl.SSLContext) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Both ends of a connection in memory. Raises ssl.SSLError of the side that refuses."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = server.wrap_bio(up, down, server_side=True), client.wrap_bio(down, up, server_hostname=HOST)
    waiting = [*ends]
    for _ in range(10):
        for end in tuple(waiting):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue
            waiting.remove(end)
    assert not waiting
    for sender, receiver in (ends, ends[::-1]):
        sender.write(b"data")
        assert receiver.read(100) == b"data"
    return ends


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> tuple[str, str, str]:
    return ordinary().write(tmp_path_factory.mktemp("ordinary"))


@pytest.mark.parametrize("version", VERSIONS, ids=str)
@pytest.mark.parametrize("name", KINDS)
def test_client_verification_matches_go(
    name: str, version: ssl.TLSVersion, pair: tuple[str, str, str], tmp_path: Path
) -> None:
    kind = KINDS[name]()
    chain, key, trust = kind.write(tmp_path)
    server = make_context(ServerTls(cert_file=pair[0], key_file=pair[1], trusted_ca_file=trust))
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    client.maximum_version = version
    client.load_cert_chain(chain, key)

    if kind.as_client:
        for _ in range(2):  # the second time it is known
            ours, _theirs = shake_hands(server, client)
            assert ours.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(kind.chain[0].pem.decode())
    else:
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(server, client)


@pytest.mark.parametrize("name", KINDS)
def test_server_verification_matches_go(name: str, pair: tuple[str, str, str], tmp_path: Path) -> None:
    kind = KINDS[name]()
    chain, key, trust = kind.write(tmp_path)
    server = make_context(ServerTls(cert_file=chain, key_file=key))
    client = client_context(cacert=trust, cert=pair[0], key=pair[1])

    if kind.as_server:
        for _ in range(2):
            _, ours = shake_hands(server, client)
            assert ours.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(kind.chain[0].pem.decode())
    else:
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(server, client)


def test_untrusted_chains_are_not_retained() -> None:
    leaf = ssl.PEM_cert_to_DER_cert(ordinary().chain[0].pem.decode())
    verifier = Verifier(list, of_clients=True)
    tracemalloc.start()
    try:
        for number in range(100):
            assert not verifier.accepts((leaf + bytes(50_000) + bytes((number,)),))
        assert tracemalloc.get_traced_memory()[0] < 1_000_000
    finally:
        tracemalloc.stop()
