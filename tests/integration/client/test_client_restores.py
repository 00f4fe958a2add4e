"""Watches notice when the cluster behind their endpoint was restored or replaced. The server is real etcd."""

from __future__ import annotations

import shutil
from contextlib import ExitStack

import pytest

from balsad.client import ClusterReplacedError
from balsad.client.messages import RangeResponse
from balsad.client.sync import Client
from tests.kit.processes.servers import real, start

pytestmark = [pytest.mark.slow, pytest.mark.real]
FAST = ("--heartbeat-interval=10", "--election-timeout=100")


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def keys(update):
    assert isinstance(update, RangeResponse)
    return {kv.key: kv.value for kv in update.kvs}


def test_follow_resynchronizes_when_the_revision_goes_back(stack, tmp_path):
    old = stack.enter_context(start(real(), tmp_path / "old", *FAST))
    client = stack.enter_context(Client([old.client_url], timeout=60))
    for number in range(5):
        client.put("w/old", str(number))
    updates = client.watch.follow("w/", prefix=True)
    assert keys(next(updates)) == {b"w/old": b"4"}
    old.kill()
    stack.enter_context(start(real(), tmp_path / "new", *FAST, like=old))
    client.kv.put("w/new", "1", retry=True)

    assert keys(next(updates)) == {b"w/new": b"1"}


def test_a_watch_raises_when_another_cluster_responds(stack, tmp_path):
    old = stack.enter_context(start(real(), tmp_path / "old", *FAST))
    client = stack.enter_context(Client([old.client_url], timeout=60))
    watcher = client.watch.watch("w")
    watcher.wait_created(timeout=60)
    old.kill()
    stack.enter_context(start(real(), tmp_path / "new", *FAST, "--initial-cluster-token=other", like=old))

    assert watcher.next(timeout=60).canceled
    assert isinstance(watcher.error, ClusterReplacedError)


def test_a_watch_raises_when_a_restored_cluster_has_passed_its_revision(stack, tmp_path):
    with start(real(), tmp_path / "restored", *FAST) as first, Client([first.client_url], timeout=60) as writer:
        for number in range(5):
            writer.put("w", f"restored {number}")
        first.kill()
        shutil.copytree(tmp_path / "restored", tmp_path / "copy")
        old = stack.enter_context(start(real(), tmp_path / "old", *FAST, like=first))
    client = stack.enter_context(Client([old.client_url], timeout=60))
    client.put("w", "discarded")
    changes = client.watch("w", revision=1, timeout=60)
    assert next(changes).value == b"discarded"
    old.kill()
    stack.enter_context(start(real(), tmp_path / "copy", *FAST, like=old))

    with pytest.raises(ClusterReplacedError, match="no longer the write"):
        next(changes)


def test_follow_resynchronizes_from_a_stored_revision_that_the_cluster_has_not_reached(stack, tmp_path):
    member = stack.enter_context(start(real(), tmp_path / "data", *FAST))
    client = stack.enter_context(Client([member.client_url], timeout=60))
    client.put("w/a", "1")

    assert keys(next(client.watch.follow("w/", prefix=True, revision=1000))) == {b"w/a": b"1"}
