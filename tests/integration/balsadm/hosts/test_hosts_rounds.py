"""Facts are asked together, and a WAL segment is transferred only once."""

import os
from pathlib import Path

import pytest

from balsad.balsadm.hosts import last_segment
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.segment_prefixes import keep_prefix
from balsad.balsadm.hosts.survey_cache import in_one_round, read_fact, surveying_once
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.fact import Fact
from balsad.balsadm.hosts.transport.interface import HostFailed
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import Script
from tests.kit.hosts.toolboxes import TOOLBOXES, use_toolbox

HOST = MemberHost(name="m1")
MACHINE = machine_of(HOST)
SEGMENT = f"{0:016x}-{0:016x}.wal"


def cat(path, **more):
    return Fact(Script('show() { cat "$1"; }').call("show", path), str, **more)


def test_a_fact_that_fails_in_a_round_affects_no_other(tmp_path):
    text = 'it\'s "$HOME" `id` \\n\n%s'
    (tmp_path / "a b").write_text(text)
    facts = [cat(tmp_path / "missing"), Fact("cd /; exit 0", str), cat(tmp_path / "a b")]

    with in_one_round([HOST], lambda _: facts):
        (tmp_path / "a b").unlink()
        assert [read_fact(MACHINE, fact) for fact in facts[1:]] == ["", text]
        with pytest.raises(HostFailed) as caught:
            read_fact(MACHINE, facts[0])

    assert "missing" in caught.value.facts["reason"]


def test_a_volatile_answer_is_used_once_and_only_in_its_round(tmp_path):
    stable, volatile, unused = cat(tmp_path / "a"), *(cat(tmp_path / name, is_volatile=True) for name in "bc")

    def write(text):
        for name in "abc":
            (tmp_path / name).write_text(text)

    write("old")
    with surveying_once():
        with in_one_round([HOST], lambda _: [stable, volatile, unused]):
            write("new")
            assert [read_fact(MACHINE, volatile) for _ in range(2)] == ["old", "new"]
        assert [read_fact(MACHINE, fact) for fact in (stable, unused)] == ["old", "new"]
    assert read_fact(MACHINE, stable) == "new"


@pytest.mark.parametrize("toolbox", ["", *TOOLBOXES])
@pytest.mark.parametrize("change", ["none", "appended", "replaced", "shortened"])
def test_a_segment_whose_beginning_is_known_arrives_as_it_is_now(change, toolbox, tmp_path, monkeypatch):
    if toolbox:
        use_toolbox(toolbox, tmp_path / "bin", monkeypatch)
    old = os.urandom(300_001)
    new = {"none": old, "appended": old + os.urandom(700_000), "replaced": b"x" + old, "shortened": old[:9000]}[change]
    known, wal_dir = tmp_path / "known", tmp_path / "wal"
    known.write_bytes(old.ljust(1 << 19, b"\0"))
    wal_dir.mkdir()
    (wal_dir / SEGMENT).write_bytes(new.ljust(4_000_000, b"\0"))
    keep_prefix(MACHINE.ssh, str(wal_dir), SEGMENT, str(known), 1 << 19)

    try:
        with last_segment.fetching_last_segment(MACHINE, str(wal_dir), str(tmp_path / "copy")):
            pass
    finally:
        ATTENDANCE.close()

    assert Path(tmp_path, "copy", SEGMENT).read_bytes() == (wal_dir / SEGMENT).read_bytes()
