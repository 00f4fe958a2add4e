"""Encoding of raft's values as raftpb messages, byte for byte as etcd's gogo-protobuf writes them.

Numbers and flags are written even when they are zero, empty bytes and lists
are not, fields are in the order of their numbers. An Entry of term 2,
index 5, data "a":

    08 00   10 02   18 05   22 01 61
    type    term    index   data

Each field starts with a tag: its number times 8, plus 0 for a varint or 2 for a length and as many bytes. So 0x08,
0x10 and 0x18 are the varint fields 1, 2 and 3. A `"` in a bytes literal is the tag 0x22.

Decoding accepts fields in any order, knows packed and unpacked lists and skips
what it does not know. Malformed input raises `wire.WireError`.

Source: etcd raft/raftpb/raft.proto and the encoders made from it.
"""

from __future__ import annotations

from typing import Final

from balsad.base.wire import LAST, MORE, WireError, read_uvarint, skip_field, skip_unknown, uvarint
from balsad.server.raft.messages import (
    ConfChange,
    ConfChangeSingle,
    ConfChangeV2,
    ConfState,
    Entry,
    HardState,
    Message,
    Snapshot,
)

# Fields that hold a length and as many bytes, as tag numbers on the wire.
_BYTES_1: Final = 0x0A
_BYTES_2: Final = 0x12
_BYTES_3: Final = 0x1A
_BYTES_4: Final = 0x22
_BYTES_7: Final = 0x3A
_BYTES_9: Final = 0x4A
_BYTES_12: Final = 0x62
_BYTES_14: Final = 0x72

_FLAG: Final = (b"\x00", b"\x01")

# A message that carries no snapshot: etcd 3.5 writes an empty one anyway.
_EMPTY_SNAPSHOT: Final = b"\x12\x08\x0a\x02\x28\x00\x10\x00\x18\x00"
_NO_SNAPSHOT: Final = b"\x4a\x0a" + _EMPTY_SNAPSHOT
# The start of an entry that is forwarded to a leader: it has no term and index yet.
_PROPOSED: Final = b'\x08\x00\x10\x00\x18\x00"'
# Neither a snapshot nor a refusal.
_PLAIN: Final = _NO_SNAPSHOT + b"\x50\x00\x58\x00"


def _read_bytes(data: bytes, pos: int) -> tuple[bytes, int]:
    """Read a length and as many bytes at `pos`. Return them and the position after them."""
    size, pos = read_uvarint(data, pos)
    end = pos + size
    if end > len(data):
        raise WireError("unexpected end of message")
    return data[pos:end], end


# Entry


def encode_entry(entry: Entry) -> bytes:
    """The bytes of raftpb.Entry, in the log, in the WAL and in messages."""
    payload = entry.data
    if payload:
        return b'\x08%b\x10%b\x18%b"%b%b' % (
            uvarint(entry.type),
            uvarint(entry.term),
            uvarint(entry.index),
            uvarint(len(payload)),
            payload,
        )
    return b"\x08%b\x10%b\x18%b" % (uvarint(entry.type), uvarint(entry.term), uvarint(entry.index))


def entry_heads(entries: list[Entry]) -> list[bytes]:
    """The bytes before the payload of each of these entries. A hot path: it runs for each put.

    Each head and its payload together equal `encode_entry`. Consecutive entries share their type, their term and the
    high bits of their index, so those are encoded once. The low 14 bits come from a table of varints: LAST if the
    number ends there, or MORE if the high bits follow.
    """
    heads: list[bytes] = []
    kind = -1
    term = -1
    high = -1  # an index above its low 14 bits
    head = b""
    rest = b""
    low = LAST
    for entry in entries:
        if entry.term != term or entry.type != kind:
            kind = entry.type
            term = entry.term
            head = b"\x08%b\x10%b\x18" % (uvarint(kind), uvarint(term))
        index = entry.index
        if index >> 14 != high:
            high = index >> 14
            low = MORE if high else LAST
            rest = uvarint(high) if high else b""
        size = len(entry.data)
        if size:
            length = LAST[size] if size < 16384 else uvarint(size)
            heads.append(b"".join((head, low[index & 16383], rest, b"\x22", length)))
        else:
            heads.append(head + low[index & 16383] + rest)
    return heads


