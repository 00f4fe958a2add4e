"""Compatibility with the API of python-etcd3 0.12: names and return values."""

from __future__ import annotations

import copy
import io
import socket
import threading
from collections.abc import Iterator

import pytest

import balsad.etcd3 as etcd3
from balsad.errors import NoLeaderError
from balsad.testing import Cluster, Member
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture
def client(member: Member) -> Iterator[etcd3.Etcd3Client]:
    with connect(member) as client:
        client.transaction([], [client.transactions.delete("\0", range_end="\0")])
        yield client


def connect(member: Member) -> etcd3.Etcd3Client:
    host, _, port = member.endpoint.rpartition(":")
    return etcd3.client(host=host, port=int(port), timeout=TIMEOUT_S)


def test_keys(client: etcd3.Etcd3Client) -> None:
    assert client.get("a") == (None, None)
    revision = client.put("a", "1").header.revision
    client.put("b", b"2")

    value, metadata = client.get("a")

    assert (value, metadata.key, metadata.mod_revision, metadata.version) == (b"1", b"a", revision, 1)
    assert [value for value, _ in client.get_all(sort_order="descend")] == [b"2", b"1"]
    assert [meta.key for _, meta in client.get_prefix("a", keys_only=True)] == [b"a"]
    assert [value for value, _ in client.get_range("a", "b")] == [b"1"]
    assert client.put_if_not_exists("a", "x") is False
    assert client.replace("a", "1", "3") is True
    assert (client.delete("a"), client.delete("a")) == (True, False)


def test_transactions(client: etcd3.Etcd3Client) -> None:
    client.put("a", "1")
    parts = client.transactions

    succeeded, responses = client.transaction(
        compare=[parts.value("a") == "1", parts.version("a") > 0, parts.create("none") == 0],
        success=[parts.put("b", "2"), parts.get("a"), parts.txn([], [parts.delete("a")], [])],
        failure=[],
    )

    assert succeeded is True
    assert responses[0].response_put.header.revision > 0
    assert [value for value, _ in responses[1]] == [b"1"]
    assert [metadata.key for _, metadata in client.get_all()] == [b"b"]
    with pytest.raises(ValueError, match="a condition needs one of"):
        client.transaction([parts.value("a")])


def test_watches(client: etcd3.Etcd3Client) -> None:
    """What is written after `watch` returned is seen."""
    events, cancel = client.watch_prefix("app/", prev_kv=True)
    client.put("app/1", "one")
    client.delete("app/1")

    first, second = next(events), next(events)
    cancel()

    assert (first.key, first.value, str(first)) == (b"app/1", b"one", "PutEvent key=b'app/1' value=b'one'")
    assert (type(second).__name__, second.prev_value) == ("DeleteEvent", b"one")
    assert list(events) == []
    with pytest.raises(etcd3.exceptions.WatchTimedOut):
        client.watch_once("app/1", timeout=0.1)


def test_a_watch_of_compacted_revisions_reports_the_compact_revision(client: etcd3.Etcd3Client) -> None:
    client.put("a", "1")
    revision = client.put("a", "2").header.revision
    client.compact(revision)

    events, _ = client.watch("a", start_revision=1)

    with pytest.raises(etcd3.exceptions.RevisionCompactedError) as caught:
        next(events)
    assert caught.value.compacted_revision == revision


def test_leases(client: etcd3.Etcd3Client) -> None:
    lease = client.lease(100)
    client.put("a", "1", lease=lease)

    assert (lease.granted_ttl, lease.keys) == (100, [b"a"])
    assert [response.TTL for response in lease.refresh()] == [100]
    lease.revoke()
    assert client.get("a") == (None, None)
    assert [response.TTL for response in lease.refresh()] == [0]


def test_locks(member: Member, client: etcd3.Etcd3Client) -> None:
    """Keys and values are those of python-etcd3, whose programs may want the same lock."""
    entered = threading.Event()

    def wait() -> None:
        with connect(member) as other, other.lock("job", ttl=100) as lock:
            assert lock.is_acquired()
            entered.set()

    with client.lock("job", ttl=100) as lock:
        assert client.get("/locks/job")[0] == lock.uuid
        assert lock.acquire(timeout=0) is False
        thread = threading.Thread(target=wait)
        thread.start()
        assert not entered.wait(0.2)
    thread.join()

    assert entered.is_set()
    assert lock.is_acquired() is False


