"""The members of a cluster as they were at one index of its log, and the file in which that is recorded.

    /etc/balsad/clusters.toml             the operator's settings: the cluster file
    /etc/balsad/clusters.members.json     balsadm's observations: every change of members, the newest last

    {"format": 1, "clusters": {"prod": [{"cluster_id": "1ffab5c9fbd3e060", "index": 4711, "at": "2026-12-18T15:00:04Z",
      "source": "backup run", "members": [{"name": "etcd01", "id": "bd44b980d536ebb1", "peer_urls": ["https://..."],
      "client_urls": ["https://..."], "is_learner": false}]}]},
     "progress": {"prod": {"cluster_id": "1ffab5c9fbd3e060", "revision": 90210, "at": "2027-01-04T09:12:55Z",
      "keys": {"revision": 90210, "term": 4, "index": 90388, "count": 2, "limit": 1000, "digest": "0c1f7e55a2d9",
      "created": "5be1c07a9d34:2 e80a41f6c3b7:17"}}}}

A member with stale data reports an old member list. Within one cluster, the higher index wins.
The functions below call these member lists *notes*.
`progress` is optional. It has a revision that the cluster has served, and a sample of its keys: see progress_record.py.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from balsad.balsadm.base.files import PUBLIC_FILE, replace_file
from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.cluster.key_sample import KeySample
from balsad.base.small_files import parse_json, read_small_file
from balsad.client.messages import Member, MemberListResponse

if TYPE_CHECKING:
    from balsad.balsadm.cluster.members import MemberStatus

_FORMAT: Final = 1
_CLUSTERS: Final = "clusters"
_PROGRESS: Final = "progress"
_KEPT: Final = 20
"""Changes of members that are kept for each cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownMember:
    """Ids are in hex, as etcdctl prints them; empty where only name and address are known."""

    name: str
    id: str = ""
    peer_urls: tuple[str, ...] = ()
    client_urls: tuple[str, ...] = ()
    is_learner: bool = False

    @property
    def own_name(self) -> str:
        """Its name; empty if its ID only stands in for that."""
        return "" if self.name == self.id else self.name


@dataclass(frozen=True, slots=True, kw_only=True)
class Membership:
    """All members at `index` of the cluster's log; 0 where the index is not known."""

    cluster_id: str = ""
    index: int = 0
    members: tuple[KnownMember, ...] = ()
    source: str = ""
    """The command that asked the cluster, or the member whose data was read."""
    at: str = ""
    """The time at which it was learned."""
    told_by: str = ""
    """The stored name of `responder_id`."""

    @property
    def responder_id(self) -> str:
        """The ID of the server that has responded with this list; empty if it is not from a single response."""
        return self.told_by

    @property
    def places(self) -> set[tuple[str, tuple[str, ...]]]:
        """The names with their peer URLs."""
        return {(member.name, member.peer_urls) for member in self.members}

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members]


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """A revision that a cluster has served."""

    cluster_id: str
    revision: int
    at: str
    keys: KeySample | None = None
    """Of this revision or an earlier one. None if the keys could not be read, and in the records of 0.8.0."""


def membership_of(seen: Sequence[MemberStatus], source: str) -> Membership:
    """The members of a running cluster, after probing all of them."""
    cluster_id, index = (seen[0].cluster_id, seen[0].listed_at) if seen else (0, 0)
    return learned_now((known_member(status.member) for status in seen), cluster_id, index, 0, source)


def listed_members(listed: MemberListResponse, index: int, source: str) -> Membership:
    """The member list of one server, whose log is applied up to `index`."""
    header = listed.header
    return learned_now(map(known_member, listed.members), header.cluster_id, index, header.member_id, source)


def learned_now(
    members: Iterable[KnownMember], cluster_id: int, index: int, responder_id: int, source: str
) -> Membership:
    """A member list from the API, sorted by name. `responder_id` is 0 if it is not from a single response."""
    return Membership(
        cluster_id=f"{cluster_id:x}",
        index=index,
        members=tuple(sorted(members, key=lambda member: (member.name, int(member.id, 16)))),
        source=source,
        at=datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
        told_by=f"{responder_id:x}" if responder_id else "",
    )


def known_member(member: Member) -> KnownMember:
    """A member as the API lists it."""
    return KnownMember(
        name=member.name,
        id=f"{member.ID:x}",
        peer_urls=tuple(member.peerURLs),
        client_urls=tuple(member.clientURLs),
        is_learner=member.isLearner,
    )


def as_listed(member: KnownMember, substitute_id: int = 0) -> Member:
    """The reverse of `known_member`. `substitute_id` is for a member that only settings name."""
    return Member(
        ID=int(member.id, 16) if member.id else substitute_id,
        name=member.name,
        peerURLs=list(member.peer_urls),
        clientURLs=list(member.client_urls),
        isLearner=member.is_learner,
    )


def member_of_json(stored: Mapping[str, Any]) -> KnownMember:
    """A member as etcd keeps it in its db. Raises KeyError, TypeError."""
    return KnownMember(
        name=str(stored.get("name") or ""),
        id=f"{int(stored['id']):x}",
        peer_urls=tuple(stored.get("peerURLs") or ()),
        client_urls=tuple(stored.get("clientURLs") or ()),
        is_learner=bool(stored.get("isLearner")),
    )


