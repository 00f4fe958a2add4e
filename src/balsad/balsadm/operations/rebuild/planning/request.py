"""What the operator has asked of a rebuild, and which members the new cluster gets."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from balsad.balsadm.backup.catalog.restores import RestoreOrigin
from balsad.balsadm.base.problem import REFUSED, USAGE, Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership, is_peer_url
from balsad.balsadm.operations.certs.keys import KeyFile
from balsad.balsadm.output.reporter import Reporter
from balsad.balsadm.survey.table.actions import Rebuild


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildRequest:
    """The input of the planner."""

    action: Rebuild
    """The kind of rebuild, with --from, --gone and --members."""
    only: Sequence[str]
    """The names in --only; empty for all members."""
    origin: RestoreOrigin
    """Where the data comes from: a member, a backup or a file."""
    ca_keys: Sequence[KeyFile]
    """The keys in --ca-key, which sign certificates for new addresses."""
    export: str
    """The command that writes the source as a snapshot file; empty if the source is a member."""
    is_diagnosed: bool
    """Whether `balsadm recover` has chosen the action, and has already described the members."""
    restores_leases: bool = False

    @property
    def members(self) -> Membership:
        """The members in --members; none if they are to be detected. Raises Problem."""
        return parse_members(self.action.members)

    @property
    def names_members(self) -> bool:
        """Whether --members gives the new cluster's names and peer URLs, which may differ from the old ones."""
        return bool(self.action.members)

    @property
    def source_member(self) -> str:
        """The member whose data the operator has chosen; empty if there is no such choice."""
        return self.action.source if self.origin.is_member else ""


def parse_members(entries: Sequence[str]) -> Membership:
    """Parse NAME=URL entries. A member with several peer URLs has one entry for each. Raises Problem."""
    urls_by_name: dict[str, list[str]] = {}
    for entry in entries:
        name, equals, url = entry.partition("=")
        if not name or not equals or not is_peer_url(url):
            raise Problem("members-flag", code=USAGE, text=entry)
        urls_by_name.setdefault(name, []).append(url)
    members = tuple(KnownMember(name=name, peer_urls=tuple(urls)) for name, urls in urls_by_name.items())
    return Membership(members=members, source="--members")


def wanted_members(output: Reporter, known: Membership, *, only: Sequence[str], gone: Sequence[str]) -> list[str]:
    """Return the names of the members of the new cluster, according to --only and --gone. Raises Problem."""
    unknown = [name for name in (*gone, *only) if name not in known.names]
    if unknown:
        raise Problem("name-not-in-members", code=USAGE, name=", ".join(unknown), known=", ".join(known.names))

    wanted = [member for member in known.members if member.name not in gone]
    if only:
        wanted = [member for member in wanted if member.name in only]
    if not wanted:
        raise Problem("no-members", code=USAGE)
    _refuse_duplicates(wanted)
    for member in wanted:
        if member.is_learner:
            output.find("learner-becomes-voter", about=member.name)
    return [member.name for member in wanted]


def _refuse_duplicates(members: Sequence[KnownMember]) -> None:
    """Raises Problem if two members have the same name or the same peer URL."""
    names = [member.name for member in members]
    urls = [url for member in members for url in member.peer_urls]
    if len(set(names)) < len(names) or len(set(urls)) < len(urls):
        listed = ",".join(f"{member.name}={url}" for member in members for url in member.peer_urls)
        raise Problem("duplicate-members", code=REFUSED, members=listed)
