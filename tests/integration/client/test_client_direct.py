"""The direct path of the synchronous client: frequent calls run in the caller's own thread."""

from __future__ import annotations

import subprocess
import sys
import threading
from collections.abc import Iterator
from typing import Any

import pytest

from balsad.client.errors import CallTimeoutError, ClientClosedError
from balsad.client.sync import Client
from balsad.errors import CompactedError
from balsad.testing import Member
from tests.kit.programs.interrupted_call import interrupt_call
from tests.kit.waiting import TIMEOUT_S, wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def member() -> Iterator[Member]:
    with Member() as member:
        yield member


@pytest.fixture
def client(member: Member) -> Iterator[Client]:
    with Client([member.endpoint], timeout=TIMEOUT_S) as client:
        use(client)
        yield client


def runs_directly(client: Client) -> bool:
    """Make one call, and return whether it ran in the calling thread."""

    async def get(inner: Any) -> int:
        await inner.kv.get("k")
        return threading.get_ident()

    return client._direct.run(get, (), {}) == threading.get_ident()


def use(client: Client, calls: int = 60) -> None:
    """Write and read a key, and continue until calls take the direct path."""
    key = f"k/{threading.get_ident()}"
    for number in range(calls):
        client.kv.put(key, str(number))
        assert client.kv.get(key).kvs[0].value == str(number).encode()
    wait_until(lambda: runs_directly(client), "a call takes the direct path", interval_s=0)


def test_the_first_call_runs_in_the_background_thread_and_frequent_calls_directly(member: Member) -> None:
    with Client([member.endpoint], timeout=TIMEOUT_S) as client:
        assert not runs_directly(client)
        use(client)


def test_errors_timeouts_and_other_threads(member: Member, client: Client) -> None:
    client.kv.compact(client.kv.put("k", "v").header.revision)
    with pytest.raises(CompactedError):
        client.kv.get("k", revision=1)
    member.pause()
    with pytest.raises(CallTimeoutError) as late:
        client.kv.get("k", timeout=0.2)
    member.resume()
    assert "did not respond to Range in time" in str(late.value)

    def work() -> None:
        with client.only(member.endpoint) as copy:
            use(copy)

    threads = [threading.Thread(target=work) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    use(client)


def test_a_member_that_was_restarted_between_two_writes(member: Member, client: Client) -> None:
    """A write is not sent on a connection that is known to be lost."""
    for _ in range(3):
        member.stop()
        member.start()
        client.kv.put("k", "after")
        use(client)


def test_ctrl_c_cancels_only_the_call(member: Member) -> None:
    interrupt_call(
        member.endpoint,
        before="while client._direct._loop is None: client.kv.put('k', 'v')",
        call="client.kv.get('k')",
        after="for _ in range(60): client.kv.put('k', 'v')",
        when_ready=member.pause,
        when_interrupted=member.resume,
    )


def test_close_ends_a_call_of_another_thread(member: Member, client: Client) -> None:
    ended: list[object] = []

    def work() -> None:
        try:
            while True:
                client.kv.get("k")
        except ClientClosedError as error:
            ended.append(error)

    thread = threading.Thread(target=work)
    thread.start()
    member.pause()
    client.close()
    thread.join(TIMEOUT_S)
    member.resume()

    assert len(ended) == 1
    with pytest.raises(ClientClosedError):
        client.kv.get("k")


def test_a_forked_child_leaves_the_connection_alone(member: Member) -> None:
    code = f"""
import gc, os
from balsad.client.sync import Client
client = Client(["{member.endpoint}"], timeout=30)
while client._direct._loop is None:
    client.kv.put("k", "v")
child = os.fork()
if not child:
    del client
    gc.collect()
    os._exit(0)
os.waitpid(child, 0)
for _ in range(60):
    client.kv.put("k", "v")
print("done")
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)

    assert (done.stdout, done.stderr) == ("done\n", "")


def test_a_token_that_is_no_longer_known_is_renewed(member: Member) -> None:
    with Client([member.endpoint], timeout=TIMEOUT_S) as root:
        root.auth.user_add("root", "secret")
        root.auth.role_add("root")
        root.auth.user_grant_role("root", "root")
        root.auth.enable()
    with Client([member.endpoint], user="root", password="secret", timeout=TIMEOUT_S) as client:
        use(client)
        # Any change of users makes tokens old; simple tokens are gone with a restart.
        client.auth.user_add("other", "secret")
        member.stop()
        member.start()
        use(client)
