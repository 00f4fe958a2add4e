"""The backup policy that `balsadm protect` saves: its flags, over the cluster file, over what the targets have stored.

The cluster file yields to a target only where it has settings that a later generation has replaced, or where this
host moves to a target in which other guards already work.

A *generation* is a numbered version of the settings that all hosts must share, stored in the target. A *store* is a
table with one target's URL and credentials. `policy["copy"]` is the second target. `begin` and `finish` make a `Draft`.
Nothing here writes. All functions raise Problem.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, Final

from balsad.balsadm.backup.catalog.archive import Archive
from balsad.balsadm.backup.catalog.model import Catalog
from balsad.balsadm.backup.catalog.store import load_catalog
from balsad.balsadm.backup.configuration.policy import load_policy, stored_recipients
from balsad.balsadm.backup.configuration.settings import (
    FULL_BACKUP_INTERVAL,
    KEEP,
    KEEP_RULES,
    copy_table,
    settings_of_flags,
)
from balsad.balsadm.backup.formats.generations import OUTDATED, RECIPIENTS, Generation, load_generation
from balsad.balsadm.backup.formats.guard_records import GuardRecord, read_guards
from balsad.balsadm.backup.formats.timeline import ClusterIdentity
from balsad.balsadm.backup.protection.keys import choose_keys
from balsad.balsadm.backup.protection.stores import (
    Flags,
    Table,
    choose_store,
    open_store,
    save_credentials,
    without_store,
)
from balsad.balsadm.backup.schedule.job import Interval
from balsad.balsadm.backup.targets import is_same_target, normalize_url
from balsad.balsadm.base.problem import USAGE, DirectoryMissing, Problem, unknown
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.config.file_changes import FileChange

_DURATION_RULES: Final = ("within", "changes", "replaced")


@dataclass(slots=True)
class StoredState:
    """What one target has of the cluster. It is empty for a directory that does not exist yet."""

    archive: Archive
    catalog: Catalog = field(default_factory=Catalog)
    generation: Generation = field(default_factory=Generation)
    copy: Mapping[str, Any] | None = None
    """The policy that is stored in this target; None if there is none."""
    recipients: list[str] = field(default_factory=list)
    guards: list[GuardRecord] = field(default_factory=list)


@dataclass(slots=True)
class Draft:
    """A policy that is being decided. Until `finish`, credentials may still be those of the environment."""

    flags: Flags
    policy: Table
    earlier: Mapping[str, Any]
    """The policy that the cluster file has now."""
    continues: str = ""
    """The target whose stored settings were adopted."""
    stored: list[StoredState] = field(default_factory=list)
    """For each target that could be read."""
    former: StoredState | None = None
    """Of the first target that this policy leaves, if that can still be read."""
    secrets: list[FileChange] = field(default_factory=list)
    """The files with the targets' credentials that must be written."""
    key: FileChange | None = None
    """A file with a new encryption key. It is never removed again, because a backup may already need it."""

    @property
    def stores(self) -> list[Table]:
        """The table of each target itself, which can be edited. The second lacks the settings that it shares."""
        return [self.policy, self.policy["copy"]] if "copy" in self.policy else [self.policy]

    @property
    def tables(self) -> list[Mapping[str, Any]]:
        """The policy as it applies to each target."""
        return tables_of(self.policy)


