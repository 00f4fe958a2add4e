"""The convenience API: plain values instead of messages, locks without a session, functions as transactions."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator

import pytest

from balsad.client import Client as AsyncClient
from balsad.client import sync
from balsad.client.errors import LeaseExpiredError
from balsad.errors import CompactedError
from balsad.testing import Member
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture
def client(member: Member) -> Iterator[sync.Client]:
    with sync.Client([member.endpoint], timeout=TIMEOUT_S) as client:
        client.kv.delete("", from_key=True)
        yield client


def test_values_come_as_they_are(client: sync.Client) -> None:
    assert client.get("a") is None
    client.put("a", "1")
    client.put("b/1", b"\xff", ttl=100)

    assert client.get("a") == b"1"
    assert client.get_prefix("b/") == {b"b/1": b"\xff"}
    assert client.get_prefix("") == {b"a": b"1", b"b/1": b"\xff"}
    (kept,) = client.kv.get("b/1").kvs
    assert client.lease.time_to_live(kept.lease).grantedTTL == 100


def test_keys_are_set_on_condition(client: sync.Client) -> None:
    leases = len(client.lease.list().leases)

    assert client.put_if_absent("leader", "me", ttl=100) is True
    assert client.put_if_absent("leader", "you", ttl=100) is False
    assert client.replace("leader", "you", "they") is False
    assert client.replace("leader", "me", "they") is True
    assert client.get("leader") == b"they"
    assert len(client.lease.list().leases) == leases + 1, "a lease that is not needed is given back"


def test_deletes_report_how_much_was_deleted(client: sync.Client) -> None:
    for name in ("a", "b/1", "b/2"):
        client.put(name, "")

    assert (client.delete("a"), client.delete("a")) == (True, False)
    assert (client.delete_prefix("b/"), client.delete_prefix("b/")) == (2, 0)


def test_a_large_prefix_is_read_at_one_revision(client: sync.Client) -> None:
    put = [sync_put(f"many/{number:04}") for number in range(2100)]
    for begin in range(0, len(put), 100):
        client.kv.txn([], put[begin : begin + 100])

    assert len(client.get_prefix("many/")) == 2100


def test_all_pages_of_a_prefix_are_read_at_one_revision(member: Member, client: sync.Client) -> None:
    put = [sync_put(f"many/{number:04}") for number in range(2100)]
    for begin in range(0, len(put), 100):
        client.kv.txn([], put[begin : begin + 100])

    async def read() -> dict[bytes, bytes]:
        async with AsyncClient([member.endpoint], timeout=TIMEOUT_S) as reader:
            get = reader.kv.get

            async def get_and_write(*args, **options):
                page = await get(*args, **options)
                await reader.put("many/2099", "later")
                return page

            reader.kv.get = get_and_write
            return await reader.get_prefix("many/")

    assert set(asyncio.run(read()).values()) == {b"1"}


def test_a_prefix_of_none_deletes_nothing(client: sync.Client) -> None:
    client.put("a", "1")

    with pytest.raises(TypeError, match="not None"):
        client.delete_prefix(None)
    assert client.get("a") == b"1"


def test_an_endpoint_list_may_contain_whitespace(member: Member) -> None:
    with sync.Client(f"{member.endpoint}, {member.url}") as client:
        assert client.endpoints == [member.endpoint, member.url]


def sync_put(key: str):
    from balsad.client import put_request

    return put_request(key, "1")


def test_changes_come_one_by_one(client: sync.Client) -> None:
    client.put("config/color", "blue")
    first = client.kv.get("config/color").kvs[0].mod_revision
    client.put("other", "1")
    client.delete("config/color")

    changes = client.watch("config/", prefix=True, revision=first)

    assert [(change.key, change.value) for change in (next(changes), next(changes))] == [
        (b"config/color", b"blue"),
        (b"config/color", None),
    ]


def test_compacted_changes_are_reported(client: sync.Client) -> None:
    for value in "123":
        client.put("a", value)
    client.kv.compact(client.kv.get("a").header.revision)

    with pytest.raises(CompactedError):
        next(client.watch("a", revision=1))


def test_a_lock_needs_no_session(client: sync.Client) -> None:
    """A client's locks share a lease, but are still mutually exclusive."""
    inside, seen = [], []

    def work(number: int) -> None:
        with client.lock("reports", ttl=30) as lock:
            inside.append(number)
            seen.append((len(inside), lock.is_held))
            inside.remove(number)

    threads = [threading.Thread(target=work, args=(number,)) for number in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert seen == [(1, True)] * 5


def test_the_name_of_a_lock_may_be_a_keyword(client: sync.Client) -> None:
    with client.lock(name="keyword", ttl=30):
        assert not client.lock("keyword").acquire(blocking=False)
    with pytest.raises(TypeError, match="needs a name"):
        client.lock()


def test_closing_a_client_releases_its_locks(member: Member, client: sync.Client) -> None:
    with sync.Client([member.endpoint], timeout=TIMEOUT_S) as other:
        assert other.lock("left", ttl=1000).acquire()

    assert client.lock("left").acquire(timeout=60)


def test_a_lock_can_be_acquired_again_after_its_lease_was_lost(member: Member, client: sync.Client) -> None:
    """Immediately, although only the next renewal would have detected the loss."""
    with pytest.raises(LeaseExpiredError), client.lock("lost", ttl=500), sync.Client([member.endpoint]) as other:
        (lease,) = {kv.lease for kv in client.kv.get("lost/", prefix=True).kvs}
        other.lease.revoke(lease)
    with client.lock("lost", ttl=500) as lock:
        assert lock.is_held


def test_a_transaction_is_retried_after_a_conflicting_write(client: sync.Client) -> None:
    """Ten threads count to 100 together."""
    client.put("count", "0")

    @client.transaction
    def add(keys, number):
        keys["count"] = str(int(keys["count"]) + number)
        return keys["count"]

    def work() -> None:
        for _ in range(10):
            add(1)

    threads = [threading.Thread(target=work) for _ in range(10)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert client.get("count") == b"100"
    assert add(number=5) == b"105"


def test_a_transaction_has_its_keys_as_a_dict(client: sync.Client) -> None:
    client.put("a", "1")

    @client.transaction
    def change(keys):
        keys["b"] = keys.pop("a")
        seen = ("a" in keys, keys.get("a"), keys.get("none", b"-"), keys.pop("none", None), keys["b"])
        del keys["b"]
        keys["c"] = "2"
        return seen

    assert change() == (False, None, b"-", None, b"1")
    assert client.get_prefix("") == {b"c": b"2"}


def test_an_exception_aborts_a_transaction(client: sync.Client) -> None:
    @client.transaction
    def fail(keys):
        keys["a"] = "1"
        return keys["missing"]

    with pytest.raises(KeyError, match="missing"):
        fail()
    assert client.get("a") is None


def test_the_same_with_asyncio(member: Member) -> None:
    async def scenario() -> None:
        async with AsyncClient([member.endpoint], timeout=TIMEOUT_S) as client:
            await client.put("async/a", "1")

            @client.transaction
            def move(keys, old, new):
                keys[new] = keys.pop(old)

            await asyncio.gather(move("async/a", "async/b"), client.put("async/c", "3"))
            assert await client.get_prefix("async/") == {b"async/b": b"1", b"async/c": b"3"}
            async with client.lock("async/lock", ttl=30) as lock:
                assert lock.is_held
                assert not await client.lock("async/lock").acquire(blocking=False)

    asyncio.run(scenario())
