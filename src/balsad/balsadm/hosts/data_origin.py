"""Since when a member has had its data, and which other copies were given up for it. All functions raise Problem.

    DATA_DIR/member/balsad-settled   {"format": 1, "revision": 1000000090, "rebuilt_at": 1000000041,
                                      "source_revision": 41, "marks": ["57-61"], "earlier_marks": ["30-34"],
                                      "rebuild": {...}, "is_control_plane_restarted": false, "is_voter": false}

The record is part of the data, so every machine sees it, and it lapses when the data is replaced. etcd ignores it.
"""

from __future__ import annotations

import json
from collections import defaultdict
from dataclasses import dataclass, replace
from typing import Final

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rebuild_record import RebuildRecord, decode_rebuild, encode_rebuild
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

RECORD_NAME: Final = "balsad-settled"
_SCRIPT: Final = PERSIST + load_script(__name__, "data_origin.sh")
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class SettledRecord:
    revision: int
    """The cluster's revision when the record was written. The record does not apply to data that is behind that."""
    rebuilt_at: int | None = None
    """The revision at which balsadm has started this cluster, above all that it knew of the earlier one."""
    source_revision: int | None = None
    """The revision of that rebuild's source. A record without it gives up every copy below `rebuilt_at`."""
    marks: tuple[str, ...] = ()
    """The fingerprints (`DataCopy.mark`) of the copies that the operator has declined or merged."""
    earlier_marks: tuple[str, ...] = ()
    """The marks of the data that the rebuild has replaced. They may include that of its source."""
    rebuild: RebuildRecord | None = None
    """The plan of that rebuild. None if it is damaged, and in the records of releases up to 0.6.0."""
    is_control_plane_restarted: bool = False
    """Whether Kubernetes was restarted on this host since that rebuild, or needs no restart."""
    is_voter: bool = False
    """Whether the member takes the place of a voter. If it is listed as a learner, it still needs its promotion."""

    def encode(self) -> bytes:
        rebuild = None if self.rebuild is None else encode_rebuild(self.rebuild)
        return json.dumps({"format": _FORMAT, **to_plain(self), "rebuild": rebuild}).encode()


def parse_record(text: str) -> SettledRecord | None:
    """Decode a record. None if it is damaged or of a later format, so that the operator is asked again."""
    try:
        fields = json.loads(text)
        if fields["format"] != _FORMAT:
            return None
        rebuild = decode_rebuild(fields.pop("rebuild", None))
        return replace(of_plain(SettledRecord, fields), rebuild=rebuild)
    except (ValueError, LookupError, TypeError, OverflowError, RecursionError):
        return None


@dataclass(frozen=True, slots=True, kw_only=True)
class DataOrigin:
    created_at: float
    """The birth time of its log. Where `stat` has none, the time of its oldest file: the data may be older."""
    started_at: float
    """The last change of its directory. The member has had this data at least since then."""
    is_restored: bool = False
    """Whether the data still shows that it was made from a snapshot."""
    record: SettledRecord | None = None


def read_origin(host: MemberHost) -> DataOrigin | None:
    """Read when and how a member got its data; None if it has none."""
    command = _SCRIPT.call("read_origin", host.data_dir, host.log_dir, _record_path(host))
    return parse_origin(machine_of(host).read(command))


def parse_origin(output: str) -> DataOrigin | None:
    """Parse the script's lines `KIND VALUE`: the record, and the times `born`, `modified`, `changed` and `restored`."""
    times: dict[str, list[float]] = defaultdict(list)
    record = None
    for line in output.split("\n"):
        kind, _, value = line.partition(" ")
        if kind == "record":
            record = parse_record(value)
        elif value.isdecimal() and int(value):  # for an unknown birth time, `stat` prints 0, ? or W
            times[kind].append(float(value))
    if not times["modified"]:
        return None
    created_at = min(times["born"] or times["modified"])
    return DataOrigin(
        created_at=created_at,
        started_at=max([created_at, *times["changed"]]),
        is_restored=bool(times["restored"]),
        record=record,
    )


def read_marks(host: MemberHost) -> tuple[str, ...]:
    """List the copies that were given up for a member's data. No copies are searched for beside a pod's."""
    origin = None if host.pod else read_origin(host)
    if origin is None or origin.record is None:
        return ()
    return origin.record.marks + origin.record.earlier_marks


def write_record(host: MemberHost, record: SettledRecord) -> None:
    write_in_data(host, RECORD_NAME, record.encode())


def write_in_data(host: MemberHost, name: str, content: bytes) -> None:
    """Store one of balsadm's own files in a member's data."""
    machine_of(host).run(_SCRIPT.call("write_record", f"{host.data_dir}/member/{name}"), send=content)


def _record_path(host: MemberHost) -> str:
    return f"{host.data_dir}/member/{RECORD_NAME}"
