"""balsad logs warnings about operational pitfalls that etcd does not report."""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kit.clusters.clusters import Cluster, Load, Seat, cluster
from tests.kit.processes.servers import balsad, etcdutl, real, start

pytestmark = pytest.mark.real

KINDS = {"o": balsad, "r": real}
FOREIGN = "has another history than this member"
SAME = "compared all keys with other members"


def backup(directory: Path, name: str, *values: str) -> Path:
    """A backup of a member with these values, one after the other, under one key."""
    path = directory / f"{name}.db"
    with start(balsad(), directory / name) as member:
        for value in values:
            member.etcdctl("put", "key", value)
        member.etcdctl("snapshot", "save", str(path))
    return path


@contextlib.contextmanager
def restored(directory: Path, kinds: str, snapshots: list[Path]) -> Iterator[Cluster]:
    """Members that run on a backup each, all with one token; nobody says that they are healthy."""
    members = Cluster(directory, [Seat(f"m{at + 1}") for at in range(len(kinds))], ())
    try:
        for seat, snapshot in zip(members.seats, snapshots, strict=True):
            restore(members, seat.name, snapshot)
        for seat, kind in zip(members.seats, kinds, strict=True):
            members.start(seat.name, KINDS[kind](), "--log-level=info")
        yield members
    finally:
        members.stop()
        for seat in members.seats:
            seat.client.release()
            seat.peer.release()


def restore(members: Cluster, name: str, snapshot: Path) -> None:
    flags = [f"--name={name}", f"--data-dir={members.directory / name}", f"--initial-cluster={members.initial}"]
    url = members.seat(name).peer_url
    etcdutl(*("snapshot", "restore", str(snapshot)), *flags, f"--initial-advertise-peer-urls={url}")


@pytest.mark.long
@pytest.mark.parametrize("kinds", ["ooo", "oro"])
def test_hosts_restored_from_different_backups_are_reported(tmp_path: Path, kinds: str) -> None:
    first, other = backup(tmp_path, "one", "a", "b"), backup(tmp_path, "other", "a", "c")
    with restored(tmp_path, kinds, [first, first, other]) as members:
        members.until("the difference", lambda: FOREIGN in members.members["m3"].logs(1000))


def test_hosts_restored_from_one_backup_are_not_reported(tmp_path: Path) -> None:
    snapshot = backup(tmp_path, "one", "a", "b")
    with restored(tmp_path, "oro", [snapshot] * 3) as members:
        members.wait_healthy()
        for name in ("m1", "m3"):
            members.until("the comparison", lambda name=name: SAME in members.members[name].logs(1000))
        assert not any(FOREIGN in member.logs(1000) for member in members.members.values())


def test_a_member_that_restarts_under_load_is_not_reported(tmp_path: Path) -> None:
    """It is behind, and the others keep writing during the comparison."""
    with cluster(tmp_path, {name: balsad() for name in ("m1", "m2", "m3")}) as members, Load(members):
        for name in ("m1", "m2"):
            members.members[name].kill()
            again = members.start(name, balsad(), "--log-level=info")
            members.until("the comparison", lambda again=again: SAME in again.logs(100_000))
            assert not any(FOREIGN in member.logs(100_000) for member in members.members.values())


@pytest.mark.long
def test_a_member_that_missed_a_restore_is_reported(tmp_path: Path) -> None:
    """It was forgotten with its old data, and the token is the same: it takes the others along."""
    with restored(tmp_path, "ooo", [backup(tmp_path, "one", "a")] * 3) as members:
        members.wait_healthy()
        for at in range(20):
            members.ctl("put", "key", f"old {at}", at="m1")
        members.assert_equal()
        for member in members.members.values():
            member.stop()
        for name in ("m1", "m2"):
            shutil.move(tmp_path / name, tmp_path / f"{name}.old")
            restore(members, name, tmp_path / "one.db")
            members.start(name, balsad())
        members.wait_healthy("m1", "m2")
        members.ctl("put", "key", "new", at="m1")

        members.start("m3", balsad())

        def is_named() -> bool:
            return any(FOREIGN in member.logs(1000) for member in members.members.values())

        members.until("the old member", is_named)


def test_force_new_cluster_reports_members_that_still_run(tmp_path: Path) -> None:
    with cluster(tmp_path, {name: balsad() for name in ("m1", "m2", "m3")}) as members:
        members.ctl("put", "key", "value", at="m1")
        members.members["m1"].stop()
        members.wait_healthy("m2", "m3")

        alone = members.start("m1", balsad(), "--force-new-cluster")

        members.until("the warning", lambda: "other members are still running" in alone.logs(1000))
        (line,) = [line for line in alone.logs(1000).splitlines() if "other members are still running" in line]
        assert '"level":"error"' in line
        assert all(f"{name}={members.seat(name).peer_url}" in line for name in ("m2", "m3"))
        # Who relies on the flag gets what it is for.
        members.wait_healthy("m1")
        assert members.ctl("get", "key", at="m1").splitlines() == ["key", "value"]


@pytest.mark.parametrize("joining", ["o", "r"])
def test_a_second_member_joins_without_a_quorum_that_needs_itself(tmp_path: Path, joining: str) -> None:
    with cluster(tmp_path, {"m1": balsad()}) as members:
        second = members.add("m2", KINDS[joining]())
        members.wait_healthy("m2")

        # A failed request to a peer is logged with its URL in the `address` field.
        addresses = re.findall(r'"address": ?"([^"]*)"', second.log_path.read_text())
        assert [address for address in addresses if address.endswith("/downgrade/enabled")] == []
