"""The rules by which the random operator judges missing writes, and balsadm's statements about them."""

from contextlib import nullcontext

import pytest

from tests.kit.random_operator.ledger import DELETED, NO_LOSS, Claim, Ledger, ObjectChange, Write, undecidable_keys
from tests.kit.random_operator.oracle import encode
from tests.kit.random_operator.statements import Message, claims_in

KEY, LEASE = encode("key"), 7
OLD, NEW = Write(KEY, "old", 0, 2), Write(KEY, "new", LEASE, 3)


@pytest.fixture
def ledger():
    """A restore to the state after OLD is under way."""
    ledger = Ledger()
    ledger.writes.append(OLD)
    ledger.dispense_with_later_writes()
    ledger.writes.append(NEW)
    return ledger


@pytest.mark.parametrize(
    ("rows", "leases", "violation"),
    [
        ({}, {LEASE}, "has lost acknowledged writes"),
        ({KEY: ("old", 0)}, {LEASE}, "no statement announced"),
        ({KEY: ("new", 0)}, {LEASE}, "was not written"),
        ({KEY: ("new", LEASE)}, set(), "has lost the lease"),
    ],
)
def test_a_missing_key_value_or_lease_is_a_violation(ledger, rows, leases, violation):
    with pytest.raises(AssertionError, match=violation):
        ledger.compare("m1", rows, leases)


def test_an_announcement_does_not_excuse_the_loss_of_a_write_that_could_be_kept(ledger):
    ledger.announce([Claim()])
    with pytest.raises(AssertionError, match="has lost acknowledged writes"):
        ledger.compare("m1", {}, set())


def test_an_announcement_does_not_cover_writes_after_its_command(ledger):
    ledger.announce([Claim()])
    ledger.writes.append(Write(KEY, "later", 0, 4))
    with pytest.raises(AssertionError, match="no statement announced"):
        ledger.compare("m1", {KEY: ("old", 0)}, set())


@pytest.mark.parametrize(
    ("claim", "violation"),
    [
        (NO_LOSS, "no write is lost"),
        (Claim(4, 9), "are lost too"),
        (Claim(count_max=0), "are more than"),
        (Claim(2, 3, is_certain=True), "remain"),
    ],
)
def test_a_false_statement_is_a_violation(ledger, claim, violation):
    ledger.announce([Claim()])
    ledger.compare("m1", {KEY: ("old", 0)}, set())
    ledger.check_claims([Claim(3, 3, 1, is_certain=True)], [OLD, NEW])
    with pytest.raises(AssertionError, match=violation):
        ledger.check_claims([claim], [OLD, NEW])


def test_a_deleted_key_that_returns_is_a_lost_write(ledger):
    ledger.writes.append(Write(KEY, *DELETED, 4))
    ledger.compare("m1", {}, set())
    with pytest.raises(AssertionError, match="no statement announced"):
        ledger.compare("m1", {KEY: ("new", LEASE)}, {LEASE})


def test_a_plan_must_name_exactly_the_keys_that_lose_a_write(ledger):
    with pytest.raises(AssertionError, match="have lost nothing"):
        ledger.check_keys({KEY}, [OLD, NEW], NEW.revision)
    ledger.writes.remove(NEW)
    ledger.check_keys({KEY}, [OLD, NEW], NEW.revision)
    with pytest.raises(AssertionError, match="does not name"):
        ledger.check_keys(set(), [OLD, NEW], NEW.revision)


def test_an_unknown_statement_about_lost_writes_is_a_violation():
    with pytest.raises(AssertionError, match="cannot check"):
        claims_in([Message("loss.unheard-of", {}, "")], 1)


@pytest.mark.parametrize(
    ("found", "is_announced", "violation"),
    [
        ({"user new"}, True, "has lost acknowledged writes"),
        ({"user old"}, False, "no statement announced"),
        ({"user old"}, True, ""),
        ({"user old", "user new"}, False, ""),
    ],
)
def test_a_user_may_be_missing_only_if_it_is_dispensable_and_announced(found, is_announced, violation):
    ledger = Ledger()
    ledger.object_changes.append(ObjectChange("user old", exists=True))
    ledger.dispense_with_later_writes()
    ledger.object_changes.append(ObjectChange("user new", exists=True))
    if is_announced:
        ledger.announce_objects()

    with pytest.raises(AssertionError, match=violation) if violation else nullcontext():
        ledger.compare_objects("m1", found)


def test_only_a_write_between_the_last_shared_one_and_a_rebuild_is_undecidable():
    before = [Write("early", "1", 0, 2), Write("shared", "1", 0, 3), Write("late", "1", 0, 4)]

    for revision, expected in ((5, set()), (10**9, {"late"})):
        after = [Write("early", "2", 0, revision), Write("late", "2", 0, revision + 1)]
        assert undecidable_keys(before + after) == expected
