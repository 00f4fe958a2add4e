"""The cells that docs/PERFORMANCE.md shows, each with its label there. `bench.run --published` measures only these."""

from __future__ import annotations

from typing import Final, NamedTuple


class Line(NamedTuple):
    label: str
    cell: str
    """As `bench.run --list` prints it."""


_100: Final = "100 clients on 10 connections"

PUT: Final = Line("put, 100 clients", f"single: put, {_100}")
KUBERNETES: Final = Line("Kubernetes 1.34", "kubernetes: kube-apiserver 1.34, three members")
MEMORY: Final = Line("one member", "memory: 1,000 small puts per second, one member")


class Headline(NamedTuple):
    """A row of the READMEs' tables. Each text is in English and in Chinese."""

    label: tuple[str, str]
    winner_below_1: tuple[str, str]
    winner_above_1: tuple[str, str]


_BALSAD: Final = ("balsad", "balsad")
_ETCD: Final = ("etcd", "etcd")
_BALSADM: Final = ("balsadm", "balsadm")
_BY_HAND: Final = ("by hand", "手动")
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

CELLS: Final = frozenset(line.cell for line in (KUBERNETES, PUT, MEMORY))
