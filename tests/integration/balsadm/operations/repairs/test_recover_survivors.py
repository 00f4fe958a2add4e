"""Selection of the surviving member whose data is used."""

from __future__ import annotations

import gc
import resource
import shutil
import signal
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from balsad.balsadm.base.next_command import NextCommand
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.cluster.member_records import KnownMember, Membership
from balsad.balsadm.history.opening.verifier import compact_source
from balsad.balsadm.hosts.data_transfer import HostWork
from balsad.balsadm.hosts.detection import configured_host
from balsad.balsadm.hosts.transport.interface import HostUnreachable, Refusal
from balsad.balsadm.operations.rebuild.refusals.former_hosts import refuse_newer_elsewhere
from balsad.balsadm.operations.rebuild.sources.survivor_logs import Survivor, apply_whole_log, choose_survivor, survey
from balsad.balsadm.survey.member_files.local_positions import read_copy
from balsad.balsadm.texts.commands import commands_of
from balsad.base.ports import HeldPort
from balsad.client.sync import Client
from balsad.server.mvcc.store import Store
from balsad.testing import Member
from tests.kit.programs.fake_etcd import running


def of(name: str, term: int, index: int, cluster_id: int = 0xA) -> Survivor:
    return Survivor(name=name, cluster_id=cluster_id, term=term, index=index)


BROKEN = Survivor(name="m9", reason="no such file or directory")


@pytest.mark.parametrize(
    ("survivors", "wanted", "cluster_id", "chosen"),
    [
        ([of("m1", 2, 90), of("m2", 3, 80), BROKEN], "", "", "m2"),  # a later term counts more than a longer log
        ([of("m1", 3, 80), of("m2", 3, 81)], "", "", "m2"),
        ([of("m1", 2, 90), of("m2", 3, 80)], "m1", "", "m1"),
        ([of("m1", 2, 9), of("m2", 2, 8), of("m3", 7, 700, 0xB)], "", "", "m1"),  # the others are of one cluster
        ([of("m1", 2, 9), of("m2", 2, 8), of("m3", 7, 700, 0xB)], "", "b", "m3"),  # whose id is known
    ],
)
def test_the_most_advanced_wal_is_selected(
    survivors: list[Survivor], wanted: str, cluster_id: str, chosen: str
) -> None:
    assert choose_survivor(survivors, wanted, cluster_id).name == chosen


def test_an_unreadable_wal_is_never_selected() -> None:
    for wanted in ("", "m9"):
        with pytest.raises(Problem, match="no such file or directory"):
            choose_survivor([BROKEN], wanted)


def test_a_missing_wal_error_names_the_searched_path(tmp_path: Path) -> None:
    host = HostWork(configured_host("m1", [], {"data-dir": str(tmp_path)}), "20261218-153100")

    (survivor,) = survey([host], str(tmp_path / "work"))

    assert survivor.reason == f"no such directory: {tmp_path}/member/wal"


def test_an_empty_wal_dir_counts_as_unreadable(tmp_path: Path) -> None:
    (tmp_path / "member" / "wal").mkdir(parents=True)
    host = HostWork(configured_host("m1", [], {"data-dir": str(tmp_path)}), "20261218-153100")

    (survivor,) = survey([host], str(tmp_path / "work"))

    assert survivor.reason


@pytest.mark.slow
def test_the_values_of_a_log_are_not_kept_in_memory(tmp_path: Path) -> None:
    with Member(data_dir=tmp_path / "data") as member, Client([member.endpoint], timeout=120) as client:
        for _ in range(64):
            client.put("key", bytes(1 << 19))

    tracemalloc.start()
    try:
        position = read_copy("m1", str(tmp_path / "data"))
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert len(position.writes) == 64
    assert peak_bytes < 16 << 20


@pytest.mark.slow
def test_no_index_outlives_the_stage_that_has_built_it(tmp_path: Path) -> None:
    """An index has reference cycles, and takes 100 MB for 400,000 keys."""
    with Member(data_dir=tmp_path / "data") as member:
        member.put("key", "1")
    source, target = str(tmp_path / "source.db"), str(tmp_path / "new.db")

    def count_stores() -> int:
        return sum(type(item) is Store for item in gc.get_objects())

    gc.collect()
    gc.disable()
    try:
        before = count_stores()
        apply_whole_log(str(tmp_path / "data"), str(tmp_path / "work"), source)
        assert count_stores() <= before
        compact_source(source, "m1", target, 0, moves_it=True)
        assert count_stores() <= before
    finally:
        gc.enable()


def test_lack_of_local_disk_space_is_not_reported_as_a_corrupt_wal(tmp_path: Path) -> None:
    """Otherwise the repair would continue with an older WAL."""
    (tmp_path / "member" / "wal").mkdir(parents=True)
    (tmp_path / "member" / "wal" / "0.wal").write_bytes(bytes(1 << 20))
    work = tmp_path / "work"
    host = HostWork(configured_host("m1", [], {"data-dir": str(tmp_path)}), "20261218-153100")

    with limited_files(1 << 16), pytest.raises(OSError, match="File too large"):
        survey([host], str(work))


