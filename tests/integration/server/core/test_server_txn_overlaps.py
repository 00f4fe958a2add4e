"""The check for keys that a txn changes twice, and txns nested deeper than protobuf reads."""

from __future__ import annotations

import random
from itertools import count
from pathlib import Path

from balsad.base.wire import bytes_field
from balsad.errors import DuplicateKeyError
from balsad.server.core.kv.overlaps import check_overlaps
from balsad.server.core.kv.requests import DELETE, PUT, TXN, Operation, Txn
from balsad.server.proto import rpc_pb2 as rpc
from balsad.server.raft.messages import Entry, EntryType
from tests.kit.clusters.server_kit import in_loop, still


def put(key: bytes) -> Operation:
    return PUT, key, b"", b"", 0, False, 0


def delete(key: bytes, end: bytes = b"") -> Operation:
    return DELETE, key, end, b"", 0, False, None


def nest(success: list[Operation], failure: list[Operation]) -> Operation:
    return TXN, b"", b"", b"", 0, False, Txn([], success, failure)


def model(operations: list[Operation]) -> tuple[set[bytes], list[tuple[bytes, bytes]]]:
    """etcd's rule, by comparing all pairs. Returns the puts and deletes. Raises: DuplicateKeyError."""
    deletes = [(op[1], op[2] or op[1] + b"\0") for op in operations if op[0] == DELETE]
    steps = [(model(op[6].success), model(op[6].failure)) for op in operations if op[0] == TXN]
    steps += [(({op[1]}, []), (set(), [])) for op in operations if op[0] == PUT]
    puts: set[bytes] = set()
    for (then_puts, then_deletes), (else_puts, else_deletes) in steps:
        for key in then_puts | else_puts:
            if key in puts or any(start <= key < end for start, end in deletes):
                raise DuplicateKeyError
        puts |= then_puts | else_puts
        deletes += then_deletes + else_deletes
    return puts, deletes


def random_branch(rnd: random.Random, depth: int) -> list[Operation]:
    def key() -> bytes:
        return bytes([rnd.randrange(14)])

    def operation() -> Operation:
        if depth and rnd.random() < 0.6:
            return nest(random_branch(rnd, depth - 1), random_branch(rnd, depth - 1))
        return rnd.choice((put(key()), put(key()), delete(key()), delete(key(), key())))

    return [operation() for _ in range(rnd.randrange(4))]


def test_overlap_check_equals_comparing_all_pairs() -> None:
    rnd = random.Random(1)
    accepted = 0
    for _ in range(3000):
        branch = random_branch(rnd, 3)
        verdicts = []
        for check in (model, check_overlaps):
            try:
                check(branch)
                verdicts.append(True)
            except DuplicateKeyError:
                verdicts.append(False)
        assert verdicts[0] == verdicts[1], branch
        accepted += verdicts[0]
    assert 600 < accepted < 2400


class CountedKey(bytes):
    comparisons = 0

    def __lt__(self, other: bytes) -> bool:
        CountedKey.comparisons += 1
        return bytes.__lt__(self, other)

    def __le__(self, other: bytes) -> bool:
        CountedKey.comparisons += 1
        return bytes.__le__(self, other)


def test_key_comparisons_are_not_quadratic() -> None:
    numbers = count()
    width = 40
    branch = [
        nest([make(CountedKey(b"%d." % next(numbers))) for _ in range(width)], [])
        for make in [delete] * width + [put] * width
    ]
    CountedKey.comparisons = 0

    check_overlaps(branch)

    assert CountedKey.comparisons < 50 * 2 * width * width


def test_a_txn_nested_127_deep_by_an_etcd_leader_is_applied(tmp_path: Path) -> None:
    raw = rpc.TxnRequest(success=[{"request_put": {"key": b"deep", "value": b"v"}}]).SerializeToString()
    for _ in range(127):
        raw = bytes_field(2, bytes_field(4, raw))

    async def scenario() -> None:
        async with still(tmp_path) as feed:
            applier = feed.member.applier
            applier.apply([Entry(EntryType.NORMAL, feed.term, applier.applied_index + 1, bytes_field(6, raw))], {})
            assert feed.member.store.get(b"deep") is not None

    in_loop(scenario())
