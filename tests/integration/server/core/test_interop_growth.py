"""Nothing grows with time: neither under churn of clients, leaders and members, nor with ended watches."""

import asyncio
import os
import socket
import statistics
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from balsad.client import Client
from balsad.client.messages import LeaseRevokeResponse
from balsad.server.proto import rpc_pb2, v3lock_pb2
from balsad.testing.users import add_users
from tests.kit.balsadm.guard_process import running_guard
from tests.kit.clusters.clusters import ADDED_AT_ONCE, cluster
from tests.kit.fakes import wire
from tests.kit.processes.proxies import start_proxy
from tests.kit.processes.servers import balsad, fetch, start
from tests.kit.tiers import sized
from tests.kit.waiting import ATTEMPT_S

pytestmark = pytest.mark.slow

ROUNDS, ROUND_S = sized((8, 0.0), full=(120, 30.0))
GROWTH_MAX = {"MiB": 4, "descriptors": sized(50, full=15), "threads": 2, "series": 40}
"""From the third quarter of the rounds to the last. A label's first use adds a histogram, with up to 25 series.

The idle connections between members come and go, which evens out only over many rounds.
"""
FLAGS = (
    ADDED_AT_ONCE,
    "--unsafe-no-fsync",
    "--snapshot-count=500",
    "--snapshot-catchup-entries=100",
    "--auth-token-ttl=60",
)
ROOT = {"user": "root", "password": "secret", "timeout": 120}
GUARD = (sys.executable, "-c", "from balsad.balsadm.cli import main; main()", "guard")


def status_field(pid, name):
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def anonymous_mib(pid):
    return round(status_field(pid, "RssAnon") / 1024, 1)


def series_of(url):
    return [line for line in fetch(url)[1].decode().splitlines() if not line.startswith("#")]


def measure(pid, metrics_url):
    return {
        "MiB": anonymous_mib(pid),
        "descriptors": len(os.listdir(f"/proc/{pid}/fd")),
        "threads": status_field(pid, "Threads"),
        "series": len(series_of(metrics_url)) if metrics_url else 0,
    }


async def watch_once(url, token):
    async with Client([url], timeout=120) as client:
        client.channel.token = token
        await client.watch.watch("watched", require_leader=False).wait_created()


async def lock_once(client):
    """Take a lock of the member's lock service, with a lease that is renewed and then revoked."""
    async with client.session(ttl_s=600) as session:
        request = v3lock_pb2.LockRequest(name=b"job", lease=session.lease_id).SerializeToString()
        # Any message that has only a header will do for the response.
        await client.channel.unary("/v3lockpb.Lock/Lock", request, LeaseRevokeResponse)
        await client.lease.keep_alive_once(session.lease_id)


async def churn_clients(url):
    async with Client([url], **ROOT) as client:
        await client.put("expiring", "", ttl=2)
        for _ in range(3):
            await asyncio.gather(*(watch_once(url, client.channel.token) for _ in range(20)))
        await asyncio.gather(*(lock_once(client) for _ in range(15)))
    for _ in range(5):
        async with Client([url], **ROOT) as client:
            revision = (await client.kv.put("watched", "")).header.revision
    return revision


def as_root(url, action):
    async def run():
        async with Client([url], **ROOT) as client:
            return await action(client)

    return asyncio.run(run())


def move_leader(urls):
    statuses = [as_root(url, lambda client: client.maintenance.status()) for url in urls]
    ids = [status.header.member_id for status in statuses]
    at = ids.index(statuses[0].leader)
    as_root(urls[at], lambda client: client.maintenance.move_leader(ids[(at + 1) % len(ids)], timeout=ATTEMPT_S))
    return True


def add_and_remove_member(members, urls):
    """Returns the ID of a learner that has run on new ports."""
    members.add("guest", balsad(), learner=True)
    listed = lambda: as_root(urls[0], lambda client: client.cluster.members()).members  # noqa: E731
    members.until("the learner has started", lambda: any(member.name == "guest" for member in listed()))
    guest_id, guest = members.id_of("guest"), members.members.pop("guest")
    try:
        members.until("the learner is removed", lambda: "removed" in members.ctl("member", "remove", guest_id))
    finally:
        guest.kill()
    seat = members.seats.pop()
    seat.client.release()
    seat.peer.release()
    return guest_id