def test_members_alarms_and_snapshots(client: etcd3.Etcd3Client) -> None:
    (member,) = client.members
    file = io.BytesIO()
    client.snapshot(file)

    assert client.status().leader.id == member.id
    assert [alarm.alarm_type for alarm in client.create_alarm()] == [etcd3.etcdrpc.NOSPACE]
    assert [alarm.member_id for alarm in client.list_alarms()] == [0]
    client.disarm_alarm()
    assert list(client.list_alarms()) == []
    assert len(file.getvalue()) > 4096
    assert isinstance(client.hash(), int)


def test_an_unreachable_server_fails_immediately() -> None:
    """Also without a timeout, as grpcio does."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        client = etcd3.client(host="127.0.0.1", port=held.getsockname()[1])
        with client, pytest.raises(etcd3.exceptions.ConnectionFailedError, match="etcd connection failed"):
            client.get("a")


def test_wrong_arguments_are_named() -> None:
    with pytest.raises(ValueError, match="cert_cert and cert_key must be given together"):
        etcd3.client(ca_cert="ca.pem", cert_key="key.pem")
    with pytest.raises(ValueError, match="user and password must be given together"):
        etcd3.client(user="ann")


def test_a_part_that_an_answer_lacks_is_empty(client: etcd3.Etcd3Client) -> None:
    first, second = (client.put("a", value, prev_kv=True) for value in "12")
    _, (put,) = client.transaction([], [client.transactions.put("b", "1", prev_kv=True)])

    assert (first.prev_kv.value, first.HasField("prev_kv")) == (b"", False)
    assert (second.prev_kv.value, second.HasField("prev_kv")) == (b"1", True)
    assert (put.WhichOneof("response"), put.response_put.prev_kv.version) == ("response_put", 0)


def test_arguments_by_position(client: etcd3.Etcd3Client) -> None:
    called = threading.Event()
    client.add_watch_callback("a", lambda _: called.set(), "c")
    client.put("0", "1")
    client.put("b", "2")

    assert called.wait(60)
    assert [kv.key for kv in client.get_range_response("0", "c", "descend").kvs] == [b"b", b"0"]
    assert [kv.value for kv in client.get_all_response(None, "key", True).kvs] == [b"", b""]


def test_a_stub_is_called_as_python_etcd3_calls_it(client: etcd3.Etcd3Client) -> None:
    request = etcd3.etcdrpc.RangeRequest(key=b"a")

    assert client.kvstub.Range(request, 30, credentials=client.call_credentials, metadata=client.metadata).count == 0


def test_an_event_can_be_copied(client: etcd3.Etcd3Client) -> None:
    event = client.watch_once("a", start_revision=client.put("a", "1").header.revision)

    assert copy.deepcopy(event).value == b"1"


def test_a_prefix_of_none_deletes_nothing(client: etcd3.Etcd3Client) -> None:
    client.put("a", "1")

    with pytest.raises(TypeError):
        client.delete_prefix(None)
    assert client.get("a")[0] == b"1"


def test_an_ipv6_address_may_be_in_brackets(member: Member) -> None:
    if not has_ipv6():
        pytest.skip("this machine has no IPv6")
    with etcd3.client(host="[::ffff:127.0.0.1]", port=member.port, timeout=TIMEOUT_S) as client:
        assert client.get("nothing") == (None, None)


def has_ipv6() -> bool:
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError:
        return False
    return True


def test_status_and_watches_need_no_leader() -> None:
    with Cluster(2, "--heartbeat-interval=20", "--election-timeout=100") as cluster, connect(cluster[0]) as client:
        events, _ = client.watch("a")
        cluster[1].kill()
        # Members end the watches that require a leader, some election timeouts after they lost it.
        with pytest.raises(NoLeaderError):
            cluster[0].call(lambda other: anext(other.watch.watch("a")))

        assert client.status().leader is None
        cluster[1].start()
        client.put("a", "1")
        assert next(events).value == b"1"
