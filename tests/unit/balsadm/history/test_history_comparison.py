"""Examples of the comparison of keys. The rules on random histories are a property test."""

import random
from contextlib import closing
from dataclasses import replace

import pytest

from balsad.balsadm.history.comparing.comparison import Changes, compare, kubernetes_roots
from balsad.balsadm.history.comparing.key_groups import describe_keys
from balsad.balsadm.history.comparing.key_sets import read_file_keys
from balsad.server.env.real import RealDisk
from balsad.server.mvcc.protocols import NoLeases
from balsad.server.mvcc.store import Store
from balsad.server.storage import schema
from balsad.server.storage.backend import Backend
from tests.kit.balsadm.key_histories import History
from tests.kit.balsadm.snapshot_files import make_db, put


def test_each_key_is_an_own_key_a_conflict_or_a_deletion():
    past = History().create("k", 6)
    ours = past.fork().write({b"k0": b"ours", b"k1": None, b"k2": None, b"same": b"1"})
    theirs = past.fork().write({b"k0": b"theirs", b"k1": b"theirs", b"k3": b"theirs"}).write({b"same": b"1"})

    result = compare(ours.keys(), theirs.create("leased", 1, lease=7).keys())

    assert (result.is_forked, result.common, result.conflicts) == (True, 7, [b"k0", b"k1"])
    assert (result.ours.own, result.ours.deleted) == ([], [b"k2"])
    assert (result.theirs.own, result.theirs.leased) == ([b"k3", b"leased0"], [b"leased0"])


def test_a_reinstallation_has_no_common_history():
    assert compare(History().create("k", 3, b"new").keys(), History().create("k", 9, b"old").keys()).common is None


def test_a_side_that_has_applied_its_log_twice_still_has_a_common_history():
    copy = History().create("k", 9)
    cluster = copy.fork().create("k", 9).write({b"k0": None, b"new": b"1"})

    result = compare(cluster.keys(), copy.keys())

    assert (result.common, result.theirs.own) == (10, [])
    assert (result.ours.own, result.ours.deleted) == ([b"new"], [b"k0"])


def test_one_key_that_was_created_alike_after_an_empty_start_shows_no_common_history():
    emptied = History().create("k", 1).create("k", 1)

    assert compare(emptied.keys(), History().create("k", 9).keys()).common is None


def test_keys_that_a_member_with_the_same_log_lacks_are_not_taken_for_deletions():
    whole = History().create("k", 3).beat(5).keys()
    damaged = replace(whole, entries={key: entry for key, entry in whole.entries.items() if key != b"k1"})

    assert compare(damaged, whole).theirs.own == [b"k1"]


def test_users_are_compared_only_if_both_sides_are_known():
    unknown = History().keys()
    one, two = replace(unknown, users=frozenset({"root"})), replace(unknown, users=frozenset({"root", "app"}))

    assert (compare(one, two).theirs.users, compare(unknown, two).theirs.users) == ({"app"}, None)


@pytest.mark.parametrize("seed", range(20))
def test_differences_that_the_reader_has_found_give_the_same_comparison(seed):
    chance = random.Random(seed)
    names = [b"/a/namespaces/kube-system", b"/b/namespaces/kube-system", *(b"k%d" % number for number in range(6))]

    def continued(history, count):
        for _ in range(count):
            history.write({chance.choice(names): chance.choice([b"1", b"2", None])}, lease=chance.choice([0, 0, 7]))
        return history.compact() if chance.random() < 0.3 else history

    past = continued(History(), 8)
    ours = continued(past.fork(), chance.choice([0, 5])).file_keys()
    theirs = continued(past.fork() if seed % 4 else History(), 6).keys()
    absent = list(ours.entries.keys() - theirs.entries.keys())
    changes = Changes.applied(ours.entries, absent, dict(theirs.entries.items() - ours.entries.items()))

    result = compare(ours, replace(theirs, entries=changes.result, changes=changes))

    assert result == compare(ours, theirs)
    assert result.theirs.kubernetes_roots == kubernetes_roots(theirs.entries)


def test_a_compaction_does_not_change_the_keys_of_a_file(tmp_path):
    make_db(tmp_path / "whole")
    make_db(tmp_path / "compacted", compacted=32)

    keys = read_file_keys(str(tmp_path / "whole"))

    assert (keys.revision, len(keys.entries), keys.entry(b"key0")[:3]) == (32, 9, (2, 22, 3))
    assert read_file_keys(str(tmp_path / "compacted")) == keys


@pytest.mark.parametrize("last_key", [b"short", b"long" * 40, None], ids=["short", "long", "deletion"])
def test_the_keys_that_are_not_selected_from_a_file_are_counted(tmp_path, last_key):
    path, namespace = str(tmp_path / "db"), b"/registry/namespaces/kube-system"
    with closing(Backend.open(RealDisk(), path)) as backend:
        schema.create_all_buckets(backend)
        store = Store(backend, leases=NoLeases())
        store.restore()
        for key in (namespace, *(b"key%d" % number for number in range(500)), last_key or b"deleted"):
            put(store, key, b"value")
        if last_key is None:
            deletion = store.write()
            deletion.delete_range(b"deleted", b"")
            deletion.end()
        compaction = store.compact(store.current_revision)
        while not compaction.step():
            pass
    whole, only = read_file_keys(path), {b"key7", b"key499", b"absent", last_key or b"deleted"}

    selected = read_file_keys(path, only)

    assert selected.entries == {key: entry for key, entry in whole.entries.items() if key in {*only, namespace}}
    assert selected.key_count == whole.key_count
    omitted = whole.entries.keys() - selected.entries.keys()
    assert set(selected.omitted.mod_revisions) == {whole.entry(key).mod_revision for key in omitted}


def test_keys_are_described_by_prefix_or_kind_and_stay_text():
    keys = [b"/registry/pods/a/1", b"/registry/pods/b/2", b"\x1b[2J\xff\n/x", b"user:1", b"plain"]

    assert describe_keys(keys) == r"/registry/pods/ (2), \x1b[2J\xff\n/ (1), user: (1), ... (1)"


def test_a_prefix_that_most_keys_share_is_divided_unless_it_has_a_directory_for_each_object():
    keys = [b"/app/orders/%d/total" % number for number in range(30)] + [b"/app/users/a", b"/app/version"]

    assert describe_keys(keys) == "/app/orders/ (30), /app/users/ (1), /app/ (1)"


def test_the_stored_marker_of_a_merge_ends_the_shared_history_unless_the_copy_has_it_too():
    keys = replace(History().create("k", 9).keys(), leases=frozenset())
    marked = replace(keys, leases=frozenset({0x62616D0000000004, 0x62616DFFFFFFFFFF, 2}))

    assert (compare(marked, keys).common, compare(marked, marked).common) == (4, 10)
