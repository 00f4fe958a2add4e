"""Facts are asked together, and a WAL segment is transferred only once."""

import os
from functools import partial
from pathlib import Path

import pytest

from balsad.balsadm.hosts import last_segment
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rounds import in_one_round, read_again
from balsad.balsadm.hosts.segment_prefixes import keep_prefix
from balsad.balsadm.hosts.transport.attendance import ATTENDANCE
from balsad.balsadm.hosts.transport.interface import HostFailed, LocalTransport
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.reading import HostReadings, reading_hosts
from balsad.balsadm.hosts.transport.script import Command, Script
from tests.kit.hosts.toolboxes import TOOLBOXES, use_toolbox

HOST = MemberHost(name="m1", data_dir="/data")
MACHINE = machine_of(HOST)
SEGMENT = f"{0:016x}-{0:016x}.wal"


def cat(path, **more):
    return partial(MACHINE.read, Script('show() { cat "$1"; }').call("show", path), **more)


@pytest.fixture
def calls(monkeypatch):
    """The scripts that have been sent."""
    sent, call = [], LocalTransport.call
    monkeypatch.setattr(LocalTransport, "call", lambda self, request: sent.append(request) or call(self, request))
    return sent


def test_a_fact_that_fails_in_a_round_affects_no_other(tmp_path, calls):
    text = 'it\'s "$HOME" `id` \\n\n%s'
    (tmp_path / "a b").write_text(text)
    (tmp_path / "binary").write_bytes(data := b"\n\0\xff \n")
    binary = partial(MACHINE.read_bytes, Script().call("cat", tmp_path / "binary"))
    readers = [cat(tmp_path / "missing"), partial(MACHINE.read, Command.of("cd /; exit 0")), cat(tmp_path / "a b")]

    with in_one_round([HOST], lambda _: [*readers, binary]):
        (tmp_path / "a b").unlink()
        assert [read() for read in (*readers[1:], binary)] == ["", text, data]
        with pytest.raises(HostFailed) as caught:
            readers[0]()

    assert "missing" in caught.value.facts["reason"]
    assert len(calls) == 1


def test_facts_that_depend_on_answers_take_one_call_for_each_level(tmp_path, calls):
    for name in "ab":
        (tmp_path / name).write_text(str(tmp_path / f"{name}-target"))
        (tmp_path / f"{name}-target").write_text(name)
    readers = [lambda name=name: cat(cat(tmp_path / name)())() for name in "ab"]

    with in_one_round([HOST], lambda _: readers):
        assert [read() for read in readers] == ["a", "b"]

    assert len(calls) == 2


def test_a_round_runs_no_command_that_may_change_the_host(tmp_path):
    with in_one_round([HOST], lambda _: [partial(MACHINE.run, Script().call("touch", tmp_path / "made"))]):
        assert not (tmp_path / "made").exists()


def write_all(directory, text):
    for name in "abc":
        (directory / name).write_text(text)


def test_a_live_answer_is_used_once_and_only_in_its_round(tmp_path):
    stable, live, unused = cat(tmp_path / "a"), *(cat(tmp_path / name, is_live=True) for name in "bc")

    write_all(tmp_path, "old")
    with reading_hosts():
        with in_one_round([HOST], lambda _: [stable, live, unused]):
            write_all(tmp_path, "new")
            assert [live(), live()] == ["old", "new"]
        assert [stable(), unused()] == ["old", "new"]
    assert stable() == "new"


def test_the_second_plan_gets_fresh_answers_in_one_call(tmp_path, calls):
    readers, first = [cat(tmp_path / name) for name in "abc"], HostReadings()
    write_all(tmp_path, "old")
    with reading_hosts(first):
        assert [read() for read in readers] == ["old"] * 3
    write_all(tmp_path, "new")
    calls.clear()

    with reading_hosts(read_again(first)):
        assert [read() for read in readers] == ["new"] * 3

    assert len(calls) == 1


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
