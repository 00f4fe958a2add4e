"""Which copies are compared, what a comparison means, and which copies are settled. All on plain values."""

from contextlib import closing
from dataclasses import replace

import pytest

from balsad.balsadm.cluster.member_records import KnownMember
from balsad.balsadm.history.comparing.comparison import compare, with_v2
from balsad.balsadm.history.opening.v2_keys import V2State
from balsad.balsadm.hosts.data_origin import DataOrigin, SettledRecord, parse_origin, parse_record
from balsad.balsadm.hosts.stored_copies import HostListing, StoredFile
from balsad.balsadm.survey.copies.choices import EXPORTED, LocalChoice, read_choice
from balsad.balsadm.survey.copies.given_up import read_choices
from balsad.balsadm.survey.copies.host_files import is_from_repair, worth_reading
from balsad.balsadm.survey.copies.log_evidence import count_discarded, unapplied_writes
from balsad.balsadm.survey.copies.packed import worth_opening
from balsad.balsadm.survey.copies.relations import relate
from balsad.balsadm.survey.copies.screen import Screening, has_sign_of_break, may_hide_break
from balsad.balsadm.survey.judgement import Judgement, judge
from balsad.balsadm.survey.member_files.data_position import DataPosition
from balsad.balsadm.survey.member_files.histories import Match, Sampled
from balsad.balsadm.survey.member_files.local_positions import read_log_end
from balsad.balsadm.survey.readings.copies import Choices, CopyKind, CurrentData, DataCopy, Relation
from balsad.balsadm.survey.table.copy_order import is_declined, is_outdated, ranked
from balsad.server.env.real import real_env
from balsad.server.proto.raft_internal_pb2 import InternalRaftRequest
from balsad.server.raft.messages import Entry, EntryType, HardState
from balsad.server.storage.wal.options import INLINE, WalOptions
from balsad.server.storage.wal.writer import Wal
from tests.kit.balsadm.key_histories import History

DAY = 86400
NOW = 1000 * DAY


def position(revision, index, voters="123"):
    members = tuple(KnownMember(name=id, id=id) for id in voters)
    return DataPosition(name="", revision=revision, db_revision=revision, index=index, db_index=index, members=members)


def origin(days_old, **fields):
    return DataOrigin(created_at=NOW - days_old * DAY, started_at=NOW - days_old * DAY, **fields)


def cluster(days_old, **fields):
    return CurrentData(position=position(500, 600), now=NOW, origin=origin(days_old, **fields))


def file(days_old, kind=CopyKind.SNAPSHOT):
    return DataCopy(kind=kind, name="copy", revision=50, written_at=NOW - days_old * DAY, mark="mark")


