"""The settings that a member lacks at each stage of the move to TLS. The functions are pure.

    1  serve    it has certificates, and serves clients with and without TLS on the same port
    2  peers    its peer URL uses TLS. All members can dial TLS by now
    3  close    it serves only clients with a certificate

Each receives the settings that the earlier stages have left, so a cluster can begin at any point.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from balsad.balsadm.base.urls import urls_of

Values = Mapping[str, str]
DIRECTORY: Final = "/etc/etcd/tls"
CA_FILE: Final = f"{DIRECTORY}/ca.pem"
CERT_FILE: Final = f"{DIRECTORY}/member.pem"
KEY_FILE: Final = f"{DIRECTORY}/member-key.pem"
CLIENTS: Final = ""
PEERS: Final = "peer-"
"""The two sides of a member, as the prefixes of their settings."""
_CLIENT_URLS: Final = ("listen-client-urls", "advertise-client-urls")
_PEER_URLS: Final = ("listen-peer-urls", "initial-advertise-peer-urls")
_OF_EACH_SIDE: Final = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
NAMES: Final = frozenset(
    (*_CLIENT_URLS, *_PEER_URLS, "initial-cluster", "peer-cert-allowed-cn")
    + tuple(side + name for side in (CLIENTS, PEERS) for name in _OF_EACH_SIDE)
)
"""All settings that any stage changes."""
_DEFAULT_CLIENT_URL: Final = "http://localhost:2379"
_DEFAULT_PEER_URL: Final = "http://localhost:2380"


def is_plain(url: str) -> bool:
    return url.startswith("http://")


def with_tls(urls: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(url.replace("http://", "https://", 1) for url in urls))


def client_urls(values: Values, name: str = _CLIENT_URLS[0]) -> Sequence[str]:
    return urls_of(values, name) or [_DEFAULT_CLIENT_URL]


def peer_urls(values: Values, name: str = _PEER_URLS[0]) -> Sequence[str]:
    return urls_of(values, name) or [_DEFAULT_PEER_URL]


def lacks_certificate(values: Values, side: str) -> bool:
    return not values.get(f"{side}cert-file")


def is_open(values: Values) -> bool:
    """Whether a client needs no certificate. With a CA file, etcd requires one at each listener with TLS."""
    return any(map(is_plain, client_urls(values))) or not values.get("trusted-ca-file")


def to_serve(values: Values, peer_names: str) -> dict[str, str]:
    """`peer_names` are the common names that the peer port is to accept; empty for any."""
    wanted: dict[str, str] = {}
    for side in (CLIENTS, PEERS):
        if lacks_certificate(values, side):
            wanted |= {f"{side}cert-file": CERT_FILE, f"{side}key-file": KEY_FILE}
            wanted |= {f"{side}trusted-ca-file": CA_FILE, f"{side}client-cert-auth": "true"}
    if peer_names and not (values.get("peer-cert-allowed-cn") or values.get("peer-cert-allowed-hostname")):
        wanted["peer-cert-allowed-cn"] = peer_names
    for name in _CLIENT_URLS:
        urls = client_urls(values, name)
        if all(map(is_plain, urls)) or (name == _CLIENT_URLS[0] and lacks_certificate(values, CLIENTS)):
            wanted[name] = ",".join([*urls, *with_tls(urls)])
    return wanted


def for_peers(values: Values, listed_urls: Sequence[str]) -> dict[str, str]:
    """`listed_urls` are the member's peer URLs in the member list."""
    if not any(map(is_plain, (*peer_urls(values), *listed_urls))):
        return {}
    wanted = {_PEER_URLS[0]: ",".join(with_tls(peer_urls(values))), _PEER_URLS[1]: ",".join(with_tls(listed_urls))}
    if founders := values.get("initial-cluster"):
        wanted["initial-cluster"] = founders.replace("=http://", "=https://")
    return wanted


def to_close(values: Values, ca_file: str) -> dict[str, str]:
    """`ca_file` verifies the clients of a member that has not asked for certificates."""
    wanted = {
        name: ",".join(with_tls(client_urls(values, name)))
        for name in _CLIENT_URLS
        if any(map(is_plain, client_urls(values, name)))
    }
    if not values.get("trusted-ca-file"):
        wanted |= {"trusted-ca-file": ca_file, "client-cert-auth": "true"}
    return wanted
