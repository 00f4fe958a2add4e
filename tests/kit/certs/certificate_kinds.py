"""The kinds of certificates that operators use, each with the verdict of Go's crypto/x509.

A kind is the chain that one side presents and the CA file of the other side. `as_client` and `as_server` are the
verdicts, which tests/interop/server/transport/test_interop_certificates.py confirms with the real etcd.
"""

from __future__ import annotations

import datetime
import functools
import ipaddress
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose

BOTH = (Purpose.SERVER_AUTH, Purpose.CLIENT_AUTH)
HOST = "one.local"
NOW = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
_USAGES = ("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement")
_USAGES += ("key_cert_sign", "crl_sign", "encipher_only", "decipher_only")


@dataclass(frozen=True)
class Issued:
    certificate: x509.Certificate
    key: Any

    @property
    def pem(self) -> bytes:
        return self.certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        form = serialization.PrivateFormat.PKCS8
        return self.key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption())


def name_of(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])


def issue(
    name: str,
    by: Issued | None = None,
    *,
    usage: Sequence[str] = (),
    purposes: Sequence[x509.ObjectIdentifier] = BOTH,
    names: Sequence[str] = (HOST, "127.0.0.1"),
    days: tuple[float, float] = (-2, 2),
    key: Any = None,
    is_ca: bool | None = False,
    path_length: int | None = None,
    extensions: Sequence[tuple[x509.ExtensionType, bool]] = (),
) -> Issued:
    """Self-signed if `by` is None. `days` is the validity period, relative to today."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    issuer = by.certificate.subject if by else name_of(name)
    builder = x509.CertificateBuilder(issuer, name_of(name), key.public_key(), x509.random_serial_number())
    builder = builder.not_valid_before(NOW + datetime.timedelta(days[0]))
    builder = builder.not_valid_after(NOW + datetime.timedelta(days[1]))
    if is_ca is not None:
        builder = builder.add_extension(x509.BasicConstraints(ca=is_ca, path_length=path_length), critical=True)
    if usage:
        builder = builder.add_extension(x509.KeyUsage(**{flag: flag in usage for flag in _USAGES}), critical=True)
    if purposes:
        builder = builder.add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
    if names:
        builder = builder.add_extension(
            x509.SubjectAlternativeName([_general(alternative_name) for alternative_name in names]), critical=False
        )
    for extension, is_critical in extensions:
        builder = builder.add_extension(extension, critical=is_critical)
    signer = by.key if by else key
    return Issued(builder.sign(signer, None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()), key)


def authority(name: str, by: Issued | None = None, **fields: Any) -> Issued:
    return issue(name, by, **{"purposes": (), "names": (), "is_ca": True, **fields})


def _general(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


@dataclass(frozen=True)
class Kind:
    chain: tuple[Issued, ...]
    trust: tuple[Issued, ...]
    as_client: bool = True
    as_server: bool = True

    def write(self, folder: Path) -> tuple[str, str, str]:
        """Paths of the chain, its key and the trust file."""
        folder.mkdir(parents=True, exist_ok=True)
        parts = (
            ("chain.pem", b"".join([issued.pem for issued in self.chain])),
            ("key.pem", self.chain[0].key_pem),
            ("trust.pem", b"".join([issued.pem for issued in self.trust])),
        )
        for name, data in parts:
            (folder / name).write_bytes(data)
        return str(folder / "chain.pem"), str(folder / "key.pem"), str(folder / "trust.pem")


KINDS: dict[str, Callable[[], Kind]] = {}


def kind(make: Callable[[], Kind]) -> Callable[[], Kind]:
    KINDS[make.__name__] = functools.cache(make)
    return KINDS[make.__name__]


def _leaf(name: str, **fields: Any) -> Kind:
    """A leaf certificate signed directly by a trusted CA."""
    top = authority(f"{name} ca")
    return Kind((issue(name, top, **fields),), (top,))


@kind
def ordinary() -> Kind:
    return _leaf("ordinary", usage=("digital_signature", "key_encipherment"))


@kind
def kubernetes_recipe() -> Kind:
    return _leaf("recipe", usage=("key_encipherment", "data_encipherment"))


@kind
def odd_key_usage() -> Kind:
    return _leaf("odd", usage=("crl_sign",))


@kind
def server_only() -> Kind:
    leaf = _leaf("server only", usage=("key_encipherment", "data_encipherment"), purposes=(Purpose.SERVER_AUTH,))
    return replace(leaf, as_client=False)


@kind
def client_only() -> Kind:
    leaf = _leaf("client only", usage=("key_encipherment",), purposes=(Purpose.CLIENT_AUTH,))
    return replace(leaf, as_server=False)


@kind
def any_purpose() -> Kind:
    return _leaf("any purpose", purposes=(Purpose.ANY_EXTENDED_KEY_USAGE,))


@kind
def other_purpose() -> Kind:
    leaf = _leaf("other purpose", usage=("data_encipherment",), purposes=(Purpose.CODE_SIGNING,))
    return replace(leaf, as_client=False, as_server=False)


@kind
def no_purpose() -> Kind:
    return _leaf("no purpose", purposes=(), usage=("data_encipherment",))


@kind
def netscape_server() -> Kind:
    """Old versions of easy-rsa wrote nsCertType; only OpenSSL still reads it."""
    kind_of = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.16.840.1.113730.1.1"), b"\x03\x02\x06\x40")
    return _leaf("netscape", extensions=((kind_of, False),))


@kind
def only_the_issuing_authority_is_trusted() -> Kind:
    issuing = authority("partial issuing", authority("partial root"))
    return Kind((issue("partial", issuing),), (issuing,))


@kind
def only_the_leaf_is_trusted() -> Kind:
    leaf = issue("leaf alone", authority("leaf alone ca"), usage=("data_encipherment",))
    return Kind((leaf,), (leaf,))


@kind
def signed_by_itself() -> Kind:
    leaf = issue("own", usage=("digital_signature",))
    return Kind((leaf,), (leaf,))


@kind
def old_and_new_authority_of_one_name() -> Kind:
    old, new = authority("twins"), authority("twins")
    return Kind((issue("of the new", new),), (old, new))


@kind
def new_and_old_authority_of_one_name() -> Kind:
    old, new = authority("twins reversed"), authority("twins reversed")
    return Kind((issue("of the old", old),), (new, old))


def _identified(top: Issued) -> tuple[x509.ExtensionType, bool]:
    """The authority key identifier that `authorityKeyIdentifier=keyid,issuer` makes."""
    key = x509.SubjectKeyIdentifier.from_public_key(top.key.public_key()).digest
    named = [x509.DirectoryName(top.certificate.subject)]
    return x509.AuthorityKeyIdentifier(key, named, top.certificate.serial_number), False


@kind
def authority_renewed_with_its_old_key() -> Kind:
    old = authority("renewed")
    renewed = authority("renewed", key=old.key)
    return Kind((issue("of the former", old, extensions=(_identified(old),)),), (renewed,))


@kind
def expired_authority_beside_a_valid_one() -> Kind:
    expired = authority("half expired", days=(-9, -1))
    valid = authority("half expired", key=expired.key)
    return Kind((issue("below both", valid),), (expired, valid))


@kind
def expired_authority() -> Kind:
    top = authority("all expired", days=(-9, -1))
    return Kind((issue("below it", top, usage=("data_encipherment",)),), (top,), as_client=False, as_server=False)


@kind
def expired() -> Kind:
    return replace(_leaf("expired", days=(-9, -1), usage=("data_encipherment",)), as_client=False, as_server=False)


@kind
def not_yet_valid() -> Kind:
    return replace(_leaf("early", days=(1, 9), usage=("data_encipherment",)), as_client=False, as_server=False)


@kind
def chain_in_odd_order() -> Kind:
    top = authority("odd order root")
    upper = authority("odd order upper", top)
    lower = authority("odd order lower", upper)
    leaf = issue("below three", lower, usage=("data_encipherment",))
    return Kind((leaf, top, upper, lower), (top,))


@kind
def chain_with_a_gap() -> Kind:
    top = authority("gap root")
    lower = authority("gap lower", authority("gap upper", top))
    leaf = issue("below the gap", lower, usage=("data_encipherment",))
    return Kind((leaf, lower), (top,), as_client=False, as_server=False)


@kind
def path_too_long() -> Kind:
    top = authority("short root", path_length=0)
    lower = authority("short lower", top)
    leaf = issue("too deep", lower, usage=("data_encipherment",))
    return Kind((leaf, lower), (top,), as_client=False, as_server=False)


@kind
def signed_by_a_leaf() -> Kind:
    top = authority("strict root")
    middle = issue("no authority", top)
    leaf = issue("below a leaf", middle, usage=("data_encipherment",))
    return Kind((leaf, middle), (top,), as_client=False, as_server=False)


@kind
def authority_that_may_not_sign() -> Kind:
    top = authority("may not sign", usage=("crl_sign",))
    return Kind((issue("signed all the same", top),), (top,), as_client=False, as_server=False)


@kind
def stranger_with_the_name_of_an_authority() -> Kind:
    top, stranger = authority("known"), authority("known")
    leaf = issue("of a stranger", stranger, usage=("data_encipherment",))
    return Kind((leaf, stranger), (top,), as_client=False, as_server=False)


@kind
def purpose_that_the_authority_lacks() -> Kind:
    top = authority("servers only root")
    middle = authority("servers only", top, purposes=(Purpose.SERVER_AUTH,))
    leaf = issue("wants both", middle, usage=("data_encipherment",))
    return Kind((leaf, middle), (top,), as_client=False)


def _constrained(name: str, permitted: str) -> Kind:
    bounds = x509.NameConstraints([x509.DNSName(permitted)], None)
    top = authority(f"{name} ca", extensions=((bounds, True),))
    return Kind((issue(name, top, names=(HOST, "127.0.0.1"), usage=("data_encipherment",)),), (top,))


@kind
def name_within_bounds() -> Kind:
    return _constrained("within", "local")


@kind
def name_out_of_bounds() -> Kind:
    return replace(_constrained("out of", "other.local"), as_client=False, as_server=False)


@kind
def critical_extension_that_nobody_knows() -> Kind:
    unknown = x509.UnrecognizedExtension(x509.ObjectIdentifier("1.2.3.4.5"), b"\x05\x00")
    leaf = _leaf("critical", extensions=((unknown, True),), usage=("data_encipherment",))
    return replace(leaf, as_client=False, as_server=False)


@kind
def common_name_only() -> Kind:
    return replace(_leaf(HOST, names=()), as_server=False)


@kind
def wildcard_of_one_label() -> Kind:
    return _leaf("wildcard", names=("*.local",))


@kind
def other_host() -> Kind:
    return replace(_leaf("elsewhere", names=("two.local", "*.one.local", "127.0.0.1")), as_server=False)


@kind
def ed25519_key() -> Kind:
    return _leaf("edwards", key=ed25519.Ed25519PrivateKey.generate())
