"""The recovery sheet: one page without secrets that says what to keep, and how to restore a cluster from nothing."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from balsad.balsadm.backup.policy import public_policy
from balsad.balsadm.backup.schedule.requirements import GOOGLE_CREDENTIALS, scheme_of
from balsad.balsadm.base.redaction import redact
from balsad.balsadm.base.shell import command_line, quote
from balsad.balsadm.cluster.member_records import Membership
from balsad.balsadm.config.cluster_file import KnownCluster
from balsad.balsadm.invocation.context import Context

_CREDENTIALS: Final = {
    "s3": ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    "gs": (GOOGLE_CREDENTIALS,),
    "az": ("AZURE_STORAGE_ACCOUNT_KEY",),
}
_ADDRESS: Final = {
    "s3": {"endpoint": "AWS_ENDPOINT_URL", "region": "AWS_REGION"},
    "az": {"account": "AZURE_STORAGE_ACCOUNT_NAME"},
}


def recovery_sheet(context: Context, cluster: KnownCluster, membership: Membership) -> str:
    """The same settings give the same text, so that a second run leaves the file alone."""
    text, policy = context.text, cluster.backup
    stores = [policy, *([policy["copy"]] if "copy" in policy else [])]
    members = sorted(f"{member.name}={url}" for member in membership.members for url in member.peer_urls)
    lines = [text("sheet.title", name=cluster.name), "", text("sheet.members"), *_indented(members), ""]
    lines += [text("sheet.keep"), *_indented(_to_keep(context, cluster, stores)), "", text("sheet.prepare"), ""]
    for store in stores:
        lines += [text("sheet.restore", url=redact(store["target"])), *_indented(_commands(cluster, store)), ""]
    lines.append(text("sheet.at"))
    return "\n".join(lines) + "\n"


def _indented(lines: Iterator[str] | list[str]) -> list[str]:
    return [f"    {line}" for line in lines]


def _to_keep(context: Context, cluster: KnownCluster, stores: list[Mapping[str, Any]]) -> Iterator[str]:
    text, policy = context.text, cluster.backup
    if recipients := policy.get("recipients"):
        yield text("sheet.keep-key", path=policy.get("identity") or "-", recipients=", ".join(recipients))
    for store in stores:
        yield text("sheet.keep-access" if scheme_of(store) else "sheet.keep-directory", url=redact(store["target"]))
    if user := cluster.text("user"):
        yield text("sheet.keep-password", user=user)
    yield text("sheet.keep-setup")


def _commands(cluster: KnownCluster, store: Mapping[str, Any]) -> Iterator[str]:
    scheme, public = scheme_of(store), public_policy(store)
    variables = [f"{name}=..." for name in _CREDENTIALS.get(scheme, ())]
    variables += [f"{name}={quote(public[key])}" for key, name in _ADDRESS.get(scheme, {}).items() if key in public]
    if variables:
        yield f"export {' '.join(variables)}"
    flags = ["--target", redact(store["target"])]
    if cluster.backup.get("recipients"):
        flags += ["--identity", cluster.backup.get("identity") or "KEY-FILE"]
    flags += ["--endpoints", ",".join(cluster.endpoints)]
    for name in ("cacert", "cert", "key", "user"):
        flags += [f"--{name}", cluster.text(name)] if cluster.text(name) else []
    if cluster.settings.get("insecure-skip-tls-verify"):
        flags.append("--insecure-skip-tls-verify")
    if statefulset := cluster.settings.get("kubernetes", {}).get("statefulset"):
        yield command_line("balsadm", "cluster", "add", cluster.name, "--kubernetes", statefulset)
        flags = flags[: flags.index("--endpoints")]
        yield command_line("balsadm", "-C", cluster.name, "restore", "latest", *flags)
    else:
        yield command_line("balsadm", "restore", "latest", *flags)
    yield command_line("balsadm", "protect", cluster.name, *flags)
