"""The client without asyncio, in threads and beside event loops."""

from __future__ import annotations

import asyncio
import gc
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from balsad.client import compare, put_request
from balsad.client.blocking import Runner
from balsad.client.errors import CallTimeoutError, ClientClosedError
from balsad.client.sync import Client
from balsad.errors import AuthFailedError, CompactedError, LeaseNotFoundError
from balsad.testing import Member
from tests.kit.programs.interrupted_call import interrupt_call
from tests.kit.waiting import TIMEOUT_S, assert_eventually_equal

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture
def client(member: Member) -> Iterator[Client]:
    with Client([member.endpoint], timeout=TIMEOUT_S) as client:
        yield client


def threads_of_clients() -> list[str]:
    return [thread.name for thread in threading.enumerate() if thread.name == "balsad-client"]


def test_keys_and_transactions(client: Client) -> None:
    client.kv.put("a/1", "one")
    done = client.kv.txn([compare("a/1", "value", "=", "one")], [put_request("a/2", "two")])

    assert done.succeeded
    assert [kv.value for kv in client.kv.get("a/", prefix=True).kvs] == [b"one", b"two"]
    with pytest.raises(LeaseNotFoundError):
        client.lease.revoke(12345)


def test_many_threads_share_a_client(client: Client) -> None:
    wrong = []

    def work(number: int) -> None:
        for turn in range(20):
            client.kv.put(f"threads/{number}", str(turn))
            if client.kv.get(f"threads/{number}").kvs[0].value != str(turn).encode():
                wrong.append((number, turn))

    threads = [threading.Thread(target=work, args=(number,)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert not wrong
    assert client.kv.get("threads/", prefix=True, count_only=True).count == 8


def test_a_watch_is_an_iterator(client: Client) -> None:
    first = client.kv.put("watched", "1").header.revision
    client.kv.put("watched", "2")
    seen = []
    for response in client.watch.watch("watched", revision=first):
        seen += [event.kv.value for event in response.events]
        if len(seen) == 2:
            break
    assert seen == [b"1", b"2"]

    watcher = client.watch.watch("quiet")
    watcher.wait_created(timeout=TIMEOUT_S)
    with pytest.raises(CallTimeoutError):
        watcher.next(timeout=0.1)
    with pytest.raises(CallTimeoutError):
        watcher.next(timeout=0)
    client.kv.put("quiet", "no more")
    update = watcher.next(timeout=TIMEOUT_S)
    assert update is not None and update.events[0].kv.value == b"no more"
    watcher.cancel()
    assert list(watcher) == []


def test_ctrl_c_ends_the_iteration_over_changes(member: Member) -> None:
    interrupt_call(
        member.endpoint,
        before="changes = client.watch('silent')",
        call="next(changes)",
        after="client.kv.put('k', 'after')",
    )


def test_a_watch_from_a_compacted_revision_reports_the_compact_revision(client: Client) -> None:
    first = client.kv.put("old", "1").header.revision
    last = client.kv.put("old", "2").header.revision
    client.kv.compact(last)
    with pytest.raises(CompactedError) as raised:
        next(client.watch.watch("old", revision=first))

    assert raised.value.compact_revision == last


def test_a_lock_is_exclusive_and_acquire_respects_its_timeout(client: Client) -> None:
    with client.session(ttl_s=30) as mine, client.session(ttl_s=30) as other:
        with client.lock(mine, "job") as held:
            assert held.key.startswith(b"job/") and held.revision > 0
            waiting = client.lock(other, "job")
            with pytest.raises(CallTimeoutError):
                waiting.acquire(timeout=0.2)
            # The waiter's key is deleted, in the background if the server is slow.
            assert_eventually_equal(lambda: client.kv.get("job/", prefix=True, count_only=True).count, 1)
        waiting.acquire(timeout=TIMEOUT_S)
        waiting.release()


def test_pieces_of_answers_are_iterated(client: Client) -> None:
    for number in range(10):
        client.kv.put(f"part/{number}", "x")

    assert sum(len(part.kvs) for part in client.kv.get_stream("part/", prefix=True)) == 10
    assert sum(len(part.blob) for part in client.maintenance.snapshot()) > 1000


def test_the_sync_client_works_inside_a_running_event_loop(client: Client) -> None:
    async def scenario() -> bytes:
        client.kv.put("beside", "a loop")
        return (await asyncio.to_thread(client.kv.get, "beside")).kvs[0].value

    assert asyncio.run(scenario()) == b"a loop"


def test_a_call_from_the_clients_own_thread_is_refused() -> None:
    """As by a logging handler that writes to etcd: it would wait for itself."""
    runner = Runner()
    with pytest.raises(RuntimeError, match="own thread"):
        runner.call(lambda: runner.run(asyncio.sleep(0)))
    runner.close()


def test_close_ends_what_other_threads_wait_for(member: Member) -> None:
    before = len(threads_of_clients())
    client = Client([member.endpoint])
    ended: list[object] = []
    watcher = client.watch.watch("never")

    def work() -> None:
        ended.append(list(watcher))

    thread = threading.Thread(target=work)
    thread.start()
    client.close()
    thread.join(TIMEOUT_S)

    assert ended == [[]]
    assert len(threads_of_clients()) == before
    with pytest.raises(ClientClosedError):
        client.kv.get("k")
    client.close()


def test_a_forgotten_client_leaves_no_thread(member: Member) -> None:
    before = len(threads_of_clients())
    Client([member.endpoint]).kv.put("k", "v")
    gc.collect()

    assert len(threads_of_clients()) == before


def test_ctrl_c_cancels_a_call_but_not_the_client(member: Member) -> None:
    interrupt_call(
        member.endpoint,
        before="watcher = client.watch.watch('silent')",
        call="watcher.next()",
        after="client.kv.put('k', 'after')",
    )


def test_a_client_works_in_a_forked_child(member: Member) -> None:
    """What `gunicorn --preload` and process pools do: connections, watches and sessions stay the parent's."""
    code = f"""
import os
from balsad.client.sync import Client
with Client(["{member.endpoint}"], timeout=30) as client, client.session(ttl_s=60) as session:
    watcher = client.watch.watch("forked")
    for number in range(60):  # so many that the calls run in this thread
        last = client.kv.put("forked", str(number), lease=session.lease_id).header.revision
    while next(watcher).events[-1].kv.mod_revision < last:
        pass
    child = os.fork()
    print("child" if not child else os.waitpid(child, 0)[1], session.expired, flush=True)
    client.kv.put("forked", "after")
    print(client.kv.get("forked").kvs[0].value, next(watcher).events[0].kv.value, flush=True)
os._exit(0)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)

    assert done.stdout.splitlines() == ["child True", "b'after' b'after'", "0 False", "b'after' b'after'"]


def test_an_exception_in_a_block_propagates_even_if_its_lease_is_gone(client: Client) -> None:
    with pytest.raises(ZeroDivisionError), client.session(ttl_s=10) as session, client.lock(session, "gone"):
        client.lease.revoke(session.lease_id)
        raise ZeroDivisionError
    with pytest.raises(LeaseNotFoundError), client.session(ttl_s=10) as session:
        client.lease.revoke(session.lease_id)


def test_a_with_statement_closes_the_client_if_the_login_fails() -> None:
    with Member(users={"root": "secret"}) as secured:
        client = Client([secured.endpoint], user="root", password="wrong", timeout=TIMEOUT_S)

        with pytest.raises(AuthFailedError), client:
            pass

        with pytest.raises(ClientClosedError):
            client.connect()
