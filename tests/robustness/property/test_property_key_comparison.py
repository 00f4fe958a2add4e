"""The comparison of keys on seeded histories of the real MVCC store, against a record of what each side has done."""

from random import Random

import pytest

from balsad.balsadm.history.comparing.comparison import compare
from balsad.balsadm.history.comparing.merge import plan_merge
from tests.kit.balsadm.key_histories import History

pytestmark = pytest.mark.long
SEEDS = range(600)
BUMPS = (0, 0, 10**6, 10**9)


def run_load(history, random, steps, *, heartbeats=0.7):
    """Production's load: mostly heartbeats, and creations, updates, deletions, transactions, leases and compactions."""
    for _ in range(steps):
        if random.random() < heartbeats:
            history.write({b"/leases/%d" % random.randrange(3): random.randbytes(8)})
        elif random.random() < 0.1:  # the lease expires
            history.write({key: None for key, kv in history.values().items() if kv.lease})
        else:
            keys = [b"/app/%d" % random.randrange(80) for _ in range(random.choice((1, 1, 1, 4)))]
            changes = {
                key: None if history.store.meta(key) and random.random() < 0.4 else random.randbytes(8) for key in keys
            }
            history.write(changes, lease=random.choice((0, 0, 0, 7)))
        if random.random() < 0.03:
            history.compact()
    return history


def shared_past(random):
    return run_load(History().create("/config/", 2), random, random.randrange(10, 50), heartbeats=0.4)


def test_a_history_without_a_fork_has_no_witness_and_its_past_has_only_deleted_keys():
    for seed in SEEDS:
        random = Random(seed)
        copy = shared_past(random)
        cluster = run_load(copy.fork(random.choice(BUMPS)), random, random.randrange(60))

        result = compare(cluster.keys(), copy.keys())

        assert result.theirs.may_be_earlier_state, seed
        assert not result.theirs.deleted, seed
        assert set(result.theirs.own) <= cluster.touched - cluster.values().keys(), seed


@pytest.mark.parametrize("heartbeats", [0.7, 1.0], ids=["both-write", "cluster-only-beats"])
def test_each_write_after_a_fork_is_reported_and_no_newer_value_is_taken_for_an_old_one(heartbeats):
    own_count = found_count = 0
    for seed in SEEDS:
        random = Random(seed)
        past = shared_past(random)
        copy = run_load(past.fork(), random, random.randrange(5, 50))
        cluster = run_load(past.fork(random.choice(BUMPS)), random, random.randrange(5, 50), heartbeats=heartbeats)

        result = compare(cluster.keys(), copy.keys())

        assert result.common <= past.store.current_revision, seed
        for side, history, other in ((result.ours, cluster, copy), (result.theirs, copy, cluster)):
            written = history.touched & history.values().keys()
            assert written <= {*side.own, *result.conflicts}, seed
            assert (other.touched & other.values().keys()).isdisjoint(side.own), seed
            assert set(side.deleted) <= history.touched, seed
            only_here = {key for key in written - other.touched if key.startswith(b"/app/")}
            assert not (only_here and side.is_contained), seed
            for key in only_here.difference(side.own):  # it counts as a conflict
                assert key in past.values(), seed
                assert past.values()[key].mod_revision > result.common, seed
            own_count += len(only_here)
            found_count += len(only_here.intersection(side.own))
    # The rest had their last shared write after the last identical entry, so no key shows that it was shared.
    assert found_count > 0.988 * own_count


def test_an_entry_that_both_sides_write_alike_after_the_fork_hides_no_key():
    for seed in SEEDS:
        random = Random(seed)
        past, count = shared_past(random), random.randrange(1, 6)
        sides = [past.fork().create(prefix, count).write({b"/leader": b"n1"}) for prefix in ("/ours/", "/theirs/")]
        ours, theirs = (run_load(side, random, random.randrange(10), heartbeats=1) for side in sides)

        result = compare(ours.keys(), theirs.keys())

        assert result.is_forked, seed
        assert sum(key.startswith(b"/theirs/") for key in result.theirs.own) == count, seed


def repeated_deployment(random, key_count):
    """After a restore, clients repeat their writes, but the first and some others with another value."""
    past = History().create("/app/", key_count)
    copy, cluster = past.fork(), past.fork()
    keys = random.sample(sorted(past.values()), 4)
    for number, key in enumerate(keys[: random.randrange(4)]):
        value = random.randbytes(8)
        copy.write({key: value})
        cluster.write({key: value if number and random.random() < 0.7 else random.randbytes(8)})
    for _ in range(random.randrange(1, 6)):
        copy.write({random.choice([*keys, b"/orders/1"]): random.randbytes(8)})
    return copy, cluster


@pytest.mark.parametrize("key_count", [5, 30])
def test_with_its_history_a_copy_gives_exactly_the_keys_that_only_it_has_written(key_count):
    for seed in SEEDS:
        copy, cluster = repeated_deployment(Random(seed), key_count)
        ours, theirs = cluster.keys(), copy.file_keys()

        plan = plan_merge(ours, theirs, compare(ours, theirs))

        assert plan.guards.keys() == copy.touched - cluster.touched, seed
        assert not plan.estimated and not plan.undecided, seed


def test_without_its_history_each_replacement_is_called_an_estimate_and_no_conflict_is_invented():
    for seed in SEEDS:
        copy, cluster = repeated_deployment(Random(seed), 5)
        ours, theirs = cluster.keys(), copy.compact().file_keys()

        plan = plan_merge(ours, theirs, compare(ours, theirs))

        assert plan.estimated == plan.changed, seed
        assert set(plan.conflicts) <= cluster.touched, seed
        assert copy.touched - cluster.touched <= {*plan.guards, *plan.undecided}, seed


def test_a_key_with_more_versions_than_revisions_since_proves_two_histories():
    for count in range(2, 9):
        random, past = Random(count), History().create("/app/", 5)
        cluster = past.fork().create("/new/", count).write({b"/app/0": b"newer"}).write({b"/version": b"2"})
        copy = past.fork()
        for _ in range(count + 1):
            copy.write({b"/app/0": random.randbytes(8)})
        copy.write({b"/version": b"2"}).write({b"/app/0": b"older"})

        result = compare(cluster.keys(), copy.keys())

        assert result.is_forked, count
        assert b"/app/0" in result.conflicts, count
