"""The cells that docs/PERFORMANCE.md shows, each with its label there. `bench.run --published` measures only these."""

from __future__ import annotations

from itertools import chain
from typing import Final, NamedTuple


class Line(NamedTuple):
    label: str
    cell: str
    """As `bench.run --list` prints it."""


_100: Final = "100 clients on 10 connections"
_GET: Final = "linearizable range of one key"
_TXN: Final = "txn (compare, put, range)"

PUT: Final = Line("put, 100 clients", f"single: put, {_100}")
ONE_MEMBER: Final = (
    Line("put, 1 client", "single: put, 1 client"),
    Line("range of one key, 100 clients", f"single: {_GET}, {_100}"),
    Line(f"{_TXN}, 100 clients", f"single: {_TXN}, {_100}"),
)
THREE_MEMBERS: Final = (
    Line("put, 1 client", "cluster: put through the leader, 1 client"),
    Line("put, 100 clients", f"cluster: put through all members, {_100}"),
)
FAILOVER: Final = Line(
    "pause of puts when the leader of three members is killed, s", "cluster: the leader is killed under puts"
)
START: Final = Line("start, s", "large: start-up until healthy")
MAINTENANCE: Final = (
    START,
    Line("`etcdctl snapshot save`, s", "large: snapshot save by etcdctl"),
    Line("`etcdutl snapshot restore`, s", "large: snapshot restore by etcdutl"),
    Line("compaction of a quarter of the keys, s", "large: compaction, a quarter of the keys put twice"),
    Line("defragmentation, s", "large: defragmentation"),
)
KUBERNETES: Final = Line("Kubernetes 1.34", "kubernetes: kube-apiserver 1.34, three members")
MEMORY: Final = Line("one member", "memory: 1,000 small puts per second, one member")
OLD_REVISIONS: Final = tuple(
    Line(f"{keys} keys after {change}, s", f"old-revisions: listing of {keys} keys after {change}")
    for keys in ("20,000", "200,000")
    for change in ("a rewrite of all keys", "their deletion", "2,100 unrelated writes")
)
JSON_TXNS: Final = tuple(
    Line(f"JSON txn of {puts}, µs", f"gateway: JSON txn of {puts}") for puts in ("1 put", "64 puts", "128 puts")
)
CATCHING_UP: Final = (
    *(
        Line(
            f"2,000 watches of {kind} prefixes, up to {behind} revisions behind",
            f"resumed-watches: 2,000 of {kind} prefixes, {behind} revisions behind",
        )
        for kind, behind in (("quiet", "200,000"), ("busy", "20,000"), ("busy", "200,000"))
    ),
    Line("a follower, 50,000 entries behind", "paced-work: a follower catches up with 50,000 entries"),
    Line("a follower that needs a snapshot of 200 MiB", "paced-work: a follower gets a snapshot of 200 MiB"),
)


class Headline(NamedTuple):
    """A row of the READMEs' tables. Each text is in English and in Chinese."""

    label: tuple[str, str]
    winner_below_1: tuple[str, str]
    winner_above_1: tuple[str, str]


_BALSAD: Final = ("balsad", "balsad")
_ETCD: Final = ("etcd", "etcd")
_BALSADM: Final = ("balsadm", "balsadm")
_BY_HAND: Final = ("by hand", "手工")
HEADLINES: Final = {
    (KUBERNETES, "cpu_s"): Headline(
        ("CPU time under simulated Kubernetes 1.34", "模拟 Kubernetes 1.34 负载下的 CPU 时间"), _BALSAD, _ETCD
    ),
    (PUT, "per_s"): Headline(
        ("Puts per second, one member, 100 clients", "每秒 put 数（单成员，100 个客户端）"), _ETCD, _BALSAD
    ),
    (MEMORY, "peak_anon_mib"): Headline(("Memory under small writes", "小写入负载下的内存"), _BALSAD, _ETCD),
}
"""By cell and figure."""
RECOVERY_HEADLINE_GIB: Final = 0.6
RECOVERY_HEADLINES: Final = {
    key: Headline(label, _BALSADM, _BY_HAND)
    for key, label in {
        ("quorum-outage", "first_write_s"): ("**Lost majority: first write**", "**失去多数派：首次写入**"),
        ("quorum-outage", "service_s"): ("Lost majority: all three members serve", "失去多数派：三个成员全部恢复"),
        ("member-outage", "service_s"): ("Repair a lost member", "修复丢失的成员"),
        ("restore-file", "service_s"): ("Restore a snapshot", "恢复快照"),
        ("backup", "service_s"): ("Back up and test", "备份并验证"),
    }.items()
}
"""By row and figure."""

_TABLES: Final = (ONE_MEMBER, THREE_MEMBERS, MAINTENANCE, OLD_REVISIONS, JSON_TXNS, CATCHING_UP)
CELLS: Final = frozenset(line.cell for line in (KUBERNETES, PUT, FAILOVER, MEMORY, *chain(*_TABLES)))
