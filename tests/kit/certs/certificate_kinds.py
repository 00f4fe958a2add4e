"""The kinds of certificates that operators use, each with the verdict of Go's crypto/x509.

A kind is the chain that one side presents and the CA file of the other side. `as_client` and `as_server` are the
verdicts, which tests/integration/server/transport/test_interop_certificates.py confirms with the real etcd.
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
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose

from balsad.base.tls.der import children, content, encode
from balsad.base.tls.files import to_pem

BOTH = (Purpose.SERVER_AUTH, Purpose.CLIENT_AUTH)
HOST = "one.local"
NOW = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
_USAGES = ("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement")
_USAGES += ("key_cert_sign", "crl_sign", "encipher_only", "decipher_only")


@dataclass(frozen=True)
class Issued:
    certificate: x509.Certificate
    key: Any
    altered: bytes = b""
    """DER that replaces `certificate`, where the library refuses to build or load it."""

    @property
    def pem(self) -> bytes:
        if self.altered:
            return to_pem(self.altered, "CERTIFICATE")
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
    rsa_padding: padding.PSS | None = None,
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
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey) else hashes.SHA256()
    return Issued(builder.sign(signer, digest, rsa_padding=rsa_padding), key)


def authority(name: str, by: Issued | None = None, **fields: Any) -> Issued:
    return issue(name, by, **{"purposes": (), "names": (), "is_ca": True, **fields})


def _general(text: str) -> x509.GeneralName:
    if "://" in text:
        return x509.UniformResourceIdentifier(text)
    if "@" in text:
        return x509.RFC822Name(text)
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

    def write(self, directory: Path) -> tuple[str, str, str]:
        """Paths of the chain, its key and the trust file."""
        directory.mkdir(parents=True, exist_ok=True)
        parts = (
            ("chain.pem", b"".join([issued.pem for issued in self.chain])),
            ("key.pem", self.chain[0].key_pem),
            ("trust.pem", b"".join([issued.pem for issued in self.trust])),
        )
        for name, data in parts:
            (directory / name).write_bytes(data)
        return str(directory / "chain.pem"), str(directory / "key.pem"), str(directory / "trust.pem")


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
    top, foreign_server = authority("known"), authority("known")
    leaf = issue("of a stranger", foreign_server, usage=("data_encipherment",))
    return Kind((leaf, foreign_server), (top,), as_client=False, as_server=False)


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


def _add(name: str, is_trusted: bool, make: Callable[..., Kind], *args: Any, **fields: Any) -> None:
    KINDS[name] = functools.cache(
        lambda: replace(make(name, *args, **fields), as_client=is_trusted, as_server=is_trusted)
    )


@functools.cache
def rsa_key(bits: int) -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(65537, bits)


_RSA_DIGESTS = {"MD5": 4, "SHA1": 5, "SHA256": 11, "SHA512": 13, "SHA224": 14}


def signed_again(issued: Issued, by: Issued, digest: str = "SHA256", **changes: bytes | None) -> Issued:
    """The certificate with other contents of its fields (None: without it), signed by a CA with an RSA key."""
    algorithm = bytes.fromhex(f"06092a864886f70d0101{_RSA_DIGESTS[digest]:02x}0500")
    names = ("version", "serial", "algorithm", "issuer", "validity", "subject", "key", "extensions")
    fields = b""
    for name, (tag, value) in zip(names, children(content(issued.certificate.tbs_certificate_bytes)), strict=True):
        if (changed := {"algorithm": algorithm, **changes}.get(name, value)) is not None:
            fields += encode(tag, changed)
    signed = encode(0x30, fields)
    signature = by.key.sign(signed, padding.PKCS1v15(), getattr(hashes, digest)())
    return replace(issued, altered=encode(0x30, signed + encode(0x30, algorithm) + encode(0x03, b"\0" + signature)))


def _altered(name: str, place: int, digest: str = "SHA256", **changes: bytes | None) -> Kind:
    """A leaf (0), an intermediate CA (1) and a root (2), of which one is signed again."""
    root = authority(f"{name} root", key=rsa_key(2048))
    middle = authority(f"{name} ca", root, key=rsa_key(2048))
    chain = [issue(name, middle), middle, root]
    chain[place] = signed_again(chain[place], root, digest, **changes)
    return Kind((chain[0], chain[1]), (chain[2],))


def _common_name(tag: int, value: bytes) -> bytes:
    return encode(0x31, encode(0x30, b"\x06\x03\x55\x04\x03" + encode(tag, value)))


_add("md5_leaf", False, _altered, 0, "MD5")
_add("sha1_leaf", False, _altered, 0, "SHA1")
_add("sha1_intermediate", False, _altered, 1, "SHA1")
_add("sha1_root", True, _altered, 2, "SHA1")
_add("sha224_leaf", False, _altered, 0, "SHA224")
_add("sha512_leaf", True, _altered, 0, "SHA512")
_add("negative_serial", False, _altered, 0, serial=b"\x85")
_add("negative_serial_of_intermediate", False, _altered, 1, serial=b"\x85")
_add("zero_serial", True, _altered, 0, serial=b"\0")
_add("v1_root", True, _altered, 2, version=None, extensions=None)
_add("v1_intermediate", False, _altered, 1, version=None, extensions=None)
_add("issuer_case", False, _altered, 0, issuer=_common_name(0x0C, b"ISSUER_CASE ca"))
_add("issuer_type", False, _altered, 0, issuer=_common_name(0x14, b"issuer_type ca"))
_add("invalid_printable_string", False, _altered, 0, subject=_common_name(0x13, b"a_b"))
_add("asterisk_in_printable_string", True, _altered, 0, subject=_common_name(0x13, b"*.b"))


def _below_root(name: str, leaf_names: Sequence[str] = (), **root_fields: Any) -> Kind:
    root = authority(f"{name} ca", **root_fields)
    return Kind((issue(name, root, names=(HOST, "127.0.0.1", *leaf_names)),), (root,))


def _pss(name: str, salt_bytes: int) -> Kind:
    root = authority(f"{name} ca", key=rsa_key(2048))
    return Kind((issue(name, root, rsa_padding=padding.PSS(padding.MGF1(hashes.SHA256()), salt_bytes)),), (root,))


def _forged(name: str) -> Kind:
    return Kind((issue(name, authority(f"{name} ca")),), (authority(f"{name} ca"),))


_add("forged_signature", False, _forged)
_add("root_without_basic_constraints", False, _below_root, is_ca=None, usage=("key_cert_sign",))
_add("root_for_code_signing", False, _below_root, purposes=(Purpose.CODE_SIGNING,))
_add(
    "intermediate_on_other_curve",
    False,
    lambda name: _below_intermediate(name, (), (), key=ec.generate_private_key(ec.SECP256K1())),
)
_add("short_key", True, lambda name: _leaf(name, key=rsa_key(1024)))
_add("short_key_of_root", True, lambda name: _below_root(name, key=rsa_key(1024)))
_add("short_key_of_intermediate", True, lambda name: _below_intermediate(name, (), (), key=rsa_key(1024)))
_add("ed448_intermediate", False, lambda name: _below_intermediate(name, (), (), key=ed448.Ed448PrivateKey.generate()))
_add("pss_signature", True, _pss, 32)
_add("pss_signature_with_other_salt", False, _pss, 40)
_add("critical_ocsp_no_check", False, _leaf, extensions=((x509.OCSPNoCheck(), True),))
_add("invalid_uri", False, _below_root, ["https://a..b/"])
_add("spiffe_uri", True, _below_root, ["spiffe://cluster.local/ns/a"])


def _bounded(name: str, leaf_name: str, *, permitted: Any = None, excluded: Any = None, critical: bool = True) -> Kind:
    bounds = x509.NameConstraints(permitted and [permitted], excluded and [excluded])
    return _below_root(name, [leaf_name], extensions=((bounds, critical),))


_URI, _EMAIL = x509.UniformResourceIdentifier("b.test"), x509.RFC822Name("b.test")
_LOOPBACK, _DIRECTORY = x509.IPAddress(ipaddress.ip_network("127.0.0.0/24")), x509.DirectoryName(name_of("other"))
_add("wildcard_over_excluded_name", False, _bounded, "*.b.test", excluded=x509.DNSName("a.b.test"))
_add("wildcard_far_above_excluded_name", True, _bounded, "*.b.test", excluded=x509.DNSName("c.a.b.test"))
_add("subdomain_of_excluded_uri", False, _bounded, "https://a.b.test:1/", excluded=_URI)
_add("subdomain_of_permitted_uri", True, _bounded, "https://a.b.test/", permitted=_URI)
_add("subdomain_of_excluded_email", False, _bounded, "x@a.b.test", excluded=_EMAIL)
_add("permitted_email", True, _bounded, "x@B.test", permitted=_EMAIL)
_add("uri_with_address_below_constraints", False, _bounded, "https://127.0.0.1/", excluded=_EMAIL)
_add("trailing_dot_below_constraints", False, _bounded, "a.test.", excluded=_EMAIL)
_add("permitted_address", True, _bounded, "127.0.0.2", permitted=_LOOPBACK)
_add("address_out_of_bounds", False, _bounded, "127.0.1.2", permitted=_LOOPBACK)
_add("critical_directory_constraint", False, _bounded, "a.test", excluded=_DIRECTORY)
_add("directory_constraint", True, _bounded, "a.test", excluded=_DIRECTORY, critical=False)


def _below_intermediate(name: str, of_ca: Sequence[Any], of_leaf: Sequence[Any], **ca_fields: Any) -> Kind:
    root = authority(f"{name} root")
    middle = authority(f"{name} ca", root, extensions=[(extension, True) for extension in of_ca], **ca_fields)
    return Kind((issue(name, middle, extensions=[(extension, False) for extension in of_leaf]), middle), (root,))


_FIRST, _SECOND, _ANY = (
    x509.CertificatePolicies([x509.PolicyInformation(x509.ObjectIdentifier(policy), None)])
    for policy in ("1.2.3", "1.2.4", "2.5.29.32.0")
)
_REQUIRED = x509.PolicyConstraints(0, None)
_MAPPING = x509.UnrecognizedExtension(x509.ObjectIdentifier("2.5.29.33"), bytes.fromhex("300a300806022a0306022a04"))
_add("required_policy_missing", False, _below_intermediate, [_REQUIRED, _FIRST], [])
_add("required_policy_present", True, _below_intermediate, [_REQUIRED, _FIRST], [_FIRST])
_add("required_policy_differs", False, _below_intermediate, [_REQUIRED, _FIRST], [_SECOND])
_add("required_policy_mapped", True, _below_intermediate, [_REQUIRED, _FIRST, _MAPPING], [_SECOND])
_add("required_policy_mapped_away", False, _below_intermediate, [_REQUIRED, _FIRST, _MAPPING], [_FIRST])
_add("required_policy_any", True, _below_intermediate, [_REQUIRED, _FIRST], [_ANY])
_add("required_policy_any_inhibited", False, _below_intermediate, [_REQUIRED, _ANY, x509.InhibitAnyPolicy(0)], [_ANY])
_add("policy_required_after_one", False, _below_intermediate, [x509.PolicyConstraints(1, None)], [])
_add("policy_required_after_two", True, _below_intermediate, [x509.PolicyConstraints(2, None)], [])
_add("policy_required_by_leaf", False, _below_intermediate, [], [_REQUIRED])
_add("policy_required_by_root", True, _below_root, extensions=((_REQUIRED, True),))


def _with_copy_of_root(name: str, *, is_forged: bool = False, **copy_fields: Any) -> Kind:
    root = authority(f"{name} ca")
    signer = authority(f"{name} ca") if is_forged else root
    return Kind((issue(name, signer), authority(f"{name} ca", key=signer.key, **copy_fields)), (root,))


def _with_copy_of_intermediate(name: str, **copy_fields: Any) -> Kind:
    root = authority(f"{name} root")
    middle = authority(f"{name} ca", root)
    return Kind((issue(name, middle), authority(f"{name} ca", root, key=middle.key, **copy_fields), middle), (root,))


def _with_cross_certificate(name: str, **cross_fields: Any) -> Kind:
    old = authority(f"{name} old", days=(-9, -1))
    crossed = _with_copy_of_root(name, by=old, **cross_fields)
    return replace(crossed, chain=(*crossed.chain, old))


def _with_both_cas(name: str) -> Kind:
    old, new = authority(f"{name} ca"), authority(f"{name} ca")
    return Kind((issue(name, new), old, new), (old, new))


def _named_like_its_ca(name: str) -> Kind:
    root = authority(name)
    return Kind((issue(name, root), root), (root,))


def _with_root(name: str, **fields: Any) -> Kind:
    alone = _leaf(name, **fields)
    return replace(alone, chain=alone.chain + alone.trust)


_add("sends_expired_copy_of_root", True, _with_copy_of_root, days=(-9, -1))
_add("sends_copy_of_root_that_may_not_sign", True, _with_copy_of_root, usage=("crl_sign",))
_add("sends_forged_copy_of_root", False, _with_copy_of_root, is_forged=True)
_add("sends_copy_of_intermediate_that_may_not_sign", True, _with_copy_of_intermediate, usage=("crl_sign",))
_add("sends_cross_certificate_of_expired_root", True, _with_cross_certificate)
_add("sends_expired_cross_certificate", True, _with_cross_certificate, days=(-9, -1))
_add("sends_old_and_new_ca_of_one_name", True, _with_both_cas)
_add("sends_ca_of_its_own_name", True, _named_like_its_ca)
_add("sends_root_with_any_purpose_leaf", True, _with_root, purposes=(Purpose.ANY_EXTENDED_KEY_USAGE,))


def _sends_constrained_ca(name: str, permitted: x509.GeneralName, *leaf_names: str, **leaf_fields: Any) -> Kind:
    """The leaf's common name looks like a DNS name."""
    root = authority(f"{name} root")
    middle = authority(f"{name} ca", root, extensions=((x509.NameConstraints([permitted], None), False),))
    return Kind((issue("jane.doe", middle, names=leaf_names, **leaf_fields), middle), (root,))


