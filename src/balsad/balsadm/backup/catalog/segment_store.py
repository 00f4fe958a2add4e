"""The segment directory of one timeline in a target: archivers write it, and restores read it.

changes/DIRECTORY/FIRST-LAST-TIME      a segment
changes/DIRECTORY/marks/REVISION       the high-water mark: the anchor of the last stored revision
changes/DIRECTORY/followers/NUMBER...  the election of the active archiver; see leadership.py
changes/DIRECTORY/pulses/NUMBER-COUNT  its progress, under names that a standby can guess; both numbers descend

A *turn* is the period in which one archiver is active; NUMBER counts the turns. A *runner* is an archiver's name,
`HOST:RANDOM`. The active archiver sends two signs of life: frequent *pulses*, which a standby reads without a listing,
and rare *heartbeats*, which are empty files beside its election file.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from itertools import takewhile
from typing import Any, Final

from balsad.balsadm.backup.formats.anchor import Anchor
from balsad.balsadm.backup.formats.checksummed import decode_checksummed, encode_checksummed
from balsad.balsadm.backup.formats.damage import DamageRecords
from balsad.balsadm.backup.formats.observations import Record
from balsad.balsadm.backup.formats.packing import AGE, OtherKeyError, UnreadableError, outer_step, unpack
from balsad.balsadm.backup.formats.segment import (
    SEGMENTS_PREFIX,
    Moment,
    NewerFormatError,
    Segment,
    SegmentError,
    moments,
    parse_name,
    whole_changes,
    without_events,
)
from balsad.balsadm.backup.targets import Target, descending, first_page, list_after, of_descending, read_record
from balsad.balsadm.base.ahead import in_order
from balsad.balsadm.base.plain import of_plain
from balsad.balsadm.base.problem import USAGE, IdentityMissing, Problem
from balsad.base.small_files import parse_json

MARKS: Final = "marks/"
_MARK_FORMAT: Final = 1
_AGE_HEADER_BYTES_MAX: Final = 16 << 10
_ELECTION: Final = "followers/"
_ENDED: Final = "-ended"
"""The suffix of the empty file beside an election file that shows that its archiver has resigned."""
_FROM: Final = "-from-"
"""Precedes a revision in the name of an empty file: the first one that the turn's archiver will store."""
_HEARTBEAT: Final = "-beat-"
_ELECTIONS_KEPT: Final = 20
_PULSES: Final = "pulses/"
PULSES_KEPT: Final = 16
_SEARCHED_KEPT: Final = 4
"""A restore searches the segments around its point several times."""


class SegmentGoneError(Problem):
    """A segment was merged or removed after it was listed."""


class SegmentDamagedError(Problem):
    segment: Segment


class SegmentEncryptedError(Problem):
    """The secret key of a segment was not given."""


class SegmentWithoutKeyError(SegmentEncryptedError, IdentityMissing):
    """No secret key was given."""


class SegmentKeyError(SegmentEncryptedError):
    """A segment is encrypted for another key than the given ones."""


UNREADABLE: Final = (SegmentGoneError, SegmentDamagedError, SegmentEncryptedError, SegmentError)
"""How reading a segment can fail although the target works."""


class ReplacedError(Exception):
    """Another archiver has taken over: this one must not write any more."""


@dataclass(frozen=True, slots=True)
class Candidate:
    """The contents of an election file: the elected archiver's settings. All but `runner` and `at` may be absent."""

    runner: str = ""
    at: str = ""
    """The time of the election."""
    segment_s: float = 0.0
    """How often it stores a segment."""
    pulse_s: float = 0.0
    """The longest time between two pulses while it sees its cluster; 0 if it sends none."""
    recipients: Sequence[str] | None = None
    """The public keys for which it encrypts; None if it did not record them."""
    machine: str = ""
    """See `machine_token` in coordination/runner.py."""
    queue: str = ""
    """Its local directory, with the changes that the target has not accepted."""


_UNKNOWN: Final = Candidate()


@dataclass(frozen=True, slots=True)
class Election:
    """The most recently elected archiver."""

    number: int
    runner: str
    """Empty if it has ended."""
    stored: int
    """The revision up to which it has nothing left to store."""
    heartbeat: int = 0
    """The number of its last heartbeat; 0 if it sends none."""
    candidate: Candidate = _UNKNOWN

    @property
    def host(self) -> str:
        return self.candidate.runner.partition(":")[0]


