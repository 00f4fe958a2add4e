"""`certs issue` writes a certificate that serves a client, and that cannot act as a member where members can tell."""

import shutil
import stat
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.doctor.checks import diagnose
from balsad.balsadm.doctor.peer_port import with_peer_port_finding
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.operations.certs.client_certificate import (
    ClientFiles,
    find_equivalent,
    issue_client_certificate,
    write_client_files,
)
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role, Trust, Use
from balsad.base.tls import generate
from tests.kit.balsadm.surveys import survey

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
SHARED, CLIENTS_ONLY = (generate.create_ca(name, days=30) for name in ("shared", "clients"))


def issue(cluster, name, **more):
    return issue_client_certificate(cluster, name, 0, (), **{"has_roles": False, **more})


def inventory(directory, client_cas=(SHARED,), peer_names=("member",), **flags):
    """One member, whose peers trust SHARED. Each CA's key is beside its file."""
    files = []
    for ca in (SHARED, CLIENTS_ONLY):
        path = directory / f"{pem.common_name(ca.certificate)}.pem"
        path.with_suffix(".key").write_bytes(ca.key_pem)
        uses = [Use(role=Role.CA, member="m1", trust=Trust.PEERS if ca is SHARED else Trust.SERVERS)]
        files.append(CertificateFile(ssh="", path=str(path), uses=uses, certificates=(ca.certificate,)))
    bundle = tuple(ca.certificate for ca in client_cas)
    uses = [Use(role=Role.CA, trust=Trust.CLIENTS)]
    files.append(CertificateFile(ssh="", path=str(directory / "bundle.pem"), uses=uses, certificates=bundle))
    for name in peer_names:
        chain, uses = (generate.issue(SHARED, name, days=1).certificate,), [Use(role=Role.PEER_CLIENT)]
        files.append(CertificateFile(ssh="", path=f"{directory}/{name}.crt", uses=uses, certificates=chain))
    flags = {"peer-trusted-ca-file": "shared.pem", **{name.replace("_", "-"): value for name, value in flags.items()}}
    return Inventory([SimpleNamespace(name="m1", server=SimpleNamespace(flags=flags))], files, {})


def test_the_files_are_a_client_certificate_its_private_key_and_the_ca(tmp_path):
    files = ClientFiles.of(str(tmp_path / "out"), "app")
    issued = issue(inventory(tmp_path, peer_cert_allowed_cn="member"), "app", has_roles=True)
    write_client_files(files, issued)

    (certificate,), cas = (pem.parse(Path(path).read_text()) for path in (files.cert, files.cacert))
    assert (pem.common_name(certificate), pem.names(certificate), len(pem.usages(certificate))) == ("app", [], 1)
    assert pem.is_trusted([certificate], cas)
    assert stat.S_IMODE(Path(files.key).stat().st_mode) == 0o600


def test_no_file_is_replaced_and_the_ca_file_is_shared(tmp_path):
    cluster, directory = inventory(tmp_path), tmp_path / "out"
    for name in ("app", "prometheus"):
        write_client_files(ClientFiles.of(str(directory), name), issue(cluster, name))
    (directory / "app-key.pem").unlink()
    before = {path: path.read_bytes() for path in directory.iterdir()}

    with pytest.raises(Problem, match="client-files-exist"):
        write_client_files(ClientFiles.of(str(directory), "app"), issue(cluster, "app"))
    assert {path: path.read_bytes() for path in directory.iterdir()} == before


def test_only_a_complete_and_current_certificate_of_the_same_ca_is_kept(tmp_path):
    cluster, files = inventory(tmp_path), ClientFiles.of(str(tmp_path / "out"), "app")
    first, new = issue(cluster, "app"), issue(cluster, "app")
    write_client_files(files, first)
    shorter = issue_client_certificate(cluster, "app", 7, (), has_roles=False)

    assert find_equivalent(files, new, has_days=True) == first.pair.certificate
    assert find_equivalent(files, shorter, has_days=True) is None
    assert find_equivalent(files, issue(cluster, "other"), has_days=False) is None
    assert find_equivalent(files, replace(new, issuer=CLIENTS_ONLY.certificate), has_days=False) is None
    assert find_equivalent(files, replace(new, server_cas=[CLIENTS_ONLY.certificate]), has_days=False) is None
    for key in (new.pair.key_pem, b""):
        Path(files.key).write_bytes(key)
        assert find_equivalent(files, new, has_days=False) is None


