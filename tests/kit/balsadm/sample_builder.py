"""Samples of a busy cluster of three members, healthy or with one cause of slowness."""

import math
from dataclasses import replace

from balsad.balsadm.hosts.model.usage import HostUsage, Volume
from balsad.balsadm.performance.samples import ClusterSample, Latency, MemberSample
from balsad.balsadm.performance.traffic import Traffic
from balsad.base.load import Load

NAMES = ("etcd01", "etcd02", "etcd03")
ORDINARY = Load(reads=30_000, read_bytes=120e6, read_s=30, writes=10_000, write_bytes=40e6, write_s=50, watches=300)


def latency(seconds, count=100):
    return Latency(((0.001 * 2 ** math.ceil(math.log2(1000 * seconds)), count),), seconds * count)


def sample(*, load=None, every=None, end=1_700_000_000.0, **third):
    """Ten seconds. `load` comes from one more client; `every` changes all members, and `third` the last one."""
    members = [
        MemberSample(
            name=name,
            host=f"10.0.0.3{name[-1]}",
            seconds=10,
            sync=latency(0.003),
            commit=latency(0.01),
            reads=10_000,
            puts=10_000,
            put_bytes=40_000_000,
            sent_bytes=120_000_000,
            events=10_000,
            read_s=0.002,
            quorum_s=0.001,
            round_trips_s={peer: 0.001 for peer in NAMES if peer != name},
            has_counters=True,
            watches=100,
            open_files=150,
            size=50_000_000,
        )
        for name in NAMES
    ]
    members = [replace(member, **(every or {})) for member in members]
    return ClusterSample(
        start=end - 10,
        end=end,
        members=(*members[:2], replace(members[2], **third)),
        prefixes={"/registry/pods/": ORDINARY, **({"/app/big/": load} if load else {})},
        clients={"10.0.0.5:4000": ORDINARY, **({"app@10.0.0.9:5000": load} if load else {})},
    )


FAR = {"every": {"round_trips_s": {"etcd03": 0.2}}, "round_trips_s": {"etcd01": 0.2, "etcd02": 0.2}}
SLOW = {
    "disk-stalled": sample(sync=Latency(), stalled_s=10.0),
    "disk-slow": sample(sync=latency(0.2, 50), quorum_s=0.2),
    "peer-slow": sample(**FAR, quorum_s=0.2),
    "heavy-reader": sample(load=Load(reads=10, read_bytes=900e6, read_s=3), slow_requests=10),
    "heavy-writer": sample(load=Load(writes=200, write_bytes=20e6), slow_requests=1),
    "watch-leak": sample(load=Load(watches=40_000), watches=40_100),
}

VOLUME = Volume(path="/var/lib/etcd", used=600_000_000, free=2_000_000_000, parts={"wal": 508_000_000, "other": 1})
USAGE = HostUsage(cores=4, host_memory=8_000_000_000, host_available=4_000_000_000, volumes=(VOLUME,))
ADDRESSES = {
    "10.0.0.5": Traffic(connections=2, packets_per_s=20, sent_per_s=50_000),
    "10.0.0.9": Traffic(connections=3200, new_per_s=200, packets_per_s=200),
}


def using(*, cpu_s=1.0, memory=200_000_000, logins=0, new_watches=0, **usage):
    """A sample in which the third member uses this much of its host."""
    third = {"cpu_s": cpu_s, "memory": memory, "logins": logins, "new_watches": new_watches, "addresses": ADDRESSES}
    return sample(every={"usage": USAGE, "started_at": 1.6e9}, usage=replace(USAGE, **usage), **third)


SHORT = {
    "cpu-short": using(cpu_s=4.9, quota_cores=0.5),
    "memory-short": using(memory_limit=220_000_000, memory_used=200_000_000),
    "volume-short": using(volumes=(replace(VOLUME, free=50_000_000),)),
    "frequent-logins": using(cpu_s=10, logins=150),
    "many-connections": using(memory=1_400_000_000, new_watches=2000),
}