class ChangeStore:
    """Reads and writes one segment directory. All methods raise Problem if the target fails.

    `entry` names a file outside the directory. It is created with the first mark, and reveals the directory's loss.
    `records` is the prefix of the timeline's observations. No mark before `mark` is listed.
    """

    def __init__(
        self,
        target: Target,
        directory: str,
        identities: Sequence[Any] = (),
        *,
        entry: str = "",
        records: str = "",
        mark: int = 0,
    ) -> None:
        self._unwritten_entry = entry
        self.target = target
        self.prefix = f"{SEGMENTS_PREFIX}{directory}/"
        self._identities = identities
        self._mark = mark
        self._candidates: dict[int, Candidate] = {}
        self._own_election = 0
        """The number of the turn that this store has won; 0 if it has won none."""
        self._election_data = b""
        """The contents of that turn's election file."""
        self._records = records
        self._searched: dict[Segment, bytes] = {}
        """The last results of `times_and_leases`."""

    # ---- segments

    def segments(self, start: int = 0) -> list[Segment]:
        """The segments that begin at `start` or later, ordered by their first revision."""
        listed = list_after(self.target, self.prefix, f"{self.prefix}{start:019}" if start else "")
        items = takewhile(lambda item: not item.name.startswith(self.prefix + MARKS), listed)
        return sorted(filter(None, (parse_name(item.name.removeprefix(self.prefix), item.size) for item in items)))

    def put(self, segment: Segment, packed: bytes) -> None:
        """Store a segment; an existing one of that name is from an earlier attempt. Raises ReplacedError."""
        self.check_elected()
        self.target.put_new(self.prefix + segment.name, packed)

    def remove(self, segments: Iterable[Segment]) -> None:
        if names := [self.prefix + segment.name for segment in segments]:
            self.target.delete(names)

    def read(self, segment: Segment) -> bytes:
        """The unpacked contents of a segment."""
        with suppress(UnreadableError):  # A faulty transfer is not damage.
            return self._unpack(segment, self._get(segment))
        return self.unpacked(segment, self._get(segment))

    def _get(self, segment: Segment) -> bytes:
        name = self.prefix + segment.name
        data = self.target.get(name)
        if data is None:
            raise SegmentGoneError("segment-gone", part=name, url=self.target.url)
        return data

    def unpacked(self, segment: Segment, data: bytes) -> bytes:
        """Decrypt and decompress a segment's bytes. Raises SegmentDamagedError, SegmentEncryptedError."""
        try:
            return self._unpack(segment, data)
        except UnreadableError as error:
            raise self.damaged(segment, error) from error

    def _unpack(self, segment: Segment, data: bytes) -> bytes:
        """Decrypt and decompress, as the magic number of each layer says. Raises UnreadableError."""
        try:
            while step := outer_step(data):
                if step == AGE and not self._identities:
                    raise SegmentWithoutKeyError("changes-encrypted", code=USAGE, name=self.prefix + segment.name)
                data = unpack(data, [step], self._identities)
        except OtherKeyError as error:
            raise SegmentKeyError("segment-other-key", code=USAGE, name=self.prefix + segment.name) from error
        return data

    def check(self, segment: Segment) -> None:
        """Read all changes of a segment. Raises one of UNREADABLE."""
        try:
            self._parse(segment)
        except (UnreadableError, SegmentError) as error:
            raise self.damaged(segment, error) from error

    def _parse(self, segment: Segment) -> None:
        for _ in whole_changes(segment, self._unpack(segment, self._get(segment))):
            pass

    def has_other_key(self, segment: Segment, identities: Sequence[Any]) -> bool:
        """Whether none of these keys opens a segment. Only its header is read."""
        head = self.target.get_range(self.prefix + segment.name, 0, min(segment.size, _AGE_HEADER_BYTES_MAX))
        try:
            unpack(head, [AGE], identities)
        except UnreadableError as error:
            return isinstance(error, OtherKeyError)
        return False

    def read_all(self, segments: Iterable[Segment]) -> Iterator[tuple[Segment, bytes]]:
        """Read segments in order, prefetching a few."""
        return in_order(lambda segment: (segment, self.read(segment)), segments)

    def times_and_leases(self, segment: Segment, data: bytes | None = None) -> bytes:
        """A segment without its events. `data` are its contents, if the caller has them. Raises one of UNREADABLE."""
        if (found := self._searched.get(segment)) is None:
            found = without_events(self.read(segment) if data is None else data)
            self._searched = dict([*self._searched.items(), (segment, found)][-_SEARCHED_KEPT:])
        return found

    def moments(self, segment: Segment) -> list[Moment]:
        """Read the times at which a segment's revisions were reached. Raises one of UNREADABLE."""
        try:
            recorded = moments(self.times_and_leases(segment))
        except SegmentError as error:
            raise self.damaged(segment, error) from error
        if not recorded or recorded[-1].revision != segment.last:
            raise self.damaged(segment, SegmentError("the times of its last revisions are missing"))
        return recorded

    def damaged(self, segment: Segment, error: Exception) -> SegmentDamagedError:
        """The problem for a segment that could not be parsed. It is recorded if another read confirms the damage."""
        try:
            with suppress(Problem, NewerFormatError):
                self._parse(segment)
        except (UnreadableError, SegmentError):
            DamageRecords(self.target).add(self.prefix + segment.name)
        fields: dict[str, Any] = {"url": self.target.url, "reason": str(error), "last": segment.first - 1}
        problem = SegmentDamagedError("segment-broken", part=self.prefix + segment.name, **fields)
        problem.segment = segment
        return problem

    # ---- observations

    def put_record(self, record: Record) -> None:
        """Store an observation or a delay, as an empty file whose name has the data. Raises ReplacedError."""
        self.check_elected()
        self.target.put_new(self._records + record.name, b"")

    def remove_records(self, records: Iterable[Record]) -> None:
        if names := [self._records + record.name for record in records]:
            self.target.delete(names)

    # ---- the high-water mark

    def put_mark(self, anchor: Anchor) -> None:
        """Write a high-water mark. The first call also creates the file `entry`."""
        self.target.put_new(self._mark_name(anchor.revision), encode_checksummed(asdict(anchor), _MARK_FORMAT))
        if self._unwritten_entry:
            self.target.put_new(self._unwritten_entry, b"")
            self._unwritten_entry = ""

    def read_mark(self, revision: int) -> Anchor | None:
        """Return the anchor in the mark of a revision; None if the mark is missing or damaged."""
        try:
            return of_plain(
                Anchor, decode_checksummed(read_record(self.target, self._mark_name(revision)) or b"", _MARK_FORMAT)
            )
        except ValueError:
            return None

    def remove_old_marks(self) -> None:
        """Keep two marks: a reader may have listed the one before the last."""
        if names := sorted(item.name for item in first_page(self.target, self.prefix + MARKS))[:-2]:
            self.target.delete(names)

    def _mark_name(self, revision: int) -> str:
        return f"{self.prefix}{MARKS}{revision:019}"

    # ---- the election

    def turn(self) -> Election:
        """The active archiver and its progress."""
        listed = list_after(self.target, self.prefix + MARKS, self._mark_name(self._mark - 1) if self._mark else "")
        marks = _numbers_after(MARKS, (item.name for item in listed))
        self._mark = max(marks, default=0)
        stored = max(marks or [segment.last for segment in self.segments()], default=0)
        files = [item.name.rpartition("/")[2] for item in self.target.list(self.prefix + _ELECTION)]
        # Each name begins with the number of its turn, in eight digits.
        number = max((int(name[:8]) for name in files if name[:8].isdecimal()), default=0)
        current_files = [name for name in files if name.startswith(f"{number:08}")]
        has_ended = not number or any(name.endswith(_ENDED) for name in current_files)
        heartbeats = _numbers_after(_HEARTBEAT, current_files)
        # Several heartbeats mean that the target refuses deletes. The archiver has then stopped sending them.
        heartbeat = heartbeats[0] if len(heartbeats) == 1 else 0
        stored = max([stored, *(first - 1 for first in _numbers_after(_FROM, current_files))])
        candidate = self._candidate(number) if number else _UNKNOWN
        return Election(number, "" if has_ended else candidate.runner, stored, heartbeat, candidate)

    def has_ended(self, turn: Election) -> bool:
        """Whether a turn's archiver has resigned. Unlike `turn`, this and `has_successor` list nothing."""
        return read_record(self.target, self._election_name(turn.number) + _ENDED) is not None

    def has_successor(self, turn: Election) -> bool:
        return read_record(self.target, self._election_name(turn.number + 1)) is not None

    def take_turn(self, number: int, runner: str, at: str, candidate: Candidate = _UNKNOWN) -> bool:
        """Become the active archiver. Returns False if another archiver took this number."""
        self._election_data = json.dumps(asdict(replace(candidate, runner=runner, at=at))).encode()
        if not self.target.put_new(self._election_name(number), self._election_data):
            return False
        self._own_election = number
        if number > _ELECTIONS_KEPT:
            with suppress(Problem):  # Some targets refuse all deletes.
                self.target.delete(
                    [item.name for item in self.target.list(self._election_name(number - _ELECTIONS_KEPT))]
                )
        return True

    def check_elected(self) -> None:
        """Before a write, raise ReplacedError if this archiver's turn is over. It rewrites a lost election file."""
        if not self._own_election:
            return
        name = self._election_name(self._own_election)
        data = read_record(self.target, name)
        if data is None:
            self._rewrite_election(name)
        elif data != self._election_data:
            raise ReplacedError  # The numbers began again after all election files had expired.
        if self.is_replaced():
            raise ReplacedError

    def _rewrite_election(self, name: str) -> None:
        """Write this archiver's lost election file again. Raises ReplacedError if another archiver is active."""
        # A bucket's lifecycle rule leaves the newer files. The mount point of an unmounted disk has none.
        if not (first_page(self.target, self.prefix) or first_page(self.target, self._records)):
            raise Problem("target-emptied", url=self.target.url)
        turn = self.turn()
        is_later_turn = turn.number > self._own_election
        is_earlier_turn_active = turn.number < self._own_election and bool(turn.runner)
        if is_later_turn or is_earlier_turn_active:
            raise ReplacedError
        self.target.put_new(name, self._election_data)

    def announce_start(self, revision: int) -> None:
        """Record the first revision that this archiver will store, for the standbys."""
        self.target.put_new(f"{self._election_name(self._own_election)}{_FROM}{revision}", b"")

    def send_heartbeat(self, count: int) -> bool:
        """Replace the last heartbeat. Returns False if the target refuses to delete it. Raises ReplacedError."""
        self.check_elected()
        name = f"{self._election_name(self._own_election)}{_HEARTBEAT}"
        self.target.put_new(f"{name}{count}", b"")
        try:
            self.target.delete([f"{name}{count - 1}"])
        except Problem:
            return False
        return True

    def complete_ms(self) -> int:
        """The newest time that a heartbeat of a release without observations reports as completely stored, or 0."""
        times = [0]
        for item in self.target.list(self.prefix + _ELECTION):
            if _HEARTBEAT in item.name and item.size:
                with suppress(ValueError, KeyError, TypeError):
                    times.append(int(parse_json(read_record(self.target, item.name) or b"")["complete_ms"]))
        return max(times)

    def own_pulses(self) -> Pulses:
        return Pulses(self, self._own_election)

    def is_replaced(self) -> bool:
        """Whether another archiver has won the turn after this store's own."""
        return read_record(self.target, self._election_name(self._own_election + 1)) is not None

    def end_turn(self) -> None:
        """Let a standby take over without waiting."""
        self.target.put_new(self._election_name(self._own_election) + _ENDED, b"")

    def _candidate(self, number: int) -> Candidate:
        """Read and cache a turn's election file. A missing or damaged one gives the defaults."""
        if number not in self._candidates:
            try:
                fields = parse_json(read_record(self.target, self._election_name(number)) or b"")
                self._candidates[number] = of_plain(Candidate, fields)
            except ValueError:
                return _UNKNOWN
        return self._candidates[number]

    def _election_name(self, number: int) -> str:
        return f"{self.prefix}{_ELECTION}{number:08}"