def decode_entry(data: bytes) -> Entry:
    """The Entry of these bytes. Raises WireError."""
    return decode_entry_at(data, 0, len(data))


def decode_entry_at(data: bytes, pos: int, end: int) -> Entry:
    """The Entry in data[pos:end]. Raises WireError."""
    kind = 0
    term = 0
    index = 0
    payload = b""
    while pos < end:
        tag = data[pos]
        if tag == 0x08:
            kind, pos = read_uvarint(data, pos + 1)
        elif tag == 0x10:
            term, pos = read_uvarint(data, pos + 1)
        elif tag == 0x18:
            index, pos = read_uvarint(data, pos + 1)
        elif tag == _BYTES_4:
            payload, pos = _read_bytes(data, pos + 1)
        else:
            pos = skip_unknown(data, pos)
    if pos > end:
        raise WireError("unexpected end of message")
    return Entry(kind, term, index, payload)


# HardState


def encode_hard_state(state: HardState) -> bytes:
    """The bytes of raftpb.HardState."""
    return b"\x08%b\x10%b\x18%b" % (uvarint(state.term), uvarint(state.vote), uvarint(state.commit))


def decode_hard_state(data: bytes) -> HardState:
    """The HardState of these bytes. Raises WireError."""
    state = HardState()
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == 0x08:
            state.term, pos = read_uvarint(data, pos)
        elif tag == 0x10:
            state.vote, pos = read_uvarint(data, pos)
        elif tag == 0x18:
            state.commit, pos = read_uvarint(data, pos)
        else:
            pos = skip_field(data, pos, tag)
    return state


# ConfState


def encode_conf_state(state: ConfState) -> bytes:
    """The bytes of raftpb.ConfState; the lists keep their order."""
    parts: list[bytes] = []
    for tag, node_ids in (
        (b"\x08", state.voters),
        (b"\x10", state.learners),
        (b"\x18", state.voters_outgoing),
        (b"\x20", state.learners_next),
    ):
        for node_id in node_ids:
            parts.append(tag)
            parts.append(uvarint(node_id))
    parts.append(b"\x28\x01" if state.auto_leave else b"\x28\x00")
    return b"".join(parts)


def decode_conf_state(data: bytes) -> ConfState:
    """The ConfState of these bytes. Raises WireError."""
    # By field number: voters, learners, voters_outgoing, learners_next.
    lists: list[list[int]] = [[], [], [], []]
    auto_leave = False
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        number = tag >> 3
        kind = tag & 7
        if 1 <= number <= 4 and kind == 0:
            value, pos = read_uvarint(data, pos)
            lists[number - 1].append(value)
        elif 1 <= number <= 4 and kind == 2:
            packed, pos = _read_bytes(data, pos)
            at = 0
            while at < len(packed):
                value, at = read_uvarint(packed, at)
                lists[number - 1].append(value)
        elif tag == 0x28:
            value, pos = read_uvarint(data, pos)
            auto_leave = value != 0
        else:
            pos = skip_field(data, pos, tag)
    return ConfState(tuple(lists[0]), tuple(lists[1]), tuple(lists[2]), tuple(lists[3]), auto_leave)


# Snapshot


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """The bytes of raftpb.Snapshot."""
    conf_state = encode_conf_state(snapshot.conf_state)
    metadata = b"\x0a%b%b\x10%b\x18%b" % (
        uvarint(len(conf_state)),
        conf_state,
        uvarint(snapshot.index),
        uvarint(snapshot.term),
    )
    data = snapshot.data
    if data:
        return b"\x0a%b%b\x12%b%b" % (uvarint(len(data)), data, uvarint(len(metadata)), metadata)
    return b"\x12%b%b" % (uvarint(len(metadata)), metadata)


