"""Certificate validation is the same for listeners and dialers, and matches Go."""

from __future__ import annotations

import ssl
import sys
import tracemalloc
from contextlib import suppress
from pathlib import Path

import pytest

from balsad.base.tls.client import client_context
from balsad.base.tls.context import SHA1_WARNING
from balsad.base.tls.files import load_pair
from balsad.base.tls.verifier import Verifier
from balsad.server.transport.tls.limits import limits_of
from balsad.server.transport.tls.server import ServerTls, make_context
from tests.kit.certs.certificate_kinds import HOST, KINDS, Kind, authority, issue, ordinary, rsa_key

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
    load_pair(client, chain, key)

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


@pytest.mark.parametrize("side", ["listener", "dialer"])
def test_a_verdict_does_not_depend_on_earlier_connections(
    side: str, pair: tuple[str, str, str], tmp_path: Path
) -> None:
    root = authority("etcd")
    namesake, unusual = issue("etcd", root), issue("admin", root, usage=("data_encipherment",))
    with_expired_root = (issue("user", root), authority("etcd", key=root.key, days=(-9, -1)))
    trust = Kind((namesake,), (root,)).write(tmp_path)[2]
    listener = make_context(ServerTls(cert_file=pair[0], key_file=pair[1], trusted_ca_file=trust))
    dialer = client_context(cacert=trust)

    def connect(peer: Kind) -> None:
        chain, key, _ = peer.write(tmp_path / "peer")
        if side == "listener":
            shake_hands(listener, client_context(cacert=pair[2], cert=chain, key=key))
        else:
            shake_hands(make_context(ServerTls(cert_file=chain, key_file=key)), dialer)

    for shown in 2 * [(unusual,), (namesake,), (unusual,), (issue("etcd", root),), with_expired_root]:
        connect(Kind(shown, ()))
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(Kind((issue("admin", namesake), namesake), ()))


@pytest.mark.parametrize("version", VERSIONS, ids=str)
def test_an_unusual_client_is_accepted_while_the_key_is_replaced(version: ssl.TLSVersion, tmp_path: Path) -> None:
    own = ordinary().write(tmp_path / "own")
    chain, key, trust = KINDS["kubernetes_recipe"]().write(tmp_path)
    server = make_context(ServerTls(cert_file=own[0], key_file=own[1], trusted_ca_file=trust))
    client = client_context(cacert=own[2], cert=chain, key=key)
    client.maximum_version = version
    Path(own[1]).unlink()
    assert shake_hands(server, client)[0].getpeercert()


def test_an_unusual_client_is_accepted_with_rsa_key_exchange(tmp_path: Path) -> None:
    root, suite = authority("ca"), "AES128-GCM-SHA256"
    leaf = issue("member", root, key=rsa_key(2048), usage=("key_encipherment",))
    chain, key, trust = Kind((leaf,), (root,)).write(tmp_path)
    server = make_context(ServerTls(cert_file=chain, key_file=key, trusted_ca_file=trust, cipher_suites=(suite,)))
    client = client_context(cacert=trust, cert=chain, key=key)
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    client.set_ciphers(suite)
    assert shake_hands(server, client)[0].getpeercert()


def test_untrusted_chains_are_not_retained() -> None:
    leaf = ssl.PEM_cert_to_DER_cert(ordinary().chain[0].pem.decode())
    verifier = Verifier([], of_clients=True)
    tracemalloc.start()
    try:
        for number in range(100):
            assert verifier.verify((leaf + bytes(50_000) + bytes((number,)),)).refusal
        assert tracemalloc.get_traced_memory()[0] < 1_000_000
    finally:
        tracemalloc.stop()


def accepted_kinds(own: str, directory: Path) -> set[str]:
    """The kinds that a listener with the certificate of kind `own` accepts."""
    files = {name: make().write(directory / name) for name, make in KINDS.items()}
    trust = directory / "trust.pem"
    trust.write_bytes(b"".join(Path(paths[2]).read_bytes() for paths in files.values()))
    server = make_context(ServerTls(cert_file=files[own][0], key_file=files[own][1], trusted_ca_file=str(trust)))
    accepted = set()
    for name, (chain, key, _) in files.items():
        client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
        load_pair(client, chain, key)
        with suppress(ssl.SSLCertVerificationError):
            shake_hands(server, client)
            accepted.add(name)
    return accepted


