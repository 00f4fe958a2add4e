"""The recovery sheet: one page without secrets that says what to keep, and how to restore a cluster from nothing."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from balsad.balsadm.backup.configuration.policy import public_policy
from balsad.balsadm.base.addresses import address_of
from balsad.balsadm.base.files import PUBLIC_FILE
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.config.file_changes import FileChange
from balsad.balsadm.config.target_kinds import DIRECTORY, INSTANCE, Value, kind_of_store
from balsad.balsadm.texts import Texts

STALE_SHEET: Final = "recovery-sheet-stale"
_MEMBER: Final = re.compile(r"^    (\S*=\w+://\S+)$", re.MULTILINE)
"""Such as `    etcd01=https://10.0.0.31:2380`."""
_REHEARSAL_DIR: Final = "/var/tmp/balsad-rehearsal"


def sheet_path(cluster: KnownCluster) -> str:
    return os.path.join(os.path.dirname(os.path.abspath(cluster.path)), f"{cluster.name}-recovery.txt")


def stale_sheet(session: ClusterSession) -> str:
    """The path of the cluster's sheet, if it lists other members than were last seen; otherwise empty."""
    cluster, recorded = session.connection.cluster, session.recorded
    if cluster is None or not recorded or "" in recorded[-1].names:
        return ""  # A member that has not started yet has no name.
    with suppress(OSError, ValueError):
        if _MEMBER.findall(Path(sheet_path(cluster)).read_text()) != _members(recorded[-1]):
            return sheet_path(cluster)
    return ""


def refresh_sheet(session: ClusterSession) -> str:
    """Rewrite a stale sheet in its language. Returns its path, or nothing if it was current. Raises Problem."""
    cluster, path = session.connection.cluster, stale_sheet(session)
    if cluster is None or not path or not cluster.backup.get("target"):
        return ""
    texts = Texts("zh")
    with suppress(OSError, ValueError):
        is_chinese = texts("sheet.title", name=cluster.name) in Path(path).read_text()
        if not is_chinese:
            texts = Texts("en")
    recovery_sheet(texts, cluster, session.recorded).apply()
    return path


def recovery_sheet(text: Texts, cluster: KnownCluster, memberships: Sequence[Membership]) -> FileChange:
    """Return the sheet as a file to write. The same settings give the same text.

    The last of `memberships` is the current one.
    """
    policy, endpoints = cluster.backup, _endpoints(cluster, memberships)
    stores = [policy, *([policy["copy"]] if "copy" in policy else [])]
    lines = [text("sheet.title", name=cluster.name), "", text("sheet.members"), *_indented(_members(memberships[-1]))]
    lines += ["", text("sheet.keep"), *_indented(_to_keep(text, cluster, stores)), "", text("sheet.prepare"), ""]
    if len(stores) > 1:
        lines += [text("sheet.newer"), *_indented(_listings(stores)), ""]
    for store in stores:
        commands = _restore_commands(cluster, store, endpoints)
        lines += [text("sheet.restore", url=redact(store["target"])), *_indented(commands), ""]
    lines += [text("sheet.at"), "", text("sheet.rehearse"), *_indented(_rehearsal(cluster, policy, endpoints))]
    return FileChange(sheet_path(cluster), "\n".join(lines) + "\n", PUBLIC_FILE)


def _members(membership: Membership) -> list[str]:
    return sorted(f"{member.name}={url}" for member in membership.members for url in member.peer_urls)


def _endpoints(cluster: KnownCluster, memberships: Sequence[Membership]) -> list[str]:
    """Return the configured endpoints, or the present members' client URLs if one was that of a former member."""
    current = [url for member in memberships[-1].members for url in member.client_urls]
    former = {url for old in memberships for member in old.members for url in member.client_urls} - set(current)
    addresses = {address_of(url) for url in former}
    has_left = any(address_of(endpoint) in addresses for endpoint in cluster.endpoints)
    return sorted(current) if has_left else cluster.endpoints


def _indented(lines: Iterator[str] | list[str]) -> list[str]:
    return [f"    {line}" for line in lines]