def lists_of(found: Iterable[Membership], cluster_id: str) -> list[Membership]:
    """Select the lists of the cluster with this ID. If it is empty, as for a cluster file without one, all count."""
    return [membership for membership in found if cluster_id in ("", membership.cluster_id)]


def newest(found: Iterable[Membership], cluster_id: str = "") -> Membership | None:
    """The membership with the highest index: of the cluster with this ID, else of the most often reported one.

    The indexes of different clusters are unrelated. In a tie the larger cluster wins, and then one that responds.
    """
    reported = [membership for membership in found if membership.members]
    counts = Counter(membership.cluster_id for membership in reported)
    latest = []  # for each cluster, its list with the highest index
    for reported_id in counts:
        of_cluster = [membership for membership in reported if membership.cluster_id == reported_id]
        latest.append(max(of_cluster, key=lambda membership: membership.index))

    def rank(item: Membership) -> tuple[int, ...]:
        responds = bool(item.responder_id)
        return item.cluster_id == cluster_id, counts[item.cluster_id], len(item.members), responds, item.index

    return max(latest, key=rank, default=None)


# ---- the file


def notes_path(cluster_file: str) -> str:
    """The file of recorded members that belongs to a cluster file."""
    return f"{cluster_file.removesuffix('.toml')}.members.json"


def read_notes(path: str, cluster: str) -> tuple[Membership, ...]:
    """All that was recorded of a cluster, the oldest first; nothing where the file is missing or of another format."""
    recorded = (_read(path) or {}).get(_CLUSTERS, {}).get(cluster)
    with suppress(ValueError, TypeError):
        return tuple(of_plain(Membership, entry) for entry in recorded or ())
    return ()


def note(path: str, cluster: str, found: Membership, *, is_new: bool = False) -> bool:
    """Record the members if they changed; returns whether they did. Does nothing where this user may not write.

    A list of another cluster ID, or of an earlier index, is ignored. `is_new` accepts another ID, for a cluster that
    was added or rebuilt.
    """
    recorded = read_notes(path, cluster)
    if not found.members or not all(member.name for member in found.members):
        return False  # one that was just added has no name yet
    last = recorded[-1] if recorded else None
    if last is not None and last.cluster_id:
        is_same_cluster = last.cluster_id == found.cluster_id
        if not is_same_cluster and not is_new:
            return False
        if is_same_cluster and (found.members == last.members or found.index < last.index):
            return False
    return replace_notes(path, cluster, (*recorded, found))


def replace_notes(path: str, cluster: str, recorded: Sequence[Membership]) -> bool:
    """Overwrite the recorded member lists of a cluster. Returns False where this user may not write."""
    return _store(path, _CLUSTERS, cluster, [to_plain(membership) for membership in recorded[-_KEPT:]])


def read_progress(path: str, cluster: str) -> Progress | None:
    with suppress(LookupError, ValueError, TypeError):
        return of_plain(Progress, (_read(path) or {})[_PROGRESS][cluster])
    return None


def write_progress(path: str, cluster: str, progress: Progress) -> bool:
    """Returns False where this user may not write."""
    return _store(path, _PROGRESS, cluster, to_plain(progress))


def forget(path: str, cluster: str) -> None:
    """Drop the record of a cluster. Does nothing where this user may not write."""
    sections = _read(path)
    if sections and any(cluster in section for section in sections.values()):
        for section in sections.values():
            section.pop(cluster, None)
        _write(path, sections)


def _store(path: str, section: str, cluster: str, value: object) -> bool:
    sections = _read(path)
    if sections is None:
        return False
    sections[section][cluster] = value
    return _write(path, sections)


def _write(path: str, whole: Mapping[str, Any]) -> bool:
    text = json.dumps({"format": _FORMAT, **whole}, indent=1, ensure_ascii=False)
    try:
        replace_file(path, text.encode(), PUBLIC_FILE)
    except OSError:
        return False
    return True


def former_addresses(recorded: Sequence[Membership], member: KnownMember) -> tuple[str, ...]:
    """Peer URLs at which a member of this name was before."""
    urls: list[str] = []
    for membership in reversed(recorded):
        for old in membership.members:
            if old.name == member.name:
                urls += old.peer_urls
    return tuple(dict.fromkeys(url for url in urls if url not in member.peer_urls))


def _read(path: str) -> dict[str, Any] | None:
    """The sections, each by cluster; None for a file that another user wrote, or a later release."""
    try:
        document = parse_json(read_small_file(path))
    except FileNotFoundError:
        return {_CLUSTERS: {}, _PROGRESS: {}}
    except (OSError, ValueError):
        return None
    is_ours = isinstance(document, dict) and document.get("format") == _FORMAT
    if not is_ours or not isinstance(document.get(_CLUSTERS), dict):
        return None
    progress = document.get(_PROGRESS)
    return {_CLUSTERS: document[_CLUSTERS], _PROGRESS: progress if isinstance(progress, dict) else {}}


def is_peer_url(text: str) -> bool:
    """Whether etcd accepts this as a peer URL: it needs a port, and has no path."""
    try:
        parts = urlsplit(text)
        has_address = bool(parts.hostname) and parts.port is not None and not parts.path
    except ValueError:
        return False
    return text.startswith(("unix://", "unixs://")) or (parts.scheme in ("http", "https") and has_address)
