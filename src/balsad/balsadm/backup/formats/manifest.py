"""`manifest.json`: the description of a full backup. It is not encrypted, so it contains no key names.

{"format": 1, "kind": "full", "taken": "2026-12-18T15:00:04Z", "cluster": {"name": "prod", "id": "1ffab5c9fbd3e060"},
 "member": {"name": "etcd02", "id": "bd44b980d536ebb1", "version": "3.5.1", "leader": false, "behind": 0, "alarms": []},
 "revision": 48211907, "compacted": 48100000, "auth_revision": 7, "hash": 3266801404, "keys": 812330, "stores": ["v3"],
 "file": {"size": 1363148800, "sha256": "..."}, "piece": 33554432, "packed": ["zstd", "age"], "recipients": ["age1..."],
 "parts": [{"size": 12582912, "sha256": "..."}], "contents": {"size": 2048, "sha256": "..."}, "manifest_sha256": "..."}

`hash`, `keys` and `contents` come from the restore test. `v2` is like `contents`: see v2_listing.py.
`timeline`, `sequence`, `is_continuous`, `anchor` and `taken_ms` are absent in backups of releases without timelines.
Readers ignore unknown fields.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Any, Final

from balsad.balsadm.backup.formats.anchor import Anchor
from balsad.balsadm.backup.formats.checksummed import checksum_of
from balsad.balsadm.backup.formats.observations import AuthState, Observation
from balsad.balsadm.backup.formats.timeline import Timeline
from balsad.balsadm.backup.formats.v2_copy import Extent, V2Copy
from balsad.balsadm.base.plain import of_plain
from balsad.base.small_files import parse_json

V2_FILE: Final = "v2-keys"
"""It must not match `part-*`, with which operators join the pieces of the snapshot by hand."""
FORMAT: Final = 1
FILE_NAME: Final = "manifest.json"
NAME_FORMAT: Final = "%Y%m%dT%H%M%SZ"
_OWN_HASH: Final = "manifest_sha256"
_TIME_FORMAT: Final = "%Y-%m-%dT%H:%M:%SZ"
_WRITTEN_OTHERWISE: Final = ("name", "taken", "cluster_name", "cluster_id")
"""The attributes that the JSON object has in another format, or (`name`) as its directory."""


class ForeignManifestError(Exception):
    """Another tool or a newer release wrote this file."""


class AlteredManifestError(Exception):
    """The manifest is damaged."""


@dataclass(frozen=True, slots=True)
class FileFacts:
    """Size and SHA-256 of a file."""

    size: int
    sha256: str


@dataclass(frozen=True, slots=True)
class SavedMember:
    """The member that supplied the snapshot."""

    name: str = ""
    id: str = ""
    version: str = ""
    leader: bool = False
    behind: int = 0
    """How many revisions it was behind the cluster."""
    alarms: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """The description of a full backup."""

    name: str
    taken: datetime
    cluster_name: str = ""
    cluster_id: str = ""
    member: SavedMember = SavedMember()
    revision: int
    compacted: int = 0
    """The revision at which the snapshot was last compacted."""
    auth_revision: int | None = None
    """The revision of users and roles, which can change while the keys' revision stays; None if not recorded."""
    auth_enabled: bool | None = None
    left_out: tuple[str, ...] = ()
    """Stores of the member that the backup lacks: "v2"."""
    v2: FileFacts | None = None
    """The stored file with the keys of the v2 API; None if there were none."""
    v2_index: int | None = None
    """The index of the v2 API at which they were read."""
    v2_lacks: tuple[str, ...] | None = None
    """What the backup lacks of the v2 store: "hidden-keys" and "users". With None, a `v2` file lacks both."""
    file: FileFacts
    piece: int
    """Bytes of the file in each part; the last one may have fewer."""
    packed: tuple[str, ...]
    """The steps of compression and encryption that were applied to each part, in order."""
    recipients: tuple[str, ...] = ()
    parts: tuple[FileFacts, ...] = ()
    hash: int | None = None
    keys: int | None = None
    contents: FileFacts | None = None
    proof: str = ""
    """Set if the restore test could not read the stored parts back."""
    source_fault: str = ""
    """The finding that showed the member to be corrupt or behind. The verdict repeats it, but that file can be lost."""
    timeline: Timeline | None = None
    sequence: int = 0
    """Its number within the timeline."""
    is_continuous: bool = False
    """Whether it was proved to continue the data that the timeline had before."""
    replaces_changes: bool = False
    """Whether the timeline's segment directory was already lost when the backup was taken."""
    anchor: Anchor | None = None
    taken_ms: int = 0
    """`taken` by the members' clocks, in milliseconds since 1970."""

    @property
    def time_ms(self) -> int:
        return self.taken_ms or int(self.taken.timestamp() * 1000)

    @property
    def observation(self) -> Observation:
        auth = None if self.auth_revision is None else AuthState(self.auth_revision, self.auth_enabled)
        return Observation(self.time_ms, self.revision, auth)

    @property
    def v2_copy(self) -> V2Copy:
        """What it has of the v2 store."""
        extent = Extent.WHOLE if self.v2_lacks == () else Extent.LISTED
        return V2Copy(
            time_ms=self.time_ms,
            revision=self.revision,
            index=self.v2_index or 0,
            extent=Extent.EMPTY if self.v2 is None else extent,
            backup=self.name,
        )

    @property
    def cluster(self) -> str:
        """The cluster's name, or its ID if it had none."""
        return self.cluster_name or self.cluster_id

    @property
    def stored_bytes(self) -> int:
        """The size of its parts in the target."""
        return sum(part.size for part in self.parts)

    @property
    def facts(self) -> dict[str, Any]:
        """The JSON object, without the fields that only the file has."""
        known = {name: value for name, value in asdict(self).items() if value is not None and value != ""}
        return {
            "kind": "full",
            "taken": format_time(self.taken),
            "cluster": {"name": self.cluster_name, "id": self.cluster_id},
            **{name: value for name, value in known.items() if name not in _WRITTEN_OTHERWISE},
            "stores": ["v3", "v2"] if self.v2 else ["v3"],
        }

    def encode(self) -> bytes:
        """The file, with the hash of all before it as its last field."""
        facts = {"format": FORMAT, **self.facts}
        return json.dumps({**facts, _OWN_HASH: checksum_of(facts)}, indent=1).encode() + b"\n"