class Pulses:
    """The pulses of one turn. Each holds the last revision that its archiver had stored. All methods raise Problem."""

    def __init__(self, store: ChangeStore, number: int) -> None:
        self._target, self._all = store.target, store.prefix + _PULSES
        self._prefix = f"{self._all}{descending(number)}-"
        self._count = 0

    def send(self, stored: int) -> None:
        """Write the next pulse, and now and then delete old ones. `stored` is the last stored revision."""
        self._target.put_new(self._name(self._count + 1), str(stored).encode())
        self._count += 1
        if self._count % PULSES_KEPT == 1:
            kept = {self._name(self._count - age) for age in range(PULSES_KEPT)}
            with suppress(Problem):  # Some targets refuse all deletes.
                self._target.delete(
                    [item.name for item in first_page(self._target, self._all) if item.name not in kept]
                )

    def find_newest(self) -> bool:
        """List the pulses. Returns whether there is a new one."""
        names = (item.name.removeprefix(self._prefix) for item in first_page(self._target, self._prefix))
        newest = max((of_descending(name) for name in names if name.isdecimal()), default=0)
        is_new, self._count = newest > self._count, max(newest, self._count)
        return is_new

    def read_new(self) -> int | None:
        """The revision in the newest pulse since the last call; None if there is none. It lists nothing."""
        stored = None
        while (data := read_record(self._target, self._name(self._count + 1))) is not None:
            self._count += 1
            stored = int(data) if data.isdigit() else 0
        return stored

    def _name(self, count: int) -> str:
        return self._prefix + descending(count)


def _numbers_after(separator: str, names: Iterable[str]) -> list[int]:
    """Return the number that follows `separator` in each name that ends with both."""
    suffixes = (name.partition(separator)[2] for name in names)
    return [int(suffix) for suffix in suffixes if suffix.isdecimal()]
