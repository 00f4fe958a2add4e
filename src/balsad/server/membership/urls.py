"""Parsing of member URLs."""

from __future__ import annotations

from collections.abc import Iterable

from balsad.server.config import urls as config_urls


def parse_urls(texts: Iterable[str]) -> tuple[str, ...]:
    """The URLs, trimmed, validated and sorted. Raises ValueError with etcd's message, also if the list is empty."""
    urls = tuple(str(url) for url in config_urls.parse_urls(texts))
    if not urls:
        raise ValueError("no valid URLs given")
    return urls
