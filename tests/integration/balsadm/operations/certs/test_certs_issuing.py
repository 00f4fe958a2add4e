"""Issuing certificates with keys that only openssl reads, and finding their defects."""

from __future__ import annotations

import shutil
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from cryptography import x509

from balsad.balsadm.base import pem
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.files import write_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.servers import EtcdServer
from balsad.balsadm.hosts.transport.machine import Machine
from balsad.balsadm.operations.certs.defects import file_defects, missing_usages, require_replaceable, require_startable
from balsad.balsadm.operations.certs.inventory import CertificateFile, Inventory, Role, Trust, Use, read_certificates
from balsad.balsadm.operations.certs.issuing import Issuer, find_issuer, require_same_clock, signing_request
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.operations.certs.planning import RenewOptions, installations, renewals
from tests.kit.certs.pki import CLIENT, KEY_TYPES, SERVER, Pki, days_left, key_pem

pytestmark = pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")


def key_file(path: Path, key) -> KeyFile:
    path.write_text(key_pem(key))
    return KeyFile("", str(path))


def inventory_of(tmp_path: Path, ca: str, leaf: str) -> Inventory:
    use = Use(role=Role.SERVER, key_path=str(tmp_path / "key.pem"), urls=("https://10.0.0.31:2379",))
    trust = Use(role=Role.CA, trust=Trust.SERVERS)
    files = [
        CertificateFile(ssh="", path=str(tmp_path / "etcd.pem"), uses=[use], certificates=pem.parse(leaf)),
        CertificateFile(ssh="", path=str(tmp_path / "ca.pem"), uses=[trust], certificates=pem.parse(ca)),
    ]
    return Inventory([], files, {})


@pytest.mark.parametrize("key_type", KEY_TYPES)
def test_a_renewal_keeps_key_subject_and_extensions(key_type: str, tmp_path: Path) -> None:
    pki = Pki(key_type=key_type)
    (old,) = pem.parse(pki.leaf("etcd", pki.new_key(), ["10.0.0.31", "etcd.local"], days=-1))
    new = Issuer(pki.ca(), key_file(tmp_path / "ca-key.pem", pki.key)).issue(old)
    assert (new.subject, set(new.extensions)) == (old.subject, set(old.extensions))
    assert pem.have_same_key(new, old)
    assert days_left(pem.encode([new])) == 364


def test_an_extended_ca_validates_existing_certificates(tmp_path: Path) -> None:
    pki = Pki()
    issuer = Issuer(pki.ca(-1), key_file(tmp_path / "ca-key.pem", pki.key))
    extended = issuer.extend()
    assert pem.is_issued_by(pem.parse(pki.leaf("etcd", pki.new_key()))[0], extended)
    assert list(extended.extensions) == list(issuer.certificate.extensions)
    assert days_left(pem.encode([extended])) == 3649


def test_a_new_host_gets_its_own_key_and_names(tmp_path: Path) -> None:
    pki, key = Pki(), KeyFile("", str(tmp_path / "new" / "key.pem"))
    (template,) = pem.parse(pki.leaf("etcd", pki.new_key(), ["localhost", "10.0.0.31"]))
    issuer = Issuer(pki.ca(), key_file(tmp_path / "ca-key.pem", pki.key))
    new = issuer.issue(template, public_key=key.generate(), add_names=["10.0.0.34"], remove_names=["10.0.0.31"])
    assert pem.names(new) == ["localhost", "10.0.0.34"]
    assert key.matches(key.generate()) and key.matches(new.public_key())
    assert Path(key.path).stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("key_type", KEY_TYPES)
def test_a_signing_request_has_the_same_key_and_names(key_type: str, tmp_path: Path) -> None:
    key = KEY_TYPES[key_type]()
    (old,) = pem.parse(Pki().leaf("etcd", key, ["10.0.0.31"]))
    request = signing_request(old, key_file(tmp_path / "key.pem", key))
    assert (request.subject, request.public_key()) == (old.subject, old.public_key())
    names = request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert names == pem.extension(old, x509.SubjectAlternativeName)


