"""`certs issue` writes a certificate that serves a client, and that cannot act as a member where members can tell."""

import shutil
import stat
from pathlib import Path
from types import SimpleNamespace

import pytest

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.operations.certs.client_certificate import ClientFiles, issue_client_certificate, write_client_files
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role, Trust, Use
from balsad.base.tls import generate

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
SHARED, CLIENTS_ONLY = (generate.create_ca(name, days=30) for name in ("shared", "clients"))


def inventory(directory, client_cas=(SHARED,), **flags):
    """One member, whose peers trust SHARED. Each CA's key is beside its file."""
    files = []
    for ca in (SHARED, CLIENTS_ONLY):
        path = directory / f"{pem.common_name(ca.certificate)}.pem"
        path.with_suffix(".key").write_bytes(ca.key_pem)
        uses = [Use(role=Role.CA, trust=Trust.PEERS if ca is SHARED else Trust.SERVERS)]
        files.append(CertificateFile(ssh="", path=str(path), uses=uses, certificates=(ca.certificate,)))
    bundle = tuple(ca.certificate for ca in client_cas)
    uses = [Use(role=Role.CA, trust=Trust.CLIENTS)]
    files.append(CertificateFile(ssh="", path=str(directory / "bundle.pem"), uses=uses, certificates=bundle))
    server = SimpleNamespace(flags={name.replace("_", "-"): value for name, value in flags.items()})
    return Inventory([SimpleNamespace(server=server)], files, {})


def test_the_files_are_a_client_certificate_its_private_key_and_the_ca(tmp_path):
    files = ClientFiles.of(str(tmp_path / "out"), "app")
    issued = issue_client_certificate(inventory(tmp_path, peer_cert_allowed_cn="member"), "app", 0, ())
    write_client_files(files, issued)

    (certificate,), cas = (pem.parse(Path(path).read_text()) for path in (files.cert, files.cacert))
    assert (pem.common_name(certificate), pem.names(certificate), len(pem.usages(certificate))) == ("app", [], 1)
    assert pem.is_trusted([certificate], cas)
    assert stat.S_IMODE(Path(files.key).stat().st_mode) == 0o600
    assert not issued.can_use_peer_port


def test_no_file_is_replaced_and_the_ca_file_is_shared(tmp_path):
    cluster, directory = inventory(tmp_path), tmp_path / "out"
    for name in ("app", "prometheus"):
        write_client_files(ClientFiles.of(str(directory), name), issue_client_certificate(cluster, name, 0, ()))
    (directory / "app-key.pem").unlink()
    before = {path: path.read_bytes() for path in directory.iterdir()}

    with pytest.raises(Problem, match="client-files-exist"):
        write_client_files(ClientFiles.of(str(directory), "app"), issue_client_certificate(cluster, "app", 0, ()))
    assert {path: path.read_bytes() for path in directory.iterdir()} == before


def test_a_name_that_the_peer_port_accepts_is_refused(tmp_path):
    with pytest.raises(Problem, match="client-name-of-members"):
        issue_client_certificate(inventory(tmp_path, peer_cert_allowed_cn="m1, m2"), "m2", 0, ())


def test_a_ca_that_the_peers_do_not_trust_is_preferred(tmp_path):
    separate = issue_client_certificate(inventory(tmp_path, (SHARED, CLIENTS_ONLY)), "app", 0, ())
    shared = issue_client_certificate(inventory(tmp_path), "app", 0, ())

    assert pem.is_issued_by(separate.pair.certificate, CLIENTS_ONLY.certificate)
    assert (separate.can_use_peer_port, shared.can_use_peer_port) == (False, True)


@pytest.mark.parametrize("name", ["", "ca", "../app", "-app", "a b", "a" * 65])
def test_a_name_that_cannot_name_the_files_is_refused(name):
    with pytest.raises(Problem, match="client-name-invalid"):
        ClientFiles.of(".", name)
