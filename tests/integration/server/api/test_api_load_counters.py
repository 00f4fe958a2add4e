"""A member counts its load by prefix and by client."""

import asyncio
import json
from urllib.request import urlopen

import pytest

from balsad.balsadm.performance.member_reader import LoadResponse
from balsad.base.load import LOAD_METHOD, ROWS_MAX, Load
from balsad.client import Client
from balsad.client.messages import PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse
from balsad.errors import PermissionDeniedError, RequestError, UserEmptyError
from balsad.testing import Member

TXN = "/etcdserverpb.KV/Txn"


async def counters(client, table="prefixes"):
    response = await client.channel.unary(LOAD_METHOD, b"", LoadResponse)
    return {name: Load(*values) for name, values in json.loads(response.report)[table].items()}


def with_member(scenario):
    async def connected(url):
        async with Client([url]) as client:
            await scenario(client, url)

    def test():
        with Member() as member:
            asyncio.run(connected(member.url))

    return test


@with_member
async def test_each_kind_of_call_is_counted_under_its_prefix(client, url):
    for number in range(10):
        await client.kv.put(f"/large/{number}", bytes(1_000_000))
    await client.kv.get("/large/", prefix=True)
    stream = await client.channel.stream("/etcdserverpb.KV/RangeStream")
    stream.send(RangeRequest(key=b"/large/", range_end=b"/large0"), last=True)
    while await stream.read():
        pass
    read, write = RequestOp(request_range=RangeRequest(key=b"/small/a")), RequestOp(request_put=PutRequest(key=b"/t/a"))
    await client.channel.unary(TXN, TxnRequest(success=[read, write]), TxnResponse)
    await client.channel.unary(TXN, TxnRequest(success=[read]), TxnResponse)
    await client.kv.get("/small/a")
    await client.kv.delete("/small/a")
    with pytest.raises(RequestError):
        await client.channel.unary(TXN, b"\x12\x7f\x12\xff", TxnResponse)
    urlopen(f"{url}/v3/kv/range", b'{"key": "L2cv"}').close()

    loads = await counters(client)

    calls = {name: (loads[name].reads, loads[name].writes) for name in ("/large/", "/small/", "/t/", "/g/")}
    assert calls == {"/large/": (2, 10), "/small/": (2, 1), "/t/": (0, 1), "/g/": (1, 0)}
    assert (loads["/large/"].read_bytes, loads["/large/"].write_bytes) == pytest.approx((20e6, 10e6), rel=0.01)
    assert 0 < loads["/large/"].read_s < 600
    assert (await counters(client, "clients"))["127.0.0.1"].reads == 1


@with_member
async def test_many_calls_and_watches_are_estimated_in_a_bounded_table(client, _url):
    watchers = [client.watch.watch(f"/w{number}/") for number in range(1100)]
    await watchers[-1].wait_created()
    for batch in range(30):
        await asyncio.gather(*(client.kv.get(f"/u{batch}x{n}/" if n % 2 else "/busy/") for n in range(100)))

    loads = await counters(client)

    assert loads["/busy/"].reads == pytest.approx(1500, rel=0.7)  # over four standard deviations
    assert len(loads) <= 2 * ROWS_MAX
    assert sum(load.watches for load in (await counters(client, "clients")).values()) == 1100
    for watcher in watchers:
        watcher.cancel()
    await client.watch.watch("/last/").wait_created()
    assert sum(load.watches for load in (await counters(client)).values()) == 1


@with_member
async def test_only_root_reads_the_counters_and_no_metric_names_a_key(client, url):
    for user in ("root", "app"):
        await client.auth.user_add(user, "secret")
    await client.auth.user_grant_role("root", "root")
    await client.auth.enable()

    with pytest.raises(UserEmptyError):
        await counters(client)
    async with Client([url], user="app", password="secret") as app:
        with pytest.raises(PermissionDeniedError):
            await counters(app)
    async with Client([url], user="root", password="secret") as root:
        await root.kv.put("/confidential/a", "1")
        assert "/confidential/" in await counters(root)
        assert any(name.startswith("root@127.0.0.1:") for name in await counters(root, "clients"))
    with urlopen(f"{url}/metrics") as page:
        assert b"confidential" not in page.read()
