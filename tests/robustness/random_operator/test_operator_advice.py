"""Which of the printed commands the random operator runs."""

import pytest

from tests.kit.random_operator.advice import Facts, asks_for_confirmation, read
from tests.kit.random_operator.command import Result

TEXT = (
    "If m2 and m3 are lost for good, run `balsadm recover quorum --gone m2 --gone m3`. "
    "If m3 has a new address, run `balsadm member move m3 --to ADDRESS`. Otherwise: balsadm recover member m3 --yes"
)


@pytest.mark.parametrize(
    ("facts", "first"),
    [
        (Facts(gone={"m2", "m3"}), "balsadm recover quorum --gone m2 --gone m3"),
        (Facts(gone={"m2"}, moved={"m3": "10.0.0.43"}), "balsadm member move m3 --to 10.0.0.43"),
        (Facts(gone={"m3"}), "balsadm recover member m3"),
    ],
)
def test_the_first_command_whose_condition_is_true_comes_first(facts, first):
    assert read(Result(1, "", printed=[TEXT]), facts)[0] == first


def test_a_sentence_is_not_a_command():
    assert read(Result(1, "", printed=["balsadm cannot reach m2"]), Facts()) == []


def test_only_a_command_with_a_plan_is_confirmed():
    assert asks_for_confirmation(["recover", "member", "m1"])
    assert not asks_for_confirmation(["recover", "member", "m1", "--dry-run"])
    assert not asks_for_confirmation(["doctor"])
