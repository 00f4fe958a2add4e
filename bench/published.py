"""The cells that docs/PERFORMANCE.md shows, each with its label there. `bench.run --published` measures only these."""

from __future__ import annotations

from typing import Final, NamedTuple


class Line(NamedTuple):
    label: str
    cell: str
    """As `bench.run --list` prints it."""


_100: Final = "100 clients on 10 connections"
_1000: Final = "1000 clients on 100 connections"
_GET: Final = "linearizable range of one key"
_PROBE: Final = "large: one-key range every 5 ms under puts"
_TXN: Final = "txn (compare, put, range)"

PUT: Final = Line("put, 100 clients", f"single: put, {_100}")
GET: Final = Line("range of one key, 100 clients", f"single: {_GET}, {_100}")
TLS_PUT: Final = Line("put over TLS, 100 clients", f"secure: put over TLS, {_100}")
NEW_CONNECTIONS: Final = Line("put, 1000 new connections", "single: put, 1000 clients on 1000 connections")
ONE_MEMBER: Final = (
    Line("put, 1 client", "single: put, 1 client"),
    PUT,
    Line("put, 1000 clients", f"single: put, {_1000}"),
    NEW_CONNECTIONS,
    Line("range of one key, 1 client", f"single: {_GET}, 1 client"),
    GET,
    Line("range of 1000 keys (cached), 100 clients", f"single: range of 1000 keys, {_100}"),
    Line(f"{_TXN}, 100 clients", f"single: {_TXN}, {_100}"),
    TLS_PUT,
    Line("range of one key over TLS, 100 clients", f"secure: {_GET} over TLS, {_100}"),
    Line("put with a user's token, 100 clients", f"secure: put with a token, {_100}"),
)
THREE_MEMBERS: Final = (
    Line(f"{_TXN}, 1 client", f"cluster: {_TXN} through the leader, 1 client"),
    Line(f"{_TXN}, 100 clients", f"cluster: {_TXN} through all members, {_100}"),
    Line("put, 1 client", "cluster: put through the leader, 1 client"),
    Line("put, 100 clients", f"cluster: put through all members, {_100}"),
    Line("put, 1000 clients", f"cluster: put through all members, {_1000}"),
    Line("range of one key, 1 client", f"cluster: {_GET} through the leader, 1 client"),
    Line("range at a follower, 1 client", f"cluster: {_GET} through the follower, 1 client"),
    Line("range of one key, 100 clients", f"cluster: {_GET} through all members, {_100}"),
)
FAILOVER: Final = Line(
    "pause of puts when the leader of three members is killed, s", "cluster: the leader is killed under puts"
)
PAUSES: Final = (
    Line("nothing else", _PROBE),
    Line("a compaction", f"{_PROBE} and a compaction"),
    Line("`etcdctl snapshot save`", f"{_PROBE} and a snapshot save"),
    Line("a defragmentation", f"{_PROBE} and a defragmentation"),
)
START: Final = Line("start, s", "large: start-up until healthy")
MAINTENANCE: Final = (
    START,
    Line("`etcdctl snapshot save`, s", "large: snapshot save by etcdctl"),
    Line("`etcdutl snapshot restore`, s", "large: snapshot restore by etcdutl"),
    Line("compaction of a quarter of the keys, s", "large: compaction, a quarter of the keys put twice"),
    Line("defragmentation, s", "large: defragmentation"),
)
KUBERNETES: Final = (
    Line("Kubernetes 1.34", "kubernetes: kube-apiserver 1.34, three members"),
    Line("Kubernetes 1.38", "kubernetes: kube-apiserver 1.38, three members"),
)
SMALL_WRITES: Final = (
    Line("one member", "memory: 1,000 small puts per second, one member"),
    Line("each of three members", "memory: 1,000 small puts per second, three members"),
)
RESTART: Final = Line("Restart after kill -9", "restart: one member after kill -9")
STRESS: Final = Line("Stress test", "stress: updates, lists, compactions and a defragmentation, one member")


class Readme(NamedTuple):
    """The labels of a README's two tables, each with its heading first."""

    kubernetes: tuple[tuple[str, ...], tuple[str, ...]]
    throughput: tuple[tuple[str, ...], tuple[str, ...]]


README_KUBERNETES: Final = ("write_p99_ms", "cpu_s", "leader_cpu_us")
"""The figures of the first Kubernetes profile that the READMEs show."""
README: Final = (PUT, GET, TLS_PUT)
README_LABELS: Final = {
    "README.md": Readme(
        (
            ("Kubernetes, median of {rounds} runs (range)", "Compiled", "etcd"),
            (
                "p99 of writes, ms",
                "CPU time of the members, s",
                "the leader's CPU time per write, with 200 writes in flight, µs",
            ),
        ),
        (("Load, median of {rounds} runs (range)", "Uncompiled", "Compiled"), tuple(line.label for line in README)),
    ),
    "README.zh.md": Readme(
        (
            ("Kubernetes，{rounds} 次运行的中位数（范围）", "已编译", "etcd"),
            (
                "写入延迟的 p99（ms）",
                "所有成员的 CPU 时间（秒）",
                "200 个并发写入时 leader 每次写入的 CPU 时间（µs）",
            ),
        ),
        (("负载，{rounds} 次运行的中位数（范围）", "未编译", "已编译"), ("put", "读取单个键", "通过 TLS 的 put")),
    ),
}

CELLS: Final = frozenset(
    line.cell
    for lines in (ONE_MEMBER, THREE_MEMBERS, PAUSES, MAINTENANCE, KUBERNETES, SMALL_WRITES, (FAILOVER, RESTART, STRESS))
    for line in lines
)