def test_missing_addresses_are_added_to_a_request_and_to_an_extended_certificate(tmp_path: Path) -> None:
    pki = Pki()
    key = pki.new_key()
    (old,) = pem.parse(pki.leaf("etcd", key, ["10.0.0.31"]))
    request = signing_request(old, key_file(tmp_path / "key.pem", key), ["etcd.local"])
    extended = Issuer(pki.ca(), key_file(tmp_path / "ca-key.pem", pki.key)).extend(old, add_names=["etcd.local"])
    assert pem.names(extended) == ["10.0.0.31", "etcd.local"]
    assert request.extensions.get_extension_for_class(x509.SubjectAlternativeName).value == pem.extension(
        extended, x509.SubjectAlternativeName
    )


def test_the_key_of_another_ca_is_not_used(tmp_path: Path) -> None:
    pki = Pki()
    inventory = inventory_of(tmp_path, pki.ca(), pki.leaf("etcd", pki.new_key()))
    ca = inventory.files[1].certificates[0]
    key_file(tmp_path / "ca-key.pem", pki.new_key())
    with pytest.raises(Problem) as raised:
        find_issuer(inventory, ca)
    assert raised.value.id == "no-ca-key"
    right = key_file(tmp_path / "ca.key", pki.key)
    assert find_issuer(inventory, ca).key == right


def test_a_key_in_the_certificate_file_stays_there(tmp_path: Path) -> None:
    pki, path, here = Pki(), tmp_path / "pair.pem", Machine("", "-")
    key = pki.new_key()
    path.write_text(key_pem(key) + pki.leaf("etcd", key, days=-1))
    new = pki.leaf("etcd", key)
    write_file(here, str(path), new, "1", retain=f"{pem.SED_RANGE}d")
    assert path.read_text() == new + key_pem(key)
    assert pem.encode(read_certificates(here, str(path))) == new


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({}, []),
        ({"days": 5}, [("cert-expires", "warning")]),
        ({"days": -5}, [("cert-expired", "error")]),
        ({"hosts": ["10.0.0.32"]}, [("cert-missing-name", "error")]),
        ({"usages": [CLIENT]}, [("cert-usage", "error")]),
        ({"usages": [SERVER]}, [("cert-usage", "warning")]),
        ({"key": KEY_TYPES["ecdsa"]()}, [("cert-key-mismatch", "error")]),
        ({"ca": Pki().ca()}, [("cert-untrusted", "error")]),
    ],
)
def test_certificate_defects_are_detected(changed: dict, expected: list, tmp_path: Path) -> None:
    pki = Pki()
    fields = {"key": pki.new_key(), "hosts": ["10.0.0.31"], "ca": pki.ca()}
    key_file(tmp_path / "key.pem", fields["key"])
    fields |= changed
    inventory = inventory_of(tmp_path, fields.pop("ca"), pki.leaf("etcd", **fields))
    findings = file_defects(inventory, inventory.files[0], datetime.now(UTC))
    assert [(finding.id, finding.severity) for finding in findings] == expected
    if "ca" in changed:
        assert str(findings[0].remedy) == "balsadm certs renew --csr requests"


@pytest.mark.parametrize("key_type", KEY_TYPES)
def test_a_new_key_has_the_type_of_its_template(key_type: str, tmp_path: Path) -> None:
    model = KEY_TYPES[key_type]().public_key()
    assert type(KeyFile("", str(tmp_path / "key.pem")).generate(like=model)) is type(model)


def test_a_key_in_a_ca_file_is_reported_and_prevents_restarts(tmp_path: Path) -> None:
    pki, path = Pki(), tmp_path / "ca.pem"
    ca = pki.ca()
    file = CertificateFile(ssh="", path=str(path), uses=[Use(role=Role.CA, member="m1")], certificates=pem.parse(ca))
    inventory = Inventory([], [file], {})
    path.write_text(f"# a comment\n{ca}")
    require_startable(inventory, ["m1"])
    path.write_text(ca + key_pem(pki.key))
    (finding,) = file_defects(inventory, file, datetime.now(UTC))
    assert (finding.id, finding.severity, finding.facts) == ("ca-file-invalid", "error", {"label": "PRIVATE KEY"})
    require_startable(inventory, ["m2"])
    with pytest.raises(Problem, match="ca-file-invalid"):
        require_startable(inventory, ["m1"])