def decode_snapshot(data: bytes) -> Snapshot:
    """The Snapshot of these bytes. Raises WireError."""
    snapshot = Snapshot()
    has_metadata = False
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == _BYTES_1:
            snapshot.data, pos = _read_bytes(data, pos)
        elif tag == _BYTES_2:
            if has_metadata:
                raise WireError("metadata in pieces")
            has_metadata = True
            metadata, pos = _read_bytes(data, pos)
            _decode_snapshot_metadata(metadata, snapshot)
        else:
            pos = skip_field(data, pos, tag)
    return snapshot


def _decode_snapshot_metadata(data: bytes, snapshot: Snapshot) -> None:
    has_conf_state = False
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == _BYTES_1:
            if has_conf_state:
                raise WireError("a conf state in pieces")
            has_conf_state = True
            conf_state, pos = _read_bytes(data, pos)
            snapshot.conf_state = decode_conf_state(conf_state)
        elif tag == 0x10:
            snapshot.index, pos = read_uvarint(data, pos)
        elif tag == 0x18:
            snapshot.term, pos = read_uvarint(data, pos)
        else:
            pos = skip_field(data, pos, tag)


# ConfChange


def encode_conf_change(change: ConfChange, *, has_id: bool = True) -> bytes:
    """The bytes of raftpb.ConfChange, the data of an entry of type CONF_CHANGE."""
    head = b"\x10%b\x18%b" % (uvarint(change.type), uvarint(change.node_id))
    if has_id:
        head = b"\x08%b%b" % (uvarint(change.id), head)
    context = change.context
    if context:
        return b'%b"%b%b' % (head, uvarint(len(context)), context)
    return head


def decode_conf_change(data: bytes) -> ConfChange:
    """The ConfChange of these bytes. Raises WireError."""
    change = ConfChange(0, 0)
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == 0x08:
            change.id, pos = read_uvarint(data, pos)
        elif tag == 0x10:
            change.type, pos = read_uvarint(data, pos)
        elif tag == 0x18:
            change.node_id, pos = read_uvarint(data, pos)
        elif tag == _BYTES_4:
            change.context, pos = _read_bytes(data, pos)
        else:
            pos = skip_field(data, pos, tag)
    return change


def encode_conf_change_v2(change: ConfChangeV2) -> bytes:
    """The bytes of raftpb.ConfChangeV2, the data of an entry of type CONF_CHANGE_V2."""
    parts = [b"\x08", uvarint(change.transition)]
    for single in change.changes:
        inner = b"\x08%b\x10%b" % (uvarint(single.type), uvarint(single.node_id))
        parts += [b"\x12", uvarint(len(inner)), inner]
    context = change.context
    if context:
        parts += [b"\x1a", uvarint(len(context)), context]
    return b"".join(parts)


def decode_conf_change_v2(data: bytes) -> ConfChangeV2:
    """The ConfChangeV2 of these bytes; no bytes at all leave a joint configuration. Raises WireError."""
    transition = 0
    changes: list[ConfChangeSingle] = []
    context = b""
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == 0x08:
            transition, pos = read_uvarint(data, pos)
        elif tag == _BYTES_2:
            inner, pos = _read_bytes(data, pos)
            changes.append(_decode_conf_change_single(inner))
        elif tag == _BYTES_3:
            context, pos = _read_bytes(data, pos)
        else:
            pos = skip_field(data, pos, tag)
    return ConfChangeV2(transition, tuple(changes), context)


def _decode_conf_change_single(data: bytes) -> ConfChangeSingle:
    kind = 0
    node_id = 0
    pos = 0
    end = len(data)
    while pos < end:
        tag, pos = read_uvarint(data, pos)
        if tag == 0x08:
            kind, pos = read_uvarint(data, pos)
        elif tag == 0x10:
            node_id, pos = read_uvarint(data, pos)
        else:
            pos = skip_field(data, pos, tag)
    return ConfChangeSingle(kind, node_id)


