"""Watch responses become segments; a missing revision is an error."""

from __future__ import annotations

import pytest

from balsad.balsadm.backup.changes.gathering import SegmentBuilder, SkippedError
from balsad.balsadm.backup.formats.anchor import OVERLAP
from balsad.balsadm.backup.formats.segment import (
    FORMAT,
    Moment,
    Segment,
    SegmentError,
    changes,
    lease_ttls,
    moments,
    parse_name,
)
from balsad.balsadm.backup.formats.watch_response import Response, parse_response
from balsad.base.wire import uvarint
from balsad.client.encoding import encode
from balsad.client.messages import Event, KeyValue, ResponseHeader, WatchResponse
from balsad.server.proto import rpc_pb2

NOW = 1_766_000_000_000


def put(key: str, revision: int, lease: int = 0) -> Event:
    return Event(kv=KeyValue(key=key.encode(), value=b"v", mod_revision=revision, version=1, lease=lease))


def deletion(key: str, revision: int) -> Event:
    return Event(type=Event.DELETE, kv=KeyValue(key=key.encode(), mod_revision=revision))


def message(*events: Event, **fields: object) -> bytes:
    return encode(WatchResponse(header=ResponseHeader(revision=99), events=list(events), **fields))


def events(*changes: Event) -> bytes:
    return parse_response(message(*changes)).events


def found(data: bytes) -> list[tuple[int, str, bool]]:
    return [
        (change.revision, data[change.key_start : change.key_end].decode(), change.is_deletion)
        for change in changes(data)
    ]


def test_a_segment_has_all_changes_with_times_and_leases_and_protobuf_reads_it() -> None:
    builder = SegmentBuilder(5, NOW)
    builder.add(events(put("a", 5, lease=7), put("b", 5)), NOW)
    builder.add(events(deletion("a", 6)), NOW + 500)
    assert builder.new_leases == [7]
    done = builder.cut({7: 60})
    assert done is not None
    segment, data, _ = done

    assert (segment.first, segment.last, segment.time_ms) == (5, 6, NOW + 500)
    assert found(data) == [(5, "a", False), (5, "b", False), (6, "a", True)]
    assert moments(data) == [Moment(5, NOW), Moment(6, NOW + 500)]
    assert lease_ttls(data) == {7: 60}
    assert len(rpc_pb2.WatchResponse.FromString(data).events) == 3
    assert builder.cut({}) is None


def test_a_segment_name_describes_its_contents() -> None:
    segment = Segment(48_211_907, 48_212_400, NOW + 512, 77)
    assert segment.name == "0000000000048211907-0000000000048212400-20251217T193320.512Z"
    assert parse_name(segment.name, 77) == segment
    assert parse_name("followers") is None


def test_the_overlap_of_a_new_stream_is_not_stored_again() -> None:
    builder = SegmentBuilder(3)
    builder.add(events(put("a", 1), put("b", 2)), NOW)
    assert builder.cut({}) is None
    builder.add(events(put("b", 2), put("c", 3), put("d", 3)), NOW)
    done = builder.cut({})
    assert done is not None and found(done[1]) == [(3, "c", False), (3, "d", False)]


def test_the_anchor_covers_the_last_revisions_across_segments() -> None:
    piecewise, at_once = SegmentBuilder(2), SegmentBuilder(2)
    for revision in range(2, 40):
        piecewise.add(events(put("a", revision)), NOW)
        piecewise.cut({})
    at_once.add(events(*(put("a", revision) for revision in range(2, 40))), NOW)
    assert piecewise.anchor() == at_once.anchor()
    assert (at_once.anchor().first, at_once.anchor().revision) == (40 - OVERLAP, 39)


def test_a_change_made_while_disconnected_gets_a_time_range() -> None:
    builder = SegmentBuilder(1, NOW)
    builder.add(events(put("a", 1)), NOW)
    builder.restart(3, {})
    builder.add(events(put("b", 2), put("c", 3)), NOW + 60_000)
    builder.lag.observe(NOW + 60_500, 3)
    builder.add(events(put("d", 4)), NOW + 61_000)
    done = builder.cut({})
    assert done is not None
    assert moments(done[1]) == [Moment(1, NOW), Moment(3, NOW + 60_000, NOW), Moment(4, NOW + 61_000)]


def test_a_change_that_arrives_late_gets_a_time_range() -> None:
    builder = SegmentBuilder(1, NOW)
    builder.lag.observe(NOW + 1000, 1)
    builder.lag.observe(NOW + 2000, 2)
    builder.add(events(put("a", 1)), NOW + 16_000)
    builder.add(events(put("b", 2)), NOW + 16_010)
    done = builder.cut({})
    assert done is not None
    assert moments(done[1]) == [Moment(1, NOW + 16_000, NOW), Moment(2, NOW + 16_010, NOW + 1000)]


def test_a_missing_revision_produces_no_segment() -> None:
    builder = SegmentBuilder(1)
    builder.add(events(put("a", 1)), NOW)
    with pytest.raises(SkippedError, match="expected revision 2, found 3"):
        builder.add(events(put("b", 3)), NOW)


def test_a_cancelled_watch_reports_the_compaction_revision() -> None:
    assert parse_response(message(canceled=True, compact_revision=12)) == Response(b"", True, 12)
    assert parse_response(message(canceled=True, cancel_reason="no leader")) == Response(b"", True, 0, "no leader")


def test_consecutive_segments_concatenate_into_a_valid_segment() -> None:
    builder = SegmentBuilder(1)
    parts = []
    for revision in range(1, 4):
        builder.add(events(put("k", revision)), NOW + revision * 1000)
        done = builder.cut({})
        assert done is not None
        parts.append(done[1])
    assert found(b"".join(parts)) == [(1, "k", False), (2, "k", False), (3, "k", False)]
    assert [moment.revision for moment in moments(b"".join(parts))] == [1, 2, 3]


def test_a_newer_format_is_refused_and_a_new_field_is_skipped() -> None:
    with pytest.raises(SegmentError, match="newer balsad"):
        list(changes(b"\xa0\x06" + uvarint(FORMAT + 1)))
    assert found(uvarint(200 << 3 | 2) + b"\x03abc" + message(put("a", 1))) == [(1, "a", False)]
    with pytest.raises(SegmentError, match="beyond the end"):
        list(changes(message(put("a", 1))[:-3]))