def test_a_file_in_an_unwritable_directory_is_refused(tmp_path: Path) -> None:
    uses = [Use(role=Role.CA)]
    require_replaceable(CertificateFile(ssh="", path=str(tmp_path / "ca.pem"), uses=uses))
    with pytest.raises(Problem, match="cert-read-only"):  # root may write to any directory that exists
        require_replaceable(CertificateFile(ssh="", path=str(tmp_path / "missing" / "ca.pem"), uses=uses))


def test_a_wrong_ca_key_is_not_replaced_by_the_one_beside_the_ca(tmp_path: Path) -> None:
    pki, other = Pki(), Pki("other")
    inventory = inventory_of(tmp_path, pki.ca() + other.ca(), pki.leaf("etcd", pki.new_key()))
    ca, beside = inventory.files[1].certificates[0], key_file(tmp_path / "ca-key.pem", pki.key)
    assert find_issuer(inventory, ca, [key_file(tmp_path / "other.key", other.key)]).key == beside
    for wrong in (key_file(tmp_path / "wrong.key", pki.new_key()), KeyFile("", str(tmp_path / "missing.key"))):
        with pytest.raises(Problem, match="ca-key-unrelated"):
            find_issuer(inventory, ca, [wrong])


def test_ca_days_cannot_shorten_the_ca(tmp_path: Path) -> None:
    pki = Pki()
    key = pki.new_key()
    inventory = inventory_of(tmp_path, pki.ca(1000), pki.leaf("etcd", key))
    key_file(tmp_path / "key.pem", key)
    key_file(tmp_path / "ca-key.pem", pki.key)
    assert len(renewals(inventory, RenewOptions(extends_ca=True, ca_days=1001))) == 2
    with pytest.raises(Problem, match="ca-days-shorter"):
        renewals(inventory, RenewOptions(extends_ca=True, ca_days=365))


@pytest.mark.parametrize("problem", ["cert-unsuitable", "cert-critical-extension"])
def test_install_refuses_a_chain_that_members_would_reject(problem: str, tmp_path: Path) -> None:
    pki, signed = Pki(), tmp_path / "signed"
    key, issuer = pki.new_key(), key_file(tmp_path / "ca-key.pem", pki.key)
    key_file(tmp_path / "key.pem", key)
    inventory = inventory_of(tmp_path, pki.ca(), pki.leaf("etcd", key, ["10.0.0.31"]))
    if problem == "cert-unsuitable":
        chain = pki.leaf("etcd", key, ["10.0.0.31"], days=400) + pki.ca(-1)
    else:
        old = inventory.files[0].certificates[0]
        oid = x509.ObjectIdentifier("1.2.3.4")
        extensions = [*old.extensions, x509.Extension(oid, True, x509.UnrecognizedExtension(oid, b"\x05\x00"))]
        template = Mock(wraps=old, extensions=extensions, subject=old.subject)
        chain = pem.encode([Issuer(pki.ca(), issuer).issue(template, days=400)])
    signed.mkdir()
    (signed / "new.pem").write_text(chain)
    with pytest.raises(Problem, match=problem):
        installations(Mock(), inventory, str(signed))


def test_a_retired_ca_is_no_error_and_gets_no_advice_to_renew(tmp_path: Path) -> None:
    pki = Pki()
    inventory = inventory_of(tmp_path, pki.ca() + Pki("retired").ca(-30), pki.leaf("etcd", pki.new_key()))
    (finding,) = file_defects(inventory, inventory.files[1], datetime.now(UTC))
    assert (finding.id, finding.severity, finding.remedy) == ("ca-unused", "warning", "")


