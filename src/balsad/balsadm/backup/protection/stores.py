"""The URL and the access settings of a target of `protect`, by the rules of its kind. All functions raise Problem.

A *policy* is a cluster's backup settings in the cluster file. A *kind* is a type of target, such as S3 or SFTP
(config/target_kinds.py). A *login* is a group of settings that authenticate together; its first setting selects it.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Mapping
from typing import Any, Literal

from balsad.balsadm.backup.catalog.archive import Archive, Scope
from balsad.balsadm.backup.targets import is_same_target, normalize_url, open_target
from balsad.balsadm.backup.targets.options import parse_options, with_options
from balsad.balsadm.base.files import PRIVATE_FILE
from balsad.balsadm.base.problem import USAGE, Problem
from balsad.balsadm.base.redaction import has_credentials
from balsad.balsadm.config.file_changes import FileChange
from balsad.balsadm.config.target_kinds import (
    DIRECTORY,
    SECRET_SUFFIX,
    SETTINGS,
    TargetKind,
    Value,
    kind_of,
    kind_of_store,
)

Table = dict[str, Any]
Flags = Mapping[str, Any]
"""The flags that were given, by name."""
Store = Mapping[str, Any]
"""`target` and the settings of its kind, such as `{"target": "s3://backups/prod", "region": "eu-west-1"}`.

A policy has these keys of its first target at its top level, and those of its second target under `copy`.
"""
Role = Literal["target", "copy"]
"""The flag that names the first or the second target."""


def open_store(store: Store, *, patient: bool = True) -> Archive:
    """Open a store's target. Without `patient`, a target that does not respond fails quickly."""
    return Archive(open_target(store["target"], store, os.environ, patient=patient), Scope(0.0, accepts_summary=True))


def without_store(table: Mapping[str, Any]) -> Table:
    """Return a policy's table without the URL and the access settings of its target."""
    return {name: value for name, value in table.items() if name not in (*SETTINGS, "target")}


def choose_store(flags: Flags, role: Role, url: str, replaced: Store, old_policy: Mapping[str, Any]) -> Table:
    """Return the store for `url`, which takes the place of the store `replaced` in `old_policy`.

    Its settings are inherited from the old policy, and overridden by --target-option or --copy-option. Missing address
    settings come from the environment.
    """
    if role in flags and has_credentials(url):
        raise Problem("protect-secret-url", code=USAGE, flag=role)
    kind = kind_of(url)
    store = _inherit_settings(url, kind, replaced, known=(replaced, old_policy, old_policy.get("copy", {})))
    options = parse_options(flags.get(f"{role}-option", ()), f"{role}-option", kind)
    first_target = old_policy if role == "copy" else store
    # If the operator names the target again with keys in the shell, the saved login is dropped, so that
    # `save_credentials` saves those keys.
    drops_login = role in flags and _has_new_keys(kind, store, first_target)
    store = with_options(store, options, f"{role}-option", kind, drops_login=drops_login)
    return store | kind.address_from_environment(store, os.environ)


def _inherit_settings(url: str, kind: TargetKind, replaced: Store, known: Iterable[Store]) -> Table:
    """A known target keeps its settings. A new one takes those of `replaced`, unless they are for another service."""
    for store in known:
        if is_same_target(url, store.get("target", "")):
            return {"target": store["target"], **_settings_of(store, kind)}
    inherited = _settings_of(replaced, kind) if kind_of_store(replaced) in (DIRECTORY, kind) else {}
    return {"target": normalize_url(url), **inherited}


def _settings_of(store: Store, kind: TargetKind) -> Table:
    return {setting.name: store[setting.name] for setting in kind.settings if setting.name in store}


def _has_new_keys(kind: TargetKind, store: Store, first_target: Store) -> bool:
    """Whether the credentials in the environment should replace the store's login.

    That requires a complete set in the environment, and a login that balsadm itself has saved from there. The login
    must also be that of the first target: a second target's own keys are never replaced.
    """
    is_saved = any(store.get(setting.name, "").endswith(SECRET_SUFFIX) for setting in kind.named(Value.SECRET_FILE))
    is_shared = all(store.get(login[0]) == first_target.get(login[0]) for login in kind.logins)
    return is_saved and is_shared and all(setting.from_environment(os.environ) for setting in kind.credentials)


def save_credentials(store: Table, prefix: str) -> list[FileChange]:
    """Copy the credentials that a store takes from the environment into `store`, which is changed in place.

    Neither the service nor another shell has this environment. A secret goes into a private file, and `store` gets its
    path, which begins with `prefix`. Returns the files to write.
    """
    kind, files = kind_of_store(store), []
    for setting in kind.credentials_from_environment(store):
        if os.environ.get(kind.token_variable):  # a session token marks temporary credentials, which would expire
            raise Problem("protect-session-token", code=USAGE, url=store["target"])
        value = setting.from_environment(os.environ)
        if setting.value is Value.SECRET_FILE:
            # The file's name has a hash of the account, so that the secrets of two accounts get two files.
            account = " ".join(store.get(name, "") for name in kind.account)
            store[setting.name] = f"{prefix}-{hashlib.sha256(account.encode()).hexdigest()[:8]}{SECRET_SUFFIX}"
            files.append(FileChange(store[setting.name], f"{value}\n", PRIVATE_FILE))
        else:
            store[setting.name] = os.path.abspath(value) if setting.is_path else value
    return files
