"""The copy of a cluster's backup policy in its target, and the rule that encryption is never dropped silently.

    policy/NAME-IN-HEX/00000003.json    {"format": 1, "backup": {"target": ..., "recipients": [...]}, "sha256": ...}

The highest number counts. `backup` is the table of the cluster file, without credentials and without paths of the
machine that wrote it. Any host writes this copy, so it yields to the generation that `protect` has stored
(generations.py). All functions raise Problem if the target fails.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import Catalog, ClusterHistory
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.configuration.settings import BackupSettings
from balsad.balsadm.backup.formats.checksummed import decode_checksummed, encode_checksummed
from balsad.balsadm.backup.formats.generations import load_generation, policy_prefix
from balsad.balsadm.backup.formats.timeline import ClusterIdentity, addresses_of
from balsad.balsadm.backup.targets import Target, is_same_target, read_record
from balsad.balsadm.base.problem import REFUSED, Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.config.cluster_file import is_valid_backup_table
from balsad.balsadm.config.target_kinds import SETTINGS, Value

ENCRYPTION_CHECK_S: Final = 60.0
"""How often an archiver without recipients checks whether another host has turned encryption on without `protect`."""
_FORMAT: Final = 1
_FILE: Final = re.compile(r"policy/[0-9a-f]+/\d{8}\.json", re.ASCII)
_SHARED: Final = ("every", "time", "keep", "max-lag", "recipients", "expect")
_ADDRESS: Final = ("target", *(name for name, setting in SETTINGS.items() if setting.value is Value.ADDRESS))


def public_policy(policy: Mapping[str, Any]) -> dict[str, Any]:
    """The settings that are not secret and apply on any machine."""
    public = {name: policy[name] for name in _SHARED if policy.get(name)}
    public |= {name: policy[name] for name in _ADDRESS if policy.get(name) and redact(policy[name]) == policy[name]}
    if policy.get("copy"):
        public["copy"] = public_policy(policy["copy"])
    return public


def load_policy(target: Target, cluster: str) -> dict[str, Any] | None:
    """None if there is none, or if it is damaged or of a later release."""
    return _read(target, _names(target, cluster))


def store_policy(settings: BackupSettings, target: Target) -> None:
    """Store the policy, with the recipients that are in effect, unless the target has it already."""
    cluster, policy = settings.session.connection.name, dict(settings.policy)
    if not cluster:
        return
    if not settings.is_copy and not is_same_target(target.url, policy.get("target", "")):
        policy |= {"target": target.url, "copy": {}}
    if settings.overrides.get("recipient"):
        policy["recipients"] = settings.recipients()
    public, names = public_policy(policy), _names(target, cluster)
    if public == _read(target, names) or load_generation(target, cluster).updates_for(own_table(settings)):
        return
    number = int(names[-1].rpartition("/")[2][:8]) + 1 if names else 1
    data = encode_checksummed({"backup": public}, _FORMAT)
    is_stored = target.put_new(f"{policy_prefix(cluster)}{number:08}.json", data)
    if is_stored and names:
        with suppress(Problem):  # Some targets refuse all deletes.
            target.delete(names)


def own_table(settings: BackupSettings) -> dict[str, Any]:
    """This host's settings of a target, as they are compared with its generation."""
    return {**settings.table, "recipients": settings.overrides.get("recipient") or settings.table.get("recipients")}


def _names(target: Target, cluster: str) -> list[str]:
    items = target.list(policy_prefix(cluster)) if cluster else []
    return [item.name for item in items if _FILE.fullmatch(item.name)]


def _read(target: Target, names: list[str]) -> dict[str, Any] | None:
    with suppress(ValueError, KeyError):
        if names:
            policy: dict[str, Any] = decode_checksummed(read_record(target, names[-1]) or b"", _FORMAT)["backup"]
            return public_policy(policy) if is_valid_backup_table(policy) else None
    return None


# ---- encryption


def identity_of(settings: BackupSettings) -> ClusterIdentity:
    """What is known about the selected cluster without a request."""
    connection = settings.session.connection
    return ClusterIdentity(connection.name, settings.session.recorded_id, addresses_of(connection.endpoints))


def histories_at(catalog: Catalog, cluster: ClusterIdentity) -> list[ClusterHistory]:
    """The clusters of a target that were last seen at one of these addresses, whatever their names."""
    return [
        history
        for history in catalog.clusters()
        if not set(cluster.addresses).isdisjoint(history.timelines[-1].timeline.addresses)
    ]


def stored_recipients(archive: Archive, cluster: ClusterIdentity) -> list[str]:
    """The keys for which a target's backups of a cluster are encrypted: by its policy, or else by its newest backup."""
    policy, generation = load_policy(archive.target, cluster.name), load_generation(archive.target, cluster.name)
    if policy is not None or generation.settings:
        current = generation.applied_to(generation.settings if policy is None else policy)
        return list(current.get("recipients", ()))
    catalog = load_catalog(archive)
    history = catalog.history_of(cluster)
    # After the loss of the cluster file, the cluster may have been added under another name.
    backups = history.backups or [backup for other in histories_at(catalog, cluster) for backup in other.backups]
    return list(backups[0].manifest.recipients) if backups else []


def require_encryption(settings: BackupSettings, archive: Archive, cluster: ClusterIdentity) -> None:
    """Raises Problem if unencrypted data would follow encrypted backups, unless the user has asked for that."""
    if settings.named_recipients() or settings.overrides.get("unencrypted"):
        return
    recipients = stored_recipients(archive, cluster)
    if recipients and set(recipients) != set(settings.recipients()):  # --identity must not drop the other keys
        raise Problem("encryption-dropped", code=REFUSED, url=archive.target.url, recipients=",".join(recipients))