@pytest.mark.soak
@pytest.mark.real
@pytest.mark.timeout(7200)
def test_members_guard_and_proxy_do_not_grow_under_churn(tmp_path, monkeypatch):
    with ExitStack() as stack:
        members = stack.enter_context(cluster(tmp_path, dict.fromkeys(("a", "b", "c"), balsad()), *FLAGS))
        urls = [member.client_url for member in members.members.values()]
        proxy = stack.enter_context(start_proxy(balsad(), tmp_path, ",".join(urls)))
        as_root(urls[0], lambda client: add_users(client, {"root": "secret"}))
        ctl = members.ctl
        monkeypatch.setattr(members, "ctl", lambda *arguments: ctl("--user=root:secret", *arguments, at="a"))
        (tmp_path / "password").touch(0o600)
        (tmp_path / "password").write_text("secret")
        config = tmp_path / "clusters.toml"
        config.write_text(
            f'[clusters.prod]\nendpoints = {urls}\nuser = "root"\npassword-file = "{tmp_path}/password"\n'
        )
        guard = stack.enter_context(running_guard(tmp_path / "guard", GUARD, BALSAD_CONFIG=str(config)))
        guard.wait_for_checks()
        processes = {
            name: (member.process.pid, f"{member.client_url}/metrics") for name, member in members.members.items()
        }
        processes |= {"proxy": (proxy.process.pid, f"{proxy.url}/proxy/metrics"), "guard": (guard.process.pid, "")}
        samples = {name: [] for name in processes}
        began, removed = time.monotonic(), []

        for number in range(1, ROUNDS + 1):
            members.until("the leader moves", lambda: move_leader(urls))
            removed.append(add_and_remove_member(members, urls))
            members.wait_healthy()
            revision = max(asyncio.run(churn_clients(url)) for url in (*urls, proxy.url))
            as_root(urls[0], lambda client, revision=revision: client.kv.compact(revision, physical=True))
            time.sleep(max(0.0, began + number * ROUND_S - time.monotonic()))  # the duration is the subject
            for name, process in processes.items():
                samples[name].append(measure(*process))
            print(number, {name: tuple(rows[-1].values()) for name, rows in samples.items()}, flush=True)

        assert [line for url in urls for line in series_of(f"{url}/metrics") if any(id in line for id in removed)] == []
        quarter = ROUNDS // 4
        grown = {}
        # The guard loads its checks over the first minutes, so only the long form judges it.
        for name in sized(samples.keys() - {"guard"}, full=samples):
            for unit, limit in GROWTH_MAX.items():
                values = [sample[unit] for sample in samples[name]]
                earlier, later = values[-2 * quarter : -quarter], values[-quarter:]
                if statistics.median_low(later) - statistics.median_high(earlier) > limit:
                    grown[name, unit] = values
        assert grown == {}


@pytest.mark.soak(release=False)
@pytest.mark.timeout(7200)
def test_a_million_ended_watches_take_no_more_memory_than_the_first_50_000(tmp_path):
    """Each watch has its own stream, and each tenth a new connection. 500 are open at a time."""
    request = rpc_pb2.WatchRequest(create_request=rpc_pb2.WatchCreateRequest(key=b"a")).SerializeToString()
    block = wire.stateless_block(wire.request_fields("/etcdserverpb.Watch/Watch"))
    streams = [wire.frame(1, 4, id, block) + wire.frame(0, 0, id, wire.message(request)) for id in range(1, 21, 2)]
    opening = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + wire.settings() + b"".join(streams)

    def open_ten(port):
        connection = socket.create_connection(("127.0.0.1", port), timeout=120)
        connection.sendall(opening)
        with connection.makefile("rb") as file:
            created = 0
            while created < len(streams):
                head = file.read(9)
                file.read(int.from_bytes(head[:3], "big"))
                created += head[3] == 0
        return connection

    with start(balsad(), tmp_path / "data", "--unsafe-no-fsync") as member:
        connections, sizes = [], []
        for ended in range(-490, 1_000_001, 10):
            connections.append(open_ten(member.client_port.number))
            if ended > 0:
                connections.pop(0).close()
                if ended % 50_000 == 0:
                    sizes.append(anonymous_mib(member.process.pid))
                    print(ended, "ended watches:", sizes[-1], "MiB", flush=True)
        for connection in connections:
            connection.close()

    assert sizes[-1] - sizes[0] <= 20