# Message

# Maximum depth of nested messages. Those for a storage thread contain the messages to deliver afterwards.
_DEPTH_MAX: Final = 4
# Ids of members are long numbers, and few.
_ID_VARINTS: Final[dict[int, bytes]] = {}
_ID_VARINTS_MAX: Final = 1024


def _id_varint(member_id: int) -> bytes:
    """Return the varint of a member ID, from a cache."""
    known = _ID_VARINTS.get(member_id)
    if known is None:
        known = uvarint(member_id)
        if len(_ID_VARINTS) < _ID_VARINTS_MAX:
            _ID_VARINTS[member_id] = known
    return known


def encode_message(message: Message) -> bytes:
    """The bytes of raftpb.Message, as etcd 3.5 writes it: an absent snapshot is written as an empty one.

    `vote` and `responses`, which 3.5 does not know, are written only when set.
    """
    head = b"\x08%b\x10%b\x18%b\x20%b\x28%b\x30%b" % (
        uvarint(message.type),
        _id_varint(message.to),
        _id_varint(message.from_),
        uvarint(message.term),
        uvarint(message.log_term),
        uvarint(message.index),
    )
    snapshot = message.snapshot
    context = message.context
    plain = snapshot is None and not message.reject and not message.reject_hint
    if plain and not message.entries and not message.vote and not message.responses:
        # Responses and heartbeats, which are most messages.
        if context:
            return b"%b\x40%b%b\x62%b%b" % (head, uvarint(message.commit), _PLAIN, uvarint(len(context)), context)
        return b"%b\x40%b%b" % (head, uvarint(message.commit), _PLAIN)
    parts = [head]
    for entry in message.entries:
        size = len(entry.data)
        is_proposed = not (entry.type or entry.term or entry.index)
        if size and is_proposed:
            length = uvarint(size)
            parts.append(b"\x3a%b%b%b" % (uvarint(size + len(length) + len(_PROPOSED)), _PROPOSED, length))
            parts.append(entry.data)
            continue
        encoded = encode_entry(entry)
        parts += [b"\x3a", uvarint(len(encoded)), encoded]
    parts += [b"\x40", uvarint(message.commit)]
    if snapshot is None:
        parts.append(_NO_SNAPSHOT)
    else:
        encoded = encode_snapshot(snapshot)
        parts += [b"\x4a", uvarint(len(encoded)), encoded]
    parts += [b"\x50", _FLAG[1 if message.reject else 0], b"\x58", uvarint(message.reject_hint)]
    if context:
        parts += [b"\x62", uvarint(len(context)), context]
    if message.vote:
        parts += [b"\x68", uvarint(message.vote)]
    for response in message.responses:
        encoded = encode_message(response)
        parts += [b"\x72", uvarint(len(encoded)), encoded]
    return b"".join(parts)


def decode_message(data: bytes) -> Message:
    """The Message of these bytes; an empty snapshot in it reads as None. Raises WireError."""
    message = Message(0)
    _decode_fields(message, data, pos=0, depth=0, has_snapshot=False)
    return message