def parse(name: str, data: bytes) -> Manifest:
    """Parse and check the manifest of the backup `name`. Raises ForeignManifestError, AlteredManifestError."""
    try:
        facts = parse_json(data)
    except ValueError as error:
        raise AlteredManifestError(str(error)) from error
    if not isinstance(facts, dict):
        raise ForeignManifestError("format ?")
    others = {field: value for field, value in facts.items() if field != _OWN_HASH}
    # A damaged `format` field must not make one of our manifests look foreign.
    if facts.get("format") != FORMAT and ("parts" not in facts or facts.get(_OWN_HASH) in (None, checksum_of(others))):
        raise ForeignManifestError(f"format {facts.get('format')}")
    if facts.pop(_OWN_HASH, "") != checksum_of(facts):
        raise AlteredManifestError(_OWN_HASH)
    return manifest_of(name, facts)


def manifest_of(name: str, facts: dict[str, Any]) -> Manifest:
    """The inverse of `Manifest.facts`. Raises ForeignManifestError."""
    try:
        cluster = facts.get("cluster", {})
        names = {"name": name, "cluster_name": cluster.get("name", ""), "cluster_id": cluster.get("id", "")}
        return of_plain(Manifest, {**facts, **names, "taken": parse_time(facts["taken"])})
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ForeignManifestError(f"{type(error).__name__} {error}") from error


def part_name(backup: str, number: int) -> str:
    """The file of a part, counted from 1."""
    return f"{backup}/part-{number:04}"


def v2_part_name(backup: str) -> str:
    return f"{backup}/{V2_FILE}"


def name_of_time(time_ms: int) -> str:
    """The name that a backup taken at this time would have."""
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime(NAME_FORMAT)


def format_time(at: datetime) -> str:
    return at.astimezone(UTC).strftime(_TIME_FORMAT)


def parse_time(text: str) -> datetime:
    """Raises ValueError."""
    return datetime.strptime(text, _TIME_FORMAT).replace(tzinfo=UTC)