def _to_keep(text: Texts, cluster: KnownCluster, stores: list[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the lines that say what a restore needs besides the backups: keys, credentials and configuration."""
    policy = cluster.backup
    if recipients := policy.get("recipients"):
        yield text("sheet.keep-key", path=policy.get("identity") or "-", recipients=", ".join(recipients))
    for store in stores:
        is_directory = kind_of_store(store) is DIRECTORY
        yield text("sheet.keep-directory" if is_directory else "sheet.keep-access", url=redact(store["target"]))
        for setting in kind_of_store(store).named(Value.FILE):
            if store.get(setting.name) and not setting.variables:
                yield text("sheet.keep-file", path=store[setting.name], setting=setting.name)
    if user := cluster.text("user"):
        yield text("sheet.keep-password", user=user)
    yield text("sheet.keep-setup")
    yield text("sheet.keep-kubernetes")


def _exports(store: Mapping[str, Any]) -> Iterator[str]:
    """The `export` line of the variables that a target needs, with `...` for each secret; nothing without any."""
    kind, public = kind_of_store(store), public_policy(store)
    variables = [f"{setting.variables[0]}=..." for setting in kind.credentials if store.get("credentials") != INSTANCE]
    for setting in kind.named(Value.ADDRESS):
        if setting.variables and setting.name in public:
            variables.append(f"{min(setting.variables, key=len)}={quote(public[setting.name])}")
    if variables:
        yield f"export {' '.join(variables)}"


def _options(store: Mapping[str, Any]) -> Iterator[str]:
    """The settings that no variable supplies. A profile is left out, because the exported keys replace it."""
    public = public_policy(store)
    for setting in kind_of_store(store).settings:
        is_needed = setting.name in public or setting.is_path or bool(setting.choices)
        if is_needed and store.get(setting.name) and not setting.variables:
            yield f"{setting.name}={store[setting.name]}"


def _target_flags(store: Mapping[str, Any]) -> list[str]:
    options = (word for option in _options(store) for word in ("--target-option", option))
    return ["--target", redact(store["target"]), *options]


def second_guard_user(session: ClusterSession, cluster: KnownCluster) -> str:
    """The user as whom another member's host must log in; empty if the certificate that it finds there should do."""
    if user := cluster.text("user"):
        return user
    # Only this machine has a certificate beside its cluster file, such as that of `cluster create`.
    if Path(cluster.text("cert")).is_relative_to(Path(cluster.path).absolute().parent):
        with suppress(Problem):
            return "root" if session.call(session.client.auth.status(timeout=session.timeout_s)).enabled else ""
    return ""


def second_guard_command(cluster: KnownCluster, location: str, user: str = "") -> str:
    """The `protect` command that starts a guard on another member's host.

    That guard takes the policy from the target, and the notification channels from the cluster file at `location`.
    """
    store = cluster.backup
    public, addresses = public_policy(store), kind_of_store(store).named(Value.ADDRESS)
    exported = (
        f"{setting.name}={public[setting.name]}"
        for setting in addresses
        if setting.variables and setting.name in public
    )
    options = [word for option in exported for word in ("--target-option", option)]
    if kind_of_store(store) is DIRECTORY:  # that host may have its own, with no key to adopt
        options += (f"--recipient={recipient}" for recipient in store.get("recipients", ()))
    if path := store.get("metrics-file"):
        options += ["--metrics-file", path]
    if user:
        options += ["--user", user]
    return command_line("balsadm", "protect", cluster.name, *_target_flags(store), *options, "--like", location)


def _source_flags(cluster: KnownCluster, store: Mapping[str, Any]) -> list[str]:
    """Return the flags with which a command opens a target and decrypts its backups."""
    flags = _target_flags(store)
    if cluster.backup.get("recipients"):
        flags += ["--identity", cluster.backup.get("identity") or "KEY-FILE"]
    return flags


def _listings(stores: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the commands that list each target's backups, so that the operator can find the newer one."""
    for store in stores:
        yield from _exports(store)
        yield command_line("balsadm", "backup", "list", *_target_flags(store))


def _rehearsal(cluster: KnownCluster, store: Mapping[str, Any], endpoints: Sequence[str]) -> Iterator[str]:
    """Commands that test a restore and write neither to the target nor to the cluster."""
    yield from _exports(store)
    flags = [*_source_flags(cluster, store), "--endpoints", ",".join(endpoints)]
    yield command_line("balsadm", "restore", "latest", *flags, "--to-dir", _REHEARSAL_DIR)
    yield command_line("balsadm", "ls", "--at", f"file:{_REHEARSAL_DIR}", "/")
    yield command_line("rm", "-r", _REHEARSAL_DIR)


def _restore_commands(cluster: KnownCluster, store: Mapping[str, Any], endpoints: Sequence[str]) -> Iterator[str]:
    """Yield the commands that restore the cluster from one target, and then protect it again."""
    yield from _exports(store)
    flags = [*_source_flags(cluster, store), "--endpoints", ",".join(endpoints)]
    for name in ("cacert", "cert", "key", "user"):
        if cluster.text(name):
            flags += [f"--{name}", cluster.text(name)]
    if cluster.settings.get("insecure-skip-tls-verify"):
        flags.append("--insecure-skip-tls-verify")
    if statefulset := cluster.settings.get("kubernetes", {}).get("statefulset"):
        yield command_line("balsadm", "cluster", "add", cluster.name, "--kubernetes", statefulset)
        flags = flags[: flags.index("--endpoints")]
        yield command_line("balsadm", "-C", cluster.name, "restore", "latest", *flags)
    else:
        yield command_line("balsadm", "restore", "latest", *flags)
    yield command_line("balsadm", "protect", cluster.name, *flags)
