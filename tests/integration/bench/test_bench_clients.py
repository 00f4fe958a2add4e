"""The client benchmark's calls, with both of balsad's clients."""

from __future__ import annotations

import pytest

from balsad.testing import Member
from bench.clients import ServerUrls, measure

pytestmark = pytest.mark.slow


@pytest.mark.long
@pytest.mark.parametrize("client", ["balsad", "balsad+uvloop", "balsad.sync"])
def test_a_clients_calls_are_made_and_counted(client: str) -> None:
    with Member() as member:
        assert measure(client, "one", ServerUrls(member.url, ""), 100) > 0
        assert measure(client, "many", ServerUrls(member.url, ""), 200) > 0
        assert member.get("bench/49") == b"v" * 100
