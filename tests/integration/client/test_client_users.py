"""A client with credentials authenticates automatically, even outside `async with`."""

from __future__ import annotations

import asyncio

import pytest

from balsad.client import Client, sync
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow


def test_the_first_call_authenticates() -> None:
    async def connected(endpoint: str) -> bytes:
        client = Client([endpoint], user="root", password="secret", timeout=TIMEOUT_S)
        try:
            await client.kv.put("k", "v")
            return (await client.kv.get("k")).kvs[0].value
        finally:
            await client.close()

    with Member() as member:
        with sync.Client([member.endpoint], timeout=TIMEOUT_S) as client:
            client.auth.user_add("root", "secret")
            client.auth.role_add("root")
            client.auth.user_grant_role("root", "root")
            client.auth.enable()

        assert asyncio.run(connected(member.endpoint)) == b"v"
        client = sync.Client([member.endpoint], user="root", password="secret", timeout=TIMEOUT_S)
        assert client.kv.get("k").kvs[0].value == b"v"
        client.close()