def _with_former_ca(name: str) -> Kind:
    former = authority(f"{name} ca", days=(-9, -1))
    leaf = issue(name, former, extensions=(_identified(former),))
    return Kind((leaf, former), (authority(f"{name} ca", key=former.key),))


def _trusted_leaf_with_ca(name: str, **ca_fields: Any) -> Kind:
    root = authority(f"{name} ca", **ca_fields)
    leaf = issue(name, root)
    return Kind((leaf, root), (leaf,))


_DOMAIN, _OWN_NAMES = x509.DNSName("b.test"), (HOST, "127.0.0.1")
_add("sends_ca_for_other_domain", False, _sends_constrained_ca, _DOMAIN, *_OWN_NAMES)
_add("sends_ca_for_parent_of_uri", True, _sends_constrained_ca, _URI, *_OWN_NAMES, "https://a.b.test/")
_add("sends_ca_for_parent_of_email", True, _sends_constrained_ca, _EMAIL, *_OWN_NAMES, "x@a.b.test")
_add("sends_ca_for_other_directory", True, _sends_constrained_ca, _DIRECTORY, *_OWN_NAMES)
_add("sends_expired_ca_that_it_identifies", True, _with_former_ca)
_add("trusted_leaf_sends_expired_ca", True, _trusted_leaf_with_ca, days=(-9, -1))
_add("trusted_leaf_sends_ca_that_may_not_sign", True, _trusted_leaf_with_ca, usage=("crl_sign",))


@kind
def user_of_constrained_ca() -> Kind:
    return replace(_sends_constrained_ca("user", _DOMAIN), as_server=False)


@kind
def unusual_user_of_constrained_ca() -> Kind:
    return replace(_sends_constrained_ca("unusual user", _DOMAIN, usage=("data_encipherment",)), as_server=False)