def _decode_fields(message: Message, data: bytes, pos: int, depth: int, has_snapshot: bool) -> None:
    """Decode the fields from `pos` on. `depth`: number of messages around; `has_snapshot`: whether it was read."""
    end = len(data)
    while pos < end:
        tag = data[pos]
        pos += 1
        if tag >= 128:
            tag, pos = read_uvarint(data, pos - 1)
        if tag == _BYTES_7:
            size, pos = read_uvarint(data, pos)
            stop = pos + size
            if stop > end:
                raise WireError("unexpected end of message")
            # This is a fast path for a forwarded proposal, in which only the payload follows.
            if data.startswith(_PROPOSED, pos):
                size, at = read_uvarint(data, pos + len(_PROPOSED))
                if at + size == stop:
                    message.entries.append(Entry(0, 0, 0, data[at:stop]))
                    pos = stop
                    continue
            message.entries.append(decode_entry(data[pos:stop]))
            pos = stop
        elif tag == 0x08:
            message.type, pos = read_uvarint(data, pos)
        elif tag == 0x10:
            message.to, pos = read_uvarint(data, pos)
        elif tag == 0x18:
            message.from_, pos = read_uvarint(data, pos)
        elif tag == 0x20:
            message.term, pos = read_uvarint(data, pos)
        elif tag == 0x28:
            message.log_term, pos = read_uvarint(data, pos)
        elif tag == 0x30:
            message.index, pos = read_uvarint(data, pos)
        elif tag == 0x40:
            message.commit, pos = read_uvarint(data, pos)
        elif tag == _BYTES_9:
            if has_snapshot:
                # protobuf would merge both; no encoder writes this.
                raise WireError("a snapshot in pieces")
            has_snapshot = True
            encoded, pos = _read_bytes(data, pos)
            message.snapshot = None if encoded == _EMPTY_SNAPSHOT else decode_snapshot(encoded)
        elif tag == 0x50:
            flag, pos = read_uvarint(data, pos)
            message.reject = flag != 0
        elif tag == 0x58:
            message.reject_hint, pos = read_uvarint(data, pos)
        elif tag == _BYTES_12:
            message.context, pos = _read_bytes(data, pos)
        elif tag == 0x68:
            message.vote, pos = read_uvarint(data, pos)
        elif tag == _BYTES_14:
            encoded, pos = _read_bytes(data, pos)
            if depth == _DEPTH_MAX:
                # Compiled code has no limit of its own before the stack overflows.
                raise WireError("messages within messages")
            response = Message(0)
            _decode_fields(response, encoded, pos=0, depth=depth + 1, has_snapshot=False)
            message.responses.append(response)
        else:
            pos = skip_field(data, pos, tag)


class MessageReader:
    """`decode_message` for the messages of one sender, most of which share a prefix with an earlier message.

        08 04   10 ...   18 ...   20 07   28 00   | 30 ...   40 00   4a 0a ...   50 00   58 00
        type    to       from     term    log term| index    commit  no snapshot, no refusal

    The part before the index is looked up. For the rest the usual form is tried first, then field by field.
    """

    __slots__ = ("_known",)

    def __init__(self) -> None:
        # By type of message. Only a whole head is known, so all other fields are read from the message.
        self._known: dict[int, tuple[bytes, Message]] = {}

    def decode(self, data: bytes) -> Message:
        """Decode a message. Raises WireError."""
        known = self._known.get(data[1]) if len(data) > 1 else None
        if known is None or not data.startswith(known[0]):
            message = decode_message(data)
            self._learn(message)
            return message
        head, like = known
        message = Message(like.type, like.to, like.from_, like.term, like.log_term)
        has_snapshot = False
        pos = len(head)
        end = len(data)
        if pos < end and data[pos] == 0x30:
            message.index, pos = read_uvarint(data, pos + 1)
            if pos < end and data[pos] == 0x40:
                message.commit, pos = read_uvarint(data, pos + 1)
                if data.startswith(_PLAIN, pos):
                    has_snapshot = True
                    pos += len(_PLAIN)
        if pos < end:
            _decode_fields(message, data, pos, 0, has_snapshot)
        return message

    def _learn(self, message: Message) -> None:
        """Remember the fields before the index, as bytes and as values, for the next message of this type."""
        kind = message.type
        # `decode` looks a head up by its second byte, so the type must fit into one byte.
        if kind >= 128:
            return
        head = b"\x08%b\x10%b\x18%b\x20%b\x28%b" % (
            uvarint(kind),
            uvarint(message.to),
            uvarint(message.from_),
            uvarint(message.term),
            uvarint(message.log_term),
        )
        self._known[kind] = (head, Message(kind, message.to, message.from_, message.term, message.log_term))
