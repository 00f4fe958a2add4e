"""New data goes to the disks to which a member's links lead."""

from __future__ import annotations

import itertools
import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.detection import supervisor_of
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.operations.engine import leftovers
from balsad.balsadm.operations.member_data.archives import pack

STAMP = "20260101-000000"


def linked_host(root: Path, linked: str) -> MemberHost:
    """Old data of which the part `linked` is in `root/disk`, and new data in `root/archive`."""
    wal = "log" if linked == "log" else "data/member/wal"
    for path in ("data/member/snap/old", f"{wal}/old", "made/member/snap/new", "made/member/wal/new"):
        (root / path).parent.mkdir(parents=True)
        (root / path).touch()
    pack(str(root / "made"), str(root / "archive"))
    link = root / linked
    link.symlink_to(os.path.relpath(link.rename(root / "disk"), link.parent))
    return MemberHost(name="m1", data_dir=f"{root}/data", wal_dir=f"{root}/log" if linked == "log" else "")


@pytest.mark.long
@pytest.mark.parametrize("linked", ["data/member/wal", "data/member/snap", "data/member", "log"])
def test_a_link_is_kept_wherever_the_replacement_is_interrupted(linked: str, tmp_path: Path, monkeypatch) -> None:
    failing_mv = f'#!/bin/sh\necho >> "$CALLS"\n[ $(wc -l < "$CALLS") != $FAILS ] && {shutil.which("mv")} "$@"\n'
    for name, text in (("mv", failing_mv), ("sync", "#!/bin/sh\n")):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for call in itertools.count(1):
        root = tmp_path / str(call)
        host = linked_host(root, linked)
        monkeypatch.setenv("CALLS", str(root / "calls"))
        monkeypatch.setenv("FAILS", str(call))

        with suppress(HostFailed):
            supervisor_of(host).place_data(str(root / "archive"), STAMP)
        supervisor_of(host).place_data(str(root / "archive"), STAMP)

        assert (root / linked).resolve() == root / "disk"
        for suffix, content in (("", ["new"]), (f".{STAMP}", ["old"])):
            wal = f"disk{suffix}" if host.wal_dir else f"data/member{suffix}/wal"
            assert os.listdir(root / wal) == os.listdir(root / f"data/member{suffix}/snap") == content
        assert f"{root}/disk.{STAMP}" in [leftover.path for leftover in leftovers.on_host(host, [STAMP])]
        if len((root / "calls").read_text()) < call:
            break


def test_a_target_that_holds_other_directories_is_refused(tmp_path: Path) -> None:
    host = linked_host(tmp_path, "data/member/wal")
    (tmp_path / "disk" / "postgres").mkdir()

    with pytest.raises(Problem, match="data-unmovable"):
        supervisor_of(host).require_movable_data()
