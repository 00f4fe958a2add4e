"""Checks of the URLs and names in the member list, and that the settings agree with them.

`diagnose` in `checks/__init__.py` runs them. Each is a pure function, and its remedy is a command or a correct setting.

    check               example
    broken_link         a name does not resolve on one host, and the members still have their connections
    url_scheme          two members have https peer URLs, and the third has http
    peer_url            a member serves clients, but its listed peer URL refuses connections
    client_url_shared   members on different hosts all advertise http://localhost:2379
    name_mismatch       --initial-cluster says etcd-m2 where the member list says etcd02

`facts.flags` are those of the member on this machine, and empty without one. `address(url)` is HOST:PORT.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final
from urllib.parse import urlsplit

from balsad.balsadm.base.finding import Finding
from balsad.balsadm.base.next_command import (
    MembershipEdit,
    balsadm,
)
from balsad.balsadm.base.shell import quote
from balsad.balsadm.base.urls import split_peers, urls_of
from balsad.balsadm.cluster.verdict import Health
from balsad.balsadm.doctor.checks.members import most_common
from balsad.balsadm.survey.readings.cluster import Facts, Server, address, is_loopback
from balsad.balsadm.survey.table.actions import MoveToAddress
from balsad.balsadm.survey.table.blockers import url_test_command

_DEFAULT_PEER_PORT: Final = "2380"
_SUGGESTED: Final = ("peer-url", "client-url-shared", "member-hidden", "cert-names")
"""Findings that the member list only suggests, and that `broken-link` replaces if it names the same member."""
_REFUSED: Final = "connection refused"


def broken_link(facts: Facts) -> Iterator[Finding]:
    """Report the URLs that the survey could not use from a member's host, such as a name that does not resolve.

    `facts.broken_links` omits a link that keeps a member down, because `member-down` names that as its cause.
    """
    for obstacle in facts.broken_links:
        link = obstacle.link
        assert link is not None
        fields: dict[str, object] = {"evidence": {"id": obstacle.id, **obstacle.facts}}
        if link.test:
            advice_variant = "test"
        elif link.is_renewable:
            advice_variant = "renew"
        else:
            advice_variant = link.cause.value
        if facts.has_quorum:  # without a quorum, `no-leader` has the advice
            fields["advice"] = {"id": "broken-link", "variant": advice_variant}
        yield Finding(
            id="broken-link",
            severity="warning" if link.is_about_trust else "error",
            about=link.member,
            remedy=obstacle.command if facts.has_quorum else "",
            facts={"state": link.cause.value, **fields},
        )


def is_explained(finding: Finding, facts: Facts, ids: Sequence[str]) -> bool:
    """Whether to drop a finding of `_SUGGESTED` because a broken link of the same member is reported as its cause.

    `ids` are the checks that run; empty means all.
    """
    if finding.id not in _SUGGESTED or (ids and "broken-link" not in ids):
        return False
    obstacles = [*facts.broken_links, *(member.host.obstacle for member in facts.members)]
    names = {finding.about, *str(finding.facts.get("members", "")).split(", ")}
    links = [obstacle.link for obstacle in obstacles if obstacle is not None and obstacle.link is not None]
    return any(link.member in names for link in links)


def url_scheme(facts: Facts) -> Iterator[Finding]:
    """Report a mix of http and https: among the members, or between them and the endpoints or local flags."""
    if _is_moving_to_tls(facts):
        return
    yield from _schemes_among_members(facts)
    yield from _schemes_of_endpoints(facts)
    yield from _schemes_in_local_flags(facts)


def _is_moving_to_tls(facts: Facts) -> bool:
    """Whether `secure` has moved only some peers. `open-to-all` says how to finish; a `member update` would harm."""
    peer_schemes = {_scheme_of(url) for member in facts.members for url in member.peer_urls}
    client_schemes = [set(map(_scheme_of, member.client_urls)) for member in facts.members]
    return all(schemes == {"http", "https"} for schemes in (peer_schemes, *client_schemes))


def _schemes_among_members(facts: Facts) -> Iterator[Finding]:
    for member, url, correct in _minority_schemes(facts, lambda member: member.peer_urls):
        if member.health is Health.HEALTHY and not member.peer_error:  # it serves that URL, so an update cuts it off
            fields = {"wanted": correct, "state": "mixed"}
            yield Finding(id="url-scheme", about=url, remedy=balsadm("secure"), facts=fields)
            continue
        # `member update` replaces all of the member's peer URLs.
        all_urls = ",".join(f"{_scheme_of(correct)}://{address(listed_url)}" for listed_url in member.peer_urls)
        update = MembershipEdit(facts.etcdctl("member", "update", member.id, f"--peer-urls={all_urls}"))
        yield _scheme_finding(url, correct, update)
    for _, url, correct in _minority_schemes(facts, lambda member: member.client_urls):
        yield _scheme_finding(url, correct, f"--advertise-client-urls={quote(correct)}")


def _schemes_of_endpoints(facts: Facts) -> Iterator[Finding]:
    client_urls = [url for member in facts.members for url in member.client_urls]
    corrections = _scheme_corrections(facts.endpoints, client_urls)
    endpoints = ", ".join(f'"{corrections.get(endpoint, endpoint)}"' for endpoint in facts.endpoints)
    for url, correct in corrections.items():
        yield _scheme_finding(url, correct, f"endpoints = [{endpoints}]")


def _schemes_in_local_flags(facts: Facts) -> Iterator[Finding]:
    peer_urls = [url for member in facts.members for url in member.peer_urls]
    configured = urls_of(facts.flags, "initial-advertise-peer-urls")
    configured += [url for _, url in split_peers(facts.flags.get("initial-cluster", ""))]
    for url, correct in _scheme_corrections(configured, peer_urls).items():
        yield _scheme_finding(url, correct, _initial_cluster(facts))
        break  # one remedy corrects them all


def _minority_schemes(
    facts: Facts, select_urls: Callable[[Server], Sequence[str]]
) -> Iterator[tuple[Server, str, str]]:
    """Yield each member that lacks the most common scheme, with its first URL and the corrected one."""
    # In a tie, the scheme that is counted first wins, so the healthy members come first.
    by_health = sorted(facts.members, key=lambda member: member.health is not Health.HEALTHY)
    common = most_common(_scheme_of(url) for member in by_health for url in select_urls(member))
    for member in facts.members:
        urls = select_urls(member)
        if urls and all(_scheme_of(url) != common for url in urls):
            yield member, urls[0], f"{common}://{address(urls[0])}"


def _scheme_corrections(urls: Iterable[str], listed: Iterable[str]) -> dict[str, str]:
    """Map each URL whose address is listed with another scheme to the listed URL."""
    by_address = {address(url): url for url in listed if "://" in url}
    corrections = {}
    for url in urls:
        correct = by_address.get(address(url))
        if "://" in url and correct is not None and _scheme_of(url) != _scheme_of(correct):
            corrections[url] = correct
    return corrections


def _scheme_of(url: str) -> str:
    return url.partition(":")[0]


def _scheme_finding(url: str, correct: str, remedy: str) -> Finding:
    return Finding(id="url-scheme", about=url, remedy=remedy, facts={"wanted": correct})


def peer_url(facts: Facts) -> Iterator[Finding]:
    """Report a member that does not listen at its peer URL. Its open connections hide this until it needs a snapshot.

    A firewall may keep this machine from the peer ports. So a failed connection counts only if another member's
    succeeds, and only if it is refused or is to a host other than the one at which the member responds.
    """
    running = [member for member in facts.members if member.is_alive and member.peer_urls]
    client_addresses = {address(url) for member in facts.members for url in member.client_urls}
    can_reach_peers = any(not member.peer_error for member in running)
    for member in running:
        if _client_url_on_peer_port(facts, member) is not None:
            continue  # `client_url_shared` reports it
        url = member.peer_urls[0]
        is_elsewhere = urlsplit(url).hostname != urlsplit(f"//{address(member.endpoint)}").hostname
        fields = {"url": url, "id": member.id}
        if finding := _listed_at_loopback(facts, member):
            yield finding
            continue
        # Peer URLs that are all client addresses are wrong even if they accept connections.
        if all(address(url) in client_addresses for url in member.peer_urls):
            fields["state"] = "client-port"
        elif member.is_reached_by_peer:  # this machine may resolve its name differently
            continue
        elif can_reach_peers and member.peer_error and (is_elsewhere or member.peer_error == _REFUSED):
            fields["reason"] = member.peer_error
        else:
            continue
        yield Finding(id="peer-url", about=member.name, remedy=url_test_command(url), facts=fields)


def _listed_at_loopback(facts: Facts, member: Server) -> Finding | None:
    """Report a member whose peer URLs are all on the loopback address, where no other host can reach it.

    That is a warning if a peer is on another host, and a note if the member merely listens on another address.
    """
    if not all(map(is_loopback, member.peer_urls)):
        return None
    peer_urls = [url for peer in facts.members for url in peer.peer_urls]
    peer_urls += [url for server in facts.installed for url in server.peer_urls]
    is_local = partial(is_loopback, or_unspecified=True)
    are_all_peers_local = all(map(is_local, peer_urls))
    if are_all_peers_local and all(map(is_local, member.host.peer_listen_urls)):
        return None
    return Finding(
        id="peer-url",
        severity="info" if are_all_peers_local else "warning",
        about=member.name,
        remedy=MoveToAddress(member.name, "ADDRESS").line,
        facts={"state": "loopback", "url": member.peer_urls[0], "id": member.id},
    )


def _client_url_on_peer_port(facts: Facts, member: Server) -> str | None:
    """Find a client URL that is also the member's peer URL, if the client URL is the wrong one of the two.

    A response there proves nothing, because etcd before 3.6 also serves gRPC on its peer port.
    """
    if member.host.peer_listen_urls:
        peer_ports = set(map(_port_of, member.host.peer_listen_urls))
    else:
        # Its settings were not read. Assume the default, and the ports that any member uses only for peers.
        peer_ports = {_DEFAULT_PEER_PORT}
        for other in facts.members:
            peer_ports |= set(map(_port_of, other.peer_urls)) - set(map(_port_of, other.client_urls))
    for url in member.client_urls:
        if address(url) in map(address, member.peer_urls) and _port_of(url) in peer_ports:
            return url
    return None


def _port_of(url: str) -> str:
    return address(url).rpartition(":")[2]


def _advertise_flag(url: str) -> str:
    return f"--advertise-client-urls={quote(url.partition(':')[0])}://HOST:PORT"


def client_url_shared(facts: Facts) -> Iterator[Finding]:
    """Find client URLs that are a peer URL, or that several members have."""
    for member in facts.members:
        if (url := _client_url_on_peer_port(facts, member)) is not None:
            fields = {"state": "peer-port", "members": member.name}
            yield Finding(id="client-url-shared", about=url, remedy=_advertise_flag(url), facts=fields)
    yield from _urls_of_several_members(facts)


def _urls_of_several_members(facts: Facts) -> Iterator[Finding]:
    """Report a shared client URL that leaves a member without one of its own, unless it may be a load balancer's."""
    urls = [url for member in facts.members for url in dict.fromkeys(member.client_urls)]
    shared = [url for url, count in Counter(urls).items() if count > 1]
    started = [member for member in facts.members if member.client_urls]
    for url in shared:
        members = [member for member in started if url in member.client_urls]
        # Members on different hosts that advertise etcd's default, localhost, are misconfigured.
        is_wrong_host = is_loopback(url, or_unspecified=True) and not all(map(is_loopback, members[0].peer_urls))
        is_load_balancer = len(members) == len(started) and not is_wrong_host
        lacks_own_url = any(set(member.client_urls) <= set(shared) for member in members)
        if lacks_own_url and not is_load_balancer:
            remedy = _advertise_flag(url)
            fields = {"members": ", ".join(member.name for member in members)}
            yield Finding(id="client-url-shared", about=url, remedy=remedy, facts=fields)