YOUNG, RESTORED, ESTABLISHED = cluster(1), cluster(1, is_restored=True), cluster(200)
PAST = Screening(position=position(50, 60))
FORMER = file(2, CopyKind.UNLISTED)
BREAK, DOUBT = "break", "doubt"
SCREENS = {
    "own snapshot of months ago": (file(90), PAST, ESTABLISHED, None),
    "directory from before an upgrade": (file(9, CopyKind.DIRECTORY), PAST, ESTABLISHED, None),
    "recent directory": (file(2, CopyKind.DIRECTORY), PAST, ESTABLISHED, DOUBT),
    "safety copy": (file(2, CopyKind.DIRECTORY), PAST, replace(ESTABLISHED, last_started_at=NOW - 3 * DAY), None),
    "that, and a restart": (file(2, CopyKind.DIRECTORY), PAST, replace(ESTABLISHED, last_started_at=NOW - DAY), DOUBT),
    "recent directory without a log": (
        replace(file(2, CopyKind.DIRECTORY), is_damaged=True, has_db_only=True),
        PAST,
        ESTABLISHED,
        DOUBT,
    ),
    "a member was replaced since": (file(2), Screening(position=position(50, 60, "124")), ESTABLISHED, None),
    "removed member with nothing new": (FORMER, replace(PAST, is_last_write_kept=True), ESTABLISHED, None),
    "no host was read": (file(2), PAST, replace(YOUNG, origin=None), None),
    "higher revision": (file(0), Screening(position=position(501, 590)), YOUNG, BREAK),
    "higher index": (file(0), Screening(position=position(50, 601)), YOUNG, BREAK),
    "higher term": (
        file(0),
        Screening(position=replace(PAST.position, commit=60, terms=((1, 9),))),
        YOUNG,
        BREAK,
    ),
    "v2 keys": (FORMER, replace(PAST, is_last_write_kept=True, has_unconfirmed_v2=True), ESTABLISHED, DOUBT),
    "other write": (file(0), replace(PAST, sampled=Sampled(Match.DIFFERENT)), YOUNG, BREAK),
    "restore, whatever the times": (file(0), Screening(position=position(300, 450)), ESTABLISHED, BREAK),
    "forced new cluster": (file(2), PAST, replace(ESTABLISHED, position=position(500, 600, "145")), BREAK),
    "member that has seen its removal": (
        FORMER,
        Screening(position=replace(position(50, 60), member_id=4, removed=frozenset("4"))),
        ESTABLISHED,
        DOUBT,
    ),
    "former member": (FORMER, PAST, ESTABLISHED, DOUBT),
    "copied here since": (file(0), replace(PAST, sampled=Sampled(lacks_every_key=True)), YOUNG, BREAK),
    "failed lookup": (file(2), replace(PAST, has_failed_lookup=True), ESTABLISHED, DOUBT),
    "failed lookup of an old file": (file(90), replace(PAST, has_failed_lookup=True), ESTABLISHED, None),
    "newer data": (file(2), PAST, YOUNG, BREAK),
}


@pytest.mark.parametrize("name", SCREENS)
def test_a_copy_is_compared_only_after_a_sign_of_a_break(name):
    copy, screening, current, sign = SCREENS[name]

    assert has_sign_of_break(copy, screening, current) is (sign == BREAK)
    assert sign == BREAK or may_hide_break(copy, screening, current) is (sign == DOUBT)


@pytest.mark.parametrize(
    ("created_days", "started_days", "opened"),
    [(200, 200, []), (200, 30, []), (200, 1, [2]), (1, 1, [2, 3, 90, 300])],
    ids=["established", "restarted-long-ago", "moved-back", "new-data"],
)
def test_only_archives_from_before_a_recent_start_are_transferred(created_days, started_days, opened):
    files = {StoredFile(f"/{days}.gz", NOW - days * DAY, 10 << 20): days for days in (300, 90, 3, 2, 0)}
    current = replace(YOUNG, origin=replace(origin(created_days), started_at=NOW - started_days * DAY))

    assert [files[file] for file in worth_opening(list(files), current, 30 << 20)] == opened


def shared():
    return History().beat(1).create("/app/", 5).beat(3)


def related(copy, theirs, ours, current=RESTORED, screening=PAST, own_origin=None):
    copy = replace(copy, revision=theirs.keys().revision)
    return relate(copy, compare(ours.keys(), theirs.keys()), screening, current, own_origin)


FORKS = {
    "an earlier state": (shared(), shared().beat(9).create("/new/", 2), Relation.CONTAINED),
    "a later state": (shared().create("/lost/", 2).beat(9), shared(), Relation.AHEAD),
    "keys behind heartbeats": (
        shared().create("/lost/", 2).beat(9),
        shared().create("/new/", 1).beat(50),
        Relation.DIVERGED,
    ),
    "keys behind a bump": (shared().create("/lost/", 2), shared().fork(10**9).beat(5), Relation.CONTAINED),
    "expired keys": (shared().create("/events/", 2, lease=7), shared().fork(10**9).beat(5), Relation.CONTAINED),
    "a deletion that was undone": (shared().write({b"/app/0": None}), shared(), Relation.CONTAINED),
    "that, and a lost key": (shared().write({b"/app/0": None, b"/lost": b"1"}), shared(), Relation.DIVERGED),
    "an update of the last key": (shared().write({b"/app/4": b"new"}), shared().beat(9), Relation.DIVERGED),
}