@pytest.mark.parametrize(("days_left", "is_kept"), [(40, True), (20, False)])
def test_a_certificate_near_its_expiry_is_not_kept(tmp_path, days_left, is_kept):
    files, issued = ClientFiles.of(str(tmp_path / "out"), "app"), issue(inventory(tmp_path), "app")
    now, new = datetime.now(UTC), issued.pair.certificate
    period = (now - timedelta(days=300), now + timedelta(days=days_left))
    builder = x509.CertificateBuilder(new.issuer, new.subject, new.public_key(), 1, *period, list(new.extensions))
    old = generate.KeyPair(builder.sign(SHARED.key, hashes.SHA256()), issued.pair.key)
    write_client_files(files, replace(issued, pair=old))

    assert (find_equivalent(files, issued, has_days=False) is not None) == is_kept


def test_a_name_that_the_peer_port_accepts_is_refused(tmp_path):
    with pytest.raises(Problem, match="client-name-of-members"):
        issue(inventory(tmp_path, peer_cert_allowed_cn="m1, m2"), "m2")


def test_a_ca_that_the_peers_do_not_trust_is_preferred(tmp_path):
    separate = issue(inventory(tmp_path, (SHARED, CLIENTS_ONLY)), "app", has_roles=True)

    assert pem.is_issued_by(separate.pair.certificate, CLIENTS_ONLY.certificate)


@pytest.mark.parametrize(
    ("peer_names", "version", "refusal", "allowed"),
    [
        (("etcd",), "3.4.23", "peer-port-open", "etcd"),
        (("m1", "m2"), "3.5.15", "peer-port-open", "m1,m2"),
        (("m1", "m2"), "3.5.14", "peer-port-old-release", None),
        ((), "3.6.0", "peer-port-unread", None),
    ],
)
def test_with_authentication_an_open_peer_port_is_refused(tmp_path, peer_names, version, refusal, allowed):
    with pytest.raises(Problem) as caught:
        issue(inventory(tmp_path, peer_names=peer_names), "app", has_roles=True, versions=[version])

    closing = [f"balsadm restart --set peer-cert-allowed-cn={allowed}"] if allowed else []
    assert (caught.value.id, list(map(str, caught.value.next_commands))) == (refusal, closing)


@pytest.mark.parametrize(("has_users", "expected"), [(True, ["peer-port-open"]), (False, [])])
def test_the_doctor_reports_an_open_peer_port_only_with_authentication(tmp_path, has_users, expected):
    ca, peer = tmp_path / "ca.pem", tmp_path / "peer.pem"
    ca.write_bytes(SHARED.certificate_pem)
    peer.write_bytes(generate.issue(SHARED, "member", days=1).certificate_pem)
    flags = {"trusted-ca-file": str(ca), "peer-trusted-ca-file": str(ca), "peer-cert-file": str(peer)}
    server = EtcdServer(name="m1", endpoints=(), flags=flags)
    installation = SimpleNamespace(name="m1", server=server, host=MemberHost(name="m1", peer_urls=(), data_dir=""))
    facts = survey("up")
    facts = replace(facts, has_users=has_users, members=(replace(facts.members[0], installation=installation),))

    facts = with_peer_port_finding(facts, SimpleNamespace(borrowed_from="m1", pki_directory=""))

    assert [finding.id for finding in diagnose(facts, ["peer-port-open"])] == expected


@pytest.mark.parametrize("name", ["", "ca", "../app", "-app", "a b", "a" * 65])
def test_a_name_that_cannot_name_the_files_is_refused(name):
    with pytest.raises(Problem, match="client-name-invalid"):
        ClientFiles.of(".", name)
