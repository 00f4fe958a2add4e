"""Validation of --initial-cluster, for a starting member and for `etcdutl snapshot restore`.

`cluster` has the peer URLs by member name. All checks raise ValueError, with etcd's message.

Source: etcd server/config/config.go VerifyBootstrap and VerifyJoinExisting.
"""

from __future__ import annotations

from collections.abc import Callable

from balsad.base.go.quote import quote_go
from balsad.server.config.urls import Url, format_url_map, is_ip, split_host_port


def check_founder(
    name: str, advertised: tuple[Url, ...], cluster: dict[str, tuple[Url, ...]], resolve: Callable[[str], str]
) -> None:
    """Check that a new cluster has this member, with the URLs that it advertises.

    `resolve` turns `host:port` with a host name into `ip:port` or raises OSError.
    """
    _check_named(name, cluster)
    _check_advertises_its_part(name, advertised, cluster[name], resolve)
    _check_no_duplicates(cluster)


def check_joiner(name: str, cluster: dict[str, tuple[Url, ...]]) -> None:
    """Check that an existing cluster has this member."""
    _check_named(name, cluster)
    _check_no_duplicates(cluster)


def _check_named(name: str, cluster: dict[str, tuple[Url, ...]]) -> None:
    if name not in cluster:
        raise ValueError(f"couldn't find local name {quote_go(name)} in the initial cluster configuration")


def _check_no_duplicates(cluster: dict[str, tuple[Url, ...]]) -> None:
    urls = [str(url) for group in cluster.values() for url in group]
    if len(set(urls)) != len(urls):
        raise ValueError(f"initial cluster {format_url_map(cluster)} has duplicate url")


def _check_advertises_its_part(
    name: str, advertised: tuple[Url, ...], part: tuple[Url, ...], resolve: Callable[[str], str]
) -> None:
    """Check that the advertised peer URLs equal `part`, this member's URLs in --initial-cluster. Raises: ValueError."""
    reason = _difference(advertised, part, resolve)
    if not reason:
        return
    missing = ",".join(f"{name}={url}" for url in part if url not in advertised)
    listed = ",".join(map(str, advertised))
    if missing:
        raise ValueError(
            f"--initial-cluster has {missing} but missing from --initial-advertise-peer-urls={listed} ({reason})"
        )
    named = format_url_map({name: advertised})
    extra = ",".join(str(url) for url in advertised if url not in part)
    if extra:
        raise ValueError(f"--initial-advertise-peer-urls has {extra} but missing from --initial-cluster={named}")
    raise ValueError(f"failed to resolve {listed} to match --initial-cluster={named} ({reason})")


def _difference(left: tuple[Url, ...], right: tuple[Url, ...], resolve: Callable[[str], str]) -> str:
    """The difference between two lists of URLs by their addresses; empty if there is none."""
    if len(left) != len(right):
        return f"len({_quote_all(left)}) != len({_quote_all(right)})"
    if sorted(map(str, left)) == sorted(map(str, right)):
        # Not resolved: the names may exist only inside the cluster, or only once this member runs.
        return ""
    try:
        pairs = zip(_resolved(left, resolve), _resolved(right, resolve), strict=True)
    except ValueError as problem:
        return str(problem)
    for left_url, right_url in pairs:
        if left_url != right_url:
            return f"resolved urls: {quote_go(left_url)} != {quote_go(right_url)}"
    return ""


def _resolved(urls: tuple[Url, ...], resolve: Callable[[str], str]) -> list[str]:
    texts = []
    for url in urls:
        if url.is_unix or url.host == "localhost" or is_ip(url.host):
            texts.append(str(url))
            continue
        try:
            address = resolve(url.address)
        except OSError as problem:
            raise ValueError(f"failed to resolve {quote_go(str(url))} ({problem})") from None
        split_host_port(address)
        texts.append(str(url).replace(url.address, address, 1))
    return sorted(texts)


def _quote_all(urls: tuple[Url, ...]) -> str:
    return "[" + " ".join(quote_go(str(url)) for url in urls) + "]"
