"""The file that replaces the data of a *retired* server, so that no etcd can start there. It says why.

    DATA_DIR/member   n2 is in no cluster now. Its data is in ...           for the operator, and for placement.sh
                      {"format": 1, "rebuild": {...}}                       see rebuild_record.py
                 or   {"format": 1, "removed": true}

Releases up to 0.6.0 and the script of `--print` write only the first line. `read_records` reads this file together
with the record in the data (data_origin.py), because a server has one or the other.
"""

from __future__ import annotations

import json
import os
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.hosts.data_origin import RECORD_NAME, SettledRecord, parse_record
from balsad.balsadm.hosts.directories import PATHS
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.rebuild_record import RebuildRecord, decode_rebuild, encode_rebuild
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = PATHS + load_script(__name__, "retirement.sh")
_FORMAT: Final = 1
_BYTES_MAX: Final = 65536


@dataclass(frozen=True, slots=True, kw_only=True)
class Retirement:
    """Why a server was retired. With neither field, that is unknown."""

    rebuild: RebuildRecord | None = None
    """The rebuild that has stopped it. Unless it is among those that are `waiting`, it was left out."""
    is_removed: bool = False

    @property
    def is_unknown(self) -> bool:
        return self.rebuild is None and not self.is_removed

    def encode(self) -> str:
        """Return the second line of the file."""
        if self.rebuild is not None:
            return json.dumps({"format": _FORMAT, "rebuild": encode_rebuild(self.rebuild)})
        return json.dumps({"format": _FORMAT, "removed": self.is_removed})


REMOVED: Final = Retirement(is_removed=True)


def parse_retirement(text: str) -> Retirement:
    try:
        fields = json.loads(text.strip().rpartition("\n")[2])
        if fields["format"] == _FORMAT:
            return Retirement(rebuild=decode_rebuild(fields.get("rebuild")), is_removed=fields.get("removed") is True)
    except (ValueError, LookupError, TypeError, RecursionError):
        pass
    return Retirement()


@dataclass(frozen=True, slots=True, kw_only=True)
class HostRecords:
    retirement: Retirement | None = None
    """None unless the server is retired."""
    settled: SettledRecord | None = None

    @property
    def rebuild(self) -> RebuildRecord | None:
        record = self.retirement or self.settled
        return None if record is None else record.rebuild


def read_records(host: MemberHost) -> HostRecords:
    """No records are read from a pod, whose files cannot be reached while it runs. Raises Problem."""
    if host.pod or not host.data_dir:
        return HostRecords()
    output = machine_of(host).read(_SCRIPT.call("read_records", f"{host.data_dir}/member", RECORD_NAME, _BYTES_MAX))
    kind, _, text = output.partition("\n")
    return _parse(text, is_retired=kind == "retired")


def read_local_records(data_dir: str) -> HostRecords:
    """Read the records of this machine's server with this user's rights, and without starting a process."""
    member = os.path.join(data_dir, "member")
    is_retired = os.path.isfile(member)
    try:
        with open(member if is_retired else os.path.join(member, RECORD_NAME), errors="replace") as file:
            return _parse(file.read(_BYTES_MAX), is_retired=is_retired)
    except OSError:
        return _parse("", is_retired=is_retired)


def _parse(text: str, *, is_retired: bool) -> HostRecords:
    return HostRecords(retirement=parse_retirement(text)) if is_retired else HostRecords(settled=parse_record(text))


def mark_removed(host: MemberHost) -> None:
    """Record on a retired server that it is not to join. Any other server is left as it is. Raises Problem."""
    machine_of(host).run(_SCRIPT.call("change_reason", f"{host.data_dir}/member", REMOVED.encode()))
