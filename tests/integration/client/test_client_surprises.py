"""The blocking client with a replaced clock, extreme timeouts, a failing event loop, and doubtful arguments."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from balsad import etcd3
from balsad.client.errors import CallTimeoutError
from balsad.client.loops import SmallLoop
from balsad.client.sync import Client
from balsad.client.tls import client_context
from balsad.errors import InternalError
from balsad.testing import Member
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def member():
    with Member() as running:
        yield running


@pytest.fixture
def client(member):
    with Client([member.url], timeout=120) as connected:
        yield connected


def test_timeouts_pass_while_time_monotonic_is_frozen(client, monkeypatch):
    client.put("a", "1")
    with monkeypatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: 1_577_836_800.0)  # as freezegun does
        with pytest.raises(CallTimeoutError):
            next(client.watch("silent", timeout=0.05))


@pytest.mark.parametrize("timeout", [1e7, 1e12, 1e308])
def test_a_huge_timeout_is_accepted(member, timeout):
    with Client([member.url], timeout=timeout) as client:
        client.put("a", "1")
        client.watch.watch("a").wait_created(timeout=timeout)

        assert client.get("a") == b"1"


def test_a_failure_of_the_loop_fails_the_waiting_call_and_not_later_ones(client):
    watcher = client.watch.watch("silent")
    with ThreadPoolExecutor(1) as threads:
        waiting = threads.submit(watcher.next)
        while not waiting.done():
            client._runner.later(0, lambda: 1 / 0)
            time.sleep(0.02)

    assert isinstance(waiting.exception(), InternalError)
    assert isinstance(waiting.exception().__cause__, ZeroDivisionError)
    wait_until(lambda: client.get("absent") is None, "a later call", ignoring=InternalError)


def test_cancelled_timers_do_not_pile_up():
    loop = SmallLoop()
    loop.call_later(1e6, print)
    for _ in range(10_000):
        loop.call_later(1e7, print).cancel()

    assert len(loop._timers) < 2000


def test_none_and_a_ttl_of_zero_are_refused(client):
    with pytest.raises(TypeError, match="None"):
        client.put("refused", None)
    with pytest.raises(TypeError, match="None"):
        client.get_prefix(None)
    with pytest.raises(ValueError, match="ttl"):
        client.put("refused", "1", ttl=0)
    with pytest.raises(ValueError, match="ttl"):
        client.put_if_absent("refused", "1", ttl=0)

    assert client.get("refused") is None


def test_explicit_empty_arguments_are_accepted(client):
    client.put("empty", b"", ttl=None)

    assert client.get_prefix(b"")[b"empty"] == b""
    assert client.kv.get("empty", None).count == 1


def test_tls_with_a_plain_endpoint_is_refused(member):
    with pytest.raises(ValueError, match=member.url):
        Client([member.endpoint, member.url], tls=client_context())
    with Client([member.endpoint], tls=client_context()) as client, pytest.raises(ValueError, match=member.url):
        client.only(member.url)


def test_an_empty_prefix_is_not_deleted(member, client):
    client.put("kept", "1")
    with etcd3.client(member.host, member.port) as old, pytest.raises(IndexError):
        old.delete_prefix("")
    with pytest.raises(ValueError, match="from_key=True"):
        client.delete_prefix("")

    assert client.get("kept") == b"1"
