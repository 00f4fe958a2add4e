"""Takes a member's URLs apart, and puts them together. An invalid IPv6 address or port raises ValueError."""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import urlsplit

from balsad.balsadm.base.loopback import is_loopback


def split_urls(text: str) -> list[str]:
    """Split a setting that is a list of URLs."""
    return [url.strip() for url in text.split(",") if url.strip()]


def urls_of(flags: Mapping[str, str], name: str) -> list[str]:
    return split_urls(flags.get(name, ""))


def split_peers(text: str) -> list[tuple[str, str]]:
    """Split the value of `initial-cluster` into pairs of a name and a peer URL."""
    pairs = (item.strip().partition("=") for item in text.split(","))
    return [(name, url) for name, _, url in pairs if url]


def host_of(url: str) -> str:
    return urlsplit(url if "//" in url else f"//{url}").hostname or ""


def bracketed(host: str) -> str:
    """Write a host as it appears before a port: an IPv6 address gets brackets."""
    return f"[{host}]" if ":" in host else host


def format_url(scheme: str, host: str, port: int | None) -> str:
    return f"{scheme}://{bracketed(host)}:{port}" if port else f"{scheme}://{bracketed(host)}"


def with_host(url: str, host: str) -> str:
    parts = urlsplit(url)
    return format_url(parts.scheme, host, parts.port)


def is_host_specific(url: str) -> bool:
    """Whether a URL names one host, unlike a loopback address, a wildcard or a Unix socket."""
    return url.startswith("http") and not is_loopback(host_of(url))