def trusted_by_go() -> set[str]:
    return {name for name, make in KINDS.items() if make().as_client}


@pytest.mark.parametrize("own", ["short_key", "md5_leaf"])
def test_a_weak_own_certificate_changes_no_verdict(own: str, tmp_path: Path) -> None:
    assert accepted_kinds(own, tmp_path) == trusted_by_go()


def test_a_member_with_a_sha1_certificate_accepts_sha1_with_a_warning(tmp_path: Path) -> None:
    assert accepted_kinds("sha1_leaf", tmp_path) == trusted_by_go() | {"sha1_leaf", "sha1_intermediate"}
    chain, key, trust = KINDS["sha1_leaf"]().write(tmp_path)
    tls = ServerTls(cert_file=chain, key_file=key, trusted_ca_file=trust)
    shake_hands(make_context(tls), client_context(cacert=trust, cert=chain, key=key))
    assert SHA1_WARNING.format(chain) in limits_of(tls)


@pytest.mark.parametrize("name", ["short_key", "short_key_of_intermediate", "short_key_of_root"])
def test_members_with_short_keys_trust_each_other(name: str, tmp_path: Path) -> None:
    chain, key, trust = KINDS[name]().write(tmp_path)
    server = make_context(ServerTls(cert_file=chain, key_file=key, trusted_ca_file=trust))
    assert all(end.getpeercert() for end in shake_hands(server, client_context(cacert=trust, cert=chain, key=key)))


def test_nothing_more_is_accepted_without_the_message_callback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("balsad.base.tls.context.HAS_MESSAGES", False)
    assert {"ordinary", "sha512_leaf"} <= accepted_kinds("md5_leaf", tmp_path) < trusted_by_go()


def test_nothing_more_is_accepted_without_cryptography(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "balsad.base.tls.signatures", None)
    assert {"ordinary", "sha512_leaf"} <= accepted_kinds("md5_leaf", tmp_path) < trusted_by_go()


@pytest.mark.parametrize("name", KINDS)
def test_the_verdict_is_the_same_without_openssl(name: str) -> None:
    kind = KINDS[name]()
    shown, trusted = (
        [ssl.PEM_cert_to_DER_cert(issued.pem.decode()) for issued in part] for part in (kind.chain, kind.trust)
    )
    verifier = Verifier(trusted, of_clients=True)
    verifier.verify(tuple(shown))
    verdict = verifier.verify(tuple(shown), needs_signatures=True)
    assert (verdict.is_complete, not verdict.refusal) == (True, kind.as_client)


def test_a_damaged_certificate_is_refused_without_an_exception() -> None:
    kind = KINDS["required_policy_mapped"]()
    leaf, middle, root = (ssl.PEM_cert_to_DER_cert(issued.pem.decode()) for issued in kind.chain + kind.trust)
    verifier = Verifier([root], of_clients=True)
    for at in range(len(kind.chain[1].certificate.tbs_certificate_bytes)):
        for byte in {0, middle[at] ^ 1} - {middle[at]}:
            assert verifier.verify(
                (leaf, middle[:at] + bytes([byte]) + middle[at + 1 :]), needs_signatures=True
            ).refusal


def test_the_cas_of_the_system_and_those_added_later_are_trusted(
    pair: tuple[str, str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", pair[2])
    client = client_context()
    shake_hands(make_context(ServerTls(cert_file=pair[0], key_file=pair[1])), client)
    chain, key, trust = KINDS["sha512_leaf"]().write(tmp_path)
    server = make_context(ServerTls(cert_file=chain, key_file=key))
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(server, client)
    client.load_verify_locations(cadata=Path(trust).read_text())
    shake_hands(server, client)