@contextmanager
def limited_files(size: int) -> Iterator[None]:
    """No file may become larger, as on a full disk."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    ignored = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, ignored)


def test_members_that_bootstrapped_again_under_their_old_names_are_distinguished() -> None:
    """Two lost their data and elected a leader: their term is higher, and their log has next to nothing."""
    old = Survivor(name="m1", cluster_id=0xA, term=2, index=900, commit=900, terms=((0, 0), (1, 1), (4, 2)))
    anew = Survivor(name="m2", cluster_id=0xA, term=5, index=7, commit=7, terms=((0, 0), (1, 1), (4, 5)))

    for survivors in ([old, anew], [replace(anew, index=2000, commit=2000), old]):
        with pytest.raises(Problem) as caught:
            choose_survivor(survivors)
        assert (caught.value.id, caught.value.code) == ("two-histories", 3)
        assert choose_survivor(survivors, "m1") is old

    behind = Survivor(name="m3", cluster_id=0xA, term=2, index=800, commit=700, terms=old.terms)
    ahead = replace(old, term=3, index=950, terms=(*old.terms, (901, 3)))
    assert choose_survivor([old, behind, ahead]) is ahead


@pytest.mark.long
def test_a_newer_wal_at_the_former_location_of_a_member_is_reported(tmp_path: Path) -> None:
    places = {name: tmp_path / name for name in ("old", "new")}
    with Member(data_dir=str(places["old"])) as member:
        member.put("key", "1")
    shutil.copytree(places["old"], places["new"])
    with Member(data_dir=str(places["old"])) as member:
        member.put("key", "2")
    ports = {"old": HeldPort(), "new": HeldPort()}
    urls = {name: f"http://127.0.0.1:{port.number}" for name, port in ports.items()}
    host = configured_host("m1", [urls["new"]], {"data-dir": str(places["new"])})
    (chosen,) = survey([HostWork(host, "20261218-153100")], str(tmp_path / "work"))
    known = [
        Membership(
            cluster_id=f"{chosen.cluster_id:x}", index=index, members=(KnownMember(name="m1", peer_urls=(url,)),)
        )
        for index, url in ((3, urls["old"]), (9, urls["new"]))
    ]

    with running(tmp_path, "m1", urls["old"], places["old"]), pytest.raises(Problem) as caught:
        refuse_newer_elsewhere(Mock(), chosen, [host], known)

    for port in ports.values():
        port.release()
    facts = caught.value.facts
    assert (caught.value.id, facts["path"], facts["other_path"]) == (
        "two-places",
        str(places["old"]),
        str(places["new"]),
    )


def test_a_symlinked_wal_is_copied(tmp_path: Path) -> None:
    """On this machine the link would lead nowhere, or to the log of another member."""
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk" / "0.wal").touch()
    (tmp_path / "member").mkdir()
    (tmp_path / "member" / "wal").symlink_to(tmp_path / "disk")

    HostWork(configured_host("m1", [], {"data-dir": str(tmp_path)}), "20261218-153100").fetch(
        ".", str(tmp_path / "copy")
    )

    shutil.rmtree(tmp_path / "disk")
    assert (tmp_path / "copy" / "wal" / "0.wal").exists()


def test_without_a_readable_log_the_choice_of_a_repair_is_left_to_recover() -> None:
    with pytest.raises(Problem) as caught:
        choose_survivor([BROKEN])

    assert not caught.value.next_commands
    assert list(map(str, commands_of(caught.value))) == ["balsadm recover"]


def test_a_former_host_that_cannot_be_read_is_not_taken_to_be_empty(monkeypatch: pytest.MonkeyPatch) -> None:
    failure, output = (
        HostUnreachable("old", "m1", "no login"),
        Mock(retry_with=NextCommand("recover quorum").with_arguments),
    )
    monkeypatch.setattr(
        "balsad.balsadm.operations.rebuild.refusals.former_hosts.find_any_data", Mock(side_effect=failure)
    )
    chosen = Survivor(name="m1", cluster_id=1)
    known = [
        Membership(cluster_id="1", index=index, members=(KnownMember(name="m1", peer_urls=(url,)),))
        for index, url in ((3, "http://127.0.0.2:2380"), (9, "http://127.0.0.3:2380"))
    ]

    refuse_newer_elsewhere(output, chosen, [], known)
    (finding,) = output.report.call_args.args
    assert (finding.id, finding.is_risk) == ("former-place-unread", True)

    failure.refused(Refusal("ssh old true"))
    with pytest.raises(Problem, match="login-refused") as caught:
        refuse_newer_elsewhere(output, chosen, [], known)
    assert tuple(map(str, caught.value.next_commands)) == ("ssh old true", "balsadm recover quorum --from=m1")
