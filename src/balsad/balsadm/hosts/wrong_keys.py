"""The mark on data that has failed the verification of a repair. All functions raise Problem.

    DATA_DIR/member/balsad-wrong-keys   {"format": 1, "is_from_leader": true}

The mark is part of the data, so every machine sees it, and it lapses when the data is replaced. etcd ignores it.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.hosts.directories import PERSIST
from balsad.balsadm.hosts.files import read_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of
from balsad.balsadm.hosts.transport.script import load_script

_SCRIPT: Final = PERSIST + load_script(__name__, "data_origin.sh")
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True)
class WrongKeys:
    is_from_leader: bool
    """Whether the leader has sent this data, so that replacing the member again would have the same result."""


def mark_wrong_keys(host: MemberHost, mark: WrongKeys) -> None:
    data = json.dumps({"format": _FORMAT, **to_plain(mark)}).encode()
    machine_of(host).run(_SCRIPT.call("write_record", _path(host)), send=data)


def read_wrong_keys(host: MemberHost) -> WrongKeys | None:
    """Return the mark on a member's data; None if it has none."""
    text = read_file(machine_of(host), _path(host))
    return None if text is None else parse_mark(text)


def parse_mark(text: str) -> WrongKeys:
    """Parse the mark. A damaged one still shows that the data is wrong, and leads to replacing only this member."""
    try:
        return of_plain(WrongKeys, json.loads(text))
    except (ValueError, TypeError):
        return WrongKeys(is_from_leader=False)


def _path(host: MemberHost) -> str:
    return f"{host.data_dir}/member/balsad-wrong-keys"