def name_mismatch(facts: Facts) -> Iterator[Finding]:
    """Report names in --initial-cluster or the cluster file that differ from those in the member list."""
    named = [member for member in facts.members if member.name != member.id]  # an unstarted member has only an ID
    names_by_address = {address(url): member.name for member in named for url in member.peer_urls}
    yield from _names_in_initial_cluster(facts, names_by_address)
    yield from _names_in_cluster_file(facts, list(names_by_address.values()))


def _names_in_initial_cluster(facts: Facts, names_by_address: Mapping[str, str]) -> Iterator[Finding]:
    """Report each entry of --initial-cluster whose peer address the member list has under another name."""
    for name, url in split_peers(facts.flags.get("initial-cluster", "")):
        correct = names_by_address.get(address(url), name)
        if name != correct:
            fields = {"wanted": correct, "place": "--initial-cluster"}
            yield Finding(id="name-mismatch", about=name, remedy=_initial_cluster(facts), facts=fields)


def _names_in_cluster_file(facts: Facts, member_names: Sequence[str]) -> Iterator[Finding]:
    """Report each configured host that names no member, if there is a member that it may have been meant for."""
    section = f"clusters.{facts.title}.hosts"
    unconfigured = [name for name in member_names if name not in facts.host_names]
    for name in facts.host_names:
        if unconfigured and name not in member_names:
            fields = {"wanted": " / ".join(unconfigured), "place": f"[{section}]"}
            yield Finding(id="name-mismatch", about=name, remedy=f"[{section}.{unconfigured[0]}]", facts=fields)


def _initial_cluster(facts: Facts) -> str:
    """The flag that matches the current member list."""
    listed = [f"{member.name}={url}" for member in facts.members for url in member.peer_urls]
    return MembershipEdit("--initial-cluster=" + quote(",".join(listed)))
