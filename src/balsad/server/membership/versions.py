"""Server and cluster versions: their order, and the choice of the cluster version.

Source: etcd cluster_util.go (decideClusterVersion, isCompatibleWithVers),
membership/downgrade.go, membership/cluster.go (IsValidVersionChange).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import total_ordering
from typing import Final

_FORM: Final = re.compile(r"([0-9]+)\.([0-9]+)\.([0-9]+)(?:-([0-9A-Za-z.-]+))?(?:\+([0-9A-Za-z.-]+))?")


@total_ordering
class Version:
    """A semantic version. Build metadata is kept but compares equal."""

    __slots__ = ("major", "metadata", "minor", "patch", "pre_release")

    def __init__(self, major: int, minor: int, patch: int = 0, pre_release: str = "", metadata: str = "") -> None:
        self.major = major
        self.minor = minor
        self.patch = patch
        self.pre_release = pre_release
        self.metadata = metadata

    @staticmethod
    def parse(text: str) -> Version:
        """The version in `text`, of the form `major.minor.patch[-pre][+meta]`. Raises ValueError."""
        match = _FORM.fullmatch(text)
        if match is None:
            raise ValueError(f"{text} is not in dotted-tri format")
        major, minor, patch, pre_release, metadata = match.groups()
        return Version(int(major), int(minor), int(patch), pre_release or "", metadata or "")

    def __str__(self) -> str:
        text = f"{self.major}.{self.minor}.{self.patch}"
        if self.pre_release:
            text += "-" + self.pre_release
        if self.metadata:
            text += "+" + self.metadata
        return text

    def __repr__(self) -> str:
        return f"Version({self})"

    def _key(self) -> tuple[int, int, int, bool, list[tuple[bool, int, str]]]:
        # A pre-release comes before its release; its numeric parts come before
        # others and compare as numbers (semver 2.0, 11).
        parts = self.pre_release.split(".") if self.pre_release else []
        return (
            self.major,
            self.minor,
            self.patch,
            not parts,
            [(not part.isdecimal(), int(part) if part.isdecimal() else 0, part) for part in parts],
        )

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Version) and self._key() == other._key()

    def __lt__(self, other: Version) -> bool:
        return self._key() < other._key()

    def __hash__(self) -> int:
        return hash((self.major, self.minor, self.patch, self.pre_release))

    def minor_only(self) -> Version:
        """The version as a cluster version: patch 0, no suffix."""
        return Version(self.major, self.minor)

    def short(self) -> str:
        """`major.minor`, as logs and /version of a cluster show it."""
        return f"{self.major}.{self.minor}"


MIN_CLUSTER_VERSION: Final = Version(3, 0, 0)
GOES_DOWN_FIRST_SINCE: Final = Version(3, 6)


class IncompatibleVersionError(Exception):
    """This server is not compatible with the cluster version."""


def parse_cluster_version(text: str) -> Version:
    """The cluster version in `major.minor` or `major.minor.patch`. Raises ValueError."""
    try:
        version = Version.parse(text)
    except ValueError:
        version = Version.parse(text + ".0")
    return version.minor_only()


def decide_cluster_version(server_versions: Iterable[str | None]) -> Version | None:
    """The lowest server version of all members, or None while one of them is unknown."""
    lowest: Version | None = None
    for text in server_versions:
        if text is None:
            return None
        try:
            version = Version.parse(text)
        except ValueError:
            return None
        if lowest is None or version < lowest:
            lowest = version
    return lowest


def next_cluster_version(
    current: Version | None,
    decided: Version | None,
    *,
    leader: Version = MIN_CLUSTER_VERSION,
    downgrade_target: Version | None = None,
) -> Version | None:
    """The cluster version that the leader should propose; None if it need not change.

    A new cluster begins with the lowest version. `leader` is the leader's server version: up to 3.5 the cluster version
    is lowered when a member has a lower one, from 3.6 on before that, as soon as a downgrade is enabled.
    Source: etcd server.go of 3.5 (monitorVersions), version/monitor.go of 3.6.
    """
    if current is None:
        return MIN_CLUSTER_VERSION if decided is None else decided.minor_only()
    if decided is not None and leader >= GOES_DOWN_FIRST_SINCE:
        if downgrade_target is not None:
            is_due = downgrade_target == allowed_downgrade(current) and downgrade_target <= decided
            return downgrade_target if is_due else None
        if decided.minor_only() <= current:
            return None
    if decided is not None and is_valid_version_change(current, decided):
        return decided.minor_only()
    return None


def allowed_downgrade(version: Version) -> Version:
    """The only version to which a cluster of `version` can be downgraded."""
    return Version(version.major, version.minor - 1)


def is_valid_version_change(cluster: Version, target: Version) -> bool:
    """Whether the cluster version may change: up within a major version, or down by one minor version."""
    cluster, target = cluster.minor_only(), target.minor_only()
    return target == allowed_downgrade(cluster) or (cluster.major == target.major and cluster < target)


def check_not_downgraded(local: Version, cluster: Version | None, downgrade_target: Version | None) -> None:
    """Refuse to serve a cluster with a higher version than this server, unless it is being downgraded to that.

    `downgrade_target` is None while no downgrade is in progress. As in 3.6, and unlike 3.5, members that served the
    cluster before continue to do so until they are replaced.
    Raises: IncompatibleVersionError. Source: etcd MustDetectDowngrade.
    """
    local = local.minor_only()
    if cluster is not None and local < cluster and local != downgrade_target:
        raise IncompatibleVersionError("invalid downgrade; server version is lower than determined cluster version")


def allowed_range(local: Version, downgrade_enabled: bool) -> tuple[Version, Version]:
    """The lowest and highest cluster version that a server of version `local` can join."""
    if downgrade_enabled:
        only = Version(local.major, local.minor + 1)
        return only, only
    return MIN_CLUSTER_VERSION, local.minor_only()


def is_compatible(remote_cluster_versions: Mapping[int, str | None], lowest: Version, highest: Version) -> bool:
    """Whether a known cluster version of another member is in the range, and none is outside.

    Members without a response (None) or without a decided version do not count: they may be down while this one joins.
    """
    any_compatible = False
    for text in remote_cluster_versions.values():
        if text is None:
            continue
        try:
            version = Version.parse(text)
        except ValueError:
            continue
        if version < lowest or highest < version:
            return False
        any_compatible = True
    return any_compatible
