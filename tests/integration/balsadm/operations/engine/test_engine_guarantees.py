"""The roster, the data gate and the goal are the only way for an operation to do their work."""

from __future__ import annotations

import ast
import inspect
import shutil
from dataclasses import is_dataclass, replace
from pathlib import Path
from pkgutil import resolve_name

import pytest

import balsad.balsadm
from balsad.balsadm.base.journal import Journal, new_stamp
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.commands import operation_kinds
from balsad.balsadm.hosts import placement
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import covers_every_quorum
from balsad.balsadm.survey.write_loss.kept_log import KeptLog
from balsad.balsadm.survey.write_loss.lost_writes import LostWrites

MEMBERS = tuple(KnownMember(name=f"m{number}", id=str(number)) for number in (1, 2, 3))


def log(number: int, index: int, **fields) -> DataPosition:
    """A log in which each entry after the fourth is a write."""
    position = DataPosition(
        name=f"m{number}",
        cluster_id=0xA,
        member_id=number,
        term=2,
        index=index,
        commit=index,
        terms=((0, 0), (1, 1), (4, 2)),
        writes=tuple(range(5, index + 1)),
        db_revision=index - 3,
        revision=index - 3,
        members=MEMBERS,
    )
    return replace(position, **fields)


@pytest.mark.parametrize("kind", operation_kinds())
def test_every_kind_of_operation_has_a_goal_that_the_journal_can_store(kind: str) -> None:
    operation = resolve_name(operation_kinds()[kind])

    assert not inspect.isabstract(operation)
    assert is_dataclass(operation.GOAL)
    assert not inspect.isabstract(operation.GOAL)


def test_only_the_data_gate_moves_data_aside() -> None:
    root = Path(balsad.balsadm.__file__).parent
    callers = {
        path.name
        for directory in ("operations", "cli", "guard", "doctor")
        for path in (root / directory).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Attribute) and node.attr in ("place_data", "retire")
    }

    assert callers == {"data_gate.py"}


def test_operations_that_begin_together_have_different_ids() -> None:
    stamps = [new_stamp() for _ in range(3)]

    assert len(set(stamps)) == 3
    assert Journal(f"{stamps[0]}-prod").stamp == stamps[0]
    assert Journal("20261218-151200-abcdef12").stamp == "20261218-151200"


@pytest.mark.parametrize(
    ("other", "kind", "count"),
    [
        (log(2, 20), None, 0),
        (log(2, 9), None, 0),
        (log(2, 25), "entries", 5),
        (log(2, 22, term=3, terms=((0, 0), (1, 1), (4, 2), (21, 3)), writes=tuple(range(5, 21))), None, 0),
        (log(2, 90, begins=50, terms=((50, 2),), writes=tuple(range(51, 91))), "revisions", 70),
        (log(2, 9, cluster_id=0xB), "history", 5),
        (log(2, 4, cluster_id=0xB), None, 0),
        (log(2, 9, removed=frozenset("13"), members=MEMBERS[1:2]), "history", 5),
        (DataPosition(name="m2", reason="no log", db_revision=30, revision=30), "revisions", 13),
    ],
    ids=["equal", "behind", "ahead", "election", "far-ahead", "other-cluster", "empty", "forced", "only-db"],
)
def test_the_writes_that_a_source_lacks_are_counted(other: DataPosition, kind: str | None, count: int) -> None:
    loss = KeptLog(log(1, 20)).lacks(other)

    assert ((loss.kind, loss.count) if loss else (None, 0)) == (kind, count)


def test_an_announced_loss_does_not_cover_later_writes() -> None:
    def lost(index: int, **fields) -> LostWrites:
        return LostWrites(members=(KeptLog(log(1, 20)).lacks(log(2, index)),), **fields)

    assert lost(25).beyond(lost(25)) == []
    assert lost(26).beyond(lost(25)) == ["m2"]
    assert lost(26).beyond(lost(25, serving=("m2",))) == []


def reported(number: int, index: int, **fields) -> DataPosition:
    """What a running member says about such a log."""
    return log(number, index, begins=index, terms=(), writes=(), in_use_on="pod:apps/etcd", **fields)


@pytest.mark.parametrize(
    ("files", "is_announced"),
    [(log(2, 25), True), (log(2, 24), True), (log(2, 26), False), (log(2, 25, cluster_id=0xB), False)],
    ids=["same", "fewer", "more", "other-cluster"],
)
def test_a_loss_that_a_member_has_reported_covers_no_more_in_its_files(files: DataPosition, is_announced: bool) -> None:
    kept = KeptLog(log(1, 20))
    announced = LostWrites(members=(kept.lacks(reported(2, 25)),))

    assert LostWrites(members=(kept.lacks(files),)).beyond(announced) == ([] if is_announced else ["m2"])


def test_the_term_of_a_failed_election_does_not_make_another_history() -> None:
    assert KeptLog(reported(1, 20, term=7)).lacks(log(2, 22)) is None
    assert KeptLog(log(2, 22)).lacks(reported(1, 20, term=7)) is None


def test_only_logs_that_meet_every_quorum_rule_out_a_loss() -> None:
    restarted_empty = log(2, 3, term=1, terms=((0, 0), (1, 1)))

    assert covers_every_quorum(log(1, 20), [log(1, 20), log(2, 9)])
    assert not covers_every_quorum(log(1, 20), [log(1, 20)])
    assert not covers_every_quorum(log(1, 20), [log(1, 20), restarted_empty])


@pytest.mark.parametrize("checksum", ["cksum", "md5sum"])
@pytest.mark.parametrize("written", ["wal/1.wal", "snap/db"])
def test_data_that_has_changed_since_its_check_is_not_moved(checksum, written, tmp_path, monkeypatch) -> None:
    """A host needs only one of the two programs."""
    programs, member = tmp_path / "bin", tmp_path / "data/member"
    for directory in (programs, member / "wal", member / "snap"):
        directory.mkdir(parents=True)
    for name in (checksum, "sh", "head", "mkdir", "mv", "flock", "true", "readlink", "dirname", "sed", "grep", "sync"):
        (programs / name).symlink_to(shutil.which(name))
    for name in ("wal/0.wal", "wal/1.wal", "snap/db"):
        (member / name).write_text("old")
    monkeypatch.setenv("PATH", str(programs))
    host = MemberHost(name="m1", data_dir=str(member.parent))
    checked = placement.fingerprint(host)
    (member / written).write_text("new")

    with pytest.raises(Problem, match=placement.CHANGED):
        placement.retire(host, "stamp", checked)
    assert member.is_dir() and not placement.is_retired(host)

    placement.retire(host, "stamp", placement.fingerprint(host))
    assert placement.is_retired(host)
    assert (member.with_name("member.stamp") / written).read_text() == "new"
