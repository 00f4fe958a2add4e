"""A scan in nested parts returns each key once, and makes the member count few keys."""

import random
from dataclasses import replace

import pytest

from balsad.balsadm.cluster import paging
from balsad.balsadm.history import live, live_deletions
from balsad.balsadm.history.comparing.comparison import compare, pack_entry
from balsad.balsadm.history.comparing.key_sets import read_live_keys
from balsad.client import Client, put_request
from balsad.client.kv import KV
from balsad.client.loops import SmallLoop
from balsad.testing import Member


@pytest.fixture
def client():
    loop = SmallLoop()
    with Member() as member:
        client = Client([member.url], timeout=60, loop=loop)
        yield client
        loop.run(client.close())


@pytest.fixture
def counted(monkeypatch):
    """The number of keys that the member has counted for each read."""
    counts, get = [], KV.get

    async def counting_get(self, *arguments, **options):
        response = await get(self, *arguments, **options)
        counts.append(response.count)
        return response

    monkeypatch.setattr(KV, "get", counting_get)
    return counts


def put(client, keys):
    for start in range(0, len(keys), 128):
        response = client.loop.run(client.kv.txn(success=[put_request(key, b"v") for key in keys[start : start + 128]]))
    return response.header.revision


def scan(client, prefix):
    async def read():
        return [kv.key async for page in paging.PrefixScan(client, prefix, 60, page_keys_max=16) for kv in page]

    return client.loop.run(read())


@pytest.mark.parametrize("prefix", [b"", b"a", b"\xff"])
def test_a_scan_returns_every_key_once_and_in_order(client, monkeypatch, prefix):
    monkeypatch.setattr(paging, "COUNTED_KEYS_MAX", 20)
    chance = random.Random(1)
    keys = sorted({bytes(chance.choices(b"\x00a\xfe\xff", k=chance.randint(1, 9))) for _ in range(2000)})
    put(client, keys)

    assert scan(client, prefix) == [key for key in keys if key.startswith(prefix)]


def test_a_scan_does_not_count_all_remaining_keys_for_each_page(client, counted, monkeypatch):
    monkeypatch.setattr(paging, "COUNTED_KEYS_MAX", 20)
    keys = [b"/k/%04d" % number for number in range(3000)]
    put(client, keys)

    assert scan(client, b"/k/") == keys
    assert sum(counted) < 20 * len(keys), "without parts it is 94 times as many"


def test_a_deletion_in_a_large_prefix_is_found_with_few_counts_although_the_keys_are_back(client, counted, monkeypatch):
    monkeypatch.setattr(live_deletions, "COUNTED_KEYS_MAX", 1000)
    monkeypatch.setattr(live_deletions, "RECENT_REVISIONS", 10)
    keys = [b"/k/%04d" % number for number in range(300)]
    put(client, keys)
    for number in range(300):
        put(client, [b"/other"])
        if number == 100:
            deleted_at = client.loop.run(client.kv.delete(b"/k/", prefix=True)).header.revision
            put(client, keys)
    state = client.loop.run(live.LiveState.at(client, b"/k/"))

    (deletion,) = client.loop.run(live_deletions.live_deletions(client, b"/k/", state.revision, 10))

    assert (deletion.first, deletion.last, deletion.count) == (deleted_at, deleted_at, 300)
    assert sum(counted) < 30 * len(keys)


@pytest.mark.parametrize("similar_to", ["an earlier state", "a compacted state", "another history", "nothing"])
def test_similar_keys_change_neither_the_keys_that_are_read_nor_their_comparison(client, monkeypatch, similar_to):
    monkeypatch.setattr(paging, "COUNTED_KEYS_MAX", 20)
    run, kv = client.loop.run, client.kv
    put(client, [b"/k/%04d" % number for number in range(1200)])
    lease = run(client.lease.grant(600)).ID
    run(kv.put(b"/leased", b"", lease=lease))
    similar = run(read_live_keys(client))
    if similar_to in ("another history", "nothing"):
        other = {key: pack_entry(2, 2, 1, 0, b"other") for key in (b"/k/0000", b"/k/0100", b"/only-there")}
        similar = replace(similar, entries=other if similar_to == "another history" else {})
    run(kv.delete(b"/k/01", prefix=True))
    put(client, [b"/k/0100", b"/k/0200", b"/new"])
    revision = run(kv.put(b"/k/0300", b"v", lease=lease)).header.revision
    if similar_to == "a compacted state":
        run(kv.compact(revision, physical=True))
    expected = {
        own.key: pack_entry(own.create_revision, own.mod_revision, own.version, own.lease, own.value)
        for own in run(kv.get(b"/", prefix=True)).kvs
    }
    entries_before = dict(similar.entries)

    plain, shared = run(read_live_keys(client)), run(read_live_keys(client, similar=similar))

    assert plain.entries == shared.entries == expected
    assert (plain, plain.digest(), compare(similar, plain)) == (shared, shared.digest(), compare(similar, shared))
    assert similar.entries == entries_before