@pytest.mark.parametrize("name", FORKS)
def test_a_file_is_related_by_its_keys(name):
    theirs, ours, relation = FORKS[name]

    assert related(file(2), theirs, ours).relation is relation


@pytest.mark.parametrize("name", [name for name, row in SCREENS.items() if not row[1].has_other_write])
def test_the_reason_for_a_comparison_has_no_effect_on_its_judgement(name):
    (copy, screening, current, _), theirs = SCREENS[name], shared().create("/jobs/", 1)
    finished = related(copy, theirs, theirs.fork().write({b"/jobs/0": None}), current, screening)
    forked = related(copy, theirs, shared().create("/new/", 9), current, screening)

    assert (finished.is_possible_loss, finished.needs_decision, finished.own_keys) == (True, False, [b"/jobs/0"])
    assert (forked.judgement, forked.needs_decision) == (Judgement.PROVEN, True)


def test_a_log_proves_a_loss_that_the_keys_leave_open():
    comparison = compare(shared().fork(10**9).beat(5).keys(), shared().create("/jobs/", 1).keys())

    assert judge(comparison) is Judgement.POSSIBLE
    assert judge(comparison, has_other_write=True) is Judgement.PROVEN
    assert judge(None) is Judgement.UNKNOWN


def test_keys_with_a_lease_neither_raise_an_alarm_nor_rank_a_copy():
    ours, events = shared().create("/ours/", 2), shared().create("/events/", 40, lease=7)
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", relation=Relation.CURRENT)

    assert related(file(2), events, ours).judgement is Judgement.NOTHING
    assert ranked([related(file(2), events.create("/lost/", 1), ours), current])[0] is current


def test_v2_keys_are_missed_after_a_restore_but_not_after_their_deletion_for_an_upgrade():
    comparison = with_v2(compare(shared().keys(), shared().keys()), V2State().key_set(), shared().keys())
    directory = file(2, CopyKind.DIRECTORY)

    assert relate(directory, comparison, replace(PAST, has_other_log=True), RESTORED).relation is Relation.AHEAD
    assert relate(directory, comparison, PAST, ESTABLISHED).relation is Relation.CONTAINED


@pytest.mark.parametrize(
    ("copy", "current", "own_origin", "relation"),
    [
        (file(2), YOUNG, None, Relation.PREDECESSOR),
        (file(0), YOUNG, None, Relation.PREDECESSOR),
        (file(0, CopyKind.DIRECTORY), YOUNG, None, Relation.DIVERGED),
        (file(0, CopyKind.DIRECTORY), ESTABLISHED, None, Relation.FOREIGN),
        (file(2), replace(YOUNG, origin=None), None, Relation.PREDECESSOR),
        (file(2), CurrentData(position=DataPosition(name="unread"), now=NOW), None, Relation.DIVERGED),
        (file(200), RESTORED, None, Relation.DIVERGED),
        (file(0, CopyKind.MEMBER), YOUNG, origin(200), Relation.PREDECESSOR),
        (file(0, CopyKind.MEMBER), ESTABLISHED, origin(1), Relation.SUCCESSOR),
    ],
)
def test_without_a_common_history_the_side_that_has_started_empty_is_the_later(copy, current, own_origin, relation):
    theirs, ours = History().create("/old/", 3), History().create("/new/", 9)

    assert related(copy, theirs, ours, current, own_origin=own_origin).relation is relation


def test_kubernetes_that_has_started_empty_shares_no_history_by_its_first_identical_write():
    def install(uid):
        ports = History().write({b"/registry/ranges/servicenodeports": b"30000-32767"})
        return ports.write({b"/registry/namespaces/kube-system": uid})

    saved = install(b"first").create("/registry/secrets/shop/", 3)
    emptied, restored = (install(uid).create("/registry/minions/", 9) for uid in (b"second", b"first"))

    assert related(file(0), saved, emptied, YOUNG).relation is Relation.PREDECESSOR
    assert related(file(0), saved, restored, YOUNG).relation is Relation.DIVERGED


