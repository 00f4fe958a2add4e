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


def restored_directory(path: str, member: str, revision: int) -> Report:
    return Report(
        result=[Note("restore.to-dir", {"path": path, "revision": revision})],
        next_steps=[
            NextStep.of(
                "restore.to-dir-serve", command_line("etcd", "--name", member, "--data-dir", path, *_OTHER_PORTS)
            ),
            NextStep.of("restore.to-dir-read", balsadm("ls", "--at", f"file:{path}")),
        ],
    )


def restored_file(path: str, source_revision: int, revision: int) -> Report:
    written = Note("restore.to-file", {"path": path, "source": source_revision})
    return Report(result=[written, Detail(Note("rebuild.revision", {"revision": revision}))])


def written_scripts(path: str, hosts: Sequence[Sequence[str]], revision: int) -> Report:
    """Each of `hosts` has a member's name, its peer URLs, its data directory and its files."""
    return Report(
        result=[
            Note("restore.printed", {"path": path}),
            Table(hosts, ("member", "peer-urls", "data-dir", "file")),
            Detail(Note("rebuild.revision", {"revision": revision})),
        ],
        next_steps=[NextStep(Note("restore.printed-next", {})), NextStep(Note("clients.after-restore", {}))],
    )
