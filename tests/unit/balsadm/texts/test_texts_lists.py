"""A list of names has the punctuation of its language."""

import pytest

from balsad.balsadm.texts.grammar import Grammar


@pytest.mark.parametrize(("language", "expected"), [("en", "n1, n2: a, b"), ("zh", "n1、n2: a, b")])
def test_only_a_list_of_names_gets_the_comma_of_the_language(language, expected):
    assert Grammar(language).format("{members}: {reason}", members="n1, n2", reason="a, b") == expected
