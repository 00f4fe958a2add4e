"""What `restore` says after it has written files instead of changing the cluster. Pure functions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from balsad.balsadm.base.next_command import balsadm
from balsad.balsadm.base.shell import command_line
from balsad.balsadm.output.report import Detail, NextStep, Report, Table
from balsad.balsadm.texts import Note

_OTHER_PORTS: Final = (
    *("--listen-client-urls", "http://localhost:12379", "--advertise-client-urls", "http://localhost:12379"),
    *("--listen-peer-urls", "http://localhost:12380"),
)


def _v2_notes(has_v2_keys: bool) -> list[Note]:
    return [Note("restore.has-v2", {})] if has_v2_keys else []


def restored_directory(path: str, member: str, revision: int, *, has_v2_keys: bool = False) -> Report:
    flags = ("--enable-v2", *_OTHER_PORTS) if has_v2_keys else _OTHER_PORTS
    return Report(
        result=[Note("restore.to-dir", {"path": path, "revision": revision}), *_v2_notes(has_v2_keys)],
        next_steps=[
            NextStep.of("restore.to-dir-serve", command_line("etcd", "--name", member, "--data-dir", path, *flags)),
            NextStep.of("restore.to-dir-read", balsadm("ls", "--at", f"file:{path}")),
        ],
    )


def restored_file(path: str, source_revision: int, revision: int) -> Report:
    written = Note("restore.to-file", {"path": path, "source": source_revision})
    return Report(result=[written, Detail(Note("rebuild.revision", {"revision": revision}))])


def written_scripts(path: str, hosts: Sequence[Sequence[str]], revision: int, *, has_v2_keys: bool = False) -> Report:
    """Each of `hosts` has a member's name, its peer URLs, its data directory and its files."""
    return Report(
        result=[
            Note("restore.printed", {"path": path}),
            Table(hosts, ("member", "peer-urls", "data-dir", "file")),
            *_v2_notes(has_v2_keys),
            Detail(Note("rebuild.revision", {"revision": revision})),
        ],
        next_steps=[NextStep(Note("restore.printed-next", {})), NextStep(Note("clients.after-restore", {}))],
    )