def test_a_root_and_the_intermediate_below_it_are_extended(tmp_path: Path) -> None:
    root, issuing = Pki("root"), Pki("issuing")
    signer = Issuer(root.ca(20), key_file(tmp_path / "ca-key.pem", root.key))
    intermediate = signer.issue(pem.parse(issuing.ca())[0], days=25)
    leaf = issuing.leaf("etcd", issuing.new_key())
    inventory = inventory_of(tmp_path, pem.encode([intermediate]) + signer.certificate_pem, leaf)

    planned = renewals(inventory, RenewOptions(extends_ca=True, within=timedelta(days=30)))

    assert [(item.old, item.issuer) for item in planned] == [
        (pem.encode([intermediate]), signer),
        (signer.certificate_pem, signer),
    ]
    assert pem.is_trusted([*pem.parse(leaf), signer.extend(intermediate)], [signer.extend()])


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("option", ["-sha1", "-set_serial 0"])
def test_old_forms_of_a_root_are_extended(option: str, tmp_path: Path) -> None:
    pki = Pki(key_type="rsa")
    key = key_file(tmp_path / "ca-key.pem", pki.key)
    ca = Machine("", "-").run(f"openssl req -x509 -key {key.path} -days 20 -subj /CN=etcd-ca {option}")
    inventory = inventory_of(tmp_path, ca, pki.leaf("etcd", pki.new_key()))

    (planned,) = renewals(inventory, RenewOptions(extends_ca=True, within=timedelta(days=30)))

    assert pem.is_trusted(inventory.files[0].certificates, [planned.issuer.extend()])


def test_a_clock_that_is_ahead_of_a_host_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    require_same_clock(Machine("", "-"))
    ahead = time.time() + 8 * 3600
    monkeypatch.setattr(time, "time", lambda: ahead)
    with pytest.raises(Problem, match="clocks-differ"):
        require_same_clock(Machine("", "-"))


def test_a_certificate_that_is_its_own_ca_is_renewed_only_as_a_ca(tmp_path: Path) -> None:
    pki = Pki()
    key_file(tmp_path / "key.pem", pki.key)
    certificate = pki.ca(20)
    inventory = inventory_of(tmp_path, certificate, certificate)
    with pytest.raises(Problem, match="cert-is-ca"):
        renewals(inventory, RenewOptions())
    assert [item.is_ca for item in renewals(inventory, RenewOptions(extends_ca=True))] == [True]


@pytest.mark.parametrize(("allowed", "is_rejected"), [("etcd-peer", True), ("m2,m1", False), ("", False)])
def test_a_common_name_that_another_member_does_not_allow_is_a_defect(allowed, is_rejected, tmp_path):
    pki, use = Pki(), Use(role=Role.PEER_CLIENT, member="m1", key_path=str(tmp_path / "key.pem"))
    file = CertificateFile(ssh="", path="/peer.pem", uses=[use], certificates=pem.parse(pki.leaf("m1", pki.new_key())))
    server = EtcdServer(name="m2", endpoints=(), flags={"peer-cert-allowed-cn": allowed})
    inventory = Inventory([Installation(host=MemberHost(name="m2"), running=server)], [file], {})

    defects = file_defects(inventory, file, datetime.now(UTC))

    assert ("cert-name-not-allowed" in [defect.id for defect in defects]) == is_rejected


def test_a_missing_usage_is_added_to_a_renewal_and_to_a_request(tmp_path: Path) -> None:
    pki = Pki()
    key = pki.new_key()
    (old,) = pem.parse(pki.leaf("etcd", key, usages=[pem.USAGES[pem.SERVER_AUTH]]))
    missing = list(missing_usages(pem.usages(old), [Role.PEER, Role.PEER_CLIENT]))

    new = Issuer(pki.ca(), key_file(tmp_path / "ca-key.pem", pki.key)).issue(old, add_usages=missing)
    request = signing_request(old, key_file(tmp_path / "key.pem", key), add_usages=missing)

    assert pem.usages(new) == [pem.SERVER_AUTH, pem.CLIENT_AUTH]
    assert list(request.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value) == list(pem.USAGES.values())
