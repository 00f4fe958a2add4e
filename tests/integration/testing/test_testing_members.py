"""`balsad.testing`, used as an application's tests would use it."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from balsad.client.sync import Client
from balsad.client.tls import client_context
from balsad.errors import RequestError
from balsad.server.proto import rpc_pb2
from balsad.server.storage.errors import StorageError
from balsad.testing import Cluster, Member, open_client
from tests.e2e.dist import containers
from tests.kit.real import etcd_351
from tests.kit.waiting import TIMEOUT_S

pytestmark = pytest.mark.slow


def test_any_client_reaches_a_member_on_its_port() -> None:
    with Member() as etcd, grpc.insecure_channel(etcd.endpoint) as channel:
        revision = etcd.put("greeting", "hello")
        range_call = channel.unary_unary(
            "/etcdserverpb.KV/Range",
            request_serializer=rpc_pb2.RangeRequest.SerializeToString,
            response_deserializer=rpc_pb2.RangeResponse.FromString,
        )
        response = range_call(rpc_pb2.RangeRequest(key=b"greeting"), timeout=TIMEOUT_S)

        assert (response.kvs[0].value, response.kvs[0].mod_revision) == (b"hello", revision)
        etcd.clear()
        assert etcd.get("greeting") is None


def test_a_stopped_member_comes_back_with_its_data_and_port_and_leaves_nothing() -> None:
    with Member("--max-txn-ops=7") as etcd:
        url, directory = etcd.url, Path(etcd.data_dir)
        etcd.put("a", "1")
        etcd.stop()
        etcd.start()

        assert (etcd.get("a"), etcd.url) == (b"1", url)
        assert directory.exists()
    assert not directory.exists()


def test_a_startup_failure_is_raised(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="no-such-flag"), Member("--no-such-flag"):
        pass


def test_a_client_without_a_port() -> None:
    async def scenario() -> bytes:
        async with open_client() as client:
            await client.kv.put("a", "1")
            return (await client.kv.get("a")).kvs[0].value

    assert asyncio.run(scenario()) == b"1"


def test_a_paused_leader_is_replaced_and_catches_up() -> None:
    with Cluster(3) as cluster:
        old = cluster.leader()
        old.pause()
        others = [member for member in cluster if member is not old]
        new = cluster.leader(among=others)
        new.put("a", "1")
        old.resume()

        assert new is not old
        assert old.get("a") == b"1"


def test_a_member_that_is_cut_off_takes_no_writes_until_it_rejoins() -> None:
    with Cluster(3) as cluster:
        alone = cluster[0]
        cluster.cut_off(alone)
        others = [member for member in cluster if member is not alone]
        cluster.leader(among=others).put("a", "1")

        with pytest.raises(RequestError):
            alone.call(lambda client: client.kv.put("b", "2", timeout=1.0))
        cluster.rejoin()
        assert alone.get("a") == b"1"


def test_a_killed_member_answers_no_call_and_keeps_what_it_acknowledged() -> None:
    with Member() as etcd:
        etcd.put("a", "1")
        etcd.pause()
        etcd.kill()

        assert not etcd.is_running
        etcd.start()
        assert etcd.get("a") == b"1"


def test_advancing_the_clock_expires_leases() -> None:
    with Member() as etcd:
        for key, ttl_s in (("short", 60), ("long", 600)):
            lease = etcd.call(lambda client, ttl_s=ttl_s: client.lease.grant(ttl_s)).ID
            etcd.call(lambda client, key=key, lease=lease: client.kv.put(key, "1", lease=lease))
        etcd.advance_clock(50)
        assert etcd.get("short") == b"1"
        etcd.advance_clock(11)

        assert (etcd.get("short"), etcd.get("long")) == (None, b"1")
        with pytest.raises(ValueError, match="forward"):
            etcd.advance_clock(-1)


@pytest.mark.filterwarnings("error::RuntimeWarning", "error::pytest.PytestUnraisableExceptionWarning")
def test_a_full_disk_stops_a_member_which_restarts_when_space_is_freed() -> None:
    with Member() as etcd:
        etcd.put("a", "1")
        etcd.fill_disk()
        with pytest.raises(RequestError):
            etcd.put("a", "2")
        with pytest.raises(StorageError, match="no space left"):
            etcd.start()
        assert not etcd.is_running
        etcd.fix_disk()
        etcd.start()

        assert etcd.get("a") == b"1"


def test_a_slow_disk_keeps_a_write_waiting() -> None:
    with Member() as etcd:
        etcd.slow_disk(0.3)
        with pytest.raises(RequestError):
            etcd.call(lambda client: client.kv.put("a", "1", timeout=0.1))
        etcd.fix_disk()

        etcd.put("a", "2")


def test_tls_and_users_by_one_argument_each() -> None:
    users = {"root": "secret", "app": "1234"}
    with Cluster(3, tls=True, users=users) as cluster:
        cluster.leader().put("a", "1")
        # Not balsad's own client: others are stricter about certificates.
        url, context = cluster[1].url, ssl.create_default_context(cafile=cluster.ca_file)
        with urllib.request.urlopen(f"{url}/health", context=context, timeout=TIMEOUT_S) as response:
            assert json.load(response)["health"] == "true"
        tls = client_context(cacert=cluster.ca_file)
        with Client([url], tls=tls, user="app", password="1234") as client:
            assert client.get("a") == b"1"
        with Client([url], tls=tls) as anonymous, pytest.raises(RequestError, match="user name is empty"):
            anonymous.get("a")
        cluster[1].kill()
        cluster[1].start()
        cluster.reset()

        assert cluster[1].get("a") is None
    with pytest.raises(ValueError, match="root"):
        Member(users={"app": "1234"})


@pytest.mark.soak
def test_a_container_with_a_network_of_its_own_reaches_a_member(tmp_path: Path) -> None:
    if os.geteuid() != 0 or not all(map(shutil.which, ("podman", "runc", "slirp4netns"))):
        pytest.skip("needs root, podman, runc and slirp4netns")
    shutil.copy(etcd_351("etcdctl"), tmp_path)
    for directory in ("dev", "etc", "proc", "sys"):
        (tmp_path / directory).mkdir()
    run = [*containers.podman("run", "--rm"), *containers.LIMITS]
    run += ["--network=slirp4netns:allow_host_loopback=true", "--add-host=host.docker.internal:10.0.2.2"]
    with Member(for_containers=True) as etcd:
        etcd.put("greeting", "hello")
        run += ["--rootfs", str(tmp_path), "/etcdctl", f"--endpoints={etcd.container_endpoint}", "get", "greeting"]
        done = subprocess.run(run, capture_output=True, text=True, timeout=120)

    assert (done.stdout, done.returncode) == ("greeting\nhello\n", 0), done.stderr


def test_a_member_for_containers_listens_on_all_addresses() -> None:
    with Member(for_containers=True) as etcd, Member() as private:
        assert etcd.container_endpoint == f"host.docker.internal:{etcd.port}"
        with pytest.raises(ValueError, match="for_containers"):
            _ = private.container_endpoint
        with urllib.request.urlopen(f"http://127.0.0.2:{etcd.port}/health", timeout=TIMEOUT_S) as response:
            assert json.load(response)["health"] == "true"
        with pytest.raises(OSError, match="refused"):
            urllib.request.urlopen(f"http://127.0.0.2:{private.port}/health", timeout=TIMEOUT_S)


def _add_user(etcd: Member) -> None:
    etcd.call(lambda client: client.auth.user_add("root", "secret"))
    etcd.call(lambda client: client.auth.user_grant_role("root", "root"))
    etcd.call(lambda client: client.auth.enable())


def _add_member(etcd: Member) -> None:
    etcd.call(lambda client: client.cluster.add(["http://127.0.0.1:1"], is_learner=True))


@pytest.mark.parametrize("change", [Member.kill, Member.pause, Member.fill_disk, _add_user, _add_member])
def test_a_reset_undoes_whatever_a_test_did(change: Callable[[Member], None]) -> None:
    with Cluster(1) as cluster:
        etcd = cluster[0]
        lease = etcd.call(lambda client: client.lease.grant(60)).ID
        etcd.put("a", "1")
        change(etcd)
        cluster.reset()

        assert etcd.get("a") is None
        assert lease not in [status.ID for status in etcd.call(lambda client: client.lease.list()).leases]
        etcd.put("a", "2")


TESTS = """
import pytest

def test_one(etcd):
    etcd.put("a", "1")
    assert etcd.get("a") == b"1"

def test_of_module(etcd_of_module):
    assert etcd_of_module.get("a") is None

def test_three(etcd_cluster):
    etcd_cluster.leader().put("a", "1")
    assert [member.get("a") for member in etcd_cluster] == [b"1"] * 3

@pytest.fixture(scope="session")
def program(etcd_of_session):
    return etcd_of_session

@pytest.fixture
def filled(program):
    program.put("b", "1")

@pytest.mark.parametrize("turn", [1, 2])
def test_of_session(program, filled, turn):
    assert (program.get("a"), program.get("b")) == (None, b"1")
    program.put("a", "1")
"""


@pytest.mark.long
def test_the_plugin_brings_its_fixtures(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(tmp_path)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)

    assert "5 passed" in done.stdout, done.stdout
