"""The URLs that members listen on and advertise: `scheme://host:port`, and maps of them by member name.

Source: etcd client/pkg/types urls.go and urlsmap.go; error messages are those of Go's net/url and net.SplitHostPort.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final
from urllib.parse import unquote

from balsad.base.go.quote import quote_go
from balsad.base.go.strings import is_decimal, trim_space

SCHEMES: Final = ("http", "https", "unix", "unixs")
PORT_MAX: Final = 65535


@dataclass(frozen=True, slots=True, order=True)
class Url:
    """A URL without a path. `str(url)` is its canonical text, by which URLs sort.

    `address` is what is listened on. Of `unix://a:1` that is a file named `a:1`; of `unix:///run/etcd.sock` it is
    `/run/etcd.sock`, which is stored in `host`.
    """

    text: str
    scheme: str
    host: str  # without the brackets of IPv6
    port: str  # may be empty

    @property
    def address(self) -> str:
        """`host:port`, an IPv6 host in brackets, or the path of a socket's file."""
        if "/" in self.host:
            return self.host
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def port_number(self) -> int:
        return int(self.port) if self.port else 0

    @property
    def is_secure(self) -> bool:
        return self.scheme in ("https", "unixs")

    @property
    def is_unix(self) -> bool:
        return self.scheme in ("unix", "unixs")

    def __str__(self) -> str:
        return self.text


def parse_url(text: str) -> Url:
    """Raises: ValueError with the sentence that etcd prints."""
    text = trim_space(text)
    scheme, authority, path, tail = _split(text)
    if scheme not in SCHEMES:
        raise ValueError(f"URL scheme must be http, https, unix, or unixs: {text}")
    if path and scheme.startswith("unix"):
        return Url(text=f"{scheme}://{authority}{path}{tail}", scheme=scheme, host=unquote(authority + path), port="")
    try:
        host, port = split_host_port(authority.rpartition("@")[2])
    except ValueError:
        raise ValueError(f'URL address does not have the form "host:port": {text}') from None
    if path:
        raise ValueError(f"URL must not contain a path: {text}")
    # The zone of an IPv6 address follows %25, as in [fe80::1%25eth0].
    return Url(text=f"{scheme}://{authority}{tail}", scheme=scheme, host=unquote(host), port=port)


def parse_urls(texts: Iterable[str]) -> tuple[Url, ...]:
    """The URLs, sorted. Raises: ValueError."""
    return tuple(sorted(parse_url(text) for text in texts))


def parse_url_map(text: str) -> dict[str, tuple[Url, ...]]:
    """`a=http://h:1,b=http://h:2,a=http://h:3`: the URLs of each name, sorted by name and URL.

    Raises: ValueError.
    """
    by_name: dict[str, list[str]] = {}
    for pair in text.split(","):
        if trim_space(pair):
            name, _, url = pair.partition("=")
            # Strip whitespace and line breaks after a comma. etcd treats them as part of the name.
            by_name.setdefault(trim_space(name), []).append(url)
    return {name: parse_urls(urls) for name, urls in sorted(by_name.items())}


def format_url_map(urls: dict[str, tuple[Url, ...]]) -> str:
    return ",".join(sorted(f"{name}={url}" for name, group in urls.items() for url in group))


def split_host_port(address: str) -> tuple[str, str]:
    """Host and port of `host:port` or `[host]:port`.

    Raises: ValueError with the message of Go's net.SplitHostPort.
    """
    if ":" not in address:
        raise ValueError(f"address {address}: missing port in address")
    head, _, port = address.rpartition(":")
    if address.startswith("["):
        end = address.find("]")
        if end < 0:
            raise ValueError(f"address {address}: missing ']' in address")
        if end + 1 == len(address):
            raise ValueError(f"address {address}: missing port in address")
        if end + 1 != len(head):
            reason = "too many colons in address" if address[end + 1] == ":" else "missing port in address"
            raise ValueError(f"address {address}: {reason}")
        host = head[1:end]
    else:
        host = head
        if ":" in host:
            raise ValueError(f"address {address}: too many colons in address")
    for bracket in "[]":
        if bracket in host or bracket in port:
            raise ValueError(f"address {address}: unexpected '{bracket}' in address")
    return host, port


def listen_port(port: str) -> int:
    """The number of a port to listen on, 0 for none. Raises: ValueError with the message of Go's net.Listen.

    The C library takes a number that is too large modulo 65536.
    """
    if port and not (is_decimal(port) and int(port[:9]) <= PORT_MAX):
        raise ValueError(f"listen tcp: address {port}: invalid port")
    return int(port or 0)


def is_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return "%" not in host


def is_loopback(host: str) -> bool:
    """Whether the address is reachable only from this machine."""
    return host == "localhost" or (is_ip(host) and ipaddress.ip_address(host).is_loopback)


_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")
_SCHEME: Final = re.compile(r"[a-zA-Z][a-zA-Z0-9+.-]*:")
# Only ASCII is refused. A negated class with a range of all other characters would take milliseconds to compile.
_HOST_REFUSED: Final = re.compile(r"(?=[\x00-\x7f])[^a-zA-Z0-9\-_.~$&+,:;=!'()*\[\]<>\"%]")
_ESCAPE: Final = re.compile(r"%(?![0-9a-fA-F]{2})")
_PORT: Final = re.compile(r":[0-9]*")


def _split(text: str) -> tuple[str, str, str, str]:
    """Scheme, authority, path (anything that counts as one) and `?query#fragment`.

    Raises: ValueError, as Go's url.Parse.
    """
    refusal = f"parse {quote_go(text)}: "
    if _CONTROL.search(text):
        raise ValueError(refusal + "net/url: invalid control character in URL")
    rest, hash_sign, fragment = text.partition("#")
    if not rest:
        return "", "", "", ""
    if rest.startswith(":"):
        raise ValueError(refusal + "missing protocol scheme")
    match = _SCHEME.match(rest)
    scheme = ""
    if match is not None:
        scheme = rest[: match.end() - 1].lower()
        rest = rest[match.end() :]
    rest, question_mark, query = rest.partition("?")
    tail = question_mark + query + hash_sign + fragment
    if not rest.startswith("/"):
        if scheme:
            return scheme, "", "", tail  # `localhost:2379`: a scheme and something opaque
        if ":" in rest.partition("/")[0]:
            raise ValueError(refusal + "first path segment in URL cannot contain colon")
        return "", "", rest, tail
    if not scheme and not rest.startswith("//"):
        return "", "", rest, tail
    if not rest.startswith("//"):
        return scheme, "", rest, tail
    authority, slash, path = rest[2:].partition("/")
    _check_host(authority.rpartition("@")[2], refusal)
    return scheme, authority, slash + path, tail


def _check_host(host: str, refusal: str) -> None:
    if host.startswith("["):
        end = host.rfind("]")
        if end < 0:
            raise ValueError(refusal + "missing ']' in host")
        colon_port = host[end + 1 :]
        if colon_port and not _PORT.fullmatch(colon_port):
            raise ValueError(refusal + f"invalid port {quote_go(colon_port)} after host")
    elif ":" in host:
        colon_port = host[host.index(":") :]
        if not _PORT.fullmatch(colon_port):
            raise ValueError(refusal + f"invalid port {quote_go(colon_port)} after host")
    escape = _ESCAPE.search(host)
    if escape is not None:
        raise ValueError(refusal + f"invalid URL escape {quote_go(host[escape.start() : escape.start() + 3])}")
    refused = _HOST_REFUSED.search(host)
    if refused is not None:
        raise ValueError(refusal + f"invalid character {quote_go(refused.group())} in host name")
