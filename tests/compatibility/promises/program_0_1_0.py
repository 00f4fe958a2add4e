"""Written for balsad 0.1.0, and never to be changed: python program_0_1_0.py ENDPOINT FOLDER

A member runs at ENDPOINT; files go to FOLDER, which is there. Ends with 0 when all is as it was.
"""

import asyncio
import os
import socket
import sys

from balsad.config import ServerConfig, load, parse_url
from balsad.config.versions import CLUSTER_VERSION, ETCD_VERSION, GIT_SHA, GO_VERSION, version_lines
from balsad.env.real import real_env
from balsad.membership import Cluster, Member, Version
from balsad.ops.backup import BackupOptions, backup
from balsad.ops.hashkv import hashkv
from balsad.ops.restore import RestoreOptions, snapshot_restore
from balsad.ops.snapshot_status import snapshot_status
from balsad.storage import Backend, DataDir, schema

import balsad
from balsad.client import Client, compare, delete_request, get_request, prefix_end, put_request
from balsad.client.errors import RpcError
from balsad.errors import CompactedError, RequestError
from balsad.main import run


async def keys(client: Client) -> None:
    await client.kv.put("program/a", "1")
    await client.kv.put(b"program/b", b"2", prev_kv=True)
    answer = await client.kv.get("program/", prefix=True)
    assert [(kv.key, kv.value) for kv in answer.kvs] == [(b"program/a", b"1"), (b"program/b", b"2")]
    assert (await client.kv.get("program/", range_end=prefix_end(b"program/"), limit=1)).more
    done = await client.kv.txn(
        [compare("program/a", "value", "=", "1")],
        [put_request("program/c", "3"), get_request("program/b")],
        [delete_request("program/a")],
    )
    assert done.succeeded
    assert (await client.kv.delete("program/c")).deleted == 1
    revision = done.header.revision
    await client.kv.compact(revision)
    try:
        await client.kv.get("program/a", revision=revision - 1)
    except CompactedError as error:
        assert isinstance(error, RequestError)
    else:
        raise AssertionError("a compacted revision was read")


async def events(client: Client) -> None:
    watcher = client.watch.watch("program/watched")
    lease = await client.lease.grant(60)
    put = await client.kv.put("program/watched", "x", lease=lease.ID)
    while True:
        seen = await watcher.next()
        assert seen is not None
        if seen.events:
            break
    assert seen.events[0].kv.mod_revision == put.header.revision
    watcher.cancel()
    assert (await client.lease.time_to_live(lease.ID, keys=True)).keys == [b"program/watched"]
    await client.lease.revoke(lease.ID)
    assert not (await client.kv.get("program/watched")).kvs


async def turns(client: Client) -> None:
    async with client.session(ttl_s=30) as session:
        async with client.lock(session, "program/lock"):
            pass
        election = client.election(session, "program/chair")
        await election.campaign("me")
        leader = await election.leader()
        assert leader is not None and leader.value == b"me"
        await election.resign()


async def care(client: Client, folder: str) -> str:
    (only,) = (await client.cluster.members()).members
    status = await client.maintenance.status()
    assert status.leader == only.ID
    assert Version.parse(status.version) >= Version.parse("3.5.1")
    path = os.path.join(folder, "saved.db")
    with open(path, "wb") as file:
        async for part in client.maintenance.snapshot():
            file.write(part.blob)
    assert (await client.maintenance.hash_kv()).hash == hashkv(path).hash
    assert snapshot_status(path).revision == status.header.revision
    return path


def offline(path: str, folder: str) -> None:
    data_dir = os.path.join(folder, "restored")
    url = "http://127.0.0.1:1"
    options = RestoreOptions(
        snapshot_path=path,
        data_dir=data_dir,
        initial_advertise_peer_urls=url,
        initial_cluster=f"default={url}",
    )
    restored = snapshot_restore(options)
    assert restored.data_dir == data_dir
    backend = Backend.open(real_env().disk, DataDir(data_dir).db)
    assert schema.read_consistent_index(backend) == (1, 1)
    backend.close()
    backup(BackupOptions(data_dir=data_dir, backup_dir=os.path.join(folder, "backup"), with_v3=True))
    loaded = load([f"--data-dir={data_dir}", "--snapshot-count=7"], {}, lambda: "")
    assert loaded.config is not None
    assert (loaded.config.snapshot_count, loaded.config.enable_v2) == (7, True)
    members = Cluster.from_members(7, [Member(id=1, peer_urls=(url,))], server_version=Version.parse(ETCD_VERSION))
    assert members.member_ids() == [1]
    for text in (ETCD_VERSION, GIT_SHA, GO_VERSION):
        assert text in version_lines()
    assert CLUSTER_VERSION == "3.5.0"


async def embedded(folder: str) -> None:
    """A member in this very process."""
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
    client_url, peer_url = (f"http://127.0.0.1:{each.getsockname()[1]}" for each in sockets)
    for each in sockets:
        each.close()
    config = ServerConfig(
        data_dir=os.path.join(folder, "embedded"),
        listen_client_urls=(parse_url(client_url),),
        advertise_client_urls=(parse_url(client_url),),
        listen_peer_urls=(parse_url(peer_url),),
        initial_advertise_peer_urls=(parse_url(peer_url),),
        initial_cluster=f"default={peer_url}",
    )
    member = asyncio.create_task(run(config, real_env()))
    async with Client([client_url]) as client:
        await client.kv.put("here", "1", timeout=30)
    member.cancel()
    await asyncio.wait([member])


async def main(endpoint: str, folder: str) -> None:
    assert issubclass(RpcError, RequestError)
    async with Client([endpoint]) as client:
        await keys(client)
        await events(client)
        await turns(client)
        path = await care(client, folder)
    offline(path, folder)
    await embedded(folder)
    print(f"all is as it was, on balsad {balsad.__version__}")


asyncio.run(main(*sys.argv[1:]))
