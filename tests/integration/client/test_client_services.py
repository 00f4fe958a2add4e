"""What services need besides calls: settings from the environment, a namespace, and waiting with a timeout."""

from __future__ import annotations

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor

import pytest

import balsad.client
from balsad.client import CallTimeoutError, compare, delete_request, get_request, put_request, results
from balsad.client.kv import operation
from balsad.client.messages import TxnRequest
from balsad.client.sync import Client
from balsad.errors import EmptyKeyError
from balsad.testing import Member

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member():
    with Member() as member:
        yield member


@pytest.fixture
def client(member):
    member.clear()
    with Client([member.url], timeout=60) as client:
        yield client


@pytest.fixture
def app(member, client):
    for key in ("app", "app0", "other"):
        client.put(key, "outside")
    with Client([member.url], timeout=60, namespace="app/") as app:
        yield app


@pytest.fixture
def environ(monkeypatch):
    for name in [name for name in os.environ if name.startswith("ETCDCTL_")]:
        monkeypatch.delenv(name)
    return lambda **values: [monkeypatch.setenv(f"ETCDCTL_{name}", value) for name, value in values.items()]


def test_from_env_reads_endpoints_ca_and_user(environ):
    async def read():
        async with balsad.client.Client.from_env(namespace="app/") as client:
            return await client.get("a")

    with Member(tls=True, users={"root": "se:cret"}) as member:
        environ(ENDPOINTS=member.endpoint, CACERT=member.ca_file, USER="root:se:cret", COMMAND_TIMEOUT="1m")
        with Client.from_env() as client:
            client.put("app/a", "1")
        assert asyncio.run(read()) == b"1"


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("COMMAND_TIMEOUT", "5"),
        ("USER", "root"),
        ("CERT", "a.crt"),
        ("INSECURE_TRANSPORT", "no"),
        ("DISCOVERY_SRV", "a"),
    ],
)
def test_from_env_names_an_invalid_variable(environ, name, value):
    environ(**{name: value})
    with pytest.raises(ValueError, match=f"ETCDCTL_{name}"):
        Client.from_env()


def test_arguments_override_the_environment(environ, member):
    environ(ENDPOINTS="127.0.0.1:1")
    with Client.from_env(endpoints=[member.url]) as client:
        assert client.endpoints == [member.url]


def test_a_namespace_confines_reads_and_deletes(app, client):
    for number in range(50):  # enough for the calls to move to the caller's thread
        app.put("a", str(number))
    assert (app.get("a"), client.get("app/a")) == (b"49", b"49")
    assert app.get_prefix("") == {b"a": b"49"}
    assert [kv.key for part in app.kv.get_stream("a", from_key=True) for kv in part.kvs] == [b"a"]
    assert app.kv.delete("", from_key=True).deleted == 1
    assert list(client.get_prefix("")) == [b"app", b"app0", b"other"]
    with pytest.raises(EmptyKeyError):
        app.put("", "1")


def test_a_namespace_applies_to_nested_transactions_and_leaves_requests_reusable(app):
    app.put("a", "1")
    app.put("b", "2")
    nested = TxnRequest(success=[operation(delete_request("b", prev_kv=True))])
    steps = [get_request("a"), put_request("a", "1", prev_kv=True), nested]

    read, written, inner = results(app.kv.txn([compare("a", "value", "=", "1")], steps))

    assert (read.kvs[0].key, written.prev_kv.key, results(inner)[0].prev_kvs[0].key) == (b"a", b"a", b"b")
    assert steps[0].key == b"a"


def test_a_namespace_applies_to_watches_locks_and_leases(app, client):
    app.put("a", "1")
    updates = app.watch.follow("", prefix=True)
    assert [kv.key for kv in next(updates).kvs] == [b"a"]
    client.put("other", "2")
    with app.session() as session, app.lock(session, "job") as lock:
        assert [event.kv.key for event in next(updates).events] == [lock.key]
        assert client.get(b"app/" + lock.key) == b""
        assert app.lease.time_to_live(session.lease_id, keys=True).keys == [lock.key]


def test_a_watch_times_out_while_waiting_for_a_change(client):
    with pytest.raises(CallTimeoutError):
        next(client.watch("silent", timeout=0.05))


def test_a_watcher_remains_usable_after_a_timeout(member):
    async def scenario():
        async with balsad.client.Client([member.url], timeout=60) as client:
            watcher = client.watch.watch("late")
            await watcher.wait_created()
            with pytest.raises(CallTimeoutError):
                await watcher.next(timeout=0.05)
            await client.put("late", "1")
            return (await watcher.next(timeout=60)).events[0].kv.value

    assert asyncio.run(scenario()) == b"1"


@pytest.mark.parametrize("cause", ["key deleted", "lease revoked", "released"])
def test_wait_lost_returns_when_the_lock_is_lost(client, cause):
    session = client.session().open()
    lock = client.lock(session, "job")
    lock.acquire()
    with pytest.raises(CallTimeoutError):
        lock.wait_lost(timeout=0.05)
    with ThreadPoolExecutor() as pool:
        lost = pool.submit(lock.wait_lost, timeout=60)
        if cause == "key deleted":
            client.delete(lock.key)
        elif cause == "lease revoked":
            client.lease.revoke(session.lease_id)
        else:
            lock.release()
        lost.result()
    assert not lock.is_held


def test_wait_lost_returns_when_a_leader_cannot_renew_its_session():
    async def scenario(member):
        async with balsad.client.Client([member.url], timeout=60) as client:
            election = client.election(await client.session(ttl_s=4).open(), "scheduler")
            await election.campaign("me")
            await asyncio.to_thread(member.kill)
            await election.wait_lost(timeout=60)
            return election.is_leader

    with Member() as member:
        assert asyncio.run(scenario(member)) is False
