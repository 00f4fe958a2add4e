"""`peer-cert-allowed-cn` is a list only in the releases that split it."""

import pytest

from balsad.balsadm.hosts.model.peer_names import allowed_names


@pytest.mark.parametrize("version", ["3.5.15", "3.6.0", "3.5", ""])
def test_a_recent_or_unknown_release_takes_a_list(version):
    assert allowed_names("a, b", version) == ["a", "b"]


@pytest.mark.parametrize("version", ["3.4.37", "3.4", "3.5.14"])
def test_an_older_release_takes_the_whole_value_for_one_name(version):
    assert allowed_names("a,b", version) == ["a,b"]