def test_keys_outrank_heartbeats_and_bumps_unless_they_are_settled_or_untrusted():
    ours = shared().create("/ours/", 2)
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", revision=ours.keys().revision, relation=Relation.CURRENT)
    busy = related(FORMER, shared().fork(10**9).create("/busy/", 1).beat(100), ours)
    rich = related(FORMER, shared().create("/rich/", 3), ours)
    order = [rich, current, busy, replace(rich, is_trusted=False), replace(rich, is_settled=True)]

    assert ranked(reversed(order)) == order


def test_a_larger_leftover_ranks_below_recent_data_but_above_an_emptied_cluster():
    ours = History().create("/new/", 2)
    current = DataCopy(kind=CopyKind.MEMBER, name="m1", relation=Relation.CURRENT)
    recent = replace(related(FORMER, History().create("/app/", 5), ours), relation=Relation.PREDECESSOR)
    old = replace(related(FORMER, History().create("/retired/", 9), ours), is_leftover=True)
    order = [recent, replace(old, relation=Relation.PREDECESSOR), current, replace(old, relation=Relation.DIVERGED)]

    assert ranked(reversed(order)) == order


def test_a_leftover_is_settled_only_if_it_and_the_clusters_data_are_known_to_be_old():
    assert is_outdated(file(201), ESTABLISHED)
    assert not is_outdated(file(201), YOUNG)
    assert not is_outdated(file(2), ESTABLISHED)
    assert not is_outdated(file(201), replace(ESTABLISHED, origin=None))
    assert not is_outdated(replace(file(201), written_at=None), ESTABLISHED)


@pytest.mark.parametrize(
    ("covering", "other"),
    [
        (Choices(marks=frozenset({"mark"})), Choices(marks=frozenset({"other"}))),
        (Choices(rebuilt_at=51), Choices(rebuilt_at=50)),
        (Choices(until={CopyKind.SNAPSHOT: NOW}), Choices(until={CopyKind.SNAPSHOT: NOW - 3 * DAY})),
    ],
)
def test_a_choice_covers_only_the_copies_that_it_was_made_against(covering, other):
    assert is_declined(file(2), replace(YOUNG, choices=covering))
    assert not is_declined(file(2), replace(YOUNG, choices=other))


@pytest.mark.parametrize(("born", "created_at"), [("100", 100), ("0", 200), ("?", 200), ("W", 200)])
def test_without_a_birth_time_the_oldest_file_bounds_the_age(born, created_at):
    output = f"born {born}\nmodified 900\nmodified 200\nchanged 500"

    assert parse_origin(output) == DataOrigin(created_at=created_at, started_at=500)


def test_an_entry_above_the_commit_index_counts_only_if_a_quorum_has_it():
    members = tuple(KnownMember(name=id, id=id) for id in "123")
    log = DataPosition(name="1", member_id=1, members=members, commit=5, writes=(5, 6, 7), checksums={5: 1, 6: 2, 7: 3})

    assert unapplied_writes(log, [log]) == [5]
    assert unapplied_writes(log, [log, replace(log, member_id=2, checksums={5: 1, 6: 2})]) == [5, 6]


@pytest.mark.parametrize(("replacement", "lost"), [(EntryType.CONF_CHANGE, [1, 2]), (EntryType.NORMAL, [])])
def test_writes_that_a_forced_start_cuts_off_count_unlike_those_of_a_deposed_leader(replacement, lost, tmp_path):
    disk, path, put = real_env().disk, str(tmp_path / "wal"), InternalRaftRequest(put={"key": b"k"}).SerializeToString()
    with closing(Wal.create(disk, path, b"", WalOptions(sync=INLINE, segment_bytes=65536))) as wal:
        wal.save(HardState(2, 0, 0), [Entry(EntryType.NORMAL, 2, index, put) for index in (1, 2)])
        before = read_log_end(disk, "m2", path)
        wal.save(HardState(3, 0, 1), [Entry(replacement, 3, 1, b"")])
    after = read_log_end(disk, "m1", path)

    assert unapplied_writes(before, [before, after]) == lost
    assert (count_discarded(after, [after]), count_discarded(after, [before, after])) == (len(lost), 0)


