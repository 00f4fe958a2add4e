"""The one check of the members' URLs. The survey calls it, and so do operations before and after they change members.

For each member, the first rule that fails is the cause. The rest would be its symptoms:

    the settings are the member's own          the file was copied from another host
    a newcomer advertises its listed URL
    the name resolves, to the member's host    /etc/hosts was rewritten
    the host has the address it listens on     it is a cloud's public address
    the member listens at the URL
    a connection opens                         only now may a firewall be blamed
    each side accepts the certificate          CA, dates, names, usage
    the client URL leads to this member
    a newcomer's settings fit the member list  initial-cluster, its state and its token

The last link, the JSON gateway, is only a warning: see doctor/gateway.py.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from difflib import get_close_matches
from itertools import islice
from typing import Final

from balsad.balsadm.output.terminal import printable
from balsad.balsadm.survey.links import addresses, identity
from balsad.balsadm.survey.links.nodes import PATIENT_CONNECT_S, Node, read_nodes
from balsad.balsadm.survey.logs.named_settings import describe_places
from balsad.balsadm.survey.readings.links import BrokenLink, Cause
from balsad.balsadm.texts import Texts

_MOMENTARY: Final = (Cause.PORT_BLOCKED, Cause.ADDRESS_FOREIGN, Cause.MISRESOLVED)
"""A member that is starting, or a lost packet, also causes these."""
_MISSPELLING_RATIO: Final = 0.9
"""No other setting of etcd has a name that is so similar to one of those that are checked."""


def _rejected_certificates(node: Node, nodes: Sequence[Node]) -> Iterator[BrokenLink]:
    if not any(node.view.certificates.values()):
        return
    try:  # late: a cluster without TLS does not need cryptography
        from balsad.balsadm.survey.links.certificates import rejected_certificates
    except ImportError:  # without the extra `ops`
        return
    yield from rejected_certificates(node, nodes)


_RULES: Final = (
    identity.copied_settings,
    identity.wrong_peer_url,
    addresses.unresolved_names,
    addresses.missing_addresses,
    addresses.unserved_peer_urls,
    addresses.closed_ports,
    _rejected_certificates,
    identity.copied_client_url,
    addresses.unserved_client_urls,
    identity.wrong_first_start,
)


def first_broken_links(nodes: Sequence[Node], causes: Collection[Cause] = tuple(Cause)) -> list[BrokenLink]:
    """Return at most one link for each node, with one of these causes. It is pure: the nodes must have been read."""
    links: list[BrokenLink] = []
    for node in nodes:
        found = (link for rule in _RULES for link in rule(node, nodes) if link.cause in causes)
        links += islice(found, 1)
    return links


def follow_urls(nodes: Sequence[Node], texts: Texts, causes: Collection[Cause] = tuple(Cause)) -> list[BrokenLink]:
    """Judge nodes that have been read. A failed connection counts only if it fails again. Raises nothing."""
    links = first_broken_links(nodes, causes)
    if any(link.cause in _MOMENTARY for link in links):
        suspected = {(link.cause, link.member) for link in links}
        links = first_broken_links(read_nodes(nodes, connect_s=PATIENT_CONNECT_S), causes)
        links = [link for link in links if link.cause not in _MOMENTARY or (link.cause, link.member) in suspected]
    by_name = {node.name: node for node in nodes}
    return [_printable(link, _place_of(by_name[link.member], link.setting, texts)) for link in links]


def _place_of(node: Node, setting: str, texts: Texts) -> str:
    """Say where a setting is stored or, if it is not set, where the member's other settings are."""
    server = node.server
    if server is None or server.settings is None:
        return ""
    settings = server.settings
    if server.source == f"pid {server.pid}" and not settings.config_path:  # its files may be right by now
        return texts("setting.in-process", pid=server.pid)
    places = describe_places(texts, settings, [setting], server.source) if setting else ""
    if setting and setting not in server.flags:
        misspelled = get_close_matches(setting, server.flags, 1, _MISSPELLING_RATIO)
        if place := describe_places(texts, settings, misspelled, server.source):
            return texts("setting.misspelled", place=place)
    files = [path for path in settings.environment_files if path in settings.files]
    fallback = files[-1] if files else (server.manifest or server.unit or server.source)
    return places or settings.config_path or fallback


def _printable(link: BrokenLink, place: str) -> BrokenLink:
    """Add the member and the place of the setting to the link's facts, and make them safe to print."""
    facts = {name: printable(str(value), keep="") for name, value in {**link.facts, "place": place}.items()}
    return replace(link, facts={**facts, "member": link.member})
