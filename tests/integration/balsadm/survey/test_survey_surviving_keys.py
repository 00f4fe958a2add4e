"""A copy is compared with a real member that has passed its revision and compacted it.

A history is a string: a lowercase letter puts that key, an uppercase one deletes it, `*` deletes all, and `.` compacts.
"""

from random import Random

import pytest

from balsad.balsadm.survey.data.histories import Match
from balsad.balsadm.survey.data.sampled_writes import compare_with_data_dir, compare_with_member, sample_of
from balsad.balsadm.survey.data.surviving_keys import skips_revision
from balsad.server.offline.db_file import open_view
from balsad.server.offline.restore import RestoreOptions, snapshot_restore
from balsad.server.storage import DataDir
from balsad.testing import Member

FORKS = {
    "a key that was written after the fork": ("abcdefghijk", "abzyyyyyyyyyyyy."),
    "a key that was created after the fork": ("abcdefghijk", "abzzzzzzzzzzzzz."),
    "a key with too many versions": ("azcdefghijk", "azzzzzzzzzzzzzz."),
    "an emptied cluster": ("abcd", "zzzzzz."),
    "a copy that ends with deletions": ("abcBC", "abcyzBC."),
}


def apply(member, history):
    async def write(client):
        compacted = revision = 1
        for step in history:
            if step.islower():
                revision = (await client.kv.put(step, "value")).header.revision
            elif step != ".":
                revision = (await client.kv.delete(step.lower(), from_key=step == "*")).header.revision
            elif compacted < revision:
                await client.kv.compact(compacted := revision, physical=True)

    member.call(write)


def compare(copy_history, kept_history):
    """With the running member, and with its db file."""
    with Member() as copy, Member() as kept:
        apply(copy, copy_history)
        apply(kept, kept_history)
        copy.stop()
        with open_view(DataDir(str(copy.data_dir)).db) as view:
            sample = sample_of(view)
            running = kept.call(lambda client: compare_with_member(sample, client, 30))
            kept.stop()
            return running, compare_with_data_dir(sample, str(kept.data_dir))


@pytest.mark.parametrize("fork", FORKS)
def test_a_compaction_does_not_hide_a_fork(fork):
    assert compare(*FORKS[fork]) == (Match.DIFFERENT, Match.DIFFERENT)


def test_a_running_member_shows_a_fork_that_both_sides_have_compacted():
    assert compare("abcdefg.", "abzyyyyyyy.")[0] is Match.DIFFERENT


def test_a_running_member_shows_a_lost_update_behind_heartbeats():
    assert compare("abcdefghyza" + "yz" * 10, "abcdefghyzz" + "yz" * 20 + ".")[0] is Match.DIFFERENT


@pytest.mark.parametrize("bump", [7, 10**6, 10**9])
@pytest.mark.parametrize(("restored", "is_lost"), [("ab", True), ("abcd", False), ("abcdCD", False)])
def test_a_round_bump_shows_the_revision_of_the_restored_snapshot(restored, is_lost, bump, tmp_path):
    with Member() as source:
        apply(source, restored)
        source.stop()
        options = {"skip_hash_check": True, "bump_revision": bump, "mark_compacted": True}
        snapshot_restore(RestoreOptions(snapshot_path=DataDir(source.data_dir).db, data_dir=f"{tmp_path}/m", **options))
    with Member(data_dir=f"{tmp_path}/m") as kept:
        apply(kept, "zz.")

    with open_view(DataDir(f"{tmp_path}/m").db) as view:
        assert skips_revision(view, 1 + len("abcd")) is (is_lost and bump > 7)


@pytest.mark.parametrize("seed", range(12))
def test_an_earlier_state_of_the_same_history_never_differs(seed):
    random = Random(seed)
    history = "".join(random.choices("aaaabbcdefABC." * 3 + "*", k=60))

    assert Match.DIFFERENT not in compare(history[: random.randrange(60)], f"{history}.")
