"""What `du` and `recover space` say about a full database: what filled it, and the way out."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from balsad.balsadm.base.next_command import (
    balsadm,
    restart_with,
)
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.base.shell import quote
from balsad.balsadm.cluster.call_problem import UnreachableError
from balsad.balsadm.cluster.members import MemberStatus
from balsad.balsadm.cluster.session import ClusterSession
from balsad.balsadm.history.kubernetes.objects import ROOT, kind_name
from balsad.balsadm.history.space.descent import Subtree, descend
from balsad.balsadm.history.space.usage import describe_responsible, label
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.model.installers import Installer
from balsad.balsadm.output.printer import Output
from balsad.balsadm.output.report import NextStep, Report, Table
from balsad.balsadm.texts import Note
from balsad.base.go.sizes import humanize_bytes

if TYPE_CHECKING:
    from balsad.balsadm.history.space.contents import Share

_SHARES_SHOWN: Final = 5
_FULL_SHARE: Final = 0.9
_EMPTY_FILE_BYTES: Final = 128 << 10


def report_responsible(output: Output, tree: Subtree | None, total: int) -> None:
    """Name the prefix that has most of the current keys' bytes."""
    if tree is None:
        return
    _report_prefix(output, tree, total)
    directory = tree.kind_directory
    is_custom = "." in directory and not directory.startswith(("apiextensions.k8s.io/", "apiregistration.k8s.io/"))
    if (is_custom or directory == "events") and 2 * tree.size > total:
        command = balsadm("k8s delete", kind_name(directory), "--all", "-A", "--dry-run")
        if tree.kubernetes_root != ROOT:
            command = command.with_arguments("--etcd-prefix", tree.kubernetes_root)
        output.show(Report(next_steps=[NextStep.of("space.delete-kind", command, can_wait=True)]))


def _report_prefix(output: Output, tree: Subtree, total: int) -> None:
    """Add the prefix that has most of the `total` bytes to the situation and to the JSON result."""
    kind = kind_name(tree.kind_directory)
    output.result["responsible"] = {"prefix": tree.prefix, "kind": kind, "keys": tree.keys, "size": tree.size}
    output.add_situation(describe_responsible(output.text, tree, total))


def report_contents(
    session: ClusterSession, output: Output, path: str, member: MemberStatus, *, shows_table: bool = True
) -> list[Share]:
    """Show what fills `path`, a snapshot of `member`, and how to keep the database from filling again."""
    from balsad.balsadm.history.space.contents import shares

    found = shares(path)
    # A share is the part of the file under one prefix. `left` is what would remain after a compaction.
    total, left = sum(share.size for share in found), sum(share.size_left for share in found)
    output.result["shares"] = [
        {"prefix": share.prefix, "bytes": share.size, "revisions": share.revisions, "keys": len(share.latest)}
        for share in found[:_SHARES_SHOWN]
    ]
    rows = [
        (label(output.text, share.prefix), humanize_bytes(share.size), str(share.revisions), str(len(share.latest)))
        for share in found[:_SHARES_SHOWN]
    ]
    if shows_table:
        sizes = Note("space.left", {"total": humanize_bytes(total), "left": humanize_bytes(left)})
        output.show(Report(situation=[Table(rows, ("prefix", "bytes", "revisions", "keys")), sizes]))
    is_history = 2 * left < total  # A compaction would free more than half.
    size_by_key: dict[bytes, int] = {}
    for share in found:
        size_by_key.update(share.written if is_history else share.latest)
    tree = descend(size_by_key)
    if not is_history:
        report_responsible(output, tree, left)
    elif tree:
        _report_prefix(output, tree, total)
    # After a compaction by hand, the history that filled the file is gone, and its pages are free.
    was_history = not is_history and 2 * total < os.path.getsize(path) - _EMPTY_FILE_BYTES
    if is_history or was_history:
        output.show(Report(situation=[Note("space.history" if is_history else "space.free-pages", {})]))
        if tree and tree.kubernetes_root:
            output.show(Report(next_steps=[NextStep.of("space.history.kubernetes", "", can_wait=True)]))
        else:
            advise_on_compaction(session, output, member)
    return found


def advise_on_compaction(
    session: ClusterSession, output: Output, member: MemberStatus, *, has_read_keys: bool = True
) -> None:
    """For a database that history has filled, advise how to set the member's automatic compaction.

    `has_read_keys` is False if the caller has not read the keys, which would show whether the data is Kubernetes'.
    """
    from balsad.balsadm.hosts.transport.ssh import without_prompts
    from balsad.balsadm.survey.member_search.member_hosts import inspect_member

    with without_prompts():
        installation = inspect_member(session, member.known)
    server = installation.running
    if not has_read_keys and installation.installer is not Installer.NONE:
        return  # it belongs to Kubernetes, whose API server compacts
    if server is None:
        step = NextStep.of("space.history.unknown", "", can_wait=True, member=member.name)
    elif not (retention := server.auto_compaction_retention):
        command = restart_with({"auto-compaction-mode": "periodic", "auto-compaction-retention": "1h"})
        step = NextStep.of("space.history.unlimited", command, can_wait=True, member=member.name)
    else:
        output.result["auto_compaction_retention"] = retention
        command = restart_with({"auto-compaction-retention": "VALUE"})
        mode = server.flags.get("auto-compaction-mode") or "periodic"
        step = NextStep.of(
            "space.history.too-long", command, can_wait=True, member=member.name, mode=mode, retention=retention
        )
    output.show(Report(next_steps=[step]))


@contextmanager
def advising_if_stopped(session: ClusterSession, output: Output) -> Iterator[None]:
    """If no member responds, say how to measure and to start a full member.

    Space is never freed offline: the WAL may have writes that the database lacks.
    """
    try:
        yield
    except UnreachableError as problem:
        try:
            stopped = _stopped_sole_member(session)
        except Problem:
            stopped = None  # The general advice needs no access to the host.
        if stopped is None:
            output.note("space.if-stopped")
            raise
        host, size = stopped
        start = balsadm("restart", host.name)
        if host.quota_bytes and size >= _FULL_SHARE * host.quota_bytes:
            start = restart_with({"quota-backend-bytes": 2 * size}, host.name)
        fields = {"member": host.name, "host": host.place, "size": humanize_bytes(size), "quoted": quote(host.data_dir)}
        output.note("space.stopped", **fields, command=output.advice(start))
        problem.suggest(start)
        problem.knows_cause = True
        raise


def _stopped_sole_member(session: ClusterSession) -> tuple[MemberHost, int] | None:
    """Its host, and the size of its database. Raises Problem."""
    from balsad.balsadm.cluster.cluster_client import connect
    from balsad.balsadm.hosts.files import file_size
    from balsad.balsadm.hosts.transport.machine import machine_of
    from balsad.balsadm.survey.member_search.member_hosts import inspect_member, list_members

    members = list_members(session, connect(session, may_be_down=True))
    if len(members) != 1:
        return None
    installation = inspect_member(session, members[0])
    if installation.running is not None or installation.problem is not None:
        return None
    host = installation.host
    size = file_size(machine_of(host), f"{host.data_dir}/member/snap/db")
    return (host, size) if size else None
