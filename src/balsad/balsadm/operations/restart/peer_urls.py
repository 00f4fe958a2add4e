"""The checks of new peer settings, before any member stops. They are pure, and raise Problem.

A member whose URL in the member list does not work still seems healthy, because it dials the leader itself. The cluster
then stops with that leader. So the list changes together with `initial-advertise-peer-urls`, and every other member
must be able to dial the new URL.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from urllib.parse import urlsplit

from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.base.urls import urls_of
from balsad.balsadm.cluster.member_records import is_peer_url
from balsad.balsadm.hosts.model.installation import Installation
from balsad.balsadm.hosts.model.settings import Changes
from balsad.balsadm.survey.links.nodes import ADVERTISE_PEER, LISTEN_PEER, port_of, tcp_urls


def new_peer_urls(member: Installation, changes: Changes) -> tuple[str, ...]:
    """The URLs that the member list must get for a member that has joined; none if they stay."""
    urls = urls_of({ADVERTISE_PEER: changes.get(ADVERTISE_PEER) or ""}, ADVERTISE_PEER)
    for url in urls:
        if not is_peer_url(url):
            raise Problem("peer-url", code=USAGE, text=url)
    return () if set(urls) == set(member.host.peer_urls) else tuple(urls)


def require_dialable(members: Sequence[Installation], wanted: Mapping[str, Changes]) -> None:
    """Refuse settings with which some pair of members would have no link, at the end or between two restarts."""
    listed = {member.name: new_peer_urls(member, wanted.get(member.name, {})) for member in members}
    for member in members:
        changes = wanted.get(member.name, {})
        urls = tcp_urls(listed[member.name] or member.host.peer_urls)
        others = [other for other in members if other is not member]
        for other in others:
            if shared := set(listed[member.name]).intersection(listed[other.name] or other.host.peer_urls):
                raise Problem("address-of-another", code=REFUSED, name=member.name, url=min(shared), other=other.name)
        if urls and others and changes.keys() & {LISTEN_PEER, ADVERTISE_PEER}:
            _require_listener(member, _values(member, changes), urls)
        has_tls = any(url.startswith("https") for url in member.host.peer_urls)
        if not has_tls and any(url.startswith("https") for url in urls):
            _require_tls_clients(member, _values(member, changes), others)


def _values(member: Installation, changes: Changes) -> dict[str, str]:
    stored = {} if member.next_start is None else member.next_start.flags
    return {name: value for name, value in {**stored, **changes}.items() if value}


def _require_listener(member: Installation, values: Mapping[str, str], urls: Sequence[str]) -> None:
    """Refuse a listener that has the port of the listed URL, and another scheme. Any other may be behind a proxy."""
    listened = tcp_urls(urls_of(values, LISTEN_PEER))
    for url in urls:
        schemes = {urlsplit(other).scheme for other in listened if port_of(other)[1] == port_of(url)[1]}
        if schemes and urlsplit(url).scheme not in schemes:
            raise Problem("peer-scheme-differs", code=REFUSED, member=member.name, url=url, value=values[LISTEN_PEER])


def _require_tls_clients(member: Installation, values: Mapping[str, str], others: Sequence[Installation]) -> None:
    """Refuse TLS at a peer port until the processes of the other members can dial it."""
    for other in others:
        flags = {} if other.server is None else other.server.flags
        needed = [] if flags.get("peer-auto-tls") == "true" else ["peer-trusted-ca-file"]
        if values.get("peer-trusted-ca-file"):  # it then asks for a certificate
            needed = ["peer-trusted-ca-file", "peer-cert-file", "peer-key-file"]
        if missing := [name for name in needed if not flags.get(name)]:
            facts = {"member": member.name, "other": other.name, "names": ", ".join(missing)}
            raise Problem("peer-tls-undialable", code=REFUSED, **facts)
