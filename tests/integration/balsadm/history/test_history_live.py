"""Batched reads of the keys of a running cluster."""

from __future__ import annotations

from typing import Any

import pytest

from balsad.balsadm.cluster.paging import PAGE_BYTES
from balsad.balsadm.history.changes import differences
from balsad.balsadm.history.live import LiveState
from balsad.client import Client, put_request
from balsad.client.errors import error_of
from balsad.errors import Code
from balsad.testing import Member


def test_batched_reads_return_all_requested_keys_whether_adjacent_or_not() -> None:
    """200 neighbours, 200 with others between them, and some that are not there."""
    near = [b"near/%03d" % at for at in range(200)]
    far = [b"far/%03d" % at for at in range(0, 600, 3)]

    async def work(client: Client) -> dict[str, object]:
        for keys in (near, [b"far/%03d" % at for at in range(600)]):
            for at in range(0, len(keys), 100):
                await client.kv.txn(success=[put_request(key, key) for key in keys[at : at + 100]])
        state = await LiveState.at(client, b"near/")
        await client.kv.delete("", prefix=True)
        gone = [b"far/none", b"near/none", b"zone"]
        return {"near": await state.load(near), "all": await state.load([*gone, *far, *near])}

    with Member() as member:
        found = member.call(work)

    assert {key: kv.value for key, kv in found["near"].items()} == {key: key for key in near}
    assert {key: kv.value for key, kv in found["all"].items()} == {key: key for key in (*near, *far)}


def test_reads_shrink_until_the_member_accepts_their_size(monkeypatch: pytest.MonkeyPatch) -> None:
    keys = [b"key/%03d" % at for at in range(200)]

    async def work(client: Client) -> list[bytes]:
        for at in range(0, len(keys), 100):
            await client.kv.txn(success=[put_request(key, key) for key in keys[at : at + 100]])
        state = await LiveState.at(client, b"key/")
        for name in ("get", "txn"):
            monkeypatch.setattr(type(client.kv), name, limited(getattr(type(client.kv), name)))
        return sorted(kv.value for kv in (await state.load(keys)).values())

    def limited(method: Any) -> Any:
        async def call(*args: Any, **options: Any) -> Any:
            if (options.get("limit") or len(options.get("success", ()))) > 20:
                raise error_of(Code.RESOURCE_EXHAUSTED, "the response is too large")
            return await method(*args, **options)

        return call

    with Member() as member:
        assert member.call(work) == keys


@pytest.mark.long
@pytest.mark.parametrize("changed", ["large", "small"])
def test_a_diff_reads_large_values_in_parts(changed: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Large and small values alternate, and only those of one kind have changed."""
    count, response_bytes = 400, []
    values = {"large": b"x" * (64 << 10), "small": b"x"}

    def measured(method: Any) -> Any:
        async def call(*args: Any, **options: Any) -> Any:
            response = await method(*args, **options)
            ranges = [item.response_range for item in response.responses] if "success" in options else [response]
            response_bytes.append(sum(len(kv.value) for found in ranges for kv in found.kvs))
            return response

        return call

    async def write(client: Client, kind: str, value: bytes) -> LiveState:
        for start in range(0, count, 10):
            await client.kv.txn(success=[put_request(f"k/{at:03}/{kind}", value) for at in range(start, start + 10)])
        return await LiveState.at(client, b"k/")

    async def work(client: Client) -> list[str]:
        await write(client, "small", values["small"])
        old = await write(client, "large", values["large"])
        new = await write(client, changed, b"y")
        for name in ("get", "txn"):
            monkeypatch.setattr(type(client.kv), name, measured(getattr(type(client.kv), name)))
        return [found.key.decode() async for found in differences(old, new, b"k/")]

    with Member() as member:
        assert member.call(work) == [f"k/{at:03}/{changed}" for at in range(count)]

    assert max(response_bytes) <= (PAGE_BYTES if changed == "large" else count)
