"""Keys as text."""

from balsad.balsadm.history.comparing.key_groups import describe_keys
from balsad.balsadm.history.state import shown_key


def test_a_key_and_its_prefix_escape_a_byte_in_the_same_way():
    key = b"\xfd\x01/a"

    assert (shown_key(key), describe_keys([key])) == (r"\xfd\x01/a", r"\xfd\x01/ (1)")