def tables_of(policy: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    return [policy, copy_table(policy)] if policy.get("copy") else [policy]


def read_catalog(store: Mapping[str, Any]) -> Catalog:
    """Empty for a directory that does not exist yet."""
    with suppress(DirectoryMissing):
        return load_catalog(open_store(store))
    return Catalog()


def _read_state(store: Mapping[str, Any], cluster: ClusterIdentity, *, patient: bool = True) -> StoredState:
    """Read what one target has of the cluster. Without `patient`, a target that does not respond fails quickly."""
    state = StoredState(archive := open_store(store, patient=patient))
    with suppress(DirectoryMissing):
        state.catalog = load_catalog(archive)
        state.generation = load_generation(archive.target, cluster.name, archive.items)
        state.guards = read_guards(archive.target, cluster.name, archive.items)
        state.copy = load_policy(archive.target, cluster.name)
        state.recipients = stored_recipients(archive, cluster)
    return state


def begin(flags: Flags, earlier: Mapping[str, Any]) -> Draft:
    """The earlier policy with the first target of the flags."""
    policy: Table = deepcopy(dict(earlier))
    url = flags.get("target") or earlier.get("target", "")
    if not url:
        raise Problem("protect-no-target", code=USAGE)
    store = choose_store(flags, "target", url, earlier, earlier)
    if is_same_target(url, earlier.get("copy", {}).get("target", "")):  # The second target becomes the first.
        policy |= {name: value for name, value in policy.pop("copy").items() if name == "keep"}
    return Draft(flags, without_store(policy) | store, earlier)


def finish(draft: Draft, cluster: ClusterIdentity, directory: str, *, has_guard: bool) -> None:
    """Decide all other settings. Secrets become files in `directory`.

    `has_guard`: this host has taken part before, so a setting that its cluster file lacks was removed on purpose.
    """
    _adopt_from_targets(draft, cluster, has_guard=has_guard)
    _apply_flags(draft, cluster, directory)
    for store in draft.stores:
        draft.secrets += save_credentials(store, os.path.join(directory, cluster.name))


def _adopt_from_targets(draft: Draft, cluster: ClusterIdentity, *, has_guard: bool) -> None:
    """Choose the second target, read both, and take over the stored settings to which the cluster file yields."""
    policy, flags = draft.policy, draft.flags
    draft.stored.append(first := _read_state(policy, cluster))
    is_new_target = not is_same_target(policy["target"], draft.earlier.get("target", ""))
    if is_new_target:
        _adopt_stored_policy(draft, first)
    if is_new_target and draft.earlier.get("target"):
        with suppress(Problem):  # Its loss may be the reason for the change.
            draft.former = _read_state(draft.earlier, cluster, patient=False)
    _adopt_generation(draft, first, policy, is_newcomer=is_new_target or not has_guard)
    # Other guards already work in the new target, so their settings override all of this host's.
    if is_new_target and any(guard.is_running(time.time()) for guard in first.guards):
        _adopt(draft, {name: value for name, value in first.generation.settings.items() if value})
    _choose_copy(draft)
    if "copy" in policy:
        draft.stored.append(second := _read_state(policy["copy"], cluster))
        updates = second.generation.updates_for(copy_table(policy))
        if "keep" in updates and "copy-keep" not in flags:
            _adopt_copy_retention(draft, updates["keep"])
    if not first.generation.is_stored:
        _adopt(draft, _key_without_generation(draft))


def _apply_flags(draft: Draft, cluster: ClusterIdentity, directory: str) -> None:
    """Override the policy with the flags, choose the retention and the encryption, and validate the result."""
    policy, flags = draft.policy, draft.flags
    given = settings_of_flags(flags)
    keep = {**policy.get("keep", {}), **given.pop("keep", {})}
    policy |= {name: value for name, value in given.items() if name != "target"}
    policy |= {name: flags[name] for name in ("every", "time") if name in flags}
    if "every" in flags or "time" in flags:
        Interval.parse(policy.get("every") or FULL_BACKUP_INTERVAL, policy.get("time", ""))
    # Existing backups must not expire because of a default.
    has_backups = any(state.catalog.history_of(cluster).backups for state in draft.stored)
    has_no_backup_rule = keep.keys() <= {"changes", "replaced"}
    if has_no_backup_rule and not has_backups:
        keep = KEEP | keep
    if keep:
        policy["keep"] = keep
    _choose_encryption(draft, os.path.join(directory, f"{cluster.name}.key"))
    for text in filter(None, (policy.get("max-lag"), *(keep.get(rule) for rule in _DURATION_RULES))):
        parse_duration(text)
    if (path := policy.get("metrics-file")) and not os.access(os.path.dirname(path), os.W_OK):
        raise Problem("no-folder", code=USAGE, path=os.path.dirname(path))


def _adopt_stored_policy(draft: Draft, state: StoredState) -> None:
    """Take the settings that the cluster file lacks from the policy that is stored in the first target."""
    policy, stored = draft.policy, state.copy or {}
    second, adopted = stored.get("copy", {}), without_store(stored)
    # The stored policy names another first target. If this one was its second, it keeps that target's retention.
    if not is_same_target(policy["target"], stored.get("target", "")):
        adopted.pop("copy", None)
        if is_same_target(policy["target"], second.get("target", "")) and "keep" in second:
            adopted["keep"] = second["keep"]
    if adopted := {setting: value for setting, value in adopted.items() if setting not in policy}:
        policy |= adopted
        draft.continues = policy["target"]


def _adopt_generation(draft: Draft, state: StoredState, policy: Table, *, is_newcomer: bool) -> None:
    """Update the settings that the generation has replaced. A newcomer also gets those that it lacks."""
    updates = state.generation.updates_for(policy)
    if is_newcomer:
        updates |= {name: value for name, value in state.generation.settings.items() if value and name not in policy}
    _adopt(draft, updates)


def _adopt(draft: Draft, updates: Mapping[str, Any]) -> None:
    """Put a target's settings into the policy, and record that they were adopted. A value of None removes one."""
    policy = draft.policy
    for name, value in updates.items():
        draft.continues = policy["target"]
        if value is None:
            policy.pop(name, None)
        else:
            policy[name] = deepcopy(value)


def _key_without_generation(draft: Draft) -> dict[str, Any]:
    """The recipients to adopt if the first target is new or was emptied; empty to keep this host's.

    The second target, or this host's guard, may know that this host's key was replaced.
    """
    for state in draft.stored[1:]:
        if RECIPIENTS in (updates := state.generation.updates_for(draft.policy)):
            return {RECIPIENTS: updates[RECIPIENTS]}
    running = [guard for guard in draft.stored[0].guards if guard.is_running(time.time())]
    outdated = {guard.host for guard in running if guard.error_id == OUTDATED}
    current = (guard.settings.get(RECIPIENTS) for guard in running if guard.host not in outdated)
    keys = next(filter(None, current), None)
    return {RECIPIENTS: keys} if keys and socket.gethostname() in outdated else {}


def _adopt_copy_retention(draft: Draft, keep: Mapping[str, Any] | None) -> None:
    """Take over the retention that the second target has stored. It is left out if it equals the first target's."""
    second = draft.policy["copy"]
    draft.continues = second["target"]
    if keep is None or keep == draft.policy.get("keep"):
        second.pop("keep", None)
    else:
        second["keep"] = dict(keep)


def _choose_copy(draft: Draft) -> None:
    """Set or remove the second target, by `--copy` and its related flags."""
    policy, flags = draft.policy, draft.flags
    previous = policy.pop("copy", {})
    url = flags.get("copy") or previous.get("target", "")
    if flags.get("no-copy"):
        return
    if not url:
        if given := [name for name in ("copy-option", "copy-keep") if name in flags]:
            raise Problem("protect-no-copy", code=USAGE, flag=f"--{given[0]}")
        return
    first, second = f"{normalize_url(policy['target'])}/", f"{normalize_url(url)}/"
    copy = without_store(previous) | choose_store(flags, "copy", url, previous, draft.earlier)
    is_one_store = policy.get("endpoint") == copy.get("endpoint")
    is_nested = first.startswith(second) or second.startswith(first)
    if first == second or (is_one_store and is_nested):
        raise Problem("protect-same-target", code=USAGE, url=copy["target"], other=policy["target"])
    if rules := flags.get("copy-keep"):
        copy["keep"] = dict(map(_parse_keep_rule, rules))
    policy["copy"] = copy


def _parse_keep_rule(text: str) -> tuple[str, int | str]:
    rule, _, value = text.partition("=")
    if rule not in KEEP_RULES:
        raise unknown("protect-keep-rule", rule, KEEP_RULES)
    if rule in _DURATION_RULES:
        parse_duration(value)
        return rule, value
    if not (value.isascii() and value.isdecimal() and len(value) < 10):
        raise Problem("protect-keep-count", code=USAGE, rule=rule, value=value)
    return rule, int(value)


def _choose_encryption(draft: Draft, default_path: str) -> None:
    """Keep the recipients of the stored backups unless the policy has its own, and then apply the key flags."""
    policy, flags = draft.policy, draft.flags
    for store, state in zip(draft.stores, draft.stored, strict=True):
        if state.recipients and not policy.get(RECIPIENTS) and not flags.get("unencrypted"):
            policy[RECIPIENTS], draft.continues = state.recipients, store["target"]
    is_adopted = "recipient" not in flags and policy.get(RECIPIENTS) != draft.earlier.get(RECIPIENTS)
    draft.key = choose_keys(flags, policy, default_path, is_adopted=is_adopted)