def test_the_last_snapshot_before_a_loss_is_read_however_many_follow_it():
    files = tuple(StoredFile(f"/backup/{time}.db", time, 20512) for time in range(9000, 0, -1))
    emptied = DataOrigin(created_at=40, started_at=40)

    assert [file.written_at for file in worth_reading(HostListing(snapshots=files), emptied)] == [9000, 8999, 40, 39]


def test_only_balsadms_own_stamp_marks_a_directory_as_confirmed():
    assert is_from_repair(StoredFile("/data/member.20261218-151200_042a1b2c", 0, 0))
    assert not is_from_repair(StoredFile("/data/member.20261218-151200", 0, 0))


def test_the_stored_record_of_a_host_is_read_unless_it_is_damaged_or_newer():
    stored = '{"format": 1, "revision": 1000000090, "rebuilt_at": 1000000041, "marks": ["57-61-0a1b2c3d"]}'

    assert parse_record(stored) == SettledRecord(revision=1000000090, rebuilt_at=1000000041, marks=("57-61-0a1b2c3d",))
    assert [parse_record(text) for text in (stored[:30], stored.replace("1", "2", 1), "[]")] == [None] * 3


def test_stored_choices_of_this_machine_hold_until_the_cluster_is_behind_them(tmp_path, monkeypatch):
    monkeypatch.setenv("BALSAD_STATE_DIR", str(tmp_path))
    (tmp_path / "choices").mkdir()
    (tmp_path / "choices/c1.json").write_text('{"format": 1, "at": 2500.5, "revision": 41, "until": 1000.0}')
    (tmp_path / "choices/c2.json").write_text('{"format": 1, "at": 2.5, "revision": 41, "until": 1.0, "marks": ["m"]}')
    (tmp_path / "choices/exported.json").write_text('{"format": 1, "at": 2500.5, "revision": 1000000041}')

    assert read_choice("c1", 50) == LocalChoice(at=2500.5, revision=41, until=1000)
    assert read_choice("c1", 40) is None
    assert read_choice("c2", 50).marks == ("m",)
    assert read_choice(EXPORTED, 1000000050) == LocalChoice(at=2500.5, revision=1000000041)


def test_the_record_of_a_rebuild_does_not_settle_recent_files_by_their_revision_alone():
    record = parse_record('{"format": 1, "revision": 1000000041, "rebuilt_at": 1000000041, "source_revision": 41}')
    current = replace(YOUNG, choices=Choices(rebuilt_at=record.rebuilt_at, source_revision=record.source_revision))
    copies = (file(2), file(2, CopyKind.DIRECTORY), file(9, CopyKind.DIRECTORY), FORMER)

    assert [is_declined(copy, current) for copy in copies] == [False, False, True, True]


def test_a_rebuild_that_has_no_quorum_does_not_settle_the_members_that_run_on_their_old_data():
    running = DataCopy(kind=CopyKind.MEMBER, name="m2", revision=500, is_running=True)
    serving = replace(YOUNG, choices=Choices(rebuilt_at=1000000041))

    assert is_declined(running, serving)
    assert not is_declined(running, replace(serving, needs_new_cluster=True))


def test_the_record_of_a_rebuild_keeps_the_choices_that_were_made_before_it():
    record = parse_record(
        '{"format": 1, "revision": 141, "rebuilt_at": 141, "source_revision": 41, "earlier_marks": ["mark"]}'
    )
    member, rebuilt = DataCopy(kind=CopyKind.MEMBER, name="m1", revision=500), origin(1, record=record)

    assert is_declined(file(2), replace(YOUNG, choices=read_choices(member, [rebuilt], rebuilt)))
