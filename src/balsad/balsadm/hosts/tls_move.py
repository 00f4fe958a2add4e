"""The record that `secure` has begun and not ended, by which any machine can finish it. All functions raise Problem.

    DATA_DIR/member/balsad-secure   {"format": 1, "closes": false, "ca_pem": ""}

Every member has it while the operation runs, and one is enough. etcd ignores it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from balsad.balsadm.base.plain import of_plain, to_plain
from balsad.balsadm.base.problem import Problem
from balsad.balsadm.hosts.data_origin import write_in_data
from balsad.balsadm.hosts.files import read_file, remove_file
from balsad.balsadm.hosts.model.host import MemberHost
from balsad.balsadm.hosts.transport.machine import machine_of, on_all

_NAME: Final = "balsad-secure"
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsMove:
    """What the operator has asked for."""

    closes: bool
    ca_pem: str = ""
    """The certificate that --ca-cert has named."""

    def encode(self) -> bytes:
        return json.dumps({"format": _FORMAT, **to_plain(self)}).encode()


def parse_move(text: str) -> TlsMove | None:
    """None if the record is damaged or of a later format."""
    try:
        fields = json.loads(text)
        return of_plain(TlsMove, fields) if fields["format"] == _FORMAT else None
    except (ValueError, LookupError, TypeError, RecursionError):
        return None


def read_move(hosts: Sequence[MemberHost]) -> TlsMove | None:
    texts = on_all(hosts, lambda host: read_file(machine_of(host), _path(host)))
    return next(filter(None, (parse_move(text or "") for text in texts)), None)


def record_move(hosts: Sequence[MemberHost], move: TlsMove) -> None:
    on_all(hosts, lambda host: write_in_data(host, _NAME, move.encode()))


def forget_move(hosts: Sequence[MemberHost]) -> None:
    """Skips a host that fails. `recover` then finds its record, and checks the result once more."""

    def forget(host: MemberHost) -> None:
        with suppress(Problem):
            remove_file(machine_of(host), _path(host))

    on_all(hosts, forget)


def _path(host: MemberHost) -> str:
    return f"{host.data_dir}/member/{_NAME}"
