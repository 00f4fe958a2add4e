"""Request ids: unique over members and restarts."""

from __future__ import annotations

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from balsad.server.auth.identity import ANONYMOUS, Identity
from balsad.server.core.log.request_ids import RequestIds, id_field
from balsad.server.proto import raft_internal_pb2


def test_ids_have_the_etcd_layout() -> None:
    """Source: etcd pkg/idutil/id_test.go."""
    ids = RequestIds(0x12, unix_ms=0x3456)
    assert ids.next() == 0x0012000000345601
    assert [ids.next() for _ in range(3)] == [0x0012000000345602 + step for step in range(3)]


@given(
    first=st.integers(0, (1 << 64) - 1),
    second=st.integers(0, (1 << 64) - 1),
    at=st.integers(0, 1 << 44),
    later_ms=st.integers(1, 1 << 20),
)
def test_ids_of_other_members_and_later_starts_differ(first: int, second: int, at: int, later_ms: int) -> None:
    mine = RequestIds(first, unix_ms=at)
    issued = {mine.next() for _ in range(200)}
    assert all(0 < request_id < 1 << 64 for request_id in issued)
    again = RequestIds(first, unix_ms=at + later_ms)
    assert issued.isdisjoint(again.next() for _ in range(200))
    if first & 0xFFFF != second & 0xFFFF:
        other = RequestIds(second, unix_ms=at)
        assert issued.isdisjoint(other.next() for _ in range(200))


def test_the_counter_wraps_within_its_bits() -> None:
    ids = RequestIds(1, unix_ms=(1 << 40) - 1)
    generated = [ids.next() for _ in range(600)]
    assert len(set(generated)) == 600
    assert all(request_id >> 48 == 1 for request_id in generated)


@given(
    member=st.integers(0, (1 << 64) - 1), at=st.integers(0, 1 << 44), taken=st.lists(st.integers(0, 9000), max_size=6)
)
@example(member=0, at=0, taken=[16000, 200])
def test_the_encoded_header_field_contains_the_id(member: int, at: int, taken: list[int]) -> None:
    """Whatever was taken without a field in between."""
    ids = RequestIds(member, unix_ms=at)
    for count in (0, *taken):
        for _ in range(count):
            ids.next()
        request_id, field = ids.next_field()
        request = raft_internal_pb2.InternalRaftRequest.FromString(field)
        assert request_id == request.header.ID
        assert request.SerializeToString() == field == id_field(request_id)


@pytest.mark.parametrize(("member", "at"), [(0, 0), (0xABCD, 1_700_000_000_000)])
def test_the_encoded_header_field_contains_the_user(member: int, at: int) -> None:
    ids = RequestIds(member, unix_ms=at)
    alice, long_name = Identity("alice", 7), Identity("b" * 300, 1 << 40)
    for who in (alice, alice, ANONYMOUS, long_name, alice, Identity("alice", 8), ANONYMOUS):
        request_id, field = ids.next_field(who.fields)
        header = raft_internal_pb2.InternalRaftRequest.FromString(field).header
        assert (header.ID, header.username, header.auth_revision) == (request_id, who.username, who.revision)
