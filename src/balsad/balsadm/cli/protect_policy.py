"""The backup policy that `balsadm protect` saves: its flags, over the cluster file, over the copy in the target.

Nothing here writes. All functions raise Problem.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, Final

from balsad.balsadm.backup.archive import Archive
from balsad.balsadm.backup.packing import can_decrypt, make_packer, new_identity, read_identity
from balsad.balsadm.backup.policy import load_policy, stored_recipients
from balsad.balsadm.backup.schedule.job import Interval
from balsad.balsadm.backup.schedule.requirements import (
    GOOGLE_CREDENTIALS,
    address_in,
    credential_variables,
    has_credentials,
    scheme_of,
)
from balsad.balsadm.backup.settings import FULL_BACKUP_INTERVAL, KEEP_RULES, settings_of_flags
from balsad.balsadm.backup.targets import is_same_target, normalize_url, open_target
from balsad.balsadm.backup.timelines.catalog import Catalog
from balsad.balsadm.backup.timelines.store import load_catalog
from balsad.balsadm.backup.timelines.timeline import ClusterIdentity
from balsad.balsadm.base.files import PRIVATE_FILE
from balsad.balsadm.base.problem import USAGE, Problem, ignored, unknown
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.times import parse_duration
from balsad.balsadm.cli.backup_place import KEEP
from balsad.balsadm.config.file_changes import FileChange
from balsad.balsadm.config.keys import STORE, Kind
from balsad.balsadm.guard.channels import is_http_url
from balsad.balsadm.invocation.context import Context

Table = dict[str, Any]
_S3_KEYS: Final = ("access-key-id", "secret-access-key", "secret-access-key-file")
_S3_LOGINS: Final = (_S3_KEYS, ("profile",), ("credentials",))
"""The ways to authenticate to S3. Choosing one removes the others."""
_OPTIONS: Final = {
    "s3": ("endpoint", "region", "addressing", "checksum", *(name for login in _S3_LOGINS for name in login)),
    "gs": ("endpoint", "credentials", "service-account"),
    "az": ("endpoint", "credentials", "account", "account-key-file"),
    "sftp": ("ssh-key", "known-hosts"),
}


@dataclass(slots=True)
class Draft:
    """A policy that is being decided. Until `finish`, credentials may still be those of the environment."""

    policy: Table
    earlier: Mapping[str, Any]
    continues: str = ""
    """The target whose stored settings were adopted."""
    secrets: list[FileChange] = field(default_factory=list)
    key: FileChange | None = None
    """A new encryption key. It is never removed again, because a backup may already need it."""

    @property
    def stores(self) -> list[Table]:
        return [self.policy, self.policy["copy"]] if "copy" in self.policy else [self.policy]


def open_store(store: Mapping[str, Any]) -> Archive:
    return Archive(open_target(store["target"], store, os.environ))


def read_catalog(store: Mapping[str, Any]) -> Catalog:
    """Empty for a directory that does not exist yet."""
    with ignored("no-folder"):
        return load_catalog(open_store(store))
    return Catalog()


def begin(context: Context, earlier: Mapping[str, Any]) -> Draft:
    """The earlier policy with the first target of the flags."""
    policy: Table = deepcopy(dict(earlier))
    url = context.flag("target") or earlier.get("target", "")
    if not url:
        raise Problem("protect-no-target", code=USAGE)
    store = _store(context, "target", url, earlier, earlier)
    if is_same_target(url, earlier.get("copy", {}).get("target", "")):  # The second target becomes the first.
        policy |= {name: value for name, value in policy.pop("copy").items() if name == "keep"}
    return Draft(_without_store(policy) | store, earlier)


def finish(context: Context, draft: Draft, cluster: ClusterIdentity, directory: str) -> None:
    """Decide all other settings. Secrets become files in `directory`."""
    policy, flags = draft.policy, context.flags
    if not is_same_target(policy["target"], draft.earlier.get("target", "")):
        _adopt(draft, cluster.name)
    _choose_copy(context, draft)
    given = settings_of_flags(context.backups.overrides)
    keep = {**policy.get("keep", {}), **given.pop("keep", {})}
    policy |= {name: value for name, value in given.items() if name != "target"}
    policy |= {name: flags.text(name) for name in ("every", "time") if flags.text(name)}
    if context.given("every", "time"):
        Interval.parse(policy.get("every") or FULL_BACKUP_INTERVAL, policy.get("time", ""))
    histories = [read_catalog(policy).history_of(cluster)]
    if "copy" in policy:
        try:
            histories.append(read_catalog(policy["copy"]).history_of(cluster))
        except Problem:
            context.output.note("protect.copy-unread", url=redact(policy["copy"]["target"]))
            raise
    # Existing backups must not expire because of a default.
    if keep.keys() <= {"changes"} and not any(history.backups for history in histories):
        keep = KEEP | keep
    if keep:
        policy["keep"] = keep
    _choose_encryption(context, draft, cluster, directory)
    for text in filter(None, (policy.get("max-lag"), keep.get("within"), keep.get("changes"))):
        parse_duration(text)
    if (path := policy.get("metrics-file")) and not os.access(os.path.dirname(path), os.W_OK):
        raise Problem("no-folder", code=USAGE, path=os.path.dirname(path))


def save_credentials(draft: Draft, name: str, directory: str) -> None:
    """Refer to files in place of the environment, which neither the service nor another shell has."""

    def secret_file(owner: str, secret: str) -> str:
        path = os.path.join(directory, f"{name}-{hashlib.sha256(owner.encode()).hexdigest()[:8]}.secret")
        draft.secrets.append(FileChange(path, f"{secret}\n", PRIVATE_FILE))
        return path

    environ = os.environ
    for store in draft.stores:
        scheme = scheme_of(store)
        if scheme == "s3" and credential_variables(store):
            if environ.get("AWS_SESSION_TOKEN"):
                raise Problem("protect-session-token", code=USAGE, url=store["target"])
            key = store["access-key-id"] = environ["AWS_ACCESS_KEY_ID"]
            owner = f"{key} {store.get('endpoint', '')}"
            store["secret-access-key-file"] = secret_file(owner, environ["AWS_SECRET_ACCESS_KEY"])
        elif scheme == "az" and credential_variables(store):
            store["account-key-file"] = secret_file(store["account"], environ["AZURE_STORAGE_ACCOUNT_KEY"])
        elif scheme == "gs" and not store.get("service-account") and not store.get("credentials"):
            store["service-account"] = os.path.abspath(environ[GOOGLE_CREDENTIALS])


# ---- targets


def _without_store(table: Mapping[str, Any]) -> Table:
    return {name: value for name, value in table.items() if name not in (*STORE, "target")}


def _store(context: Context, role: str, url: str, previous: Mapping[str, Any], earlier: Mapping[str, Any]) -> Table:
    """The URL and access settings of a target. `previous` had this role, and `earlier` is the whole earlier policy."""
    if context.given(role) and has_credentials(url):
        raise Problem("protect-secret-url", code=USAGE, flag=role)
    same = [
        known for known in (previous, earlier, earlier.get("copy", {})) if is_same_target(url, known.get("target", ""))
    ]
    store = {"target": same[0]["target"] if same else normalize_url(url)}
    scheme = scheme_of(store)
    source = same[0] if same else previous if scheme_of(previous) in ("", scheme) else {}
    store |= {name: source[name] for name in _OPTIONS.get(scheme, ()) if name in source}
    # Keys in the shell replace saved ones only for a target that is named, and never the second target's own.
    has_own_keys = role == "copy" and store.get("access-key-id") != earlier.get("access-key-id")
    has_new_keys = all(os.environ.get(name) for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"))
    is_managed = store.get("secret-access-key-file", "").endswith(".secret")
    options = _options(context, f"{role}-option", scheme)
    if context.given(role) and has_new_keys and is_managed and not has_own_keys and options.keys().isdisjoint(_S3_KEYS):
        store = {name: value for name, value in store.items() if name not in _S3_KEYS}
    for login in _S3_LOGINS:
        if any(options.get(name) for name in login):
            others = {name for other in _S3_LOGINS if other is not login for name in other} | {"secret-access-key"}
            store = {name: value for name, value in store.items() if name not in others}
    store = {name: value for name, value in (store | options).items() if value}
    if scheme == "s3" and ("access-key-id" in store) != any(name in store for name in _S3_KEYS[1:]):
        raise Problem("protect-half-key", code=USAGE, flag=f"{role}-option")
    return store | address_in(os.environ, store)


def _options(context: Context, flag: str, scheme: str) -> dict[str, str]:
    options = {}
    for text in context.flags.texts(flag):
        name, equals, value = text.partition("=")
        if name == "secret-access-key":
            raise Problem("protect-secret-option", code=USAGE, flag=flag)
        known = [option for option in _OPTIONS.get(scheme, ()) if option != "secret-access-key"]
        if not known:
            raise Problem("flag-without-effect", code=USAGE, flag=flag, other=context.text("protect.directory"))
        if not equals or name not in known:
            raise Problem("protect-option", code=USAGE, flag=flag, name=redact(name), known=", ".join(known))
        if name == "endpoint" and value and (not is_http_url(value) or has_credentials(value)):
            raise Problem("protect-endpoint", code=USAGE, flag=flag)
        if name == "credentials" and value not in ("", "instance"):
            raise Problem("setting-choice", code=USAGE, name=name, value=value, known="instance")
        options[name] = os.path.abspath(os.path.expanduser(value)) if value and STORE[name].kind is Kind.PATH else value
    return options


def _adopt(draft: Draft, name: str) -> None:
    """Continue with the policy that the first target has stored, as far as the cluster file has none."""
    policy, stored = draft.policy, None
    with ignored("no-folder"):
        stored = load_policy(open_store(policy).target, name)
    if stored is None:
        return
    second = stored.get("copy", {})
    adopted = _without_store(stored)
    if not is_same_target(policy["target"], stored.get("target", "")):
        adopted.pop("copy", None)
        if is_same_target(policy["target"], second.get("target", "")) and "keep" in second:
            adopted["keep"] = second["keep"]
    if adopted := {setting: value for setting, value in adopted.items() if setting not in policy}:
        policy |= adopted
        draft.continues = policy["target"]


def _choose_copy(context: Context, draft: Draft) -> None:
    policy = draft.policy
    previous = policy.pop("copy", {})
    url = context.flag("copy") or previous.get("target", "")
    if context.flags.on("no-copy"):
        context.reject_flags("copy", "copy-option", "copy-keep", because="--no-copy")
        return
    if not url:
        if flags := context.given("copy-option", "copy-keep"):
            raise Problem("protect-no-copy", code=USAGE, flag=flags[0].partition("=")[0])
        return
    first, second = (f"{normalize_url(own)}/" for own in (policy["target"], url))
    copy = _without_store(previous) | _store(context, "copy", url, previous, draft.earlier)
    is_one_store = policy.get("endpoint") == copy.get("endpoint")
    if first == second or (is_one_store and (first.startswith(second) or second.startswith(first))):
        raise Problem("protect-same-target", code=USAGE, url=copy["target"], other=policy["target"])
    if rules := context.flags.texts("copy-keep"):
        copy["keep"] = dict(map(_keep_rule, rules))
    policy["copy"] = copy


def _keep_rule(text: str) -> tuple[str, int | str]:
    rule, _, value = text.partition("=")
    if rule not in KEEP_RULES:
        raise unknown("protect-keep-rule", rule, KEEP_RULES)
    if rule in ("within", "changes"):
        parse_duration(value)
        return rule, value
    if not (value.isascii() and value.isdecimal() and len(value) < 10):
        raise Problem("protect-keep-count", code=USAGE, rule=rule, value=value)
    return rule, int(value)


# ---- encryption


def _choose_encryption(context: Context, draft: Draft, cluster: ClusterIdentity, directory: str) -> None:
    policy, flags = draft.policy, context.flags
    if context.given("identity") and not flags.text("identity"):
        if not context.given("recipient"):
            raise Problem("empty-value", code=USAGE, name="--identity")
        policy.pop("identity", None)
    if flags.on("unencrypted"):
        context.reject_flags("encrypt", "recipient", because="--unencrypted")
        policy.pop("recipients", None)
    else:
        for store in draft.stores:
            with ignored("no-folder"):
                if not policy.get("recipients") and (stored := stored_recipients(open_store(store), cluster)):
                    policy["recipients"], draft.continues = stored, store["target"]
        default_path = os.path.join(directory, f"{cluster.name}.key")
        if not policy.get("recipients") and (flags.on("encrypt") or flags.text("identity")):
            path = policy.setdefault("identity", default_path)
            if path == default_path and not os.path.lexists(path) and not flags.text("identity"):
                text, recipient = new_identity()
                draft.key, policy["recipients"] = FileChange(path, text, PRIVATE_FILE), [recipient]
                return
            policy["recipients"] = [str(key.to_public()) for key in read_identity(path) if hasattr(key, "to_public")][
                :1
            ]
            if not policy["recipients"]:
                raise Problem("protect-ssh-identity", code=USAGE, path=path)
        elif policy.get("recipients") and "identity" not in policy and not context.given("identity"):
            with ignored("unreadable", "identity"):
                if can_decrypt(policy["recipients"], default_path):
                    policy["identity"] = default_path
    recipients, path = policy.get("recipients", []), policy.get("identity", "")
    make_packer(recipients)
    if path and not can_decrypt(recipients, path):
        raise Problem("protect-other-key", code=USAGE, path=path, recipients=", ".join(recipients))
